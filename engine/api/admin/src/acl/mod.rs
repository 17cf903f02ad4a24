//! `/v1/acl/…`: reads, writes and deletes tokens, policies and roles.
//!
//! Reading requires `acl:read` and writing `acl:write`; only `acl:write` reveals the secrets of other tokens.
//! Reading the request's own token requires only its secret. Bootstrap needs no token. It works once in the primary
//! datacenter, and once in any after the file `acl-bootstrap-reset` is written into the data directory of the
//! server that receives the request.

mod expanded;
mod expiry;
mod explain;
mod ids;
pub(crate) mod login;
pub(crate) mod methods;
pub(crate) mod mode;
pub(crate) mod request;
pub(crate) mod templates;

use std::{borrow::Cow, path::Path};

use curia_acl::{ANONYMOUS_SECRET, Access, GLOBAL_MANAGEMENT, Resource};
use curia_fsm::{
    acl::{Bootstrap, PolicyDelete, PolicySet, RoleDelete, RoleSet, TokenDelete, TokenSet},
    records::RecordOp,
};
use curia_gateway::{
    Gateway,
    auth::{
        Principal, ask, check_bootstrap, forbidden_by, hides_secrets, prepare_token_deletion,
        token_not_found, unix_time_ns,
    },
};
use curia_http::support::{Call, Content, HttpError, Outcome, ReadOptions, Reply, named};
use curia_io::random::random_uuid;
use curia_query::{AclQuery, RecordQuery, acl::View};
use curia_state::records::{AclToken, PolicyLink};
use curia_syntax::go_compat::parse_bool;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use percent_encoding::percent_decode_str;
use wire::{FailureKind, ReadMode, RefusalCode};

/// The file that allows one more bootstrap; it holds the index of the last.
pub(crate) const RESET_FILE: &str = "acl-bootstrap-reset";

/// `rejected` in a response with status 500 whose write was not applied.
const X_CURIA_OUTCOME: HeaderName = HeaderName::from_static("x-curia-outcome");

/// What a route reads or writes by the id in its path.
#[derive(Clone, Copy)]
pub(crate) enum Object {
    Token,
    TokenClone,
    TokenRules,
    Policy,
    Role,
    Method,
    Rule,
}

/// Answers a request for one object. Without an id, it can only create one.
pub(crate) async fn object(call: &mut Call<'_>, object: Object) -> Outcome {
    let id = call.argument();
    // An id with a slash in it matches only the token's own route.
    let (object, id) = match (object, id.rsplit_once('/')) {
        (Object::Token, Some((id, "clone"))) => (Object::TokenClone, id),
        (Object::Token, Some((id, "explain"))) => (Object::TokenRules, id),
        _ => (object, id),
    };
    let allowed: &[Method] = match (object, id) {
        (Object::TokenRules, _) => &[Method::GET],
        (Object::TokenClone, _) | (_, "") => &[Method::PUT],
        _ => call.target.route.methods,
    };
    if let Some(reply) = call.refuse_other_methods(allowed) {
        return Ok(reply);
    }
    let outcome = match object {
        Object::Token => token(call, id).await,
        Object::TokenClone => clone_token(call, id).await,
        Object::TokenRules => explain::answer(call, id).await,
        Object::Policy => policy(call, id).await,
        Object::Role => role(call, id).await,
        Object::Method => methods::method(call, &decode_name(id)).await,
        Object::Rule => methods::rule(call, id).await,
    };
    match call.parts.method {
        Method::GET => outcome,
        _ => outcome.or_else(mark_rejection),
    }
}

/// `/v1/acl/policy/name` and `/v1/acl/role/name`, whose last segment counts as an id.
pub(crate) async fn refuse_name_as_id(_: &mut Call<'_>, kind: &str) -> Outcome {
    Err(ids::check(kind, "name").expect_err("it is no UUID"))
}

/// Marks the refusal of an object's write. Consul gives it status 500, which a write of unknown outcome has too.
fn mark_rejection(error: HttpError) -> Outcome {
    let is_refusal = error.cause.is_none() && !error.follows_write;
    if !is_refusal || error.status != StatusCode::INTERNAL_SERVER_ERROR {
        return Err(error);
    }
    Ok(Reply::refusal(error).header(X_CURIA_OUTCOME, HeaderValue::from_static("rejected")))
}

/// Decodes the name in a path a second time, because Consul's Go client escapes it twice. No valid name has a `%`.
fn decode_name(name: &str) -> Cow<'_, str> {
    percent_decode_str(name).decode_utf8_lossy()
}

