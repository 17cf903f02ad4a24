//! May the agent tell the catalog what was registered with it?
//!
//! Whoever registered something was allowed to when it came. It is told again as long as the server
//! lives, and then its token counts as it is at that time, as in Consul: one that has been deleted
//! registers nothing any more. The order of tokens is Consul's:
//!
//! ```text
//! service, check    its own ─► of configuration files: config_file_service_registration ─► default
//! the node itself   agent ─► default
//! ```
//!
//! and without any of them the anonymous token. A deregistration needs no token here: whoever asked
//! for it was allowed to, and in Consul what was deregistered stays in the catalog of those who gave
//! their agents none.

use std::rc::Rc;

use curia_acl::{ANONYMOUS_SECRET, Access, Resource};
use curia_config::acl::{AclTokens, Secret};
use wire::{Failure, FailureKind};

use super::resolver::AclResolver;
use crate::Gateway;

/// For whom the catalog is told something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bearer<'t> {
    /// The agent itself.
    Agent,
    /// A client that registered something, with this token; may be empty.
    Client(&'t str),
    /// A configuration file, with this token; may be empty.
    File(&'t str),
}

/// Judges what one server's agent tells the catalog.
pub struct SyncAuthorizer<G> {
    /// Not there with ACLs off.
    acl_resolver: Option<Rc<AclResolver>>,
    gateway: G,
}

impl<G: Gateway> SyncAuthorizer<G> {
    /// An authorizer that resolves tokens through `gateway`. Without a resolver, ACLs are off.
    pub fn new(acl_resolver: Option<Rc<AclResolver>>, gateway: G) -> Self {
        Self {
            acl_resolver,
            gateway,
        }
    }

    /// Whether `bearer` may write `name`, now.
    ///
    /// # Errors
    /// When its token could not be looked up.
    pub async fn may_write(
        &self,
        bearer: Bearer<'_>,
        resource: Resource,
        name: &str,
    ) -> Result<bool, Failure> {
        let Some(acl_resolver) = &self.acl_resolver else {
            return Ok(true);
        };
        let secret = secret(&acl_resolver.own_tokens(), bearer);
        match acl_resolver.bearer_of(&self.gateway, &secret).await {
            Ok(principal) => Ok(principal.may(resource, name.as_bytes(), Access::Write)),
            // There is no such token any more.
            Err(failure) if failure.kind == FailureKind::Forbidden => Ok(false),
            Err(failure) => Err(failure),
        }
    }
}

fn secret(tokens: &AclTokens, bearer: Bearer<'_>) -> String {
    let own = |token: &Option<Secret>| token.as_ref().map(|token| token.expose().to_owned());
    let given = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let found = match bearer {
        Bearer::Agent => own(&tokens.agent),
        Bearer::Client(text) => given(text),
        Bearer::File(text) => given(text).or_else(|| own(&tokens.config_file_service_registration)),
    };
    let found = found.or_else(|| own(&tokens.default));
    found.unwrap_or_else(|| ANONYMOUS_SECRET.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_taken_in_consuls_order() {
        let some = |text: &str| Some(Secret::new(text.to_owned()));
        let all = AclTokens {
            agent: some("a"),
            default: some("d"),
            config_file_service_registration: some("c"),
            ..AclTokens::default()
        };
        let default_only = AclTokens {
            default: some("d"),
            ..AclTokens::default()
        };
        for (bearer, with_all, with_default, with_none) in [
            (Bearer::Agent, "a", "d", ANONYMOUS_SECRET),
            (Bearer::Client("t"), "t", "t", "t"),
            (Bearer::Client(""), "d", "d", ANONYMOUS_SECRET),
            (Bearer::File("t"), "t", "t", "t"),
            (Bearer::File(""), "c", "d", ANONYMOUS_SECRET),
        ] {
            assert_eq!(secret(&all, bearer), with_all, "{bearer:?}");
            assert_eq!(secret(&default_only, bearer), with_default, "{bearer:?}");
            assert_eq!(
                secret(&AclTokens::default(), bearer),
                with_none,
                "{bearer:?}"
            );
        }
    }
}
