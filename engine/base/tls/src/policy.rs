//! Starts an agent's TLS sessions, and decides who may use its server port.
//!
//! | claim | `verify_incoming` | `verify_server_hostname` | `encrypt_verify_incoming` |
//! |---|---|---|---|
//! | native client | certificate | | |
//! | client agent | certificate | | key |
//! | server | certificate | a certificate has the datacenter's server name | key |
//! | request for a certificate (`auto_encrypt`) | TLS | | key |
//!
//! A certificate of `auto_encrypt` supports only the claims of a client agent.

use std::sync::Arc;

use rustls::{
    NamedGroup, ServerConfig, ServerConnection, crypto::CryptoProvider,
    server::NoServerSessionStorage, sign::SingleCertAndKey,
};

use crate::{
    auto_encrypt::{self, AutoEncrypt},
    connector::Connector,
    pem::Certificate,
    session::Session,
    settings::{Endpoint, Settings},
    verify::{ClientVerifier, Name, has_name, server_name},
};

const ONLY_CLIENT_AGENTS: &str = "a certificate of auto_encrypt is valid for a client agent only; create one with \
    `curia tls cert create`";

/// A kind of port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// The HTTPS port.
    Https,
    /// The server port.
    Rpc,
}

/// The identity that the remote side of a connection claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim<'a> {
    /// A client of the native protocol.
    NativeClient,
    /// A client agent.
    ClientAgent,
    /// A server of this datacenter.
    Server(&'a str),
    /// A client agent that asks for its certificate, and for nothing else.
    CertificateRequest,
}

/// What the remote side of a connection has proved.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    /// Its certificate, which one of the authorities has signed.
    pub certificate: Option<Certificate>,
    /// Whether it knows a cluster key.
    pub has_key: bool,
    /// Whether the connection has TLS.
    pub is_encrypted: bool,
}

/// [`Settings`], prepared for use.
#[derive(Debug)]
pub struct Policy {
    settings: Settings,
    https: Option<PortConfigs>,
    rpc: Option<PortConfigs>,
    /// For a known datacenter and for an unknown one; `None` without `verify_outgoing`.
    connectors: Option<(Connector, Connector)>,
}

impl Policy {
    /// Prepares validated settings.
    pub fn new(settings: Settings) -> Self {
        let connector = |name| match settings.verify_server_hostname {
            true => Connector::of(&settings.rpc, name),
            false => Connector::of(&settings.rpc, Name::Unchecked),
        };
        let issues = matches!(settings.auto_encrypt, AutoEncrypt::Issues(_));
        let any_server = Name::ServerIn(settings.domain.clone());
        let https = |provider| {
            let mut config = server_config(&settings.https, provider, false, false)?;
            config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
            Some(config)
        };
        let rpc = |provider| {
            server_config(
                &settings.rpc,
                provider,
                settings.verify_server_hostname,
                issues,
            )
        };
        Self {
            https: PortConfigs::new(&settings.https, https),
            rpc: PortConfigs::new(&settings.rpc, rpc),
            connectors: (settings.verify_outgoing)
                .then(|| (connector(Name::Requested), connector(any_server))),
            settings,
        }
    }

    /// The settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// A session for a connection that a port has accepted.
    pub fn accept(&self, port: Port) -> Result<Box<Session>, String> {
        let config = match port {
            Port::Https => &self.https,
            Port::Rpc => &self.rpc,
        };
        let config = config.clone().ok_or(match self.settings.auto_encrypt {
            AutoEncrypt::Requests { .. } => {
                "this agent has not got its certificate from a server yet (auto_encrypt)"
            }
            _ => "TLS was requested, but this agent has no certificate; set cert_file and key_file",
        })?;
        let connection = ServerConnection::new(config.usual).map_err(|error| error.to_string())?;
        Ok(Session::with_fallback(connection, config.complete))
    }

    /// A session for dialling a server, or `None` if servers are dialled without TLS. Where the datacenter is
    /// not known yet, a server of any passes, and [`Self::check_server_name`] must follow.
    pub fn connect(&self, datacenter: Option<&str>) -> Result<Option<Box<Session>>, String> {
        let Some((known, unknown)) = &self.connectors else {
            return Ok(None);
        };
        let domain = &self.settings.domain;
        let session = match datacenter {
            Some(datacenter) => known.connect(&server_name(datacenter, domain)),
            None => unknown.connect(domain),
        };
        session.map(Some)
    }

