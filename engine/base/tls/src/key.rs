//! Loads private keys, and describes the keys that ring does not support.

use std::sync::Arc;

use rustls::{
    crypto::ring::sign::any_supported_type,
    pki_types::{PrivateKeyDer, alg_id},
    sign::SigningKey,
};

use crate::{
    der::{self, BIT_STRING, CONTEXT, INTEGER, OCTET_STRING, SEQUENCE, Value},
    pem::Certificate,
};

/// The kinds of key that can both sign and be verified.
pub(crate) const SUPPORTED: &str =
    "ECDSA P-256 or P-384, Ed25519, or RSA with 2048, 3072 or 4096 bits";

/// The encoded object identifier id-ecPublicKey, which the curve follows.
const ELLIPTIC_CURVE: &[u8] = b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01";
/// The encoded object identifier id-RSASSA-PSS.
const RSA_PSS: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a";

/// The name of a key algorithm other than RSA, unless it is supported.
fn unsupported_algorithm(algorithm: &[u8]) -> Option<&'static str> {
    let supported = [alg_id::ECDSA_P256, alg_id::ECDSA_P384, alg_id::ED25519];
    Some(match algorithm {
        _ if supported.iter().any(|it| **it == *algorithm) => return None,
        _ if *alg_id::ECDSA_P521 == *algorithm => "ECDSA P-521",
        _ if *alg_id::ECDSA_P256K1 == *algorithm => "ECDSA secp256k1",
        _ if *alg_id::ED448 == *algorithm => "Ed448",
        _ if algorithm.starts_with(RSA_PSS) => "restricted to RSA-PSS",
        _ => match algorithm.strip_prefix(ELLIPTIC_CURVE) {
            Some([SEQUENCE, ..]) => "ECDSA with explicit curve parameters",
            Some(_) => "ECDSA on an uncommon curve",
            None => "neither ECDSA, Ed25519 nor RSA",
        },
    })
}

fn bits(modulus: Value<'_>) -> usize {
    let mut bytes = modulus.content.iter().skip_while(|byte| **byte == 0);
    let first = bytes.next().map_or(0, |byte| 8 - byte.leading_zeros());
    first as usize + 8 * bytes.count()
}

/// The algorithm of a certificate's key, and the key with the leading byte of its bit string.
fn public_key(certificate: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut info = der::fields(der::public_key_info(certificate)?);
    Some((info.next()?.content, info.next()?.content))
}

/// What a certificate's key is, if its signatures cannot be verified.
pub(crate) fn unsupported_public(certificate: &[u8]) -> Option<String> {
    let (algorithm, key) = public_key(certificate)?;
    if *alg_id::RSA_ENCRYPTION == *algorithm {
        let bits = bits(der::fields(key.get(1..)?).next()?);
        return (!(2048..=8192).contains(&bits)).then(|| format!("RSA with {bits} bits"));
    }
    let is_compressed = algorithm.starts_with(ELLIPTIC_CURVE) && key.get(1) != Some(&4);
    let kind = unsupported_algorithm(algorithm);
    (kind.or(is_compressed.then_some("ECDSA with a compressed point"))).map(str::to_owned)
}

/// Why a private key cannot be used with a list of certificates.
pub(crate) enum KeyError {
    /// It belongs to none of them.
    Mismatch,
    /// It is of this kind.
    Unsupported(String),
    Damaged,
}

/// Loads a key in PKCS #8, SEC1 or PKCS #1. Also returns the position of its certificate.
pub(crate) fn load(
    key: &[u8],
    certificates: &[Certificate],
) -> Result<(Arc<dyn SigningKey>, usize), KeyError> {
    if let Some(loaded) = signing_key(key) {
        let public = loaded.public_key().ok_or(KeyError::Damaged)?;
        let is_own = |it: &Certificate| der::public_key_info(it) == Some(&*public);
        let at = certificates.iter().position(is_own);
        return Ok((loaded, at.ok_or(KeyError::Mismatch)?));
    }
    let (algorithm, number) = private_parts(key).ok_or(KeyError::Damaged)?;
    if *alg_id::RSA_ENCRYPTION == *algorithm {
        return Err(KeyError::Unsupported(match bits(number) {
            2048 | 3072 | 4096 => {
                "RSA with an exponent below 65537, more than two primes or inconsistent numbers"
                    .to_owned()
            }
            bits => format!("RSA with {bits} bits"),
        }));
    }
    let completed = |(at, certificate): (usize, &Certificate)| {
        Some((with_public_part(number.content, certificate)?, at))
    };
    let found = certificates.iter().enumerate().find_map(completed);
    found.ok_or_else(|| match unsupported_algorithm(&algorithm) {
        Some(kind) => KeyError::Unsupported(kind.to_owned()),
        None if algorithm.starts_with(ELLIPTIC_CURVE) => KeyError::Mismatch,
        None => KeyError::Damaged,
    })
}

/// As in Go, the content tells the format, whatever the PEM label says.
fn signing_key(key: &[u8]) -> Option<Arc<dyn SigningKey>> {
    let formats = [
        PrivateKeyDer::Pkcs8(key.into()),
        PrivateKeyDer::Sec1(key.into()),
        PrivateKeyDer::Pkcs1(key.into()),
    ];
    formats.iter().find_map(|it| any_supported_type(it).ok())
}

/// A private key's algorithm, and its modulus or scalar.
fn private_parts(key: &[u8]) -> Option<(Vec<u8>, Value<'_>)> {
    let mut fields = der::fields(key).skip(1);
    let second = fields.next()?;
    match second.tag {
        // PKCS #1.
        INTEGER => Some((alg_id::RSA_ENCRYPTION.to_vec(), second)),
        // SEC1.
        OCTET_STRING => {
            let curve = fields.find(|it| it.tag == CONTEXT[0]);
            let curve = curve.map_or(&[][..], |it| it.content);
            Some(([ELLIPTIC_CURVE, curve].concat(), second))
        }
        // PKCS #8, around one of the others.
        SEQUENCE => {
            let inner = fields.next()?;
            let number = der::fields(inner.content).nth(1).unwrap_or(inner);
            Some((second.content.to_vec(), number))
        }
        _ => None,
    }
}

/// The ECDSA key of a scalar and a certificate's public key. ring needs both, and checks that they are a pair.
fn with_public_part(scalar: &[u8], certificate: &[u8]) -> Option<Arc<dyn SigningKey>> {
    let (algorithm, point) = public_key(certificate)?;
    let curve = algorithm.strip_prefix(ELLIPTIC_CURVE)?;
    // Some programs strip the scalar's leading zeros, and some add one.
    let scalar = &scalar[scalar.iter().position(|byte| *byte != 0)?..];
    let scalar_bytes = point.len().checked_sub(2)? / 2;
    let padding = vec![0; scalar_bytes.checked_sub(scalar.len())?];
    let fields = [
        der::encode(INTEGER, &[&[1]]),
        der::encode(OCTET_STRING, &[&padding, scalar]),
        der::encode(CONTEXT[0], &[curve]),
        der::encode(CONTEXT[1], &[&der::encode(BIT_STRING, &[point])]),
    ];
    signing_key(&der::encode(SEQUENCE, &[&fields.concat()]))
}
