//! The settings for TLS and the cluster key, and the opt-outs of safe defaults.

use std::net::SocketAddr;

use curia_tls::auto_encrypt::AutoEncrypt;
pub use curia_tls::{Settings, Step, derived::Issuer};

use crate::{
    AgentConfig, HttpAddress,
    acl::{DefaultPolicy, Secret},
    changes::{APPLIED, Changes, PROTECTION, RESTART},
    keys::Kind::{self, Duration, Flag, Number, Text, Texts},
};

/// The environment variable with the cluster key.
pub const KEY_VARIABLE: &str = "CURIA_CLUSTER_KEY";
/// The file in the data directory with the cluster key.
pub const KEY_FILE: &str = "cluster.key";
/// With a number, the files in the data directory with the stored keys that an unrelated key has displaced.
pub const FORMER_KEY_PREFIX: &str = "cluster.key.former-";
/// The file in the data directory with the [`Issuer`] of the last start or reload.
pub const ISSUER_FILE: &str = "server-port-issuer";
/// The empty file in the data directory that records that the agent has run with a cluster key. It keeps an
/// agent from losing its key unnoticed where there is no [`STEPS_FILE`], as in a directory of release 0.9.
pub const KEY_MARKER_FILE: &str = "had-cluster-key";
/// The file in the data directory with the [`Steps`] of the last start.
pub const STEPS_FILE: &str = "server-port";

/// The keys of [`SecurityOptions`].
pub(crate) const KEYS: &[(&str, Kind)] = &[
    ("addresses.https", Text),
    ("ports.https", Number),
    ("limits.https_handshake_timeout", Duration),
    ("limits.rpc_handshake_timeout", Duration),
    ("tls.defaults.ca_file", Text),
    ("tls.defaults.ca_path", Text),
    ("tls.defaults.cert_file", Text),
    ("tls.defaults.key_file", Text),
    ("tls.defaults.tls_cipher_suites", Text),
    ("tls.defaults.tls_min_version", Text),
    ("tls.defaults.verify_incoming", Flag),
    ("tls.defaults.verify_outgoing", Flag),
    ("tls.defaults.verify_server_hostname", Flag),
    ("tls.https.ca_file", Text),
    ("tls.https.ca_path", Text),
    ("tls.https.cert_file", Text),
    ("tls.https.key_file", Text),
    ("tls.https.tls_cipher_suites", Text),
    ("tls.https.tls_min_version", Text),
    ("tls.https.verify_incoming", Flag),
    ("tls.internal_rpc.ca_file", Text),
    ("tls.internal_rpc.ca_path", Text),
    ("tls.internal_rpc.cert_file", Text),
    ("tls.internal_rpc.key_file", Text),
    ("tls.internal_rpc.tls_cipher_suites", Text),
    ("tls.internal_rpc.tls_min_version", Text),
    ("tls.internal_rpc.verify_incoming", Flag),
    ("tls.internal_rpc.verify_outgoing", Flag),
    ("tls.internal_rpc.verify_server_hostname", Flag),
    ("ca_file", Text),
    ("ca_path", Text),
    ("cert_file", Text),
    ("key_file", Text),
    ("tls_cipher_suites", Text),
    ("tls_min_version", Text),
    ("verify_incoming", Flag),
    ("verify_incoming_https", Flag),
    ("verify_incoming_rpc", Flag),
    ("verify_outgoing", Flag),
    ("verify_server_hostname", Flag),
    ("encrypt", Text),
    ("encrypt_accept", Texts),
    ("encrypt_verify_incoming", Flag),
    ("encrypt_verify_outgoing", Flag),
    ("server_port_tls", Text),
    ("insecure.server_port", Flag),
    ("insecure.volatile_data_dir", Flag),
    ("enable_agent_tls_for_checks", Flag),
    ("auto_encrypt.allow_tls", Flag),
    ("auto_encrypt.cert_ttl", Duration),
    ("auto_encrypt.tls", Flag),
    ("auto_encrypt.dns_san", Texts),
    ("auto_encrypt.ip_san", Texts),
];

/// How an agent protects its ports and the connections that it makes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecurityOptions {
    /// `ports.https`, `addresses.https`: where to listen for HTTPS, each once.
    pub https_addresses: Vec<SocketAddr>,
    /// `tls`, `encrypt` and related keys.
    pub settings: Settings,
    /// What belongs into [`KEY_FILE`].
    pub stored_key: StoredKey,
    /// `insecure`.
    pub insecure: Insecure,
}

