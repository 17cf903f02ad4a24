//! `/v1/agent/…` and `/v1/event/…`: the services, checks, tokens and events of the receiving agent.
//!
//! Registrations go to the server's agent, which runs on one executor. Status codes and texts are Consul's.

use bytes::Bytes;
use curia_acl::{Access, Resource};
use curia_collections::Collect;
use curia_config::acl::Secret;
use curia_gateway::{AgentProcess, ClusterView};
use curia_io::random::random_uuid;
use curia_membership::clients::Standing;
use curia_registry::{
    events::UserEvent,
    local::{AgentError, CheckDefinition, ServiceDefinition, Status},
    request::{AgentReply, AgentRequest},
    tokens::{TOKEN_BYTES_MAX, TokenKind},
};
use curia_syntax::{
    filter::{Filter, Shape, shapes},
    go_compat::quote,
};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use serde_json::Value;

use super::catalog::named;
use crate::{
    auth,
    error::HttpError,
    handler::call::{Call, Outcome},
    response::reply::{Content, Reply},
};

const X_CONSUL_CONTENT_HASH: HeaderName = HeaderName::from_static("x-consul-contenthash");
const X_CONSUL_REASON: HeaderName = HeaderName::from_static("x-consul-reason");
/// A warning about a request that has succeeded.
pub const X_CURIA_WARNING: HeaderName = HeaderName::from_static("x-curia-warning");

pub(crate) async fn deregister_service(call: &mut Call<'_>) -> Outcome {
    let id = named(call.argument(), "Missing service ID")?;
    ask(call, AgentRequest::DeregisterService { id }).await
}

pub(crate) async fn deregister_check(call: &mut Call<'_>) -> Outcome {
    let id = named(call.argument(), "Missing check ID")?;
    ask(call, AgentRequest::DeregisterCheck { id }).await
}

pub(crate) async fn maintain_service(call: &mut Call<'_>) -> Outcome {
    let id = named(call.argument(), "Missing service ID")?;
    let (on, reason) = maintenance(call)?;
    let token = call.presented_token().to_owned();
    let request = AgentRequest::MaintainService {
        id,
        on,
        reason,
        token,
    };
    register(call, request).await
}

pub(crate) async fn maintain_node(call: &mut Call<'_>) -> Outcome {
    let (on, reason) = maintenance(call)?;
    let token = call.presented_token().to_owned();
    register(call, AgentRequest::MaintainNode { on, reason, token }).await
}

pub(crate) async fn services(call: &mut Call<'_>) -> Outcome {
    let request = |filter| AgentRequest::Services { filter };
    listing(call, request, &shapes::SERVICE).await
}

pub(crate) async fn checks(call: &mut Call<'_>) -> Outcome {
    let request = |filter| AgentRequest::Checks { filter };
    listing(call, request, &shapes::CHECK).await
}

/// Sends a request to the agent, and responds with its reply.
async fn ask(call: &Call<'_>, request: AgentRequest) -> Outcome {
    call.acquire(false)?;
    let reply = call.context.gateway.agent(request).await;
    replied(call, reply)
}

/// As [`ask`], with a warning if the servers keep this agent's registrations out of the catalog.
async fn register(call: &Call<'_>, request: AgentRequest) -> Outcome {
    let gateway = &call.context.gateway;
    let reply = ask(call, request).await?;
    let Standing::Forbidden(why) = gateway.standing() else {
        return Ok(reply);
    };
    let printable = why.replace(|letter| !matches!(letter, ' '..='~'), "?");
    let warning = HeaderValue::try_from(printable).expect("printable ASCII");
    Ok(reply.header(X_CURIA_WARNING, warning))
}

