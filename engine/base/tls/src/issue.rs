//! Signs a certificate with a CA's key, and verifies the result.
//!
//! The issuer's name must equal the CA's subject byte for byte. rcgen keeps only one value of each attribute, which
//! shortens a name such as `DC=com, DC=example`. So rcgen makes a draft, and the subject is copied into that.

use std::{slice, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use rcgen::{CertificateParams, Issuer, KeyIdMethod, KeyPair, PublicKeyData, SigningKey};
use rustls::pki_types::UnixTime;
use x509_parser::{
    certificate::X509Certificate, extensions::ParsedExtension, parse_x509_certificate,
};

use crate::{
    chain::{Authorities, Usage},
    der,
    error::certificate_fault,
    pem::Certificate,
};

/// The issuer's place among the signed fields, after the version, the serial number and the algorithm.
const ISSUER_FIELD: usize = 3;

/// A new P-256 key, as Consul makes them. rcgen's default curve differs between its releases.
pub fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// Issues a certificate for `key`, in PEM format.
///
/// # Errors
/// If the certificate would not verify with `ca`.
pub fn certificate(
    params: &CertificateParams,
    key: &impl PublicKeyData,
    ca: &Certificate,
    ca_key: impl SigningKey,
) -> Result<String, String> {
    let parsed_ca = parse(ca)?;
    let issued = sign(params, key, &parsed_ca, ca_key).map_err(|error| error.to_string())?;
    let parsed = parse(&issued)?;
    // webpki ignores the usages of a trusted CA. OpenSSL and Go do not.
    if matches!(parsed_ca.key_usage(), Ok(Some(it)) if !it.value.key_cert_sign()) {
        return Err("the CA's key usage lacks keyCertSign; use a CA that has it".into());
    }
    let usage = [Usage::Server, Usage::Client]
        .into_iter()
        .find(|it| it.is_permitted_by(&parsed) && it.is_permitted_by(&parsed_ca))
        .ok_or(
            "the CA's extended key usage excludes it; use a CA with serverAuth and clientAuth",
        )?;
    let start = Duration::from_secs(params.not_before.unix_timestamp().max(0) as u64);
    Authorities::new(slice::from_ref(ca))
        .verify(&issued, &[], usage, UnixTime::since_unix_epoch(start))
        .map_err(|fault| format!("it {}", certificate_fault(&fault)))?;
    Ok(to_pem("CERTIFICATE", &issued))
}

/// Encodes a DER value as a PEM section.
pub fn to_pem(label: &str, der: &[u8]) -> String {
    // 48 bytes make a line of 64 characters.
    let lines = Vec::from_iter(der.chunks(48).map(|line| STANDARD.encode(line))).join("\n");
    format!("-----BEGIN {label}-----\n{lines}\n-----END {label}-----\n")
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, String> {
    let (_, parsed) = parse_x509_certificate(der).map_err(|error| error.to_string())?;
    Ok(parsed)
}

fn sign(
    params: &CertificateParams,
    key: &impl PublicKeyData,
    ca: &X509Certificate<'_>,
    ca_key: impl SigningKey,
) -> Result<Certificate, rcgen::Error> {
    let mut issuer = CertificateParams::default();
    for extension in ca.extensions() {
        if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
            issuer.key_identifier_method = KeyIdMethod::PreSpecified(id.0.into());
        }
    }
    let issuer = Issuer::new(issuer, ca_key);
    let draft = params.signed_by(key, &issuer)?;
    let fields_of = |value| Vec::from_iter(der::fields(value).map(|it| it.encoded));
    let [signed, algorithm, _] = fields_of(&draft.der()[..])[..] else {
        unreachable!("a certificate has three fields");
    };
    let mut fields = fields_of(signed);
    fields[ISSUER_FIELD] = ca.subject().as_raw();
    let signed = der::encode(der::SEQUENCE, &fields);
    let signature = der::encode(der::BIT_STRING, &[&[0], &issuer.key().sign(&signed)?]);
    Ok(der::encode(der::SEQUENCE, &[&signed, algorithm, &signature]).into())
}
