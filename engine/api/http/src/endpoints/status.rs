//! `/v1/operator/status` at the agents that cannot give the verdict: client agents and outdated servers.

use curia_gateway::AgentProcess;
use curia_membership::status::Status;
use http::{HeaderName, HeaderValue, StatusCode};

use crate::{
    error::HttpError,
    handler::{
        call::Outcome,
        forward::{Destination, relay},
        request::Request,
    },
    request::{body::Upload, params::Params},
    response::{
        json::document,
        reply::{Content, Reply},
    },
};

/// Longest status that a client agent reads, bytes. That of the largest cluster has a fraction of it.
const STATUS_BYTES_MAX: usize = 4 << 20;

const X_CURIA_OUTDATED: HeaderName = HeaderName::from_static("x-curia-outdated");

/// An outdated server cannot check a token, and so gives no status. The header tells its error from a lost quorum,
/// whose remedy would make a second cluster of it.
pub(crate) fn refusal_of_outdated_server(error: HttpError) -> Outcome {
    Ok(Reply::refusal(error).header(X_CURIA_OUTDATED, HeaderValue::from_static("true")))
}

/// Gets the status from a server, which also authorizes the request, and adds this client agent's own problems.
pub(crate) async fn at_client_agent(
    request: &Request<'_>,
    body: &mut Upload,
    servers: &Destination,
) -> Outcome {
    let context = request.context;
    let params = Params::of(request.parts, Some(&context.info.datacenter), &[])?;
    let mut reply = relay(request, request.parts, body, servers, None).await?;
    if reply.status != StatusCode::OK || params.dc.is_some() {
        return Ok(reply);
    }
    let unreadable =
        |why: String| HttpError::internal(format!("cannot read the server's status: {why}"));
    let mut json = match &mut reply.content {
        Content::Whole(json) => json.clone(),
        Content::Forwarded(body) => body
            .whole(STATUS_BYTES_MAX)
            .await
            .map_err(|it| unreadable(it.to_string()))?,
        _ => return Ok(reply),
    };
    let mut status = Status::decode(&json).map_err(|error| unreadable(error.to_string()))?;
    if let Some(agent) = context.gateway.observe_client_agent().await
        && status.add_client_agent(&agent)
    {
        json = document(&status, context.style(params.pretty));
    }
    reply.content = Content::Whole(json);
    Ok(reply)
}
