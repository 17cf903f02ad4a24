//! Signs JWTs with a key made from a seed, for tests, benchmarks and fuzzing. Servers never sign.

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

/// An Ed25519 key that anyone can derive from its key id.
#[derive(Debug)]
pub struct TestSigner {
    seed: u8,
    key: Ed25519KeyPair,
}

impl TestSigner {
    /// The key with this seed.
    pub fn new(seed: u8) -> Self {
        let key = Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("32 bytes are a seed");
        Self { seed, key }
    }

    /// A JWK set with the public key.
    pub fn key_set(&self) -> String {
        let (x, kid) = (
            URL_SAFE_NO_PAD.encode(self.key.public_key()),
            self.seed.to_string(),
        );
        json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": kid, "x": x}]}).to_string()
    }

    /// The public key in PEM format.
    pub fn pem(&self) -> String {
        let key = STANDARD.encode(self.key.public_key());
        format!("-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEA{key}\n-----END PUBLIC KEY-----\n")
    }

    /// A JWT with these claims.
    pub fn sign(&self, claims: &Value) -> String {
        self.sign_with(
            &json!({"alg": "EdDSA", "kid": self.seed.to_string()}),
            claims,
        )
    }

    /// A JWT with this header, whatever it says about the signature.
    pub fn sign_with(&self, header: &Value, claims: &Value) -> String {
        let parts = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let message = parts.join(".");
        let signature = URL_SAFE_NO_PAD.encode(self.key.sign(message.as_bytes()));
        format!("{message}.{signature}")
    }
}
