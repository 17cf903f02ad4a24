//! Finds out why a certificate chain was refused.
//!
//! webpki's errors name neither the certificate nor the algorithm, and it reports a CA with a short RSA key as
//! a wrong signature. Nothing here accepts a chain. No text quotes a name, which a stranger could choose.

use std::sync::Arc;

use rustls::{CertificateError, OtherError, pki_types::CertificateDer};
use x509_parser::{certificate::X509Certificate, parse_x509_certificate, x509::X509Version};

use crate::{
    chain::{Authorities, Usage, algorithms},
    der,
    key::{SUPPORTED, unsupported_public},
};

/// The extensions that may be critical: key usage, alternative names, basic constraints, name constraints,
/// CRL distribution points and extended key usage.
const UNDERSTOOD: [&str; 6] = [
    "2.5.29.15",
    "2.5.29.17",
    "2.5.29.19",
    "2.5.29.30",
    "2.5.29.31",
    "2.5.29.37",
];

/// A cause that rustls has no variant for.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub(crate) struct Defect {
    /// Continues "the certificate", and ends with the remedy.
    text: String,
    /// Whether it is in the leaf or its signature, so that no choice of CAs helps.
    pub(crate) is_of_leaf: bool,
}

impl Defect {
    pub(crate) fn of(error: &CertificateError) -> Option<&Self> {
        match error {
            CertificateError::Other(other) => other.0.downcast_ref(),
            _ => None,
        }
    }
}

fn defect(is_of_leaf: bool, text: String) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(Defect { text, is_of_leaf })))
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    Some(parse_x509_certificate(der).ok()?.1)
}

/// Whether a certificate has its own name as its issuer's.
pub(crate) fn is_self_issued(der: &[u8]) -> bool {
    parse(der).is_some_and(|it| it.subject().as_raw() == it.issuer().as_raw())
}

/// Why webpki cannot parse a leaf.
pub(crate) fn unreadable(leaf: &[u8]) -> CertificateError {
    let text = parse(leaf).and_then(|it| of_format(&it));
    text.map_or(CertificateError::BadEncoding, |text| defect(true, text))
}

/// Why the signatures of a leaf's key cannot be verified, if so.
pub(crate) fn of_key(leaf: &[u8]) -> Option<CertificateError> {
    let kind = unsupported_public(leaf)?;
    let text = format!("has a key that is {kind}, which curia does not support; use {SUPPORTED}");
    Some(defect(true, text))
}

/// The first defect on the way from a leaf to an authority, following the names of the issuers.
pub(crate) fn find(
    authorities: &Authorities,
    leaf: &[u8],
    intermediates: &[CertificateDer<'_>],
    usage: Usage,
) -> Option<CertificateError> {
    let mut rest = Vec::from_iter(
        intermediates
            .iter()
            .filter_map(|it| Some((&**it, parse(it)?))),
    );
    let (mut der, mut parsed, mut is_leaf) = (leaf, parse(leaf)?, true);
    loop {
        let trusted = authorities.issuers_of(&parsed);
        if is_self_issued(der) && (trusted.is_empty() || !is_leaf) {
            return is_leaf.then_some(CertificateError::UnknownIssuer);
        }
        if is_leaf && !usage.is_permitted_by(&parsed) {
            return Some(usage.missing());
        }
        let is_issuer =
            |it: &X509Certificate<'_>| it.subject().as_raw() == parsed.issuer().as_raw();
        let next = rest.iter().position(|(_, it)| is_issuer(it));
        let next = next.filter(|_| trusted.is_empty());
        let issuers = trusted.iter().map(|it| &it[..]);
        let text = of_format(&parsed)
            .or_else(|| of_role(&parsed, is_leaf, usage))
            .or_else(|| of_issuers(issuers.chain(next.map(|at| rest[at].0))))
            .or_else(|| of_signature(der, &parsed));
        match (text, is_leaf) {
            (Some(text), true) => return Some(defect(true, text)),
            (Some(text), false) => {
                let text = format!("depends on an intermediate certificate that {text}");
                return Some(defect(false, text));
            }
            (None, _) => ((der, parsed), is_leaf) = (rest.swap_remove(next?), false),
        }
    }
}

/// The cause of an error for which [`find`] blames no single certificate.
pub(crate) fn of_path(error: &webpki::Error) -> CertificateError {
    use webpki::Error::*;
    let text = match error {
        // A signature is wrong if another CA of the same name made it.
        UnknownIssuer
        | InvalidSignatureForPublicKey
        | UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            return CertificateError::UnknownIssuer;
        }
        NameConstraintViolation => {
            "has a name that the name constraints of its CA exclude; issue it without that name"
        }
        PathLenConstraintViolated => {
            "has more intermediate CAs than the path length of one of them permits; issue it \
             from a CA higher in the chain"
        }
        MaximumPathDepthExceeded
        | MaximumPathBuildCallsExceeded
        | MaximumSignatureChecksExceeded
        | MaximumNameConstraintComparisonsExceeded => {
            "has a chain that is too long to verify; issue it with at most 6 intermediate CAs"
        }
        InvalidCertValidity => "has a validity that ends before it begins; issue a new one",
        _ => {
            "comes with a malformed, unsupported or distrusted certificate; check each one of \
             its chain with `openssl x509 -text`"
        }
    };
    defect(false, text.to_owned())
}

