//! Public keys from PEM files and JWK sets (RFC 7517), and the signature algorithms of RFC 7518 and RFC 8037.
//!
//! A key verifies only algorithms of its own type. There is no symmetric algorithm and no `none`.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;
use x509_parser::{
    pem::parse_x509_pem, prelude::FromDer, public_key::PublicKey, x509::SubjectPublicKeyInfo,
};

/// The supported values of `alg`.
pub const ALGORITHMS: [&str; 9] = [
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA",
];

/// Most keys of one method. A JWT without a key id is tried with each.
pub const KEYS_MAX: usize = 128;

/// A public key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// `kid`. A key from the configuration has none, and is tried for every JWT.
    pub(crate) id: Option<String>,
    /// The algorithms in the discovery document of its issuer.
    pub(crate) advertised: Vec<&'static str>,
    material: Material,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Material {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

impl Material {
    fn rsa(n: &[u8], e: &[u8]) -> Option<Self> {
        let trimmed =
            |number: &[u8]| Vec::from_iter(number.iter().copied().skip_while(|b| *b == 0));
        let (n, e) = (trimmed(n), trimmed(e));
        (256..=1024)
            .contains(&n.len())
            .then_some(Self::Rsa { n, e })
    }

    fn from_spki(info: &SubjectPublicKeyInfo<'_>) -> Option<Self> {
        let bytes = info.subject_public_key.data.to_vec();
        let curve = info.algorithm.parameters.as_ref();
        let curve = curve.and_then(|it| Some(it.as_oid().ok()?.to_id_string()));
        match (&*info.algorithm.algorithm.to_id_string(), curve.as_deref()) {
            ("1.3.101.112", _) => Some(Self::Ed25519(bytes)),
            ("1.2.840.10045.2.1", Some("1.2.840.10045.3.1.7")) => Some(Self::P256(bytes)),
            ("1.2.840.10045.2.1", Some("1.3.132.0.34")) => Some(Self::P384(bytes)),
            _ => match info.parsed().ok()? {
                PublicKey::RSA(key) => Self::rsa(key.modulus, key.exponent),
                _ => None,
            },
        }
    }

    fn from_jwk(jwk: &Value) -> Option<Self> {
        let bytes = |name: &str| decode_base64(jwk[name].as_str()?.trim_end_matches('='));
        let point = || Some([vec![4], bytes("x")?, bytes("y")?].concat());
        match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            _ if jwk["use"] == "enc" => None,
            ("RSA", _) => Self::rsa(&bytes("n")?, &bytes("e")?),
            ("EC", Some("P-256")) => point().map(Self::P256),
            ("EC", Some("P-384")) => point().map(Self::P384),
            ("OKP", Some("Ed25519")) => bytes("x").map(Self::Ed25519),
            _ => None,
        }
    }
}

/// The supported types of keys, for messages.
pub const SUPPORTED: &str = "RSA with 2048 to 8192 bits, P-256, P-384 or Ed25519";

/// Why a key or a key set cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The text has no PEM block.
    #[error("a key is not in PEM format")]
    NotPem,
    /// The block holds no key of a [supported](SUPPORTED) type.
    #[error("expected a public key of type {SUPPORTED}")]
    Unsupported,
    /// The JSON has no list of keys.
    #[error("the response is no JWK set")]
    NoSet,
    /// The set exceeds [`KEYS_MAX`].
    #[error("the JWK set has over {KEYS_MAX} keys")]
    TooMany,
}

impl Key {
    /// Reads a public key or a certificate.
    pub fn from_pem(text: &str) -> Result<Self, KeyError> {
        let (_, pem) = parse_x509_pem(text.as_bytes()).map_err(|_| KeyError::NotPem)?;
        let material = match SubjectPublicKeyInfo::from_der(&pem.contents) {
            Ok((_, info)) => Material::from_spki(&info),
            Err(_) => (pem.parse_x509().ok()).and_then(|it| Material::from_spki(it.public_key())),
        };
        let material = material.ok_or(KeyError::Unsupported)?;
        Ok(Self {
            id: None,
            advertised: Vec::new(),
            material,
        })
    }

    /// Reads the supported signing keys of a JWK set. A set without one withdraws all keys.
    pub fn from_set(json: &[u8]) -> Result<Vec<Self>, KeyError> {
        let set: Value = serde_json::from_slice(json).unwrap_or_default();
        let listed = match &set["keys"] {
            Value::Array(listed) => &listed[..],
            // Go writes an empty list as null, or omits it.
            Value::Null if set.is_object() => &[],
            _ => return Err(KeyError::NoSet),
        };
        let keys = Vec::from_iter(listed.iter().filter_map(|jwk| {
            Some(Self {
                id: jwk["kid"].as_str().map(str::to_owned),
                advertised: Vec::new(),
                material: Material::from_jwk(jwk)?,
            })
        }));
        match keys.len() {
            0..=KEYS_MAX => Ok(keys),
            _ => Err(KeyError::TooMany),
        }
    }

    pub(crate) fn verifies(&self, algorithm: &str, message: &[u8], signed: &[u8]) -> bool {
        let (algorithm, key): (&dyn signature::VerificationAlgorithm, _) =
            match (&self.material, algorithm) {
                (Material::P256(key), "ES256") => (&signature::ECDSA_P256_SHA256_FIXED, key),
                (Material::P384(key), "ES384") => (&signature::ECDSA_P384_SHA384_FIXED, key),
                (Material::Ed25519(key), "EdDSA") => (&signature::ED25519, key),
                (Material::Rsa { n, e }, _) => {
                    let parameters = match algorithm {
                        "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                        "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                        "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                        "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                        "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                        "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                        _ => return false,
                    };
                    let key = RsaPublicKeyComponents { n, e };
                    return key.verify(parameters, message, signed).is_ok();
                }
                _ => return false,
            };
        let key = UnparsedPublicKey::new(algorithm, key);
        key.verify(message, signed).is_ok()
    }
}

pub(crate) fn decode_base64(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}
