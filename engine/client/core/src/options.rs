//! The connection settings and limits of a client.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use curia_wire::{Hello, Role, Token, limits};

use crate::ClientError;

/// Connection settings and limits of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientOptions {
    /// Server addresses to begin with; one that answers is enough.
    pub seeds: Vec<SocketAddr>,
    /// Local address of outgoing connections; any for `None`.
    pub bind: Option<IpAddr>,
    /// The client's name in its Hello.
    pub name: String,
    /// The default ACL token of requests; see `Client::with_token`.
    pub token: Token,
    /// How long `connect` looks for a server. One attempt may take a third of it, at most 1 s.
    pub connect_timeout: Duration,
    /// Total time limit of a request, including reconnects and redirects. Servers hold requests for up to 7 s
    /// while there is no leader; with a shorter timeout the client gives up first.
    pub request_timeout: Duration,
    /// Most requests in flight; further requests wait, for at most `request_timeout`.
    pub requests_in_flight_max: usize,
    /// Most bytes of requests in flight; a request counts as 1/`requests_in_flight_max` of it at least.
    pub bytes_in_flight_max: usize,
    /// Longest answer to one read, bytes.
    pub answer_bytes_max: usize,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            seeds: Vec::new(),
            bind: None,
            name: String::new(),
            token: Token::none(),
            connect_timeout: Duration::from_secs(5),
            request_timeout: Duration::from_secs(10),
            requests_in_flight_max: 4096,
            bytes_in_flight_max: 32 << 20,
            answer_bytes_max: 256 << 20,
        }
    }
}

#[doc(hidden)]
impl ClientOptions {
    pub fn check(&self) -> Result<(), ClientError> {
        let wrong = |why: &str| Err(ClientError::Invalid(why.into()));
        if self.seeds.is_empty() {
            return wrong("no server address was given: a client needs at least one seed");
        }
        if self.requests_in_flight_max == 0 || self.bytes_in_flight_max == 0 {
            return wrong("requests_in_flight_max and bytes_in_flight_max must be at least 1");
        }
        let bytes = self.token.expose().len();
        if bytes > limits::TOKEN_BYTES_MAX {
            let max = limits::TOKEN_BYTES_MAX;
            return wrong(&format!("the token has {bytes} bytes; the limit is {max}"));
        }
        if self.connect_timeout.is_zero() || self.request_timeout.is_zero() {
            return wrong("connect_timeout and request_timeout must be greater than zero");
        }
        Ok(())
    }

    pub fn hello(&self) -> Hello {
        Hello {
            protocol: limits::PROTOCOL_VERSION,
            role: Role::Client,
            name: self.name.clone(),
            token: self.token.clone(),
            ..Hello::default()
        }
    }

    pub fn seed_names(&self) -> String {
        let names: Vec<_> = self.seeds.iter().map(ToString::to_string).collect();
        names.join(", ")
    }

    /// The share of `bytes_in_flight_max` that a request of `bytes` uses.
    pub fn units(&self, bytes: usize) -> u64 {
        let least = self
            .bytes_in_flight_max
            .div_ceil(self.requests_in_flight_max);
        bytes.max(least).min(self.bytes_in_flight_max) as u64
    }
}
