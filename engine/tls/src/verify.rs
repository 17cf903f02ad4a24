//! Verifies the certificate of the side that accepts a connection.
//!
//! Agents are dialled by address, so the usual check of the host name does not apply. As in Consul, a server
//! is recognised by the name `server.<datacenter>.<domain>`, and only with `verify_server_hostname`.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use crate::pem::{Certificate, root_store};

/// The name that a certificate must have.
#[derive(Debug)]
pub(crate) enum Name {
    /// Any.
    Unchecked,
    /// The one that the session was started with.
    Requested,
    /// That of the servers of some datacenter in this domain.
    ServerIn(String),
}

/// Verifies a server's certificate. In any case the server must hold the certificate's key.
#[derive(Debug)]
pub struct Verifier {
    /// `None` accepts any issuer.
    roots: Option<RootCertStore>,
    name: Name,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Accepts any certificate.
    pub fn any() -> Arc<Self> {
        Self::with(None, Name::Unchecked)
    }

    pub(crate) fn new(authorities: &[Certificate], name: Name) -> Arc<Self> {
        Self::with(Some(root_store(authorities)), name)
    }

    fn with(roots: Option<RootCertStore>, name: Name) -> Arc<Self> {
        Arc::new(Self {
            roots,
            name,
            algorithms: ring::default_provider().signature_verification_algorithms,
        })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        requested: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(roots) = &self.roots else {
            return Ok(ServerCertVerified::assertion());
        };
        let (parsed, all) = (
            ParsedCertificate::try_from(end_entity)?,
            self.algorithms.all,
        );
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all)?;
        match &self.name {
            Name::Requested => verify_server_name(&parsed, requested)?,
            Name::ServerIn(domain) if !names_any_server(end_entity, domain) => {
                return Err(CertificateError::NotValidForName.into());
            }
            Name::ServerIn(_) | Name::Unchecked => {}
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The name in the certificates of a datacenter's servers.
pub fn server_name(datacenter: &str, domain: &str) -> String {
    format!("server.{datacenter}.{domain}")
}

/// Whether a certificate is valid for a DNS name. Its issuer is not checked.
pub fn has_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    match (ParsedCertificate::try_from(certificate), name.try_into()) {
        (Ok(parsed), Ok(name)) => verify_server_name(&parsed, &name).is_ok(),
        _ => false,
    }
}

fn names_any_server(certificate: &CertificateDer<'_>, domain: &str) -> bool {
    let Ok((_, parsed)) = parse_x509_certificate(certificate) else {
        return false;
    };
    let Ok(Some(names)) = parsed.subject_alternative_name() else {
        return false;
    };
    let datacenters = names
        .value
        .general_names
        .iter()
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => name.split('.').nth(1),
            _ => None,
        });
    let mut wanted = datacenters.map(|datacenter| server_name(datacenter, domain));
    wanted.any(|name| has_name(certificate, &name))
}
