//! `/v1/operator/replication` and `/v1/acl/replication`: the start and the status of replication.
//!
//! A confirmation names the listing that the operator has seen, so it never covers an object that was created
//! or changed afterwards.

use std::time::SystemTime;

use curia_acl::{Access, Resource};
use curia_fsm::replication::Kind;
use curia_gateway::{Gateway, auth::AccessState};
use curia_http::support::{Call, Content, HttpError, Outcome, Reply};
use curia_link::wan::{Pending, ReplicationStatus};
use http::StatusCode;
use serde_json::{Value, json};

/// `/v1/operator/replication` lists what replication would replace, and `…/confirm` allows it.
pub(crate) async fn answer(call: &mut Call<'_>, access: Access) -> Outcome {
    let confirms = access == Access::Write;
    call.acquire(false)?;
    call.principal().await?.must(Resource::Acl, b"", access)?;
    let context = call.context;
    let Some(wan) = context.wan.get().filter(|wan| wan.state.is_secondary()) else {
        let own = &context.info.datacenter;
        return match confirms {
            true => Err(HttpError::bad(format!(
                "{own} is the primary datacenter: send the confirmation to a secondary one"
            ))),
            false => listing(call, own, "primary", None),
        };
    };
    let primary = &wan.state.own.primary;
    let Some(pending) = wan.inspect(&context.gateway).await? else {
        return listing(call, primary, "replicating", None);
    };
    if !confirms {
        // After a restore in the primary, the leader only has to store the source again.
        let kind = Kind::replicated(pending.source.acls)[0];
        let state = wan.access_state(&context.gateway, kind).await?;
        return match pending.losses.is_empty() {
            true if state == AccessState::Following => listing(call, primary, "replicating", None),
            true => listing(call, primary, "starting", None),
            false => listing(call, primary, "awaiting-confirmation", Some(&pending)),
        };
    }
    let Some(id) = call.params.get("id").filter(|id| !id.is_empty()) else {
        return Err(HttpError::bad(
            "Missing id: pass the ConfirmationID of GET /v1/operator/replication as ?id=",
        ));
    };
    if id != pending.id || !pending.accept(context.gateway.server()?).await? {
        return Err(HttpError::new(
            StatusCode::CONFLICT,
            "The id is not that of the current listing, and nothing was confirmed: list the objects again",
        ));
    }
    let lost = pending.losses.len();
    log::warn!(target: "agent.server.replication", "an operator has confirmed replication: primary={primary} objects_lost={lost}");
    listing(call, primary, "replicating", Some(&pending))
}

fn listing(call: &Call<'_>, primary: &str, state: &str, pending: Option<&Pending>) -> Outcome {
    let losses = pending.iter().flat_map(|pending| &pending.losses);
    let objects = losses.map(|(id, name, is_replaced)| {
        let action = if *is_replaced { "replace" } else { "delete" };
        json!({"Kind": id.kind.name(), "ID": id.id, "Name": name, "Action": action})
    });
    let document = json!({
        "PrimaryDatacenter": primary,
        "State": state,
        "ConfirmationID": pending.map_or("", |pending| &pending.id),
        "Objects": objects.collect::<Vec<_>>(),
    });
    reply(call, &document)
}

/// `/v1/acl/replication`: Consul's `structs.ACLReplicationStatus`, as the leader has it.
pub(crate) async fn acl_status(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let context = call.context;
    let wan = context.wan.get().filter(|wan| wan.state.is_secondary());
    let status = match wan {
        Some(wan) => wan.leader_status(&context.gateway).await?,
        None => ReplicationStatus::default(),
    };
    let index = |kind| status.indexes.get(&kind).copied().unwrap_or(0);
    let time = |time: Option<SystemTime>| match time {
        Some(time) => humantime::format_rfc3339_seconds(time).to_string(),
        None => "0001-01-01T00:00:00Z".to_owned(),
    };
    let (error_time, error) = status.last_error.clone().unzip();
    let document = json!({
        "Enabled": wan.is_some(),
        "Running": status.is_running,
        "SourceDatacenter": wan.map_or("", |wan| &wan.state.own.primary),
        "ReplicationType": wan.map_or("", |_| "tokens"),
        "ReplicatedIndex": index(Kind::Policy),
        "ReplicatedRoleIndex": index(Kind::Role),
        "ReplicatedTokenIndex": index(Kind::Token),
        "LastSuccess": time(status.last_success),
        "LastError": time(error_time),
        "LastErrorMessage": error.unwrap_or_default(),
    });
    reply(call, &document)
}

fn reply(call: &Call<'_>, document: &Value) -> Outcome {
    let json = curia_query::json(document).into();
    Ok(Reply::json(Content::Whole(call.styled(json))))
}
