//! Fetches the keys of an auth method from its key server, and caches them.
//!
//! Anyone can cause a fetch with a JWT that no key verifies, so fetches are [`FETCH_INTERVAL`] apart. After a
//! failed fetch the previous keys stay in use.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use serde_json::Value;
use ureq::{
    Agent,
    tls::{Certificate, PemItem, RootCerts, TlsConfig, parse_pem},
};

use crate::{config::KeyServer, keys::Key};

/// Longest time for one request to a key server.
pub const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Shortest time from the end of a cache's fetch to its next.
pub const FETCH_INTERVAL: Duration = Duration::from_secs(2);
/// Age at which keys are fetched again, so that a withdrawn key stops working.
pub const KEYS_AGE_MAX: Duration = Duration::from_secs(300);
/// Longest response of a key server, bytes.
pub const RESPONSE_BYTES_MAX: u64 = 512 * 1024;

/// Fetches the keys now. Blocks. The error begins as Consul's, which Nomad looks for.
pub fn fetch(server: &KeyServer) -> Result<Vec<Key>, String> {
    let keys = || {
        let url = match server.is_issuer {
            true => discover(server)?,
            false => server.url.clone(),
        };
        Key::from_set(&get(server, &url)?)
    };
    keys().map_err(|why| match server.is_issuer {
        true => format!("error checking OIDCDiscoveryURL: {why}"),
        false => format!("error checking JWKSURL: {why}"),
    })
}

fn discover(server: &KeyServer) -> Result<String, String> {
    let base = server.url.trim_end_matches('/');
    let document = get(server, &format!("{base}/.well-known/openid-configuration"))?;
    let document: Value = serde_json::from_slice(&document).unwrap_or_default();
    match document["jwks_uri"].as_str() {
        None => Err("the discovery document has no jwks_uri".to_owned()),
        Some(url) if document["issuer"] == *server.url => Ok(url.to_owned()),
        Some(_) => Err(format!("use the document's issuer, {}", document["issuer"])),
    }
}

fn get(server: &KeyServer, url: &str) -> Result<Vec<u8>, String> {
    let roots = RootCerts::new_with_certs(&authorities(&server.ca_certificates)?);
    let is_https = server.url.to_ascii_lowercase().starts_with("https:");
    let config = Agent::config_builder()
        .timeout_global(Some(FETCH_TIMEOUT))
        .https_only(is_https)
        .max_redirects(3)
        .proxy(None)
        .accept_encoding("identity")
        .tls_config(TlsConfig::builder().root_certs(roots).build());
    let response = Agent::from(config.build()).get(url).call();
    let body = response.map_err(|error| error.to_string())?.into_body();
    // The limit applies after any decompression.
    let mut limited = std::io::Read::take(body.into_reader(), RESPONSE_BYTES_MAX + 1);
    let mut bytes = Vec::new();
    std::io::copy(&mut limited, &mut bytes).map_err(|error| error.to_string())?;
    match limited.limit() {
        0 => Err(format!("the response is over {RESPONSE_BYTES_MAX} bytes")),
        _ => Ok(bytes),
    }
}

fn authorities(pem: &str) -> Result<Vec<Certificate<'static>>, String> {
    if pem.is_empty() {
        let system = rustls_native_certs::load_native_certs().certs;
        let owned = system
            .iter()
            .map(|der| Certificate::from_der(der).to_owned());
        return Ok(owned.collect());
    }
    let given = Vec::from_iter(parse_pem(pem.as_bytes()).map_while(Result::ok).filter_map(
        |item| match item {
            PemItem::Certificate(certificate) => Some(certificate),
            _ => None,
        },
    ));
    match given.is_empty() {
        true => Err("the CA certificate is not in PEM format".to_owned()),
        false => Ok(given),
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

    /// Fetches the keys if the interval allows it, and returns the latest. Blocks; call it from one thread.
    pub fn refresh(&self) -> Option<Arc<[Key]>> {
        let last = self.state().fetched;
        if last.is_none_or(|last| last.elapsed() >= FETCH_INTERVAL) {
            let fetched = fetch(&self.server);
            let mut state = self.state();
            state.fetched = Some(Instant::now());
            match fetched {
                Ok(keys) => state.keys = Some(keys.into()),
                Err(why) => log::warn!(target: "agent.acl", "{}: {why}", self.server.url),
            }
        }
        self.state().keys.clone()
    }
}
