//! An agent's settings for TLS and the cluster key, with the contents of their files.
//!
//! A reload replaces certificates, CAs and keys. Switching a protection on or off needs a restart, because
//! open connections would keep the old one.

use std::{sync::Arc, time::Duration};

use rustls::{
    CipherSuite, SupportedProtocolVersion,
    crypto::{CryptoProvider, ring},
    version::{TLS12, TLS13},
};

use crate::{
    auto_encrypt::AutoEncrypt,
    cluster_key::ClusterKey,
    pem::{Certificate, Identity},
};

/// The TLS settings of one kind of port: `tls.https` or `tls.internal_rpc`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// `ca_file` or `ca_path`.
    pub authorities: Vec<Certificate>,
    /// `cert_file` and `key_file`. Without them the port does not accept TLS.
    pub identity: Option<Identity>,
    /// `verify_incoming`: every connection needs TLS and a certificate of one of the authorities.
    pub verify_incoming: bool,
    /// Whether `tls_min_version` is TLS 1.3. Otherwise it is 1.2.
    pub tls13_only: bool,
    /// `tls_cipher_suites`: those allowed in TLS 1.2; empty for all.
    pub cipher_suites: Vec<CipherSuite>,
    /// `limits.https_handshake_timeout` or `limits.rpc_handshake_timeout`.
    pub handshake_timeout: Duration,
}

impl Default for Endpoint {
    fn default() -> Self {
        Self {
            authorities: Vec::new(),
            identity: None,
            verify_incoming: false,
            tls13_only: false,
            cipher_suites: Vec::new(),
            handshake_timeout: Duration::from_secs(5),
        }
    }
}

impl Endpoint {
    pub(crate) fn provider(&self) -> Arc<CryptoProvider> {
        let mut provider = crate::chain::ring_provider();
        provider.cipher_suites.retain(|suite| {
            suite.tls13().is_some()
                || self.cipher_suites.is_empty()
                || self.cipher_suites.contains(&suite.suite())
        });
        // AES-128 has the fewest rounds.
        (provider.cipher_suites)
            .sort_by_key(|it| it.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
        Arc::new(provider)
    }

    pub(crate) fn versions(&self) -> &'static [&'static SupportedProtocolVersion] {
        static VERSIONS: [&SupportedProtocolVersion; 2] = [&TLS13, &TLS12];
        &VERSIONS[..if self.tls13_only { 1 } else { 2 }]
    }

    fn reload(&mut self, new: &Self) {
        let is_switched = self.identity.is_some() != new.identity.is_some()
            || self.authorities.is_empty() != new.authorities.is_empty();
        if !is_switched {
            *self = Self {
                verify_incoming: self.verify_incoming,
                ..new.clone()
            };
        }
    }
}

/// The TLS 1.2 cipher suite with this IANA name, if it is supported.
pub fn cipher_suite(name: &str) -> Option<CipherSuite> {
    // Go also knows the ChaCha20 suites without their hash.
    let names = [name.to_owned(), format!("{name}_SHA256")];
    let tls12 = ring::ALL_CIPHER_SUITES
        .iter()
        .filter(|it| it.tls13().is_none());
    let mut suites = tls12.map(|suite| suite.suite());
    suites.find(|suite| names.iter().any(|name| suite.as_str() == Some(name)))
}

/// The settings of the cluster key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySettings {
    /// `encrypt`: the key for connections that this agent dials.
    pub primary: ClusterKey,
    /// `encrypt_accept`: further keys for connections that it accepts.
    pub accepted: Vec<ClusterKey>,
    /// `encrypt_verify_incoming`: agents that connect must prove a key.
    pub verify_incoming: bool,
    /// `encrypt_verify_outgoing`: this agent proves its key when it dials, and requires the same in return.
    pub verify_outgoing: bool,
}

/// How far a protection of the server port is switched on. Agents at neighbouring steps work together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// The agent does not have it.
    Off,
    /// It accepts connections with and without it, and dials without.
    Accept,
    /// It accepts both, and dials with it.
    Dial,
    /// It accepts only connections with it.
    Require,
}

impl Step {
    /// All of them, in order.
    pub const ALL: [Self; 4] = [Self::Off, Self::Accept, Self::Dial, Self::Require];

    /// Its name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Accept => "accept",
            Self::Dial => "dial",
            Self::Require => "require",
        }
    }

    /// The step with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|step| step.name() == name)
    }

    /// The step of a protection that an agent has or lacks, with the flags for its two directions.
    pub fn of(is_present: bool, verify_outgoing: bool, verify_incoming: bool) -> Self {
        if verify_incoming {
            Self::Require
        } else if verify_outgoing {
            Self::Dial
        } else if is_present {
            Self::Accept
        } else {
            Self::Off
        }
    }
}

