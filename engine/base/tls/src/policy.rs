//! Starts an agent's TLS sessions, and decides who may use its server port.
//!
//! | claim | `verify_incoming` | `verify_server_hostname` | `encrypt_verify_incoming` |
//! |---|---|---|---|
//! | native client | certificate | | |
//! | client agent | certificate | | key |
//! | server | certificate | a certificate has the datacenter's server name | key |
//! | request for a certificate (`auto_encrypt`) | TLS | | key |
//!
//! A certificate of `auto_encrypt` supports only the claims of a client agent. So does the [client key](crate::derived),
//! whose certificate also stands for the key.

use std::sync::Arc;

use rustls::{
    NamedGroup, ServerConfig, ServerConnection, crypto::CryptoProvider,
    server::NoServerSessionStorage, sign::SingleCertAndKey,
};

use crate::{
    auto_encrypt::{self, AutoEncrypt},
    connector::Connector,
    der, derived,
    error::{TlsError, TlsErrorKind},
    pem::Certificate,
    session::Session,
    settings::{Endpoint, Settings},
    verify::{ClientVerifier, Name, has_name, server_name},
};

const ONLY_CLIENT_AGENTS: &str = "a certificate of auto_encrypt is valid for a client agent only; create one with \
    `curia tls cert create`";

const ONLY_CLIENT_KEY: &str =
    "a client key admits only a client agent; give a server the cluster key itself";
const KEY_NEEDS_TLS: &str = "plain text on a port that requires TLS; give an agent the cluster key \
    (CURIA_CLUSTER_KEY), and let a native client use an HTTP address or a certificate";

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
    /// For each cluster key, the public key of its client key.
    client_keys: Vec<Vec<u8>>,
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
                settings.verify_server_hostname || settings.refuses_anonymous,
                issues,
            )
        };
        let keys = settings.cluster_keys();
        Self {
            client_keys: keys.map(derived::client_public_key).collect(),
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
        if self.has_client_key(credentials) {
            return match claim {
                Claim::ClientAgent => Ok(()),
                _ => Err(ONLY_CLIENT_KEY.into()),
            };
        }
        let is_anonymous = claim == Claim::NativeClient || !credentials.is_encrypted;
        let needs_certificate =
            self.settings.rpc.verify_incoming || (self.settings.refuses_anonymous && is_anonymous);
        let lacks_certificate = needs_certificate && credentials.certificate.is_none();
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
        } else if lacks_certificate && self.settings.is_derived {
            return Err(KEY_NEEDS_TLS.into());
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

    /// The handshake has proved that the caller has the private key of its certificate.
    fn has_client_key(&self, credentials: &Credentials) -> bool {
        let certificate = credentials.certificate.as_deref();
        let shown = certificate.and_then(der::public_key_info);
        shown.is_some_and(|shown| self.client_keys.iter().any(|known| known == shown))
    }

    /// Whether an admitted caller would be refused once the port requires every protection that it has.
    pub fn is_provisional(&self, claim: Claim<'_>, credentials: &Credentials) -> bool {
        let lacks_key = self.settings.key.is_some()
            && claim != Claim::NativeClient
            && !credentials.has_key
            && !self.has_client_key(credentials);
        lacks_key || credentials.certificate.is_none()
    }

    /// The cause of a failed handshake at a server port, and the remedy under these settings.
    pub fn explain(&self, error: &TlsError) -> String {
        let has_other_authority =
            error.kind() == TlsErrorKind::UnknownAuthority || error.is_local_authority_unknown();
        if !self.settings.is_derived && self.settings.key.is_some() && has_other_authority {
            return format!(
                "{error}. If the remote side has only the cluster key, move this agent's TLS files to tls.https"
            );
        }
        if !self.settings.is_derived {
            return error.to_string();
        }
        let why = match error.kind() {
            _ if has_other_authority => {
                "the cluster key does not match, or the remote side uses TLS files; give all agents the \
                 same key, or list the other key in encrypt_accept"
            }
            TlsErrorKind::NotTls => {
                "the remote side does not speak TLS, so it has no cluster key or is older than 0.10; give it \
                 this key, or take the steps of server_port_tls"
            }
            TlsErrorKind::WrongName => {
                "the remote side is a server of another datacenter; check datacenter"
            }
            _ => return error.to_string(),
        };
        why.to_owned()
    }

    /// Whether the credentials are those of an agent: a key, or the certificate of a server or a
    /// client agent of `datacenter`.
    pub fn is_agent(&self, datacenter: &str, credentials: &Credentials) -> bool {
        let domain = &self.settings.domain;
        let is_named = |certificate| {
            let mut kinds = ["server", "client"].into_iter();
            kinds.any(|kind| has_name(certificate, &format!("{kind}.{datacenter}.{domain}")))
        };
        credentials.has_key
            || self.has_client_key(credentials)
            || credentials.certificate.as_ref().is_some_and(is_named)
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