fn of_format(certificate: &X509Certificate<'_>) -> Option<String> {
    if certificate.version() != X509Version::V3 {
        return Some(format!(
            "is X.509 v{}, and curia verifies only v3; issue it with a subject alternative name \
             (`openssl x509 -req` needs -extfile for that)",
            certificate.version().0.saturating_add(1)
        ));
    }
    let critical = certificate.extensions().iter().filter(|it| it.critical);
    let mut ids = critical.map(|it| it.oid.to_id_string());
    let id = ids.find(|id| !UNDERSTOOD.contains(&&**id))?;
    let name = match &*id {
        "2.5.29.32" => "certificatePolicies",
        "2.5.29.33" => "policyMappings",
        "2.5.29.36" => "policyConstraints",
        "2.5.29.54" => "inhibitAnyPolicy",
        id => id,
    };
    Some(format!(
        "has the critical extension {name:.64}, which curia does not support; issue it without \
         `critical` on that extension"
    ))
}

fn of_role(certificate: &X509Certificate<'_>, is_leaf: bool, usage: Usage) -> Option<String> {
    let text = match (is_leaf, certificate.is_ca()) {
        (true, true) => {
            "is that of a CA (basicConstraints CA:TRUE), and is not itself among the trusted \
             certificates; issue one with CA:FALSE, or trust this very certificate"
        }
        (false, false) => {
            "is not that of a CA; issue the intermediate with basicConstraints CA:TRUE"
        }
        _ if usage.is_permitted_by(certificate) => return None,
        _ => "restricts the extended key usage; issue it with serverAuth and clientAuth",
    };
    Some(text.to_owned())
}

fn of_issuers<'a>(issuers: impl Iterator<Item = &'a [u8]>) -> Option<String> {
    let kinds: Option<Vec<String>> = issuers.map(unsupported_public).collect();
    Some(format!(
        "is signed by a CA whose key is {}, which curia does not support; use a CA with {SUPPORTED}",
        kinds?.first()?
    ))
}

fn of_signature(der: &[u8], certificate: &X509Certificate<'_>) -> Option<String> {
    let algorithm = der::signature_algorithm(der)?;
    let mut supported = algorithms().all.iter();
    if supported.any(|it| *it.signature_alg_id() == *algorithm) {
        return None;
    }
    let id = certificate.signature_algorithm.algorithm.to_id_string();
    let name = match &*id {
        "1.2.840.10045.4.1" => "ECDSA and SHA-1",
        "1.2.840.10045.4.3.1" => "ECDSA and SHA-224",
        "1.2.840.10045.4.3.4" => "ECDSA and SHA-512",
        "1.2.840.113549.1.1.4" => "RSA and MD5",
        "1.2.840.113549.1.1.5" => "RSA and SHA-1",
        "1.2.840.113549.1.1.14" => "RSA and SHA-224",
        "1.2.840.113549.1.1.10" => "RSA-PSS and an unusual hash or salt length",
        id => id,
    };
    Some(format!(
        "is signed with {name:.64}, which curia does not support; have the CA sign it with \
         SHA-256 or SHA-384"
    ))
}