fn replied(call: &Call<'_>, reply: AgentReply) -> Outcome {
    match reply {
        AgentReply::Done => Ok(Reply::new(StatusCode::OK, Content::Empty)),
        AgentReply::Document {
            status, json, hash, ..
        } => {
            let mut reply = Reply::json(Content::Whole(call.styled(json)));
            reply.status = StatusCode::from_u16(status).unwrap_or_default();
            if !hash.is_empty() {
                let hash = HeaderValue::try_from(hash).expect("hexadecimal digits");
                reply = reply.header(X_CONSUL_CONTENT_HASH, hash);
            }
            Ok(reply)
        }
        AgentReply::NoService(id) => Err(HttpError::new(
            StatusCode::NOT_FOUND,
            format!("unknown service ID: {id}"),
        )),
        AgentReply::Refused(error) => {
            let status = match error {
                AgentError::Invalid(_) => StatusCode::BAD_REQUEST,
                AgentError::NoTtl(_) => StatusCode::INTERNAL_SERVER_ERROR,
                AgentError::Full(_) => StatusCode::INSUFFICIENT_STORAGE,
                AgentError::UnknownService(_)
                | AgentError::UnknownCheck(_)
                | AgentError::NoSuchService(_) => StatusCode::NOT_FOUND,
            };
            Err(HttpError::new(status, error.to_string()))
        }
        AgentReply::NotKept(why) => {
            let kind = if call.context.info.is_client {
                "agent"
            } else {
                "server"
            };
            Err(HttpError::internal(format!(
                "applied, but not persisted for a restart of this {kind}: {why}; retrying"
            )))
        }
        AgentReply::TokenNotKept(why) => Err(HttpError::internal(format!(
            "failed to persist tokens: {why}; the token was not changed"
        ))),
        AgentReply::InvalidFilter(why) => Err(HttpError::internal(why)),
        AgentReply::Events { .. } | AgentReply::Listing(_) | AgentReply::Owner(_) => Err(
            HttpError::internal("internal error: the answer to another request"),
        ),
        AgentReply::Gone => Err(HttpError::internal("the agent does not answer")),
    }
}

fn invalid(error: &AgentError) -> HttpError {
    HttpError::bad(error.to_string())
}

pub(crate) async fn register_service(call: &mut Call<'_>) -> Outcome {
    let body = call.body().await?;
    let mut definition = ServiceDefinition::from_json(&body).map_err(|error| invalid(&error))?;
    let principal = call.principal().await?;
    auth::check_service(&call.context.gateway, &principal, &definition).await?;
    let node = &call.context.info.node_name;
    let checks = definition.checks.iter().map(|check| &check.id);
    auth::check_places(&call.context.gateway, &principal, node, checks).await?;
    definition.bring(call.presented_token());
    let replace = matches!(
        call.params.get("replace-existing-checks"),
        Some("" | "true")
    );
    let request = AgentRequest::RegisterService {
        definition: Box::new(definition),
        replace,
    };
    let reply = register(call, request).await?;
    super::named_ports::warn_of_lost(&body);
    Ok(reply)
}

pub(crate) async fn register_check(call: &mut Call<'_>) -> Outcome {
    let body = call.body().await?;
    let mut definition = CheckDefinition::from_json(&body).map_err(|error| invalid(&error))?;
    let principal = call.principal().await?;
    let node = &call.context.info.node_name;
    let (id, service_id) = (&definition.id, &definition.service_id);
    auth::check_check(&call.context.gateway, &principal, node, id, service_id).await?;
    definition.bring(call.presented_token());
    let definition = Box::new(definition);
    register(call, AgentRequest::RegisterCheck { definition }).await
}

/// Sets one of the agent's own tokens.
pub(crate) async fn set_token(call: &mut Call<'_>) -> Outcome {
    let name = call.argument();
    if !call.context.info.has_acls() {
        return Err(HttpError::acl_disabled());
    }
    let update: Value = call.json().await?;
    let Some(kind) = TokenKind::parse(name) else {
        let text = format!("Token {} is unknown", quote(name));
        return Err(HttpError::new(StatusCode::NOT_FOUND, text));
    };
    let secret = secret_in(&update)?;
    // Any other token gets its rights from the cluster.
    if kind == TokenKind::AgentRecovery {
        wire::secret::read(secret.expose())
            .map_err(|defect| HttpError::bad(format!("Token {defect}")))?;
    }
    ask(call, AgentRequest::SetToken { kind, secret }).await
}

/// Reads the body that sets a token.
pub(crate) fn secret_in(update: &Value) -> Result<Secret, HttpError> {
    let fields = update
        .as_object()
        .ok_or_else(|| HttpError::bad("Request decode failed: it is not an object"))?;
    crate::request::lenient_json::check_fields(update, &["Token"])?;
    let token = fields
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case("token"));
    let secret = match token.map(|(_, token)| token) {
        None | Some(Value::Null) => "",
        Some(Value::String(text)) if text.len() <= TOKEN_BYTES_MAX => text,
        Some(Value::String(text)) => {
            let bytes = text.len();
            return Err(HttpError::bad(format!(
                "Token of {bytes} bytes is too long, at most {TOKEN_BYTES_MAX} bytes"
            )));
        }
        Some(_) => {
            return Err(HttpError::bad(
                "Request decode failed: Token is not a string",
            ));
        }
    };
    Ok(Secret::new(secret.to_owned()))
}

