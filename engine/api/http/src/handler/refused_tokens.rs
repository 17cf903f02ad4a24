//! Keeps a client agent from accepting, in a forwarded request, a token that it has seen refused as unknown.
//!
//! Servers authorize forwarded requests from their own state, and the client's next server may not have applied the
//! token's deletion. So the client remembers the refusal, and asks the leader before it forwards the token again.
//! Unless the leader has it, a secret that no token has takes its place, and routes that need no token still work.
//!
//! The same secret replaces the anonymous token where that only stands in for the caller's in `token/self`.

use curia_acl::ANONYMOUS_SECRET;
use curia_gateway::{
    Gateway,
    auth::{ACL_NOT_FOUND, AclResolver},
};
use curia_link::{LinkBody, LinkError, X_CONSUL_TOKEN};
use http::{HeaderValue, request::Parts};
use wire::{Failure, FailureKind, RefusalCode, Token};

use super::{
    context::Context,
    datacenters::target,
    native::NativeCaller,
    outgoing_token::must_stay_local,
    route::{Family, Route},
};
use crate::{auth, request::params::Params};

pub(super) const NO_SUCH_SECRET: &str = "<refused>";

/// Whether a request itself presents the anonymous token's secret.
fn presents_anonymous(parts: &Parts) -> bool {
    Params::parse(parts.uri.query()).is_ok_and(|params| {
        auth::presented_token(&parts.headers, params.get("token")) == Some(ANONYMOUS_SECRET)
    })
}

impl<G: Gateway> Context<G> {
    /// Calls `then` with the request's token, on a client agent with ACLs and for its own datacenter.
    fn with_forwarded_token<T>(
        &self,
        parts: &Parts,
        then: impl FnOnce(&AclResolver, &str) -> Option<T>,
    ) -> Option<T> {
        let resolver = self.upstream.get().and(self.acl_resolver.enabled())?;
        let params = Params::parse(parts.uri.query()).ok()?;
        let datacenter = params.dc.as_deref().unwrap_or_default();
        if !datacenter.is_empty() && datacenter != self.info.datacenter {
            return None;
        }
        let presented = auth::presented_token(&parts.headers, params.get("token"));
        then(resolver, &resolver.token_of(presented))
    }

    /// The request's token, if it did not exist when this agent last heard of it, or if the request reads its own token
    /// and has none that a server knows.
    pub(super) fn refused_token(&self, route: &Route, parts: &Parts) -> Option<String> {
        self.with_forwarded_token(parts, |resolver, secret| {
            if route.reads_own_token()
                && (secret == ANONYMOUS_SECRET && !presents_anonymous(parts)
                    || must_stay_local(&self.info, secret))
            {
                return Some(NO_SUCH_SECRET.to_owned());
            }
            // These need no token, and must not wait for a leader.
            let is_status = route.family == Family::Status;
            (!is_status && resolver.is_unknown(secret)).then(|| secret.to_owned())
        })
    }

    /// The request to forward in place of one with the [refused](Self::refused_token) token `secret`, unless the
    /// leader has that token by now.
    pub(super) async fn replace_token(&self, parts: &Parts, secret: &str) -> Option<Box<Parts>> {
        let resolver = self.acl_resolver.enabled()?;
        if secret != NO_SUCH_SECRET {
            resolver.bearer_of(&self.gateway, secret).await.err()?;
        }
        let mut parts = Box::new(parts.clone());
        (parts.headers).insert(X_CONSUL_TOKEN, HeaderValue::from_static(NO_SUCH_SECRET));
        parts.uri = target(parts.uri.path(), parts.uri.query()).parse().ok()?;
        Some(parts)
    }

    /// Remembers the request's token if `refusal`, the body of a 403, says that it does not exist.
    pub(super) async fn note_unknown_token(
        &self,
        route: &Route,
        parts: &Parts,
        refusal: &mut LinkBody,
    ) -> Result<(), LinkError> {
        // These routes may give that error for a token that the request or a prepared query names.
        if matches!(route.family, Family::Query | Family::Acl) && !route.reads_own_token() {
            return Ok(());
        }
        let may_look_up = |_: &AclResolver, secret: &str| {
            let can_be_deleted = ![ANONYMOUS_SECRET, NO_SUCH_SECRET].contains(&secret)
                && !must_stay_local(&self.info, secret);
            can_be_deleted.then(|| secret.to_owned())
        };
        let (Some(secret), Some(resolver)) = (
            self.with_forwarded_token(parts, may_look_up),
            self.acl_resolver.enabled(),
        ) else {
            return Ok(());
        };
        refusal.buffer(ACL_NOT_FOUND.len()).await.map_err(|why| {
            LinkError::OutcomeUnknown(format!("the server's response broke off: {why}"))
        })?;
        let body = refusal.complete().unwrap_or_default();
        if body == ACL_NOT_FOUND.as_bytes() {
            resolver.note_unknown(&self.gateway, &secret).await;
        }
        Ok(())
    }
}

impl<G: Gateway> NativeCaller<G> {
    /// On a client agent: replaces an outgoing token that was refused as unknown, unless the leader has it by now.
    pub async fn replace_refused(&self, token: &mut Token) {
        if let Some(resolver) = self.context.acl_resolver.enabled()
            && resolver.is_unknown(token.expose())
            && (Box::pin(resolver.bearer_of(&self.context.gateway, token.expose())).await).is_err()
        {
            *token = NO_SUCH_SECRET.into();
        }
    }

    /// On a client agent: learns from a server's refusal of a request that has left with `token`.
    pub async fn note_refusal(&self, token: &Token, failure: &Failure) {
        let gateway = &self.context.gateway;
        let secret = token.expose();
        if let Some(resolver) = self.context.acl_resolver.enabled()
            && failure.kind == FailureKind::Forbidden
            && !["", NO_SUCH_SECRET].contains(&secret)
        {
            if failure.refusal == RefusalCode::TokenNotFound {
                resolver.note_unknown(gateway, secret).await;
            }
            resolver.note_refused(gateway, secret).await;
        }
    }
}