/// Whether the caller sees the secrets of tokens, and the time for expiry.
fn view(principal: &Principal) -> View {
    View {
        now_ns: unix_time_ns(),
        hide_secrets: hides_secrets(principal),
    }
}

/// Refuses a result with secrets if the caller lost `acl:write` during a blocking query.
async fn still_shown(call: &mut Call<'_>, hidden: bool) -> Result<(), HttpError> {
    let principal = call.principal().await?;
    match hidden {
        true => Ok(()),
        false => Ok(principal.must(Resource::Acl, b"", Access::Write)?),
    }
}

/// A view that includes secrets.
fn whole() -> View {
    View {
        now_ns: unix_time_ns(),
        hide_secrets: false,
    }
}

/// Consul's answer for a token that does not exist. Some clients take a 404 for an empty result.
fn no_token() -> HttpError {
    token_not_found().into()
}

/// Consul's answer for a policy or role that does not exist.
fn not_found(kind: &str) -> HttpError {
    let why = format!("Requested {kind} does not exist: ACL not found");
    HttpError::new(StatusCode::NOT_FOUND, why)
}

/// The result of a query for one object, or `missing` if it does not exist.
async fn one(call: &mut Call<'_>, question: AclQuery, missing: HttpError) -> Outcome {
    let asked = ReadOptions::parse(&call.params)?;
    let is_token = matches!(
        question,
        AclQuery::Token { .. } | AclQuery::TokenSelf { .. }
    );
    let expands = call.params.get("expanded");
    let expands = expands.is_some_and(|value| parse_bool(value) != Some(false));
    let (meta, document) = call.ask(asked, question.into()).await?;
    let reply = match &document[..] {
        b"null" => Reply::refusal(missing),
        token if is_token && expands => {
            let expanded = expanded::token(call, asked, token, expanded::Identities::Include);
            let expanded = Box::pin(expanded).await?;
            Reply::json(Content::Whole(call.styled(expanded.into())))
        }
        _ => Reply::json(Content::Whole(call.styled(document))),
    };
    Ok(reply.meta(meta))
}

/// Reads back the object that was just written.
async fn written(call: &mut Call<'_>, question: AclQuery) -> Outcome {
    let read = call.ask(ReadOptions::default(), question.into()).await;
    let (_, document) = read.map_err(HttpError::after_write)?;
    match &document[..] {
        b"null" => Err(HttpError::despite_write(
            "the object was deleted right after the write",
        )),
        _ => Ok(Reply::json(Content::Whole(call.styled(document)))),
    }
}

/// `true`, or a 404 if the object did not exist.
async fn deleted(call: &mut Call<'_>, op: RecordOp, missing: &'static str) -> Outcome {
    let written = call.write(&op, "").await?;
    match written.ok {
        true => {
            let style = call.context.style(call.params.pretty);
            Ok(Reply::written(true, written.index.0, style))
        }
        false => Err(HttpError::new(StatusCode::NOT_FOUND, missing)),
    }
}

// ------------------------------------------------------------------------------------ bootstrap

pub(crate) async fn bootstrap(call: &mut Call<'_>) -> Outcome {
    let body = call.body().await?;
    let secret = request::bootstrap_secret(&body)?;
    let file = call.context.info.data_dir.join(RESET_FILE);
    let reset_index = reset_index(&file);
    let refused = |error: HttpError| match error.refusal() {
        RefusalCode::BootstrapClosed => {
            let why = format!("Permission denied: {}", error.text);
            forbidden_by(RefusalCode::BootstrapClosed, why).into()
        }
        _ => error,
    };
    let local = match check_bootstrap(&call.context.gateway, reset_index).await {
        Err(failure) if failure.kind == FailureKind::Refused => {
            return Err(refused(HttpError::refused("", failure)));
        }
        checked => checked?,
    };
    let secret = match secret.is_empty() {
        true => random_uuid().to_string(),
        false => secret,
    };
    let token = management_token(secret.clone(), "Bootstrap Token (Global Management)");
    let accessor = token.accessor_id.clone();
    let token = AclToken { local, ..token };
    let op = RecordOp::AclBootstrap(Bootstrap { token, reset_index });
    call.write(&op, "").await.map_err(refused)?;
    if reset_index != 0 {
        remove_reset_file(&file);
    }
    log::info!(target: "agent.acl", "ACL bootstrap completed");
    let view = whole();
    let question = AclQuery::Token { accessor, view };
    let read = call.ask(ReadOptions::default(), question.into()).await;
    let (_, document) = read.map_err(HttpError::after_write)?;
    let Some(fields) = document.strip_prefix(b"{") else {
        return Err(HttpError::internal(
            "the token was deleted as soon as it was made",
        ));
    };
    let with_id = [format!("{{\"ID\":\"{secret}\",").as_bytes(), fields].concat();
    Ok(Reply::json(Content::Whole(call.styled(with_id.into()))))
}