/// How an agent protects its connections. The default protects nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The HTTPS port.
    pub https: Endpoint,
    /// The server port, and connections to those of others.
    pub rpc: Endpoint,
    /// `verify_outgoing`: servers are dialled with TLS, and need a certificate of one of the authorities.
    pub verify_outgoing: bool,
    /// `verify_server_hostname`: a server's certificate must have the name `server.<datacenter>.<domain>`.
    pub verify_server_hostname: bool,
    /// `domain`, without a final dot.
    pub domain: String,
    /// The cluster key, if there is one.
    pub key: Option<KeySettings>,
    /// `auto_encrypt`.
    pub auto_encrypt: AutoEncrypt,
    /// `enable_agent_tls_for_checks`: health checks use the CAs and the certificate of `rpc`.
    pub for_checks: bool,
    /// Whether the certificates of `rpc` are [those of the cluster key](crate::derived).
    pub is_derived: bool,
    /// Even without `verify_incoming`, the server port refuses plain text, and native clients without a certificate.
    /// Agents then prove the cluster key.
    pub refuses_anonymous: bool,
    /// The agent has no protection, and therefore dials only loopback addresses.
    pub dials_only_loopback: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            https: Endpoint::default(),
            rpc: Endpoint::default(),
            verify_outgoing: false,
            verify_server_hostname: false,
            domain: "consul".into(),
            key: None,
            auto_encrypt: AutoEncrypt::Off,
            for_checks: false,
            is_derived: false,
            refuses_anonymous: false,
            dials_only_loopback: false,
        }
    }
}

impl Settings {
    /// Takes over from `new` what can change without a restart.
    pub fn reload(&mut self, new: &Self) {
        self.https.reload(&new.https);
        if self.is_derived == new.is_derived {
            self.rpc.reload(&new.rpc);
            self.for_checks = new.for_checks;
        }
        if self.is_derived && new.is_derived && self.key.is_some() != new.key.is_some() {
            // A client agent changes between the cluster key and its client key.
            self.key.clone_from(&new.key);
        } else if let (Some(key), Some(new)) = (&mut self.key, &new.key) {
            (key.primary, key.accepted) = (new.primary.clone(), new.accepted.clone());
        }
    }

    /// Whether `other` dials with the same cluster key or client key.
    pub fn has_keys_of(&self, other: &Self) -> bool {
        match (&self.key, &other.key) {
            (Some(own), Some(other)) => own.primary == other.primary,
            (None, None) => self.rpc.identity == other.rpc.identity,
            _ => false,
        }
    }

    /// The cluster keys that the agent accepts.
    pub(crate) fn cluster_keys(&self) -> impl Iterator<Item = &ClusterKey> {
        let keys = self.key.iter();
        keys.flat_map(|keys| std::iter::once(&keys.primary).chain(&keys.accepted))
    }

    /// Whether agents must prove a key to connect.
    pub fn requires_key(&self) -> bool {
        self.key.as_ref().is_some_and(|key| key.verify_incoming)
    }

    /// How far TLS is switched on between agents.
    pub fn tls_step(&self) -> Step {
        let is_required = self.rpc.verify_incoming || self.refuses_anonymous;
        Step::of(
            self.rpc.identity.is_some(),
            self.verify_outgoing,
            is_required,
        )
    }

    /// How far the proof of the cluster key is switched on.
    pub fn key_step(&self) -> Step {
        match &self.key {
            Some(key) => Step::of(true, key.verify_outgoing, key.verify_incoming),
            None => Step::Off,
        }
    }

    /// What a server with these settings leaves open on its server port, for its log at startup.
    pub fn exposure(&self, acl_enabled: bool) -> Option<&'static str> {
        let is_protected_in_part =
            self.key.is_some() || self.verify_outgoing || self.https.verify_incoming;
        match (self.rpc.verify_incoming, self.requires_key()) {
            (true, _) if self.verify_server_hostname => None,
            (true, _) => Some(
                "any certificate of the CA passes for a server's, also that of a client: set \
                 verify_server_hostname",
            ),
            (false, true) if self.refuses_anonymous => None,
            (false, true) => Some(
                "the server port keeps out agents without the cluster key, but it admits plain text, and \
                 native clients without a certificate: finish the steps of server_port_tls",
            ),
            (false, false) if acl_enabled || is_protected_in_part => Some(
                "the server port is open to anyone who reaches it, and a host that poses as a server \
                 bypasses ACLs: give all agents a cluster key, and finish the steps of server_port_tls",
            ),
            (false, false) => None,
        }
    }
}
