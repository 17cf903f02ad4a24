//! `/v1/acl/login` exchanges a JWT for a token, and `/v1/acl/logout` deletes such a token.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use curia_fsm::{
    Refusal, acl::TokenDelete, login::LoginCommand, records::RecordOp, replication::Kind,
};
use curia_gateway::auth::{AccessState, ask, forbidden, forbidden_by, unix_time_ns};
use curia_http::support::{Call, HttpError, Outcome, Reply, decode};
use curia_io::random::random_uuid;
use curia_query::AclQuery;
use curia_state::records::AclToken;
use http::StatusCode;
use serde::Deserialize;
use serde_json::Value;
use wire::{ReadMode, RefusalCode};

use super::{methods, no_token, whole, written};

/// Longest body of a login, bytes.
const LOGIN_BYTES_MAX: usize = 64 * 1024;
/// Longest `Meta` of a login as JSON, bytes. It is stored with the token.
const META_BYTES_MAX: usize = 4096;
/// Most evaluations of one login while methods or rules change.
const ATTEMPTS_MAX: usize = 4;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Login {
    authmethod: String,
    bearertoken: String,
    meta: BTreeMap<String, String>,
}

pub(crate) async fn login(call: &mut Call<'_>) -> Outcome {
    let context = call.context;
    let body = call.body_within(LOGIN_BYTES_MAX).await?;
    // After the body, so that slow senders hold no permit.
    let (permit, _holding) = context.verifier.admit(Instant::now())?;
    let request: Login = decode(&body)?;
    let description = description(&request.meta)?;
    for _ in 0..ATTEMPTS_MAX {
        let Some(stored) = methods::StoredMethod::read(call, &request.authmethod).await? else {
            let name = &request.authmethod;
            let why = format!("ACL not found: auth method {name:?} not found");
            return Err(forbidden_by(RefusalCode::NoAuthMethod, why).into());
        };
        let (verifier, name) = (&context.verifier, &stored.name);
        let unusable = |why| HttpError::internal(format!("auth method {name:?}: {why}"));
        let config = Arc::new(stored.config().map_err(unusable)?);
        let claims = verifier
            .claims(&permit, name, &config, &request.bearertoken)
            .await?;
        // Only now, so that a caller without a valid JWT cannot have a thousand rules read.
        let bindings = methods::bindings(call, name).await?;
        let Some(bindings) = bindings
            .filter(|it| stored.is_like(&it.method))
            .map(Arc::new)
        else {
            continue;
        };
        let permissions = verifier
            .permissions(&permit, &bindings, config, claims, &context.info.datacenter)
            .await?;
        let method = &bindings.method;
        let now_ns = unix_time_ns();
        let accessor = random_uuid().to_string();
        let local = method.token_locality != "global";
        // A restored method, or one from before this datacenter became a secondary.
        if !local
            && context
                .wan
                .get()
                .is_some_and(|wan| wan.state.is_secondary())
        {
            return Err(HttpError::internal(format!(
                "auth method {:?} creates global tokens, which only the primary datacenter can; set its \
                 TokenLocality to local",
                method.name
            )));
        }
        let token = AclToken {
            accessor_id: accessor.clone(),
            secret_id: random_uuid().to_string(),
            description: description.clone(),
            local,
            auth_method: method.name.clone(),
            expiration_time: match u64::try_from(method.max_token_ttl) {
                Ok(ttl @ 1..) => now_ns.saturating_add(ttl),
                _ => 0,
            },
            create_time: now_ns,
            ..permissions
        };
        let index = bindings.index;
        match methods::write(call, &LoginCommand::Login { token, index }).await {
            Ok(done) if done.ok => {
                let view = whole();
                return written(call, AclQuery::Token { accessor, view }).await;
            }
            Ok(_) => {
                let why = "Permission denied: no binding rule gives this JWT an identity or an \
                           existing role or policy";
                return Err(forbidden(why).into());
            }
            Err(error) if error.refusal() == RefusalCode::LoginOutdated => {}
            Err(error) => return Err(error),
        }
    }
    Err(HttpError::internal(Refusal::LoginOutdated.to_string()))
}

fn description(meta: &BTreeMap<String, String>) -> Result<String, HttpError> {
    const CREATED: &str = "token created via login";
    match curia_query::json(meta) {
        _ if meta.is_empty() => Ok(CREATED.to_owned()),
        json if json.len() <= META_BYTES_MAX => {
            Ok(format!("{CREATED}: {}", String::from_utf8_lossy(&json)))
        }
        _ => Err(HttpError::bad(format!(
            "Meta is over {META_BYTES_MAX} bytes; send less"
        ))),
    }
}

pub(crate) async fn logout(call: &mut Call<'_>) -> Outcome {
    let context = call.context;
    call.body_within(LOGIN_BYTES_MAX).await?;
    let secret = call.secret().into_owned();
    if secret == curia_acl::ANONYMOUS_SECRET {
        let why = "Supplied token does not exist: send the token to log out";
        return Err(HttpError::new(StatusCode::UNAUTHORIZED, why));
    }
    if let Some(audited) = call.audited() {
        audited.identify().await;
    }
    let view = whole();
    let query = AclQuery::TokenSelf { secret, view }.into();
    let token: Value = ask(&context.gateway, ReadMode::Default, &query).await?;
    if !token.is_null() && token["AuthMethod"].is_null() {
        let why = "Permission denied: this token was not created by a login";
        return Err(forbidden(why).into());
    }
    // An unknown token may be a global one that has not been replicated yet.
    if let Some(wan) = context.wan.get().filter(|_| token["Local"] != true) {
        use AccessState::*;
        match wan.access_state(&context.gateway, Kind::Token).await? {
            Primary | Promoted | Unjoined | Waiting | Restored => {}
            ClientAttached | ClientCutOff | ClientRestarted => {}
            PrimaryReplaced | CutOff if token.is_null() => {}
            PrimaryReplaced => {
                let why = "The token is unchanged: the primary datacenter is now another cluster; \
                           run `curia operator replication status`";
                return Err(HttpError::new(StatusCode::CONFLICT, why));
            }
            Starting | Following | CutOff => {
                wan.state.primary().map_err(HttpError::of_primary)?;
                return call
                    .forward(bytes::Bytes::new(), &wan.state.own.primary)
                    .await;
            }
        }
    }
    let ids = vec![
        token["AccessorID"]
            .as_str()
            .ok_or_else(no_token)?
            .to_owned(),
    ];
    let op = RecordOp::AclTokenDelete(TokenDelete { ids });
    let index = call.write(&op, "").await?.index;
    Ok(Reply::written(
        true,
        index.0,
        context.style(call.params.pretty),
    ))
}