fn remove_reset_file(file: &Path) {
    if let Err(error) = std::fs::remove_file(file) {
        log::warn!(target: "agent.acl", "cannot remove {}: {error}", file.display());
    }
}

/// The index in the reset file; 0 if the file cannot be read.
fn reset_index(file: &Path) -> u64 {
    let bytes = match std::fs::read(file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return 0,
        read => read.map_err(|error| error.to_string()),
    };
    let parse = |text: String| (text.trim().parse()).map_err(|_| format!("not an index: {text:?}"));
    let index = bytes.and_then(|it| parse(curia_encoding::decode(&it)?));
    index.unwrap_or_else(|why| {
        log::error!(target: "agent.acl", "{}: {why}", file.display());
        0
    })
}

/// A management token with this secret.
pub fn management_token(secret: String, description: &str) -> AclToken {
    AclToken {
        accessor_id: random_uuid().to_string(),
        secret_id: secret,
        description: description.to_owned(),
        policies: vec![PolicyLink {
            id: GLOBAL_MANAGEMENT.id.to_owned(),
            name: String::new(),
        }],
        create_time: unix_time_ns(),
        ..AclToken::default()
    }
}

// --------------------------------------------------------------------------------------- tokens

pub(crate) async fn own_token(call: &mut Call<'_>) -> Outcome {
    let secret = call.secret().into_owned();
    // A request without a token must not read the anonymous token.
    if secret == ANONYMOUS_SECRET && call.presented_token().is_empty() {
        return Err(no_token());
    }
    let view = whole();
    let question = AclQuery::TokenSelf { secret, view };
    one(call, question, no_token()).await
}

pub(crate) async fn list_tokens(call: &mut Call<'_>) -> Outcome {
    let view = view(&call.principal().await?);
    let hidden = view.hide_secrets;
    let param = |name: &str| call.params.get(name).unwrap_or_default().to_owned();
    let question = AclQuery::Tokens {
        policy: param("policy"),
        role: param("role"),
        auth_method: param("authmethod"),
        service: param("servicename"),
        view,
    };
    let shown = call.read(question.into()).await?;
    still_shown(call, hidden).await?;
    Ok(shown)
}

async fn token(call: &mut Call<'_>, id: &str) -> Outcome {
    let principal = call.principal().await?;
    match call.parts.method {
        Method::PUT => {
            let body = call.body().await?;
            let now_ns = unix_time_ns();
            let create = id.is_empty();
            if !create {
                ids::check("token", id)?;
            }
            let mut token = request::token(&body, create, now_ns)?;
            if !create && token.accessor_id.is_empty() {
                id.clone_into(&mut token.accessor_id);
            }
            if !create && !token.accessor_id.eq_ignore_ascii_case(id) {
                return Err(HttpError::bad(
                    "Token Accessor ID in URL and payload do not match",
                ));
            }
            set_token(call, token, create, now_ns).await
        }
        Method::DELETE => {
            let ids = vec![id.to_owned()];
            principal.must_not_be(&ids)?;
            let gateway = &call.context.gateway;
            prepare_token_deletion(gateway, gateway.server()?, &ids).await?;
            let op = RecordOp::AclTokenDelete(TokenDelete { ids });
            deleted(call, op, "Cannot find token to delete").await
        }
        _ => {
            ids::check("token", id)?;
            let accessor = id.to_owned();
            let view = view(&principal);
            let hidden = view.hide_secrets;
            let question = AclQuery::Token { accessor, view };
            let shown = one(call, question, no_token()).await?;
            still_shown(call, hidden).await?;
            Ok(shown)
        }
    }
}

async fn set_token(call: &mut Call<'_>, mut token: AclToken, create: bool, now_ns: u64) -> Outcome {
    if create {
        for id in [&mut token.accessor_id, &mut token.secret_id] {
            if id.is_empty() {
                *id = random_uuid().to_string();
            }
        }
        token.create_time = now_ns;
    }
    let accessor = token.accessor_id.clone();
    let op = RecordOp::AclTokenSet(TokenSet {
        tokens: vec![token],
        create,
        cas: false,
        now_ns,
    });
    call.write(&op, "").await?;
    let view = whole();
    written(call, AclQuery::Token { accessor, view }).await
}

