//! Dispatches a request about records to the module of its endpoint family.

use std::cell::Cell;

use curia_gateway::{Gateway, route_table::ROUTES};
use curia_link::LocalFuture;
use http::request::Parts;

use crate::{
    auth,
    auth::{AclFilter, Filtered, Permission},
    endpoints::{
        agent, autopilot, catalog, config, coordinates, migration, operator_kv, queries, readiness,
        replication, sessions, snapshot, status, summaries, survey, usage,
    },
    error::HttpError,
    handler::{
        call::{Call, Outcome},
        context::Context,
        datacenters,
        request::Request,
    },
    request::{
        body::Upload,
        params,
        params::{Decisive, Params},
        path::Family,
        unsupported,
    },
    response::reply::{Content, Reply, not_allowed},
};

/// Answers a request to an endpoint family. `route` is the family, the rest of the path, and the index in [`ROUTES`].
pub(crate) async fn answer<G: Gateway>(
    request: &Request<'_, G>,
    body: &mut Upload,
    route: (Family, &str, Option<usize>),
) -> Outcome<G> {
    let (family, rest, served) = route;
    let (context, parts) = (request.context, request.parts);
    let Some(served) = served else {
        return Err(unsupported::refusal(parts.uri.path()));
    };
    if let Some(reply) = not_allowed(&parts.method, ROUTES[served].methods) {
        return Ok(reply);
    }
    let params = params_of(parts, family, rest, &context.info.datacenter)?;
    if let Some(datacenter) = &params.dc {
        return datacenters::forward(request, body, datacenter).await;
    }
    let acl_filtered = Cell::new(None);
    let need = auth::need_of(&parts.method, family, rest, &context.info.node_name);
    let mut call = Call {
        need: need.clone(),
        principal: None,
        acl_filtered: &acl_filtered,
        request,
        params: params.within(&context.limits()),
        body,
    };
    if matches!(family, Family::Acl | Family::Config)
        && let Some(primary) = Box::pin(datacenters::route_write(&mut call, family, rest)).await?
    {
        return datacenters::forward(request, call.body, primary).await;
    }
    let mut checked = call.check_path().await;
    if checked.is_ok() && auth::reveals_secrets(&parts.method, family, rest) {
        checked = Box::pin(call.confirm_for_secrets()).await;
    }
    if let Err(error) = checked {
        if matches!(family, Family::Status) && context.gateway.is_outdated() {
            return status::refusal_of_outdated_server::<G>(error);
        }
        return Err(error);
    }
    // Each future is boxed, so that a blocking query does not hold the memory of the largest one.
    let reply = match family {
        Family::Catalog => Box::pin(catalog::answer(call, rest)).await,
        Family::Health => Box::pin(catalog::health(&mut call, rest)).await,
        Family::Session => Box::pin(sessions::answer(call, rest)).await,
        _ => {
            let answer_rare = context.answer_rare;
            answer_rare(call, family, rest).await
        }
    };
    match (acl_filtered.get(), need) {
        (None, Permission::Filter(acl_filter)) if context.acl_resolver.is_enabled() => {
            apply_acls_to_reply(context, parts, acl_filter, reply?).await
        }
        (is_filtered, _) => Ok(reply?.filtered(is_filtered == Some(true))),
    }
}

/// Answers the families that no workload spends its time in.
///
/// It is called through a pointer, so the crate that creates the service compiles it, with less optimisation than the
/// crate that serves requests.
pub(crate) fn answer_rare<'c, G: Gateway>(
    call: Call<'c, G>,
    family: Family,
    rest: &'c str,
) -> LocalFuture<'c, Outcome<G>> {
    match family {
        Family::Acl => Box::pin(crate::endpoints::acl::answer(call, rest)),
        Family::Agent if rest == "ready" => Box::pin(readiness::answer(call)),
        Family::Agent => Box::pin(agent::answer(call, rest)),
        Family::Autopilot => Box::pin(autopilot::answer(call, rest)),
        Family::Coordinate => Box::pin(coordinates::answer(call, rest)),
        Family::Event => Box::pin(agent::event(call, rest)),
        Family::Config => Box::pin(config::answer(call, rest)),
        Family::Keys => Box::pin(operator_kv::answer(call, rest)),
        Family::Migration => Box::pin(migration::answer(call, rest)),
        Family::Query => Box::pin(queries::answer(call, rest)),
        Family::Replication => Box::pin(replication::answer(call, rest)),
        Family::Snapshot => Box::pin(snapshot::answer(call)),
        Family::Summary => Box::pin(summaries::answer(call, rest)),
        Family::Servers => Box::pin(survey::servers(call)),
        Family::Clients => Box::pin(survey::clients(call)),
        Family::Status => Box::pin(status::answer(call)),
        Family::Top => Box::pin(survey::top(call)),
        Family::Usage => Box::pin(usage::answer(call)),
        Family::Catalog | Family::Health | Family::Session => {
            unreachable!("`answer` serves {family:?} itself")
        }
    }
}

/// Parses the query string. Endpoints about the agent itself ignore `?dc=`, which Consul's client sends with every
/// request.
fn params_of<'p>(
    parts: &'p Parts,
    family: Family,
    rest: &str,
    datacenter: &str,
) -> Result<Params<'p>, HttpError> {
    let is_own = match family {
        Family::Agent => true,
        Family::Event => rest == "list",
        Family::Catalog => rest == "datacenters",
        _ => false,
    };
    let decisive: Decisive = match family {
        Family::Agent => params::OF_AGENTS,
        Family::Autopilot | Family::Config => params::OF_ENTRIES,
        Family::Migration | Family::Snapshot => params::OF_RESTORES,
        Family::Event => params::OF_EVENTS,
        _ => &[],
    };
    Params::of(parts, (!is_own).then_some(datacenter), decisive)
}

/// Applies the ACL filter to a response that no query has produced, such as the agent's own services.
async fn apply_acls_to_reply<G: Gateway>(
    context: &Context<G>,
    parts: &Parts,
    acl_filter: AclFilter,
    mut reply: Reply<G::Rows>,
) -> Outcome<G> {
    let Content::Whole(body) = &reply.content else {
        return Ok(reply);
    };
    if !matches!(body.first(), Some(b'[' | b'{')) {
        return Ok(reply);
    }
    let params = Params::parse(parts.uri.query())?;
    let principal = context.principal(parts, &params).await?;
    let Filtered { json, filtered } = acl_filter.apply_acls(&principal, body.clone())?;
    reply.content = Content::Whole(json);
    Ok(reply.filtered(filtered && principal.reports_filtering()))
}
