//! JSON requests with a token, on one keep-alive connection.

use std::{
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};

use curia_harness::{PATIENCE, acl::ROOT};
use serde_json::Value;

use super::{Connection, Response, request};
use crate::{Error, Result};

/// A connection to Consul's API. Paths omit `/v1/`, and a null body is none.
pub struct Api(Connection);

impl Api {
    /// Connects.
    pub fn open(address: SocketAddr) -> Result<Self> {
        Connection::open(address, PATIENCE).map(Self)
    }

    /// Sends one request.
    pub fn exchange(
        &mut self,
        method: &str,
        path: &str,
        token: &str,
        body: &Value,
    ) -> Result<Response> {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let path = format!("/v1/{path}?token={token}");
        self.0
            .exchange(&request(method, &path, self.0.address, body.as_bytes()))
    }

    /// Sends one request, and returns its document. Any status but 200 is an error.
    pub fn call_once(
        &mut self,
        method: &str,
        path: &str,
        token: &str,
        body: &Value,
    ) -> Result<Value> {
        document(&self.exchange(method, path, token, body)?).map_err(Error::Server)
    }

    /// The same, but repeats a request that is rate-limited, or that precedes the feature level.
    pub fn call(&mut self, method: &str, path: &str, token: &str, body: &Value) -> Result<Value> {
        let started = Instant::now();
        loop {
            let response = self.exchange(method, path, token, body)?;
            let why = match document(&response) {
                Ok(document) => return Ok(document),
                Err(why) => why,
            };
            let is_temporary = response.status == 429 || why.contains("feature level");
            if !is_temporary || started.elapsed() > PATIENCE {
                return Err(Error::Server(format!("{path}: {why}")));
            }
            thread::sleep(Duration::from_millis(20));
            *self = Self::open(self.0.address)?;
        }
    }

    /// The secret of the token that a request with [`ROOT`] creates.
    pub fn secret(&mut self, method: &str, path: &str, body: &Value) -> Result<String> {
        let token = self.call(method, path, ROOT, body)?;
        Ok(token["SecretID"].as_str().unwrap_or_default().to_owned())
    }
}

fn document(response: &Response) -> std::result::Result<Value, String> {
    match response.status {
        200 => Ok(serde_json::from_slice(&response.body).unwrap_or_default()),
        status => Err(format!(
            "{status} {}",
            String::from_utf8_lossy(&response.body)
        )),
    }
}