impl SecurityOptions {
    /// The reload rule: certificates and keys change at once, and all else with a restart.
    pub(crate) fn take_over(&mut self, new: &Self, changes: &mut Changes) {
        const FIXED: &str = "ports.https, verify_*, encrypt_verify_*, auto_encrypt, server_port_tls, insecure, or whether tls and encrypt are set";
        let before = self.settings.clone();
        self.settings.reload(&new.settings);
        if self.settings != before {
            changes.record(APPLIED.named("certificates or keys"));
        }
        if self.settings.has_keys_of(&new.settings) {
            self.stored_key.clone_from(&new.stored_key);
        }
        // The names in certificates follow `domain`, which is no protection.
        let mut in_same_domain = new.clone();
        (in_same_domain.settings.domain).clone_from(&self.settings.domain);
        if *self != in_same_domain {
            changes.record(PROTECTION.named(FIXED));
        } else if self != new {
            changes.record(RESTART.named(FIXED));
        }
    }
}

/// The cluster key, as far as the data directory keeps it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum StoredKey {
    /// The agent has no key.
    #[default]
    None,
    /// The key of the configuration, of [`KEY_VARIABLE`] or of [`KEY_FILE`].
    Given(Secret),
    /// The new key of a lone server.
    Generated(Secret),
    /// A key in a file or variable that the configuration names. The operator keeps it there, so it is not copied.
    Elsewhere(Secret),
    /// The configuration names [`KEY_FILE`] itself as the source of a key, so that file must stay as it is.
    Named,
}

/// The opt-outs of safe defaults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Insecure {
    /// The server port has only the protections that are configured explicitly.
    pub server_port: bool,
    /// A server may keep its data in memory.
    pub volatile_data_dir: bool,
}

/// How far the two protections of the server port are switched on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Steps {
    /// TLS.
    pub tls: Step,
    /// The proof of the cluster key.
    pub key: Step,
}

impl Steps {
    /// Those of an agent with these settings.
    pub fn of(settings: &Settings) -> Self {
        Self {
            tls: settings.tls_step(),
            key: settings.key_step(),
        }
    }

    /// The content of [`STEPS_FILE`].
    pub fn encode(self) -> String {
        format!("tls={} key={}\n", self.tls.name(), self.key.name())
    }

    /// Reads that content.
    pub fn decode(text: &str) -> Option<Self> {
        let (tls, key) = text.trim().split_once(' ')?;
        Some(Self {
            tls: Step::named(tls.strip_prefix("tls=")?)?,
            key: Step::named(key.strip_prefix("key=")?)?,
        })
    }
}

impl AgentConfig {
    /// Whether the server port admits only callers with a certificate, which not everyone can get.
    pub fn has_mutual_tls(&self) -> bool {
        let settings = &self.security.settings;
        let needs_token = self.acl.enabled && self.acl.default_policy == DefaultPolicy::Deny;
        let certifies_anyone = matches!(settings.auto_encrypt, AutoEncrypt::Issues(_))
            && !needs_token
            && !settings.requires_key();
        settings.rpc.verify_incoming && !certifies_anyone
    }

    /// Whether there is a server port that neither the cluster key nor mutual TLS protects.
    pub fn has_open_server_port(&self) -> bool {
        self.listens_for_servers()
            && !self.security.settings.requires_key()
            && !self.has_mutual_tls()
    }

    /// The step of the agent's least advanced protection. An agent with the opt-out has not begun.
    pub fn protection_step(&self) -> Step {
        match Steps::of(&self.security.settings) {
            _ if self.security.insecure.server_port => Step::Off,
            Steps {
                tls,
                key: Step::Off,
            } => tls,
            Steps { tls, key } => tls.min(key),
        }
    }

    /// What the operator has chosen to leave unprotected, for `curia status`.
    pub fn insecure_settings(&self) -> Vec<String> {
        let is_exposed = |address: &SocketAddr| !address.ip().to_canonical().is_loopback();
        let has_exposed_http = self
            .http_addresses
            .iter()
            .any(|address| matches!(address, HttpAddress::Tcp(address) if is_exposed(address)));
        let has_exposed_https = !self.security.settings.https.verify_incoming
            && self.security.https_addresses.iter().any(is_exposed);
        let has_open_api = !self.acl.enabled && (has_exposed_http || has_exposed_https);
        let insecure = self.security.insecure;
        let all = [
            (insecure.server_port, "insecure.server_port"),
            (insecure.volatile_data_dir, "insecure.volatile_data_dir"),
            (has_open_api, "the HTTP API beyond loopback without ACLs"),
        ];
        all.into_iter()
            .filter(|(applies, _)| *applies)
            .map(|(_, name)| name.to_owned())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_of_steps_keeps_its_format() {
        let steps = Steps {
            tls: Step::Dial,
            key: Step::Require,
        };
        assert_eq!(steps.encode(), "tls=dial key=require\n");
        assert_eq!(Steps::decode("tls=dial key=require\n"), Some(steps));
        assert_eq!(Steps::decode("tls=dial"), None);
    }
}
