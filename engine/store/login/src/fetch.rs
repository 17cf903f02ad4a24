//! Fetches the keys of an auth method from its key server, and caches them.
//!
//! Anyone can cause a fetch with a JWT that no key verifies, so fetches are [`FETCH_INTERVAL`] apart. After a
//! failed fetch the previous keys stay in use.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use curia_tls::{Connector, pem::Certificate};
use serde_json::Value;
use ureq::{
    Agent,
    tls::{PemItem, parse_pem},
};

use crate::{
    config::KeyServer,
    keys::{ALGORITHMS, Key, KeyError},
};

/// Longest time for one request to a key server.
pub const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Shortest time from the end of a cache's fetch to its next.
pub const FETCH_INTERVAL: Duration = Duration::from_secs(2);
/// Age at which keys are fetched again, so that a withdrawn key stops working.
pub const KEYS_AGE_MAX: Duration = Duration::from_secs(300);
/// Longest response of a key server, bytes.
pub const RESPONSE_BYTES_MAX: u64 = 512 * 1024;

/// A failed fetch. The text begins as Consul's, which Nomad looks for.
#[derive(Debug, thiserror::Error)]
#[error("error checking {field}: {cause}")]
pub struct FetchError {
    field: &'static str,
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error("the CA certificate is not in PEM format")]
    InvalidAuthority,
    #[error("{0}")]
    Request(String),
    #[error(transparent)]
    Body(#[from] std::io::Error),
    #[error("the response is over {RESPONSE_BYTES_MAX} bytes")]
    TooLong,
    #[error("the discovery document has no jwks_uri")]
    NoKeySet,
    #[error("use the document's issuer, {0}")]
    OtherIssuer(Value),
    #[error(transparent)]
    Keys(#[from] KeyError),
}

/// Fetches the keys now. Blocks.
pub fn fetch(server: &KeyServer) -> Result<Vec<Key>, FetchError> {
    let (field, keys) = if server.is_issuer {
        ("OIDCDiscoveryURL", discover(server))
    } else {
        ("JWKSURL", key_set(server, &server.url))
    };
    keys.map_err(|cause| FetchError { field, cause })
}

fn key_set(server: &KeyServer, url: &str) -> Result<Vec<Key>, Cause> {
    Ok(Key::from_set(&get(server, url)?)?)
}

fn discover(server: &KeyServer) -> Result<Vec<Key>, Cause> {
    let base = server.url.trim_end_matches('/');
    let document = get(server, &format!("{base}/.well-known/openid-configuration"))?;
    let document: Value = serde_json::from_slice(&document).unwrap_or_default();
    let url = document["jwks_uri"].as_str().ok_or(Cause::NoKeySet)?;
    if document["issuer"] != *server.url {
        return Err(Cause::OtherIssuer(document["issuer"].clone()));
    }
    let listed = document["id_token_signing_alg_values_supported"].as_array();
    let is_listed = |name: &&str| listed.is_some_and(|all| all.iter().any(|it| it == name));
    let mut keys = key_set(server, url)?;
    for key in &mut keys {
        key.advertised = ALGORITHMS.into_iter().filter(is_listed).collect();
    }
    Ok(keys)
}

fn get(server: &KeyServer, url: &str) -> Result<Vec<u8>, Cause> {
    let is_https = server.url.to_ascii_lowercase().starts_with("https:");
    let config = Agent::config_builder()
        .timeout_global(Some(FETCH_TIMEOUT))
        .https_only(is_https)
        .max_redirects(10)
        .proxy(None)
        .accept_encoding("identity");
    let authorities = match &*server.ca_certificates {
        "" if is_https => curia_https::system_authorities().map_err(Cause::Request)?,
        "" => curia_https::system_authorities().unwrap_or_default(),
        pem => authorities(pem)?,
    };
    let agent = curia_https::agent(config, Connector::new(authorities, None), None);
    let explain = |error: ureq::Error| {
        let failure = curia_https::failure(&error);
        Cause::Request(failure.map_or_else(|| error.to_string(), |it| it.cause()))
    };
    let body = agent.get(url).call().map_err(explain)?.into_body();
    // The limit applies after any decompression.
    let mut limited = std::io::Read::take(body.into_reader(), RESPONSE_BYTES_MAX + 1);
    let mut bytes = Vec::new();
    std::io::copy(&mut limited, &mut bytes)?;
    match limited.limit() {
        0 => Err(Cause::TooLong),
        _ => Ok(bytes),
    }
}

fn authorities(pem: &str) -> Result<Vec<Certificate>, Cause> {
    let given = Vec::from_iter(parse_pem(pem.as_bytes()).map_while(Result::ok).filter_map(
        |item| match item {
            PemItem::Certificate(certificate) => Some(certificate.der().to_vec().into()),
            _ => None,
        },
    ));
    if given.is_empty() {
        Err(Cause::InvalidAuthority)
    } else {
        Ok(given)
    }
}

/// The keys of one key server.
#[derive(Debug)]
pub struct KeyCache {
    /// The key server.
    pub server: KeyServer,
    /// Never locked during a fetch.
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    keys: Option<Arc<[Key]>>,
    /// When the last fetch ended, with or without success.
    fetched: Option<Instant>,
    has_failed: bool,
}

impl KeyCache {
    /// An empty cache.
    pub fn new(server: KeyServer) -> Self {
        let state = Mutex::default();
        Self { server, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The keys, unless they are due to be fetched at `now`. Does not block.
    pub fn fresh(&self, now: Instant) -> Option<Arc<[Key]>> {
        let state = self.state();
        let is_fresh = now.duration_since(state.fetched?) < KEYS_AGE_MAX;
        state.keys.clone().filter(|_| is_fresh)
    }

    /// Whether the last fetch has failed.
    pub fn has_failed(&self) -> bool {
        self.state().has_failed
    }

    /// Fetches the keys if the interval allows it, and returns the latest. It waits for the interval to end if the
    /// last fetch was before `newer_than`. Blocks; call it from one thread.
    pub fn refresh(&self, newer_than: Option<Instant>) -> Option<Arc<[Key]>> {
        let last = self.state().fetched;
        let pause = last.map_or(Duration::ZERO, |last| {
            FETCH_INTERVAL.saturating_sub(last.elapsed())
        });
        if pause.is_zero() || last < newer_than && !self.has_failed() {
            std::thread::sleep(pause);
            let fetched = fetch(&self.server);
            let mut state = self.state();
            (state.fetched, state.has_failed) = (Some(Instant::now()), fetched.is_err());
            match fetched {
                Ok(keys) => state.keys = Some(keys.into()),
                Err(why) => log::warn!(target: "agent.acl", "{}: {why}", self.server.url),
            }
        }
        self.state().keys.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead, BufReader, Write},
        net::TcpListener,
    };

    use rustls::{ServerConfig, ServerConnection, StreamOwned, pki_types::PrivatePkcs8KeyDer};
    use serde_json::json;

    use super::*;
    use crate::signer::TestSigner;

    /// As `openssl req -x509` makes it: marked as a CA.
    fn self_signed() -> (rcgen::Certificate, rcgen::KeyPair) {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        (params.self_signed(&key).unwrap(), key)
    }

    #[test]
    fn a_self_signed_issuer_is_trusted_by_its_own_certificate_only() {
        let (certificate, key) = self_signed();
        let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
        #[expect(deprecated, reason = "ring is the only provider in the build")]
        let config = ServerConfig::builder().with_no_client_auth();
        let config = Arc::new(
            config
                .with_single_cert(vec![certificate.der().clone()], key)
                .unwrap(),
        );
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let mut document: Value = TestSigner::new(1).key_set().parse().unwrap();
        (document["issuer"], document["jwks_uri"]) = (json!(url), json!(url));
        document["id_token_signing_alg_values_supported"] = json!(["none", "EdDSA"]);
        let body = document.to_string();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let mut stream =
                    StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), socket);
                if BufReader::new(&mut stream)
                    .lines()
                    .map_while(Result::ok)
                    .any(|line| line.is_empty())
                {
                    write!(
                        stream,
                        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
                        body.len()
                    )
                    .unwrap();
                }
            }
        });
        let trusting = |ca_certificates| {
            fetch(&KeyServer {
                url: url.clone(),
                is_issuer: true,
                ca_certificates,
            })
        };
        assert_eq!(
            trusting(certificate.pem()).unwrap()[0].advertised,
            ["EdDSA"]
        );
        let refusal = trusting(self_signed().0.pem()).unwrap_err().to_string();
        assert!(refusal.contains("certificate"), "{refusal}");
    }
}