/// Sets a check's status: to that of its route with `?note=` as the output, or else to that in the body.
pub(crate) async fn update_check(call: &mut Call<'_>, status: Option<Status>) -> Outcome {
    let id = named(call.argument(), "Missing check ID")?;
    let (status, output) = match status {
        Some(status) => (
            status,
            call.params.get("note").unwrap_or_default().to_owned(),
        ),
        None => status_in(&call.json().await?)?,
    };
    ask(call, AgentRequest::UpdateCheck { id, status, output }).await
}

/// Reads the body that updates a check: its status and output.
pub(crate) fn status_in(update: &Value) -> Result<(Status, String), HttpError> {
    let text = |name: &str| {
        let found = update.as_object().into_iter().flatten();
        let mut found = found.filter(|(known, _)| known.eq_ignore_ascii_case(name));
        let value = found.next().map(|(_, value)| value);
        value.and_then(Value::as_str).unwrap_or_default().to_owned()
    };
    crate::request::lenient_json::check_fields(update, &["Status", "Output"])?;
    let status = text("Status");
    let status = Status::parse(&status)
        .ok_or_else(|| HttpError::bad(format!("Invalid check status: '{status}'")))?;
    Ok((status, text("Output")))
}

fn maintenance(call: &Call<'_>) -> Result<(bool, String), HttpError> {
    let Some(enable) = call.params.get("enable") else {
        return Err(HttpError::bad("Missing value for enable"));
    };
    let on = match enable {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => true,
        "0" | "f" | "F" | "FALSE" | "false" | "False" => false,
        other => {
            let text = format!("Invalid value for enable: {}", quote(other));
            return Err(HttpError::bad(text));
        }
    };
    let reason = call.params.get("reason").unwrap_or_default().to_owned();
    Ok((on, reason))
}

/// One service. With `?hash=` it blocks until the hash changes or the client disconnects.
pub(crate) async fn service(call: &mut Call<'_>) -> Outcome {
    let id = call.argument();
    if id.starts_with("register/")
        && let Some(reply) = call.refuse_other_methods(&[Method::PUT])
    {
        return Ok(reply);
    }
    let id = named(id, "Missing service ID")?;
    let hash = call.params.get("hash").unwrap_or_default().to_owned();
    let wait_ms = call.params.wait_ms()?;
    call.acquire(!hash.is_empty())?;
    let ask = |hash: String| {
        let id = id.clone();
        let request = AgentRequest::Service { id, hash, wait_ms };
        call.context.gateway.agent(request)
    };
    let reply = if hash.is_empty() {
        ask(hash).await
    } else {
        while_connected(call, ask(hash), || ask(String::new())).await
    };
    replied(call, reply)
}

/// Waits until the client closes its sending side, then calls `at_once`: a half-closed client may still read the
/// response.
async fn while_connected<F: Future<Output = AgentReply>>(
    call: &Call<'_>,
    waiting: F,
    at_once: impl FnOnce() -> F,
) -> AgentReply {
    let waiting = async { Some(waiting.await) };
    let gone = async {
        call.connection.ended().await;
        None
    };
    match futures_lite::FutureExt::or(waiting, gone).await {
        Some(reply) => reply,
        None => at_once().await,
    }
}

pub(crate) async fn fire_event(call: &mut Call<'_>) -> Outcome {
    let payload = call.payload().await?;
    let filters = ["node", "service", "tag"].map(|by| call.params.get(by).unwrap_or(""));
    let event = UserEvent::new(
        random_uuid().to_string(),
        call.argument(),
        &payload,
        filters,
    );
    let event = Box::new(event.map_err(HttpError::bad)?);
    let document = event.encode();
    let gateway = &call.context.gateway;
    match gateway.agent(AgentRequest::Fire { event }).await {
        AgentReply::Done => Ok(Reply::json(Content::Whole(call.styled(document.into())))),
        reply => replied(call, reply),
    }
}

