//! Lets a caller who can read this server's data directory do without the leader's confirmation of its token.
//!
//! The refusal names the directory, and `curia` repeats the request with a [proof](curia_registry::owner_key).

use std::os::unix::ffi::OsStrExt;

use curia_gateway::Gateway;
use curia_registry::owner_key::{DATA_DIR_HEADER, PROOF_HEADER};
use http::{HeaderName, HeaderValue, request::Parts};
use wire::FailureKind;

use super::{context::Context, request::Request};
use crate::{auth, error::HttpError, request::params::Params, response::reply::Reply};

const REMEDY: &str = ", so the token cannot be confirmed; restore the quorum, or run the `curia` command on a server, \
                      as root or as its user";

impl<G: Gateway> Context<G> {
    /// Whether a request proves access to this server's data directory.
    pub(crate) fn is_from_owner(&self, parts: &Parts, params: &Params<'_>) -> bool {
        let (Some(key), Some(proof)) = (&self.info.owner_key, parts.headers.get(PROOF_HEADER))
        else {
            return false;
        };
        let token = auth::presented_token(&parts.headers, params.get("token"));
        key.accepts(token.unwrap_or_default(), proof.as_bytes())
    }
}

/// The response for an error. If a proof would help, it says so, but only for a token that this server has.
#[cold]
pub(crate) fn refusal<G: Gateway>(
    request: &Request<'_, G>,
    mut error: HttpError,
) -> Reply<G::Rows> {
    if error.cause != Some(FailureKind::NoLeader) || !would_help(request) {
        return Reply::refusal(error);
    }
    error.text.to_mut().push_str(REMEDY);
    let reply = Reply::refusal(error);
    let data_dir = std::path::absolute(&request.context.info.data_dir).unwrap_or_default();
    match HeaderValue::from_bytes(data_dir.as_os_str().as_bytes()) {
        // The agent at the other end of a link forwards no proof.
        Ok(data_dir) if request.connection.origin().is_none() => {
            reply.header(HeaderName::from_static(DATA_DIR_HEADER), data_dir)
        }
        _ => reply,
    }
}

fn would_help<G: Gateway>(request: &Request<'_, G>) -> bool {
    let context = request.context;
    let parts = request.parts;
    let Ok(params) = Params::parse(parts.uri.query()) else {
        return false;
    };
    let token = auth::presented_token(&parts.headers, params.get("token"));
    context.info.owner_key.is_some()
        && parts.method.is_safe()
        && !request
            .target
            .route
            .leader
            .is_needed(&parts.method, &params)
        && params.get("max_stale").is_none()
        && token.is_some_and(|token| context.acl_resolver.last_seen(token).is_some())
        && !context.is_from_owner(parts, &params)
}
