//! Verifies a certificate chain against trusted authorities.
//!
//! webpki decides, with two additions that Go has too: `anyExtendedKeyUsage` permits every usage, and a
//! certificate that is itself one of the authorities needs no issuer.

use std::time::Duration;

use rustls::{
    CertificateError, DistinguishedName, ExtendedKeyPurpose,
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring},
    pki_types::{CertificateDer, TrustAnchor, UnixTime},
};
use webpki::{
    EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter, VerifiedPath,
};
use x509_parser::{certificate::X509Certificate, parse_x509_certificate, time::ASN1Time};

use crate::{auto_encrypt, defect, pem::Certificate};

/// The side of a connection that presents a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    Server,
    Client,
}

impl Usage {
    pub(crate) fn is_permitted_by(self, certificate: &X509Certificate<'_>) -> bool {
        match (certificate.extended_key_usage(), self) {
            (Ok(None), _) => true,
            (Ok(Some(usages)), Self::Server) => usages.value.any || usages.value.server_auth,
            (Ok(Some(usages)), Self::Client) => usages.value.any || usages.value.client_auth,
            (Err(_), _) => false,
        }
    }

    /// The error for a certificate that does not permit it.
    pub(crate) fn missing(self) -> CertificateError {
        CertificateError::InvalidPurposeContext {
            required: match self {
                Self::Server => ExtendedKeyPurpose::ServerAuth,
                Self::Client => ExtendedKeyPurpose::ClientAuth,
            },
            presented: Vec::new(),
        }
    }
}

impl ExtendedKeyUsageValidator for Usage {
    fn validate(&self, usages: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        const ANY: KeyPurposeId<'static> = KeyPurposeId::new(b"\x55\x1d\x25\x00");
        let mut usages = usages.peekable();
        let wanted = KeyPurposeId::new(match self {
            Self::Server => b"\x2b\x06\x01\x05\x05\x07\x03\x01",
            Self::Client => b"\x2b\x06\x01\x05\x05\x07\x03\x02",
        });
        let is_unrestricted = usages.peek().is_none();
        match is_unrestricted || usages.any(|it| it.is_ok_and(|it| it == wanted || it == ANY)) {
            true => Ok(()),
            // `defect::find` tells which certificate lacks the usage.
            false => Err(webpki::Error::ExtensionValueInvalid),
        }
    }
}

// rustls prefers AWS-LC for its post-quantum key exchange, but that takes much longer to build.
#[expect(deprecated)]
pub(crate) fn ring_provider() -> CryptoProvider {
    use ring::kx_group::{SECP256R1, SECP384R1, X25519};
    CryptoProvider {
        // A client uses the first. rustls begins with P-384, which takes far more CPU time on both sides.
        kx_groups: vec![X25519, SECP256R1, SECP384R1],
        ..ring::default_provider()
    }
}

pub(crate) fn algorithms() -> WebPkiSupportedAlgorithms {
    ring_provider().signature_verification_algorithms
}

/// Trusted certificates.
#[derive(Debug, Default)]
pub(crate) struct Authorities {
    certificates: Vec<Certificate>,
    /// One for each certificate.
    anchors: Vec<TrustAnchor<'static>>,
    /// Those of the anchors that are CAs of `auto_encrypt`.
    of_auto_encrypt: Vec<TrustAnchor<'static>>,
}

impl Authorities {
    /// Leaves out malformed certificates.
    pub(crate) fn new(certificates: &[Certificate]) -> Self {
        let mut all = Self::default();
        for certificate in certificates {
            if let Ok(anchor) = webpki::anchor_from_trusted_cert(certificate) {
                if auto_encrypt::is_issued(certificate) {
                    all.of_auto_encrypt.push(anchor.to_owned());
                }
                all.anchors.push(anchor.to_owned());
                all.certificates.push(certificate.clone());
            }
        }
        all
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.anchors.is_empty()
    }

    pub(crate) fn subjects(&self) -> Vec<DistinguishedName> {
        let subject = |it: &TrustAnchor<'_>| DistinguishedName::in_sequence(&it.subject);
        self.anchors.iter().map(subject).collect()
    }

    /// Those that have the name of a certificate's issuer.
    pub(crate) fn issuers_of(&self, certificate: &X509Certificate<'_>) -> Vec<&Certificate> {
        let issuer = crate::der::values(certificate.issuer().as_raw()).next();
        let all = self.anchors.iter().zip(&self.certificates);
        all.filter(|(anchor, _)| issuer.is_some_and(|it| *it.content == *anchor.subject))
            .map(|(_, certificate)| certificate)
            .collect()
    }

    /// Checks everything but the name.
    pub(crate) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: Usage,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let parsed = EndEntityCert::try_from(leaf).map_err(|_| defect::unreadable(leaf))?;
        let (all, anchors) = (algorithms().all, &self.anchors);
        // webpki ignores the path length of an anchor. An intermediate CA would hide the issuer's name, which restricts
        // a certificate of `auto_encrypt`, and every server has the key to create one.
        let shows_issuer =
            |path: &VerifiedPath<'_>| match self.of_auto_encrypt.contains(path.anchor())
                && !auto_encrypt::is_issued(leaf)
            {
                true => Err(webpki::Error::PathLenConstraintViolated),
                false => Ok(()),
            };
        let path = parsed.verify_for_usage(
            all,
            anchors,
            intermediates,
            now,
            usage,
            None,
            Some(&shows_issuer),
        );
        let Err(error) = path else {
            return Ok(());
        };
        if self.certificates.iter().any(|it| it[..] == leaf[..]) {
            return verify_trusted(leaf, usage, now);
        }
        Err(match error {
            webpki::Error::CertExpired { time, not_after } => {
                CertificateError::ExpiredContext { time, not_after }
            }
            webpki::Error::CertNotValidYet { time, not_before } => {
                CertificateError::NotValidYetContext { time, not_before }
            }
            error => defect::find(self, leaf, intermediates, usage)
                .unwrap_or_else(|| defect::of_path(&error)),
        })
    }
}

/// Checks a certificate that is one of the authorities.
fn verify_trusted(der: &[u8], usage: Usage, time: UnixTime) -> Result<(), CertificateError> {
    let (_, parsed) = parse_x509_certificate(der).map_err(|_| CertificateError::BadEncoding)?;
    let unix = |at: ASN1Time| {
        UnixTime::since_unix_epoch(Duration::from_secs(at.timestamp().max(0) as u64))
    };
    let validity = parsed.validity();
    let (not_before, not_after) = (unix(validity.not_before), unix(validity.not_after));
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before });
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after });
    }
    match usage.is_permitted_by(&parsed) {
        true => Ok(()),
        false => Err(usage.missing()),
    }
}
