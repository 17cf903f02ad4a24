//! `/v1/native`: upgrades an HTTP connection to the native protocol.

use std::rc::Rc;

use curia_gateway::Gateway;
use http::{HeaderName, HeaderValue, StatusCode, Version, header};
use wire::{Failure, FailureKind, Token, texts::NATIVE_UPGRADE};

use crate::{
    auth,
    error::HttpError,
    handler::{
        context::Context,
        native::NativeCaller,
        request::{Outcome, Request},
    },
    request::params::Params,
    response::reply::{Content, Reply},
};

const X_CURIA_AFFILIATION: HeaderName = HeaderName::from_static("x-curia-affiliation");

pub(crate) async fn upgrade<G: Gateway>(
    context: &Rc<Context<G>>,
    request: &Request<'_, G>,
) -> Outcome<G> {
    let parts = request.parts;
    let params = Params::of(parts, None, &[])?;
    request.acquire(false)?;
    let protocol = HeaderValue::from_static(NATIVE_UPGRADE);
    if parts.version != Version::HTTP_11 || parts.headers.get(header::UPGRADE) != Some(&protocol) {
        let why = format!(
            "This route needs HTTP/1.1 and the header 'Upgrade: {NATIVE_UPGRADE}'; a proxy must pass it on"
        );
        let refusal = Reply::refusal(HttpError::new(StatusCode::UPGRADE_REQUIRED, why));
        return Ok(refusal.header(header::UPGRADE, protocol));
    }
    let open = context.native.get().ok_or_else(HttpError::no_endpoint)?;
    let token = auth::presented_token(&parts.headers, params.get("token")).unwrap_or_default();
    let token = Token::read(token.as_bytes()).map_err(|why| HttpError::bad(why.to_string()))?;
    let caller = NativeCaller {
        context: Rc::clone(context),
        connection: Rc::clone(request.connection),
    };
    let serve = match open(caller, token).await {
        Ok(serve) => serve,
        // A server that serves nothing may still know that a recovery was a mistake.
        Err(failure) => return with_affiliation(&context.gateway, Err(refusal(failure))),
    };
    request.connection.upgraded.set(Some(serve));
    Ok(Reply::new(StatusCode::SWITCHING_PROTOCOLS, Content::Empty)
        .header(header::CONNECTION, HeaderValue::from_static("Upgrade"))
        .header(header::UPGRADE, protocol))
}

/// The status tells a client whether to try again, or to use the server port.
fn refusal(failure: Failure) -> HttpError {
    let status = match failure.kind {
        // A client agent's server has no route for it.
        FailureKind::Invalid => StatusCode::NOT_IMPLEMENTED,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    HttpError::new(status, failure.message)
}

/// Adds the header by which a client with several addresses keeps to one cluster.
pub fn with_affiliation<G: Gateway>(gateway: &G, outcome: Outcome<G>) -> Outcome<G> {
    let affiliation = gateway.affiliation();
    let value = affiliation.and_then(|told| HeaderValue::try_from(told.encode()).ok());
    match value {
        Some(value) => {
            let reply = outcome.unwrap_or_else(Reply::refusal);
            Ok(reply.header(X_CURIA_AFFILIATION, value))
        }
        None => outcome,
    }
}