pub(crate) async fn events(call: &mut Call<'_>) -> Outcome {
    let name = call.params.get("name").unwrap_or_default().to_owned();
    let wait_ms = call.params.wait_ms()?;
    // Event indexes are not Raft indexes, so any number is valid.
    let index = call.params.index()?;
    call.acquire(index > 0)?;
    let ask = |index: u64| {
        let name = name.clone();
        let request = AgentRequest::Events {
            name,
            index,
            wait_ms,
        };
        call.context.gateway.agent(request)
    };
    let reply = match index {
        0 => ask(0).await,
        index => while_connected(call, ask(index), || ask(0)).await,
    };
    match reply {
        AgentReply::Events { index, json } => {
            let principal = call.principal_now().await?;
            let sees_all = match &*name {
                "" => principal.may_read_all(Resource::Event),
                name => principal.may(Resource::Event, name.as_bytes(), Access::Read),
            };
            if sees_all {
                // Otherwise the ACL filter parses the list for each watcher.
                call.acl_filtered.set(Some(false));
            }
            Ok(Reply::json(Content::Whole(call.styled(json))).index(index))
        }
        reply => replied(call, reply),
    }
}

/// The agent's services or checks by id, with `?filter=` applied.
async fn listing(
    call: &mut Call<'_>,
    request: fn(String) -> AgentRequest,
    shape: &Shape,
) -> Outcome {
    let text = call.params.get("filter").unwrap_or_default().to_owned();
    let filter = Filter::parse(&text, shape)?;
    call.acquire(false)?;
    let principal = call.principal().await?;
    // For other callers ACLs apply first, or the time that the filter takes would tell the fields of hidden rows.
    let sees_all =
        principal.may_read_all(Resource::Node) && principal.may_read_all(Resource::Service);
    let request = request(if sees_all { text } else { String::new() });
    let json = match call.context.gateway.agent(request).await {
        AgentReply::Listing(json) => json,
        reply => return replied(call, reply),
    };
    let seen = call.acl_filtered(false, json.into(), None).await?;
    let mut json = seen.whole().await?;
    if !sees_all && !filter.is_empty() {
        json = filtered(&json, &filter);
    }
    Ok(Reply::json(Content::Whole(call.styled(json))))
}

/// The members of a JSON object that match `filter`.
fn filtered(json: &[u8], filter: &Filter) -> Bytes {
    let rows: std::collections::BTreeMap<String, Box<serde_json::value::RawValue>> =
        serde_json::from_slice(json).expect("it was just written");
    let passes = |row: &serde_json::value::RawValue| {
        serde_json::from_str(row.get()).is_ok_and(|row| filter.matches(&row))
    };
    let rows = rows
        .into_iter()
        .filter(|(_, row)| passes(row))
        .collect_map();
    serde_json::to_vec(&rows)
        .expect("plain data into memory")
        .into()
}

/// Whether the client wants plain text instead of JSON. The header has precedence, as in Consul.
fn wants_text(call: &Call<'_>) -> bool {
    let accept = call.parts.headers.get(http::header::ACCEPT);
    accept.is_some_and(|accept| accept.as_bytes().starts_with(b"text/plain"))
        || call.params.get("format") == Some("text")
}

pub(crate) async fn health_by_id(call: &mut Call<'_>) -> Outcome {
    let id = named(call.argument(), "Missing serviceID")?;
    health(call, AgentRequest::HealthOf { id }).await
}

pub(crate) async fn health_by_name(call: &mut Call<'_>) -> Outcome {
    let name = named(call.argument(), "Missing service Name")?;
    health(call, AgentRequest::HealthNamed { name }).await
}

async fn health(call: &Call<'_>, request: AgentRequest) -> Outcome {
    call.acquire(false)?;
    let reply = call.context.gateway.agent(request).await;
    let AgentReply::Document { status, word, .. } = &reply else {
        return replied(call, reply);
    };
    let reason = HeaderValue::try_from(word.as_str());
    let reply = match wants_text(call) {
        true => {
            let status = StatusCode::from_u16(*status).unwrap_or_default();
            Reply::refusal(HttpError::new(status, word.clone()))
        }
        false => replied(call, reply)?,
    };
    Ok(match reason {
        Ok(reason) => reply.header(X_CONSUL_REASON, reason),
        // The service name is not valid in a header.
        Err(_) => reply,
    })
}
