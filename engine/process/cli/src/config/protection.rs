//! The protection of an agent's server port and of its connections to servers.
//!
//! It follows from the TLS files, the cluster key and the opt-out. [`super::server_port`] decides whether it suffices.

use curia_config::{
    AgentConfig,
    security::{SecurityOptions, Settings, Step},
};

use super::cluster_key::Keys;

/// What protects the server port. A `step` is `server_port_tls`; without it, TLS is required.
pub(super) enum Protection {
    /// Nothing, so the agent dials only loopback addresses.
    LoopbackOnly,
    /// `insecure.server_port`: only what the configuration states, and no check at the start.
    Insecure { keys: Option<Keys> },
    /// TLS with the certificates that the key implies.
    Derived { keys: Keys, step: Option<Step> },
    /// TLS with the operator's files. Agents may also have to prove the key.
    Files {
        keys: Option<Keys>,
        step: Option<Step>,
    },
}

impl Protection {
    /// The protection of an agent that has the `stated` TLS settings, and these keys.
    pub(super) fn decide(
        stated: &SecurityOptions,
        step: Option<Step>,
        keys: Option<Keys>,
    ) -> Result<Self, String> {
        let rpc = &stated.settings.rpc;
        let has_files = rpc.identity.is_some() || !rpc.authorities.is_empty();
        match keys {
            Some(keys) if has_files && keys.is_client_key() => Err(format!(
                "{}: a client key brings its own certificates, so it excludes TLS files for the server port: \
                 move ca_file, cert_file and key_file to tls.https, or use the cluster key itself",
                keys.origin
            )),
            keys if stated.insecure.server_port => Ok(Self::Insecure { keys }),
            keys if has_files => Ok(Self::Files { keys, step }),
            Some(keys) => Ok(Self::Derived { keys, step }),
            None => Ok(Self::LoopbackOnly),
        }
    }

    /// `server_port_tls`, where it has a meaning.
    pub(super) fn step(&self) -> Option<Step> {
        match self {
            Self::LoopbackOnly | Self::Insecure { .. } => None,
            Self::Derived { step, .. } | Self::Files { step, .. } => *step,
        }
    }

    fn keys(&self) -> Option<&Keys> {
        match self {
            Self::LoopbackOnly => None,
            Self::Derived { keys, .. } => Some(keys),
            Self::Insecure { keys } | Self::Files { keys, .. } => keys.as_ref(),
        }
    }

    /// Whether the operator has stated one of the steps by which a running cluster gets TLS.
    pub(super) fn is_stepping(&self, settings: &Settings) -> bool {
        self.step().is_some_and(|step| step < Step::Require) && settings.tls_step() > Step::Off
    }

    /// The options of the `stated` configuration, with all that this protection implies.
    pub(super) fn options(&self, stated: &AgentConfig) -> Result<SecurityOptions, String> {
        let mut options = stated.security.clone();
        let settings = &mut options.settings;
        if let Some(keys) = self.keys() {
            options.stored_key = keys.stored.clone();
            settings.key = keys.proofs.clone();
        }
        let step = self.step().unwrap_or(Step::Require);
        let requires_tls = !stated.is_client && step == Step::Require;
        let derive = |settings: &mut Settings, keys: &Keys| {
            let server_of = (!stated.is_client).then_some(stated.datacenter.as_str());
            // The certificate is all that a client key has to show.
            settings.verify_outgoing = step >= Step::Dial || keys.is_client_key();
            settings.rpc.verify_incoming = requires_tls;
            let derived = settings.derive_certificates(&keys.primary, &keys.accepted, server_of);
            derived.map_err(|why| format!("{}: {why}", keys.origin))
        };
        match self {
            Self::LoopbackOnly => settings.dials_only_loopback = true,
            Self::Insecure { keys: Some(keys) } if keys.is_client_key() => derive(settings, keys)?,
            Self::Insecure { .. } => {}
            Self::Derived { keys, .. } => derive(settings, keys)?,
            Self::Files { .. } => {
                settings.refuses_anonymous = requires_tls && settings.requires_key();
                settings.dials_only_loopback =
                    !settings.verify_outgoing && !self.is_stepping(settings);
            }
        }
        Ok(options)
    }
}
