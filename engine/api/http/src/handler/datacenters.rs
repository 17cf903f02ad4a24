//! Forwards a request that belongs to another datacenter.
//!
//! A request belongs to another datacenter if `?dc=` or its body names one, or if it writes an object that this
//! datacenter replicates from its primary. Its handler then calls [`forward`] before it has changed anything.

use bytes::Bytes;
use curia_fsm::replication::{Id, Kind};
use curia_gateway::{Gateway, auth::AccessState};
use curia_link::{LocalFuture, X_CONSUL_TOKEN, wan::is_local_token};
use curia_membership::wan::NoRoute;
use curia_query::AclQuery;
use http::{HeaderValue, Method, StatusCode, request::Parts};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use wire::error_code::ErrorCode;

use super::{
    call::{Call, Outcome, decode},
    context::Context,
    forward::{Destination, relay},
    refused_tokens::NO_SUCH_SECRET,
    request::Request,
    route::Replicated,
};
use crate::{
    auth,
    error::HttpError,
    request::{body::Upload, params::Params},
    response::reply::Reply,
};

/// Answers a request with the response of `datacenter`. Boxed, so that it does not enlarge its callers' futures.
#[cold]
#[inline(never)]
pub(crate) fn forward<'a, G: Gateway>(
    request: &'a Request<'_, G>,
    body: &'a mut Upload,
    datacenter: &'a str,
) -> LocalFuture<'a, Outcome<G>> {
    Box::pin(async move {
        let request = request.erased();
        let reply = forward_erased(&request, body, datacenter).await;
        reply.map(Reply::restored)
    })
}

/// As [`forward`], and compiled once.
#[cold]
pub(crate) fn forward_erased<'a>(
    request: &'a Request<'_>,
    body: &'a mut Upload,
    datacenter: &'a str,
) -> LocalFuture<'a, Outcome> {
    Box::pin(async move {
        let (context, parts) = (request.context, request.parts);
        let Some(wan) = context.wan.get() else {
            let error = HttpError::internal(NoRoute::Unknown.text());
            return Err(error.with_code(ErrorCode::UnknownDatacenter));
        };
        let destination = Destination::new(wan.links(datacenter)?);
        let token = context.token(parts, &Params::parse(parts.uri.query())?);
        let token = wan.outgoing_token(&context.gateway, &token).await?;
        // The anonymous token stands in for a missing or a local one, and is not the caller's own.
        let token =
            if token == curia_acl::ANONYMOUS_SECRET && request.target.route.reads_own_token() {
                NO_SUCH_SECRET
            } else {
                token
            };
        let mut token = HeaderValue::from_bytes(token.as_bytes())
            .map_err(|_| curia_gateway::auth::token_not_found())?;
        token.set_sensitive(true);
        let mut parts = parts.clone();
        parts.headers.insert(X_CONSUL_TOKEN, token);
        parts.uri = target(parts.uri.path(), parts.uri.query())
            .parse()
            .map_err(|error| HttpError::bad(format!("Invalid request path: {error}")))?;
        let relayed = relay(request, &parts, body, &destination, None).await;
        relayed.map_err(|error| HttpError {
            cause: None,
            ..error
        })
    })
}

/// A path with its query, less the parameters that name a datacenter or a token.
pub(super) fn target(path: &str, query: Option<&str>) -> String {
    let is_kept = |pair: &&str| {
        let name = pair.split('=').next().unwrap_or_default();
        let name = percent_decode_str(name).decode_utf8_lossy();
        !matches!(&*name, "" | "dc" | "datacenter" | "token")
    };
    let kept: Vec<&str> = query
        .unwrap_or_default()
        .split('&')
        .filter(is_kept)
        .collect();
    match kept.is_empty() {
        true => path.to_owned(),
        false => format!("{path}?{}", kept.join("&")),
    }
}

impl Call<'_> {
    /// Forwards a request whose `body` has been read to `datacenter`.
    pub async fn forward(&mut self, body: Bytes, datacenter: &str) -> Outcome {
        self.body.unread(body);
        forward_erased(self.request, self.body, datacenter).await
    }
}

impl<G: Gateway> Context<G> {
    /// The token that a request stands for in another datacenter, which may have ACLs even if this one has not.
    pub fn token(&self, parts: &Parts, params: &Params<'_>) -> String {
        let default = || self.info.tokens.as_ref()?.now().default;
        match auth::presented_token(&parts.headers, params.get("token")) {
            Some(token) => token.to_owned(),
            None => default().map_or(curia_acl::ANONYMOUS_SECRET.to_owned(), |token| {
                token.expose().to_owned()
            }),
        }
    }

