//! Starts TLS sessions on the side that dials.

use std::sync::Arc;

use rustls::{
    ClientConfig, ClientConnection,
    client::{Resumption, danger::ServerCertVerifier},
    pki_types::ServerName,
    sign::SingleCertAndKey,
};

use crate::{
    pem::{Certificate, Identity},
    session::Session,
    settings::Endpoint,
    verify::{AnyServer, Name, ServerVerifier},
};

/// The authorities that a client trusts, and the certificate that it presents.
#[derive(Clone, Debug)]
pub struct Connector(Arc<ClientConfig>);

impl Connector {
    /// A connector that verifies the name of each server.
    pub fn new(authorities: Vec<Certificate>, identity: Option<Identity>) -> Self {
        let endpoint = Endpoint {
            authorities,
            identity,
            ..Endpoint::default()
        };
        Self::of(&endpoint, Name::Requested)
    }

    /// A connector that accepts any certificate.
    pub fn unverified(identity: Option<Identity>) -> Self {
        let endpoint = Endpoint {
            identity,
            ..Endpoint::default()
        };
        Self::with(&endpoint, Arc::new(AnyServer))
    }

    /// A connector with all settings of `endpoint`. Unless it `verifies`, it accepts any certificate.
    pub fn for_endpoint(endpoint: &Endpoint, verifies: bool) -> Self {
        match verifies {
            true => Self::of(endpoint, Name::Requested),
            false => Self::with(endpoint, Arc::new(AnyServer)),
        }
    }

    pub(crate) fn of(endpoint: &Endpoint, name: Name) -> Self {
        Self::with(endpoint, ServerVerifier::new(&endpoint.authorities, name))
    }

    fn with(endpoint: &Endpoint, verifier: Arc<dyn ServerCertVerifier>) -> Self {
        let builder = ClientConfig::builder_with_provider(endpoint.provider())
            .with_protocol_versions(endpoint.versions())
            .expect("the cipher suites of TLS 1.3 are always enabled")
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut config = match &endpoint.identity {
            None => builder.with_no_client_auth(),
            Some(identity) => {
                let resolver = SingleCertAndKey::from(Arc::clone(&identity.certified));
                builder.with_client_cert_resolver(Arc::new(resolver))
            }
        };
        config.resumption = Resumption::disabled();
        Self(Arc::new(config))
    }

    /// The configuration, for a client that drives rustls itself.
    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.0)
    }

    /// Starts a session with the server of this DNS name or IP address.
    pub fn connect(&self, server_name: &str) -> Result<Box<Session>, String> {
        let name = ServerName::try_from(server_name.to_owned())
            .map_err(|_| format!("{server_name:?} is not a valid DNS name or IP address"))?;
        let connection = ClientConnection::new(Arc::clone(&self.0), name);
        Ok(Session::new(
            connection.map_err(|error| error.to_string())?.into(),
        ))
    }
}
