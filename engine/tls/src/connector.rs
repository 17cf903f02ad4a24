//! Starts TLS sessions on the side that dials.

use std::sync::Arc;

use rustls::{
    ClientConfig, ClientConnection, client::Resumption, pki_types::ServerName,
    sign::SingleCertAndKey,
};

use crate::{
    pem::{Certificate, Identity},
    session::Session,
    settings::Endpoint,
    verify::{Name, Verifier},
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

    pub(crate) fn of(endpoint: &Endpoint, name: Name) -> Self {
        let builder = ClientConfig::builder_with_provider(endpoint.provider())
            .with_protocol_versions(endpoint.versions())
            .expect("the cipher suites of TLS 1.3 are always enabled")
            .dangerous()
            .with_custom_certificate_verifier(Verifier::new(&endpoint.authorities, name));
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
