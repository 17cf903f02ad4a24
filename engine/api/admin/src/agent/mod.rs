//! `/v1/agent/…`: the requests that describe or control the receiving agent.

mod info;
mod members;
pub(crate) mod membership;
pub(crate) mod metrics;
pub(crate) mod monitor;
pub(crate) mod statsd;

use curia_gateway::{AgentProcess, ClusterView};
use curia_http::support::{
    Call, Content, HttpError, Outcome, Reply, X_CURIA_WARNING, document, unsupported_path,
};
use curia_registry::request::{AgentReply, AgentRequest};
use curia_syntax::filter::{Filter, shapes};
use http::{HeaderValue, StatusCode};

/// `/v1/agent/self`.
pub(crate) async fn describe(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let context = call.context;
    let counts = context.gateway.agent(AgentRequest::Counts).await;
    let counts = match &counts {
        AgentReply::Document { json, .. } => serde_json::from_slice(json).ok(),
        _ => None,
    };
    let mut counts: info::Counts = counts.unwrap_or_default();
    counts.known_servers = context.gateway.contacts().known_servers;
    let metrics = context.gateway.metrics();
    let last_contact_ms = metrics.get("curia.raft.last_contact_ms");
    let last_contact_ms = last_contact_ms.copied().unwrap_or_default();
    let status = context.gateway.status();
    let peer_set = context.gateway.peer_set();
    let mut current = context.info.clone();
    current.node_meta = context.node_meta.borrow().clone();
    current.telemetry = context.telemetry.borrow().clone();
    let document = info::this(
        &current,
        &status,
        &peer_set,
        &counts,
        context.datacenters().len(),
        last_contact_ms,
        context.style(call.params.pretty),
    );
    Ok(Reply::json(Content::Whole(document)))
}

pub(crate) async fn list_members(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let filter = call.params.get("filter").unwrap_or_default();
    let filter = Filter::parse(filter, &shapes::MEMBER)?;
    let wan = call.params.get("wan").is_some() && !call.params.denies("wan");
    let principal = call.principal().await?;
    let (text, is_filtered) = members::list(call.context, wan, filter, principal.clone()).await;
    (call.acl_filtered).set(Some(is_filtered && principal.reports_filtering()));
    Ok(Reply::json(call.content(text).await?))
}

pub(crate) async fn version(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let document = info::version(&call.context.info, call.context.style(call.params.pretty));
    Ok(Reply::json(Content::Whole(document)))
}

pub(crate) async fn host(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let document = info::host(&call.context.info, call.context.style(call.params.pretty));
    Ok(Reply::json(Content::Whole(document)))
}

/// The CA of `auto_encrypt`, by which applications verify a client agent's HTTPS port.
pub(crate) async fn ca_roots(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let Some(certificate) = call.context.gateway.auto_encrypt_authority().await else {
        let path = "/v1/agent/connect/ca/roots";
        return Err(unsupported_path(path));
    };
    let id = curia_registry::local::content_hash(certificate.as_bytes());
    let root = serde_json::json!({"ID": id, "Name": "auto_encrypt", "RootCert": certificate, "Active": true});
    let roots = serde_json::json!({"ActiveRootID": id, "TrustDomain": "", "Roots": [root]});
    let document = document(&roots, call.context.style(call.params.pretty));
    Ok(Reply::json(Content::Whole(document)).index(1))
}

/// Reloads the configuration, with a warning if a change waits for a restart.
pub(crate) async fn reload(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let gateway = &call.context.gateway;
    let changes = gateway.reload().await.map_err(HttpError::internal)?;
    let reply = Reply::new(StatusCode::OK, Content::Empty);
    if changes.restart.is_empty() {
        return Ok(reply);
    }
    let keys = changes.restart.join("; ");
    let warning = format!("these changed settings take effect only after a restart: {keys}");
    let warning = HeaderValue::try_from(warning).expect("printable ASCII");
    Ok(reply.header(X_CURIA_WARNING, warning))
}
