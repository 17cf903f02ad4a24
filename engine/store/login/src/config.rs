//! Parses and validates the `Config` of an auth method of type `jwt`.

use std::collections::BTreeMap;

use serde_json::Map;

use crate::{
    fields::Fields,
    keys::{ALGORITHMS, KEYS_MAX, Key},
};

/// An invalid type or configuration of an auth method. The text names the field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub(crate) String);

/// Where a method's public keys come from.
#[derive(Debug)]
pub enum KeySource {
    /// `JWTValidationPubKeys`.
    Given(Vec<Key>),
    /// `JWKSURL` or `OIDCDiscoveryURL`.
    Server(KeyServer),
}

/// A server that publishes keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyServer {
    /// URL of the key set, or of the issuer.
    pub url: String,
    /// Whether `url` is an issuer, whose discovery document names the key set.
    pub is_issuer: bool,
    /// Trusted CA certificates in PEM format; empty for the system's.
    pub ca_certificates: String,
}

/// A validated configuration.
#[derive(Debug)]
pub struct Config {
    /// The source of the keys.
    pub keys: KeySource,
    /// `JWTSupportedAlgs`. As in Consul, it applies only with discovery.
    pub(crate) algorithms: Vec<String>,
    pub(crate) audiences: Vec<String>,
    pub(crate) issuer: String,
    /// From a claim's name or JSON pointer to its name under `value`.
    pub(crate) values: BTreeMap<String, String>,
    /// The same for `list`.
    pub(crate) lists: BTreeMap<String, String>,
    pub(crate) expiration_leeway_s: f64,
    pub(crate) not_before_leeway_s: f64,
    pub(crate) clock_skew_leeway_s: f64,
}

/// Refuses every type of auth method but `jwt`.
pub fn check_type(method_type: &str) -> Result<(), ConfigError> {
    let remedy = match method_type {
        "jwt" => return Ok(()),
        "kubernetes" => "use type \"jwt\" with the cluster's OIDCDiscoveryURL or JWKSURL",
        "oidc" => "use type \"jwt\" with OIDCDiscoveryURL",
        "aws-iam" => "use type \"jwt\", or create tokens with PUT /v1/acl/token",
        _ => return Err(ConfigError("Type should be one of: [jwt]".to_owned())),
    };
    Err(ConfigError(format!(
        "type {method_type:?} is not supported; {remedy}"
    )))
}

impl Config {
    /// `OIDCDiscoveryURL`, if the keys come from there.
    pub(crate) fn discovered_issuer(&self) -> Option<&str> {
        match &self.keys {
            KeySource::Server(server) if server.is_issuer => Some(&server.url),
            _ => None,
        }
    }

    /// [`check_type`], then [`Self::parse`].
    pub fn of_type(method_type: &str, json: &str) -> Result<Self, ConfigError> {
        check_type(method_type).and_then(|()| Self::parse(json))
    }

    /// Parses a JSON object. As in Consul, names match in any case, and an unknown one is an error.
    pub fn parse(json: &str) -> Result<Self, ConfigError> {
        let mut fields = Fields(match json {
            "" => Map::new(),
            _ => serde_json::from_str(json)
                .map_err(|_| ConfigError("Config must be a JSON object".to_owned()))?,
        });
        let config = Self {
            keys: key_source(&mut fields)?,
            algorithms: algorithms(fields.texts("JWTSupportedAlgs")?)?,
            audiences: fields.texts("BoundAudiences")?,
            issuer: fields.text("BoundIssuer")?,
            values: fields.mappings("ClaimMappings")?,
            lists: fields.mappings("ListClaimMappings")?,
            expiration_leeway_s: fields.leeway_s("ExpirationLeeway", 150.0)?,
            not_before_leeway_s: fields.leeway_s("NotBeforeLeeway", 150.0)?,
            clock_skew_leeway_s: fields.leeway_s("ClockSkewLeeway", 60.0)?,
        };
        match fields.0.keys().next() {
            Some(name) => Err(ConfigError(format!(
                "Config has the unknown or repeated key {name:?}"
            ))),
            None => Ok(config),
        }
    }
}

fn key_source(fields: &mut Fields) -> Result<KeySource, ConfigError> {
    let mut sources = Vec::new();
    for (url_field, ca_field, is_issuer) in [
        ("JWKSURL", "JWKSCACert", false),
        ("OIDCDiscoveryURL", "OIDCDiscoveryCACert", true),
    ] {
        let (url, ca_certificates) = (fields.text(url_field)?, fields.text(ca_field)?);
        if !url.is_empty() {
            sources.push(KeySource::Server(KeyServer {
                url,
                is_issuer,
                ca_certificates,
            }));
        } else if !ca_certificates.is_empty() {
            return Err(ConfigError(format!("'{ca_field}' needs '{url_field}'")));
        }
    }
    let given = fields.texts("JWTValidationPubKeys")?;
    if given.len() > KEYS_MAX {
        return Err(ConfigError(format!(
            "JWTValidationPubKeys has over {KEYS_MAX} keys"
        )));
    }
    if !given.is_empty() {
        let keys: Result<_, _> = given.iter().map(|pem| Key::from_pem(pem)).collect();
        let keys =
            keys.map_err(|why| ConfigError(format!("error parsing JWTValidationPubKeys: {why}")))?;
        sources.push(KeySource::Given(keys));
    }
    let only = sources.pop().filter(|_| sources.is_empty());
    only.ok_or_else(|| {
        ConfigError(
            "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set"
                .to_owned(),
        )
    })
}

fn algorithms(given: Vec<String>) -> Result<Vec<String>, ConfigError> {
    // Consul also knows ES512, which `ring` lacks. A list that merely includes it stays usable.
    let has_others = given.iter().any(|name| name != "ES512");
    let is_known = |name: &str| ALGORITHMS.contains(&name) || has_others && name == "ES512";
    match given.iter().find(|name| !is_known(name)) {
        None => Ok(given),
        Some(name) => Err(ConfigError(format!(
            "JWTSupportedAlgs: {name:?} is not supported; use {}",
            ALGORITHMS.join(", ")
        ))),
    }
}
