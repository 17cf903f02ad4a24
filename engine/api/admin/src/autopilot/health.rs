//! `/v1/operator/autopilot/health` and `may-stop`: verdicts that answer 200 or 429.
//!
//! Monitors and deployment scripts look only at the status code.

use curia_gateway::{Gateway, ServerRequests};
use curia_http::support::{Call, Content, HttpError, Outcome, Reply};
use curia_membership::operator::{ClusterState, Operation, Selector, ServerState, StopVerdict};
use http::StatusCode;
use serde_json::{Value, json};

use super::state::{node_status, parse, server_fields};
use crate::raft::operation_error;

pub(crate) async fn health(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let server = call.context.gateway.server()?;
    let result = server.operate(Operation::State).await;
    let state: ClusterState = parse(&result.map_err(operation_error)?)?;
    let row = |server: &ServerState| {
        let mut row = server_fields(&state, server);
        row["SerfStatus"] = node_status(server).into();
        row["Leader"] = server.leader.into();
        row["Voter"] = server.voter.into();
        row
    };
    let document = json!({
        "Healthy": state.healthy,
        "FailureTolerance": state.failure_tolerance,
        "Servers": state.servers.iter().map(row).collect::<Vec<_>>(),
    });
    verdict(call, state.healthy, &document)
}

pub(crate) async fn may_stop(call: &mut Call<'_>) -> Outcome {
    let given = |name| call.params.get(name).filter(|value| !value.is_empty());
    let selector = match (given("node"), given("id")) {
        (Some(name), None) => Selector::Name(name.to_owned()),
        (None, Some(id)) => Selector::NodeId(id.to_owned()),
        (Some(_), Some(_)) => return Err(HttpError::bad("Must specify only one of ?node or ?id")),
        (None, None) => {
            return Err(HttpError::bad(
                "Must specify either ?node with the server's name or ?id with its ID",
            ));
        }
    };
    call.acquire(false)?;
    let server = call.context.gateway.server()?;
    let result = server.operate(Operation::MayStop(selector)).await;
    let StopVerdict { name, safe, reason } = parse(&result.map_err(operation_error)?)?;
    let document = json!({ "Node": name, "Safe": safe, "Reason": reason });
    verdict(call, safe, &document)
}

fn verdict(call: &Call<'_>, is_good: bool, document: &Value) -> Outcome {
    let mut reply = Reply::json(Content::Whole(call.styled(document.to_string().into())));
    if !is_good {
        reply.status = StatusCode::TOO_MANY_REQUESTS;
    }
    Ok(reply)
}