    /// Decides whether the credentials of an incoming connection support its claim. The error is for both sides.
    pub fn authorize(&self, claim: Claim<'_>, credentials: &Credentials) -> Result<(), String> {
        let is_issued = credentials
            .certificate
            .as_ref()
            .is_some_and(auto_encrypt::is_issued);
        if is_issued && !matches!(claim, Claim::ClientAgent | Claim::CertificateRequest) {
            return Err(ONLY_CLIENT_AGENTS.into());
        }
        let lacks_certificate =
            self.settings.rpc.verify_incoming && credentials.certificate.is_none();
        if claim == Claim::CertificateRequest {
            if !matches!(self.settings.auto_encrypt, AutoEncrypt::Issues(_)) {
                return Err(
                    "this server issues no certificates; set auto_encrypt.allow_tls on all servers"
                        .into(),
                );
            }
            if !credentials.is_encrypted {
                return Err("a certificate is requested only with TLS; set ca_file".into());
            }
        } else if lacks_certificate && credentials.is_encrypted {
            return Err("the server requires a client certificate (verify_incoming), and the client presented no \
                        certificate; set cert_file and key_file, or on a client agent auto_encrypt.tls".into());
        } else if lacks_certificate {
            return Err(
                "plain text on a port that requires TLS (verify_incoming); connect with \
                        TLS and a certificate (on an agent, set verify_outgoing)"
                    .into(),
            );
        }
        if claim != Claim::NativeClient && self.settings.requires_key() && !credentials.has_key {
            return Err(
                "the cluster key is required (encrypt_verify_incoming); set encrypt on \
                        the agent that connects, and do not disable encrypt_verify_outgoing"
                    .into(),
            );
        }
        match (claim, &credentials.certificate) {
            (Claim::Server(datacenter), Some(certificate)) => {
                self.check_server_name(certificate, datacenter)
            }
            _ => Ok(()),
        }
    }

    /// Whether the credentials are those of an agent: the cluster key, or the certificate of a server or a
    /// client agent of `datacenter`.
    pub fn is_agent(&self, datacenter: &str, credentials: &Credentials) -> bool {
        let domain = &self.settings.domain;
        let is_named = |certificate| {
            let mut kinds = ["server", "client"].into_iter();
            kinds.any(|kind| has_name(certificate, &format!("{kind}.{datacenter}.{domain}")))
        };
        credentials.has_key || credentials.certificate.as_ref().is_some_and(is_named)
    }

    /// Refuses a certificate of `auto_encrypt`. With `verify_server_hostname`, checks that a certificate is that of a server of `datacenter`.
    pub fn check_server_name(
        &self,
        certificate: &Certificate,
        datacenter: &str,
    ) -> Result<(), String> {
        if auto_encrypt::is_issued(certificate) {
            return Err(ONLY_CLIENT_AGENTS.into());
        }
        let name = server_name(datacenter, &self.settings.domain);
        // A dot would let the claimant choose among the labels of its certificate's names.
        let is_named = || !datacenter.contains('.') && has_name(certificate, &name);
        if !self.settings.verify_server_hostname || is_named() {
            return Ok(());
        }
        Err(format!(
            "a server's certificate is not valid for the name {name} (verify_server_hostname); \
             create one with `curia tls cert create -server -dc={datacenter}`"
        ))
    }
}

/// The configurations of one port. rustls chooses P-384 for the key exchange whenever both sides support it, which costs
/// most clients a further round trip, and the server far more CPU time. So only a client that needs it gets it.
#[derive(Clone, Debug)]
struct PortConfigs {
    usual: Arc<ServerConfig>,
    complete: Arc<ServerConfig>,
}

impl PortConfigs {
    fn new(
        endpoint: &Endpoint,
        configure: impl Fn(Arc<CryptoProvider>) -> Option<ServerConfig>,
    ) -> Option<Self> {
        let mut usual = Arc::unwrap_or_clone(endpoint.provider());
        usual
            .kx_groups
            .retain(|group| group.name() != NamedGroup::secp384r1);
        Some(Self {
            usual: configure(usual.into())?.into(),
            complete: configure(endpoint.provider())?.into(),
        })
    }
}

/// `asks`: a client certificate is requested even if none is required. `issues`: the handshake completes without
/// one, so that it can be requested; [`Policy::authorize`] then refuses all else.
fn server_config(
    endpoint: &Endpoint,
    provider: Arc<CryptoProvider>,
    asks: bool,
    issues: bool,
) -> Option<ServerConfig> {
    let certified = Arc::clone(&endpoint.identity.as_ref()?.certified);
    let builder = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(endpoint.versions())
        .expect("the cipher suites of TLS 1.3 are always enabled");
    let builder = if endpoint.verify_incoming || asks || issues {
        let verifier =
            ClientVerifier::new(&endpoint.authorities, endpoint.verify_incoming && !issues);
        builder.with_client_cert_verifier(verifier)
    } else {
        builder.with_no_client_auth()
    };
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    // A resumed session would skip the check of a certificate that has expired since.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Some(config)
}
