//! `/v1/agent/ready`: the readiness probe, which Consul lacks.

use curia_gateway::AgentProcess;
use curia_http::support::{Call, Content, Outcome, Reply, document};
use http::StatusCode;

pub(crate) async fn answer(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let (status, reason) = match call.context.gateway.readiness().await {
        Ok(()) => (StatusCode::OK, String::new()),
        Err(cause) => (StatusCode::SERVICE_UNAVAILABLE, cause.to_string()),
    };
    let verdict = serde_json::json!({"Ready": status.is_success(), "Reason": reason});
    let document = document(&verdict, call.context.style(call.params.pretty));
    let mut reply = Reply::json(Content::Whole(document));
    reply.status = status;
    Ok(reply)
}