    /// The known datacenters, this one first and the others by distance.
    pub fn datacenters(&self) -> Vec<String> {
        match self.wan.get() {
            Some(wan) => wan.state.pool().datacenters(),
            None => vec![self.info.datacenter.clone()],
        }
    }
}

/// Returns the primary datacenter if the request writes an object that is replicated from there.
/// Refuses a revocation that would not take effect in both datacenters.
pub(crate) async fn route_write<'c>(
    call: &mut Call<'c>,
    replicated: Replicated,
) -> Result<Option<&'c str>, HttpError> {
    let context = call.context;
    let id = call.argument();
    let kind = match replicated {
        Replicated::Object(kind) => kind,
        Replicated::TokenClone => Kind::Token,
    };
    if call.parts.method.is_safe()
        || kind != Kind::ConfigEntry && !context.acl_resolver.is_enabled()
    {
        return Ok(None);
    }
    let Some(wan) = context.wan.get() else {
        return Ok(None);
    };
    let state = wan.access_state(&context.gateway, kind).await?;
    let (own, primary) = (&context.info.datacenter, &wan.state.own.primary);
    let is_delete = kind != Kind::ConfigEntry && call.parts.method == Method::DELETE;
    // An update can take permissions away too.
    let is_clone = replicated == Replicated::TokenClone || id.ends_with("/clone");
    let is_update = kind != Kind::ConfigEntry && !id.is_empty() && !is_clone;
    let waits = |cause: &str| {
        format!(
            "datacenter {own} waits for a confirmation of replication, because {cause}, so revocations in \
             {primary} do not reach it; run `curia operator replication status` in {own}"
        )
    };
    let conflict = |why: String| {
        let why = format!("The {} is unchanged: {why}", kind.name());
        HttpError::new(StatusCode::CONFLICT, why)
    };
    let is_local = async |call: &mut Call<'_>| match kind {
        Kind::Token => writes_local_token(call, id).await,
        Kind::Policy | Kind::Role | Kind::ConfigEntry => Ok(false),
    };
    use AccessState::*;
    match state {
        Waiting | Restored if is_delete && !is_local(call).await? => {
            let why = waits(match state == Restored {
                true => "it has the objects of a snapshot archive",
                false => "it has objects of its own",
            });
            if let Err(refusal) = call.check_path().await {
                let text = format!("{}; {why}", refusal.text).into();
                return Err(HttpError { text, ..refusal });
            }
            // A deletion here would leave it valid there, and the first replication would bring it back.
            let id = id.to_lowercase();
            match wan.primary_has(&context.gateway, Id { kind, id }).await {
                Ok(true) => Err(conflict(format!("delete it in {primary} first; {why}"))),
                // Revocations of its own objects must not depend on the primary.
                Ok(false) | Err(_) => Ok(None),
            }
        }
        Primary | Promoted | Unjoined | Waiting | Restored => Ok(None),
        // A client agent has forwarded the request before this check.
        ClientAttached | ClientCutOff | ClientRestarted => Ok(None),
        Starting | Following | CutOff | PrimaryReplaced if is_local(call).await? => Ok(None),
        PrimaryReplaced if is_delete || is_update => Err(conflict(waits(&format!(
            "{primary} is now another cluster"
        )))),
        Starting | Following | CutOff | PrimaryReplaced => {
            wan.state.primary().map_err(HttpError::of_primary)?;
            Ok(Some(primary))
        }
    }
}

/// Whether a write to `/v1/acl/token/<id>` concerns a local token.
async fn writes_local_token(call: &mut Call<'_>, id: &str) -> Result<bool, HttpError> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Scope {
        local: bool,
    }
    if !id.is_empty() {
        let accessor = id.strip_suffix("/clone").unwrap_or(id).to_owned();
        let query = |view| AclQuery::Token { accessor, view };
        return Ok(is_local_token(&call.context.gateway, query).await?);
    }
    let body = call.body().await?;
    let scope = decode::<Scope>(&body);
    call.body.unread(body);
    // The primary reports a malformed body.
    Ok(scope.is_ok_and(|scope| scope.local))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_spelling_of_a_token_or_datacenter_stays_in_the_query() {
        let query = "dc=dc2&raw&%74oken=secret&datacenter=x&&token&cas=1";
        assert_eq!(target("/v1/kv/a", Some(query)), "/v1/kv/a?raw&cas=1");
        assert_eq!(target("/v1/kv/a", Some("dc=dc2")), "/v1/kv/a");
    }
}
