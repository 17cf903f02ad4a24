//! TLS sessions, certificates and the cluster key.
//!
//! The crate opens no socket and names no runtime, so that agents, the native client, the command line and
//! the load generator share it.
//!
//! | file | purpose |
//! |---|---|
//! | `error` | explains a failed handshake and its remedy |
//! | `der` | splits and joins DER values |
//! | `key` | loads private keys, and describes unsupported keys |
//! | [`pem`] | reads certificates and keys from files |
//! | `chain` | verifies a certificate chain |
//! | `defect` | finds out why a chain was refused |
//! | [`verify`] | verifies the remote side's certificate and name |
//! | `session` | encrypts and decrypts one connection |
//! | [`nonblocking`] | adapts a session to polled sockets |
//! | [`keepalive`] | keeps an idle TCP connection open |
//! | [`cluster_key`] | proves knowledge of the `encrypt` key |
//! | `settings` | an agent's validated configuration |
//! | [`derived`] | the certificates that the cluster key implies, and the client key |
//! | `connector` | starts the sessions of a client |
//! | `policy` | starts an agent's sessions, and decides who may connect |
//! | `withdrawal` | decides which open connections a reload ends |
//! | `own` | verifies an agent's own certificates |
//! | [`issue`] | signs a certificate, and verifies the result |
//! | [`auto_encrypt`] | issues the certificates of client agents |
//! | [`expiry`] | when an agent's certificates expire |
//!
//! Internal to curia: this API may change in any release.

pub mod auto_encrypt;
mod chain;
pub mod cluster_key;
mod connector;
mod defect;
mod der;
pub mod derived;
mod error;
pub mod expiry;
pub mod issue;
pub mod keepalive;
mod key;
pub mod nonblocking;
mod own;
pub mod pem;
mod policy;
mod session;
mod settings;
#[cfg(test)]
mod tests;
pub mod verify;
mod withdrawal;

pub use connector::Connector;
pub use error::{TlsError, TlsErrorKind};
pub use own::Finding;
pub use policy::{Claim, Credentials, Policy, Port};
pub use session::{HANDSHAKE_RECORD, Session};
pub use settings::{Endpoint, KeySettings, Settings, Step, cipher_suite};
pub use withdrawal::{Proof, Withdrawal};

/// Whether a client with a CA or a certificate uses HTTPS at an address without a scheme.
///
/// Loopback is exempt, because many machines set `CONSUL_CACERT` beside a local agent with plain HTTP. The usual port
/// of HTTPS is not: there, a tunnel would carry the token on in clear text.
pub fn files_imply_https(host: &str, port: Option<u16>) -> bool {
    const HTTPS_PORT: u16 = 8501;
    let is_loopback = match host.trim_matches(['[', ']']).parse::<std::net::IpAddr>() {
        Ok(ip) => ip.to_canonical().is_loopback() || ip.is_unspecified(),
        Err(_) => host.eq_ignore_ascii_case("localhost"),
    };
    !is_loopback || port == Some(HTTPS_PORT)
}
