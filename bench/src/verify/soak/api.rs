//! The soak's HTTP client, which keeps one connection at a time.

use std::{
    io::Write,
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use serde_json::Value;

use crate::{
    Context, Error, Result,
    harness::http::{Connection, Response},
};

/// The secret of the management token.
pub const ROOT: &str = "b0000000-0000-4000-8000-000000000001";
const ANSWER_MAX: Duration = Duration::from_secs(15);

/// A client of one agent at a time. It reconnects after an error.
#[derive(Debug)]
pub struct Api {
    address: SocketAddr,
    connection: Option<Connection>,
}

impl Api {
    /// A client of the agent at `address`; it connects with its first request.
    pub fn new(address: SocketAddr) -> Self {
        Self {
            address,
            connection: None,
        }
    }

    /// The agent.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sends `request`, a method and a path below `/v1/`, as `token`. Any status but 200 and 404 is an error.
    pub fn exchange(&mut self, token: &str, request: &str, body: &Value) -> Result<Response> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::open(self.address, ANSWER_MAX)?,
        };
        let response = connection.exchange(self.encode(token, request, body, "").as_bytes())?;
        self.connection = (!response.close).then_some(connection);
        match response.status {
            200 | 404 => Ok(response),
            _ => Err(self.refusal(request, &response)),
        }
    }

    /// Like [`Self::exchange`], but requires 200, and returns the body: null unless it is JSON.
    pub fn call_as(&mut self, token: &str, request: &str, body: &Value) -> Result<Value> {
        let response = self.exchange(token, request, body)?;
        match response.status {
            200 => Ok(serde_json::from_slice(&response.body).unwrap_or_default()),
            _ => Err(self.refusal(request, &response)),
        }
    }

    /// [`Self::call_as`] with the management token.
    pub fn call(&mut self, request: &str, body: &Value) -> Result<Value> {
        self.call_as(ROOT, request, body)
    }

    /// Sends a request on a connection of its own, which the agent closes after the response.
    pub fn send(&self, request: &str) -> Result<TcpStream> {
        let text = self.encode(ROOT, request, &Value::Null, "Connection: close\r\n");
        let sent = TcpStream::connect_timeout(&self.address, ANSWER_MAX).and_then(|mut stream| {
            stream.set_read_timeout(Some(ANSWER_MAX))?;
            stream.write_all(text.as_bytes())?;
            Ok(stream)
        });
        sent.context(|| format!("{request} at {}", self.address))
    }

    fn encode(&self, token: &str, request: &str, body: &Value, headers: &str) -> String {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let body = match body {
            Value::Null => String::new(),
            body => body.to_string(),
        };
        format!(
            "{method} /v1/{path} HTTP/1.1\r\nHost: {}\r\nX-Consul-Token: {token}\r\n{headers}\
             Content-Length: {}\r\n\r\n{body}",
            self.address,
            body.len()
        )
    }

    fn refusal(&self, request: &str, response: &Response) -> Error {
        let (status, text) = (response.status, String::from_utf8_lossy(&response.body));
        Error::Server(format!("{request} at {}: {status} {text}", self.address))
    }
}
