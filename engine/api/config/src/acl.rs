//! The ACL settings of a configuration.
//!
//! They are Consul's `acl` block with its tokens, under old and new names. A [`Secret`] cannot be
//! printed, so the configuration as a whole may be.

use std::{fmt, time::Duration};

use curia_state::AclMode;

use crate::{
    changes::{APPLIED, FORMATION, PROTECTION, Reload},
    keys::Kind::Flag,
    setting::{Input, choice, computed, duration, flag, section, settings, text},
};

/// The file in the data directory with the last replicated ACL mode. Release 0.9 does not write it.
pub const MODE_FILE: &str = "acl-mode";

/// A token that must not appear in logs.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Keeps `text` from being printed.
    pub fn new(text: String) -> Self {
        Self(text)
    }

    /// The token itself. Comparisons with what a client sent must take constant time.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(hidden)")
    }
}

/// What is allowed to whom no rule speaks of (`acl.default_policy`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DefaultPolicy {
    /// Everything.
    Allow,
    /// Nothing.
    #[default]
    Deny,
}

/// What is done while tokens cannot be looked up (`acl.down_policy`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DownPolicy {
    /// Everything is allowed.
    Allow,
    /// Nothing is allowed.
    Deny,
    /// Keeps using the cached token.
    #[default]
    ExtendCache,
    /// As `ExtendCache`, and always looked up beside the request.
    AsyncCache,
}

const ACL: Reload = PROTECTION.named("acl");
const TOKENS: Reload = APPLIED.named("acl.tokens");

settings! {
    /// `acl`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct AclOptions {
        /// The old `acl_datacenter` switches ACLs on too, as in Consul.
        pub enabled: bool => computed(&[("acl.enabled", Flag)]).reload(ACL),
        /// What is allowed where no rule matches. As in Consul, an empty value denies.
        pub default_policy: DefaultPolicy
            => choice("acl.default_policy", &[("allow", DefaultPolicy::Allow), ("deny", DefaultPolicy::Deny)])
                .or_default().reload(ACL),
        /// What is done while tokens cannot be looked up.
        pub down_policy: DownPolicy
            => choice("acl.down_policy", &[
                ("allow", DownPolicy::Allow),
                ("deny", DownPolicy::Deny),
                ("extend-cache", DownPolicy::ExtendCache),
                ("async-cache", DownPolicy::AsyncCache),
            ]).or_default().reload(ACL),
        /// How long a looked-up token is remembered.
        pub token_ttl: Duration = Duration::from_secs(30) => duration("acl.token_ttl", Duration::ZERO).reload(ACL),
        /// Listing keys needs `list`.
        pub enable_key_list_policy: bool => flag("acl.enable_key_list_policy").reload(ACL),
        /// Tokens set by the API are kept in the data directory.
        pub enable_token_persistence: bool => flag("acl.enable_token_persistence").reload(ACL),
        /// `acl.tokens`.
        pub tokens: AclTokens => section(),
    }
}

impl AclOptions {
    /// The mode of these options. An agent may enforce a stricter one of its datacenter.
    #[inline]
    pub fn mode(&self) -> AclMode {
        match self.default_policy {
            _ if !self.enabled => AclMode::Disabled,
            DefaultPolicy::Allow => AclMode::Allow,
            DefaultPolicy::Deny => AclMode::Deny,
        }
    }
}

settings! {
    /// `acl.tokens`; an empty one counts as not given.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct AclTokens {
        /// Made once, with all rights, when a leader finds none.
        pub initial_management: Option<Secret> => token("acl.tokens.initial_management").reload(FORMATION.named("acl")),
        /// For what the agent does itself.
        pub agent: Option<Secret> => token("acl.tokens.agent").reload(TOKENS),
        /// For the agent's API while there is no leader.
        pub agent_recovery: Option<Secret> => token("acl.tokens.agent_recovery").reload(TOKENS),
        /// Of requests that bring none.
        pub default: Option<Secret> => token("acl.tokens.default").reload(TOKENS),
        /// For DNS lookups, in place of `default`.
        pub dns: Option<Secret> => token("acl.tokens.dns").reload(TOKENS),
        /// For replication from the primary datacenter.
        pub replication: Option<Secret> => token("acl.tokens.replication").reload(TOKENS),
        /// For services of configuration files.
        pub config_file_service_registration: Option<Secret>
            => token("acl.tokens.config_file_service_registration").reload(TOKENS),
    }
}

fn token(key: &'static str) -> Input<Option<Secret>> {
    text(key).or_default().map(|text| Some(Secret::new(text)))
}
