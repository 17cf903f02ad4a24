//! What a standby takes from the machine's Consul client: its data directory, and its verdict on the agent token.

use std::{path::Path, time::Duration};

use bytes::Bytes;
use curia_config::{AgentConfig, HttpAddress, definitions::CheckKind};
use curia_registry::consul_dir::Imported;
use curia_runtime::{clock::unix_time, timer::sleep};
use futures_lite::FutureExt;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Either, Full, Limited};
use serde_json::{Value, json};

use super::proxy::Onward;

/// How long Consul's client may take to answer a question of the standby.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest answer to one, bytes.
const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// Converts Consul's data directory, and writes the result `to` a directory if one is given. Blocks.
pub(super) fn import(from: &Path, to: Option<&Path>) -> Result<Imported, String> {
    let mut imported = Imported::read(from)?;
    if let Some(first) = imported.invalid.first() {
        let count = imported.invalid.len();
        return Err(format!(
            "curia cannot take {count} of its registrations; deregister or change them, first {first}"
        ));
    }
    // Updates of TTL checks are held from now on.
    imported.restart_ttls(unix_time());
    if let Some(to) = to {
        (imported.write(to)).map_err(|error| format!("{}: {error}", to.display()))?;
    }
    Ok(imported)
}

/// The shortest TTL among the registered and the configured checks.
pub(super) fn shortest_ttl(config: &AgentConfig, imported: &Imported) -> Option<Duration> {
    let of_services = config.services.iter().flat_map(|service| &service.checks);
    let ttls = of_services
        .chain(&config.checks)
        .filter_map(|check| match check.kind {
            CheckKind::Ttl { ttl } => Some(ttl),
            _ => None,
        });
    ttls.chain(imported.shortest_ttl).min()
}

/// Checks that Consul's client answers, and that the agent will be admitted with `token` after the switch.
pub(super) async fn check_access(
    config: &AgentConfig,
    consul: &HttpAddress,
    token: &str,
) -> Result<(), String> {
    let wanted = json!([{"Resource": "node", "Segment": config.node_name, "Access": "write"}]);
    let late = async {
        sleep(ANSWER_TIMEOUT).await;
        Err(format!("no answer within {ANSWER_TIMEOUT:?}").into())
    };
    let answer = authorize(consul, token, &wanted).or(late).await;
    let (status, body) = answer.map_err(|why| format!("Consul's client at {consul}: {why}"))?;
    let is_allowed = serde_json::from_slice::<Value>(&body).is_ok_and(|it| it[0]["Allow"] == true);
    let has_acls = match status {
        StatusCode::OK | StatusCode::FORBIDDEN => true,
        StatusCode::UNAUTHORIZED => false,
        // It lacks the route, as Consul does before 1.7.
        StatusCode::NOT_FOUND | StatusCode::NOT_IMPLEMENTED => return Ok(()),
        _ => {
            let why = String::from_utf8_lossy(&body);
            return Err(format!(
                "Consul's client at {consul} answers {status}: {why}"
            ));
        }
    };
    match (has_acls, config.acl.enabled) {
        (true, false) | (false, true) => Err(format!(
            "set acl.enabled = {has_acls}, as Consul's client has it"
        )),
        (true, true) if !is_allowed => Err(
            "set acl.tokens.agent to a token of Consul's with node:write on this node".to_owned(),
        ),
        _ => Ok(()),
    }
}

async fn authorize(
    consul: &HttpAddress,
    token: &str,
    wanted: &Value,
) -> Result<(StatusCode, Bytes), Box<dyn std::error::Error + Send + Sync>> {
    let request = Request::builder()
        .method(Method::POST)
        .uri("/v1/internal/acl/authorize")
        .header(header::HOST, "localhost")
        .header(curia_link::X_CONSUL_TOKEN, token)
        .body(Either::Right(Full::from(wanted.to_string())))?;
    let mut onward = Onward::to_consul(consul, None).await?;
    let (head, body) = onward.sender.send_request(request).await?.into_parts();
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await?;
    Ok((head.status, body.to_bytes()))
}