async fn clone_token(call: &mut Call<'_>, id: &str) -> Outcome {
    let body = call.body().await?;
    let description = request::description(&body)?;
    ids::check("token", id)?;
    let view = whole();
    let accessor = id.to_owned();
    let question = RecordQuery::from(AclQuery::Token { accessor, view });
    let held: Option<serde_json::Map<String, serde_json::Value>> =
        ask(&call.context.gateway, ReadMode::Default, &question).await?;
    let Some(mut copy) = held else {
        return Err(no_token());
    };
    if copy.contains_key("AuthMethod") {
        return Err(HttpError::internal(
            "Cannot clone a token created from an auth method",
        ));
    }
    copy.remove("AccessorID");
    copy.remove("SecretID");
    if !description.is_empty() {
        copy.insert("Description".to_owned(), description.into());
    }
    let copy = serde_json::Value::Object(copy).to_string();
    let now_ns = unix_time_ns();
    let token = request::token(copy.as_bytes(), true, now_ns)?;
    set_token(call, token, true, now_ns).await
}

// ------------------------------------------------------------------------------------- policies

pub(crate) async fn list_policies(call: &mut Call<'_>) -> Outcome {
    call.read(AclQuery::Policies.into()).await
}

pub(crate) async fn policy_by_name(call: &mut Call<'_>) -> Outcome {
    let name = named(&decode_name(call.argument()), "Missing policy Name")?;
    one(call, AclQuery::PolicyByName { name }, not_found("policy")).await
}

async fn policy(call: &mut Call<'_>, id: &str) -> Outcome {
    if call.parts.method != Method::PUT {
        ids::check("policy", id)?;
    }
    let id = id.to_lowercase();
    match call.parts.method {
        Method::PUT => {
            let body = call.body().await?;
            let mut policy = request::policy(&body)?;
            let create = id.is_empty();
            if create && !policy.id.is_empty() {
                return Err(HttpError::bad(
                    "Cannot specify the ID when creating a new policy",
                ));
            }
            if !create && !policy.id.is_empty() && policy.id != id {
                return Err(HttpError::bad("Policy ID in URL and payload do not match"));
            }
            policy.id = if create {
                random_uuid().to_string()
            } else {
                id
            };
            let id = policy.id.clone();
            let policies = vec![policy];
            let op = RecordOp::AclPolicySet(PolicySet { policies, create });
            call.write(&op, "").await?;
            written(call, AclQuery::Policy { id }).await
        }
        Method::DELETE => {
            let op = RecordOp::AclPolicyDelete(PolicyDelete { ids: vec![id] });
            deleted(call, op, "Cannot find policy to delete").await
        }
        _ => one(call, AclQuery::Policy { id }, not_found("policy")).await,
    }
}

// ---------------------------------------------------------------------------------------- roles

pub(crate) async fn list_roles(call: &mut Call<'_>) -> Outcome {
    let policy = call.params.get("policy").unwrap_or_default().to_owned();
    call.read(AclQuery::Roles { policy }.into()).await
}

pub(crate) async fn role_by_name(call: &mut Call<'_>) -> Outcome {
    let name = named(&decode_name(call.argument()), "Missing role Name")?;
    one(call, AclQuery::RoleByName { name }, not_found("role")).await
}

async fn role(call: &mut Call<'_>, id: &str) -> Outcome {
    if call.parts.method != Method::PUT {
        ids::check("role", id)?;
    }
    let id = id.to_lowercase();
    match call.parts.method {
        Method::PUT => {
            let body = call.body().await?;
            let mut role = request::role(&body)?;
            let create = id.is_empty();
            if !role.id.is_empty() && role.id != id {
                return Err(HttpError::bad("Role ID in URL and payload do not match"));
            }
            role.id = if create {
                random_uuid().to_string()
            } else {
                id
            };
            let id = role.id.clone();
            let roles = vec![role];
            let op = RecordOp::AclRoleSet(RoleSet { roles, create });
            call.write(&op, "").await?;
            written(call, AclQuery::Role { id }).await
        }
        Method::DELETE => {
            let op = RecordOp::AclRoleDelete(RoleDelete { ids: vec![id] });
            deleted(call, op, "Cannot find role to delete").await
        }
        _ => one(call, AclQuery::Role { id }, not_found("role")).await,
    }
}
