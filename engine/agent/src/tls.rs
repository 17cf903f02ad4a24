//! TLS for health checks: trusted roots and server names.
//!
//! It uses rustls with ring, and trusts the machine's root certificates. They are read on a worker thread
//! when the first check needs them (`SSL_CERT_FILE` and `SSL_CERT_DIR` give their location, as for Go and
//! OpenSSL). A check with `TLSSkipVerify` accepts any certificate, but the service must still hold that
//! certificate's key. A handshake takes about a millisecond on the executor; at most `RUNS_IN_FLIGHT_MAX`
//! checks run at once.

use std::{cell::RefCell, io, net::IpAddr, rc::Rc, sync::Arc};

use curia_runtime::{stream::Stream, worker_thread::WorkerThread};
use curia_tls::verify::Verifier;
use futures_rustls::{TlsConnector, client::TlsStream};
use rustls::{
    ClientConfig, Error, RootCertStore,
    crypto::{CryptoProvider, ring},
    pki_types::ServerName,
};

/// The TLS configurations of checks.
pub(crate) struct Trust {
    files: Rc<WorkerThread>,
    provider: Arc<CryptoProvider>,
    /// Once a check has needed it.
    verifying: RefCell<Option<Arc<ClientConfig>>>,
    believing: RefCell<Option<Arc<ClientConfig>>>,
}

impl Trust {
    /// Reads the certificate files on a worker thread.
    pub(crate) fn new(files: Rc<WorkerThread>) -> Self {
        Self {
            files,
            provider: Arc::new(ring::default_provider()),
            verifying: RefCell::default(),
            believing: RefCell::default(),
        }
    }

    /// Speaks TLS on a connection to a service of this name, and offers `protocol` by ALPN. The error is worded
    /// as Go's.
    pub(crate) async fn connect(
        &self,
        stream: Stream,
        name: &str,
        skip_verify: bool,
        protocol: &str,
    ) -> Result<TlsStream<Stream>, String> {
        let server = server_name(name)?;
        let config = match skip_verify {
            true => self.believing()?,
            false => self.verifying().await?,
        };
        let mut config = Arc::unwrap_or_clone(config);
        config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
        let connector = TlsConnector::from(Arc::new(config));
        let connected = connector.connect(server, stream).await;
        connected.map_err(|error| words(&error))
    }

    fn believing(&self) -> Result<Arc<ClientConfig>, String> {
        if let Some(config) = &*self.believing.borrow() {
            return Ok(Arc::clone(config));
        }
        let builder = ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| format!("tls: {error}"))?;
        let builder = builder
            .dangerous()
            .with_custom_certificate_verifier(Verifier::any());
        let config = Arc::new(builder.with_no_client_auth());
        *self.believing.borrow_mut() = Some(Arc::clone(&config));
        Ok(config)
    }

    async fn verifying(&self) -> Result<Arc<ClientConfig>, String> {
        if let Some(config) = &*self.verifying.borrow() {
            return Ok(Arc::clone(config));
        }
        let provider = Arc::clone(&self.provider);
        let made = self.files.run(move || machines(provider)).await;
        let config = made.map_err(|error| format!("tls: {error}")).flatten()?;
        *self.verifying.borrow_mut() = Some(Arc::clone(&config));
        Ok(config)
    }
}

/// A configuration that trusts the machine's root certificates. Blocks.
fn machines(provider: Arc<CryptoProvider>) -> Result<Arc<ClientConfig>, String> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    let (taken, _) = roots.add_parsable_certificates(found.certs);
    if taken == 0 {
        let why = found.errors.first().map(|error| format!(": {error}"));
        return Err(format!(
            "tls: this machine has no CA certificates{}; install them (ca-certificates), \
             name them with SSL_CERT_FILE, or set TLSSkipVerify",
            why.unwrap_or_default()
        ));
    }
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| format!("tls: {error}"))?;
    Ok(Arc::new(
        builder.with_root_certificates(roots).with_no_client_auth(),
    ))
}

/// A host as a certificate names it; an IPv6 address may be in brackets.
fn server_name(name: &str) -> Result<ServerName<'static>, String> {
    let bare = name.trim_matches(['[', ']']);
    if let Ok(ip) = bare.parse::<IpAddr>() {
        return Ok(ServerName::from(ip));
    }
    ServerName::try_from(bare.to_owned())
        .map_err(|_| format!("tls: {name:?} is not a valid server name"))
}

fn words(error: &io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    match inner {
        Some(Error::InvalidCertificate(why)) => {
            format!("tls: failed to verify certificate: {why}")
        }
        Some(Error::InvalidMessage(_)) => {
            format!("tls: first record does not look like a TLS handshake: {error}")
        }
        Some(other) => format!("tls: {other}"),
        None => format!("tls: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_are_addressed_by_name_or_number() {
        for name in ["web.example", "127.0.0.1", "::1", "[::1]"] {
            assert!(server_name(name).is_ok(), "{name}");
        }
        for name in ["", "a b", "-"] {
            assert!(server_name(name).is_err(), "{name:?}");
        }
    }
}
