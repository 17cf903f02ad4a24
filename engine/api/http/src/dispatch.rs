//! Applies the rules of a request's route, and calls its handler.
//!
//! This file and the handlers use the gateway behind `dyn`, so they are compiled once, in this crate.

use std::cell::Cell;

use curia_gateway::{ClusterView, dynamic::DynRows};
use curia_link::LocalFuture;

use crate::{
    auth::{AclFilter, Filtered, Permission},
    endpoints::status,
    error::HttpError,
    handler::{
        call::{Call, Outcome},
        datacenters,
        request::Request,
        route::{CallHandler, Family},
    },
    request::{body::Upload, params::Params},
    response::reply::{Content, Reply},
};

/// Answers a request whose method its route has.
pub(crate) fn answer<'a>(
    request: Request<'a>,
    body: &'a mut Upload,
    handler: CallHandler,
) -> LocalFuture<'a, Outcome> {
    Box::pin(async move {
        let context = request.context;
        let parts = request.parts;
        let route = request.target.route;
        let mut call = {
            let datacenter = (!route.ignores_dc).then_some(&*context.info.datacenter);
            let params = Params::of(parts, datacenter, route.decisive)?;
            let argument = request.target.argument().unwrap_or_default();
            Call {
                request: &request,
                params: params.within(&context.limits()),
                body,
                need: (route.need).of(&parts.method, argument, &context.info.node_name),
                principal: None,
                acl_filtered: Cell::new(None),
            }
        };
        if let Some(datacenter) = &call.params.dc {
            return datacenters::forward_erased(call.request, call.body, datacenter).await;
        }
        if let Some(replicated) = route.replicated
            && let Some(primary) = Box::pin(datacenters::route_write(&mut call, replicated)).await?
        {
            return datacenters::forward_erased(call.request, call.body, primary).await;
        }
        if let Err(error) = authorize(&mut call).await {
            if route.family == Family::Status && context.gateway.is_outdated() {
                return status::refusal_of_outdated_server(error);
            }
            return Err(error);
        }
        if route.needs_acls && !context.acl_resolver.is_enabled() {
            return Err(HttpError::acl_disabled());
        }
        let reply = handler(&mut call).await?;
        match (call.acl_filtered.get(), call.need) {
            (None, Permission::Filter(acl_filter)) if context.acl_resolver.is_enabled() => {
                apply_acls_to_reply(&call, acl_filter, reply).await
            }
            (is_filtered, _) => Ok(reply.filtered(is_filtered == Some(true))),
        }
    })
}

async fn authorize(call: &mut Call<'_>) -> Result<(), HttpError> {
    call.check_path().await?;
    if call.target.reveals_secrets(&call.parts.method) {
        Box::pin(call.confirm_for_secrets()).await?;
    }
    Ok(())
}

/// Applies the ACL filter to a response that no query has produced, such as the agent's own services.
async fn apply_acls_to_reply(
    call: &Call<'_>,
    acl_filter: AclFilter,
    mut reply: Reply<DynRows>,
) -> Outcome {
    let Content::Whole(body) = &reply.content else {
        return Ok(reply);
    };
    if !matches!(body.first(), Some(b'[' | b'{')) {
        return Ok(reply);
    }
    let principal = call.resolve_token(&call.params).await?;
    let Filtered { json, filtered } = acl_filter.apply_acls(&principal, body.clone())?;
    reply.content = Content::Whole(json);
    Ok(reply.filtered(filtered && principal.reports_filtering()))
}
