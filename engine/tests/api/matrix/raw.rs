//! Sends HTTP requests with the path exactly as given, which other clients would normalize.

use curia_testing::Client;

pub use crate::cluster::http::Answer;
use crate::cluster::server::Server;

/// Asks a server, as whoever bears this token; an empty one is none.
pub fn ask(server: &Server, method: &str, path: &str, body: &str, token: &str) -> Answer {
    ask_with(server, method, path, body, body.len(), token)
}

/// The same with a length that is not the body's.
pub fn ask_with(
    server: &Server,
    method: &str,
    path: &str,
    body: &str,
    bytes: usize,
    token: &str,
) -> Answer {
    let token = match token {
        "" => String::new(),
        token => format!("X-Consul-Token: {token}\r\n"),
    };
    let head = format!("{method} {path} HTTP/1.1\r\nHost: curia\r\n{token}Content-Length: {bytes}");
    let mut client = Client::connect(server.http_address());
    client.send(format!("{head}\r\n\r\n{body}").as_bytes());
    let response = client.try_read(method);
    let response = response.unwrap_or_else(|| panic!("{method} {path}: no answer"));
    let headers = response.headers.into_iter();
    Answer {
        status: response.status,
        headers: headers
            .map(|(name, value)| (name.to_lowercase(), value))
            .collect(),
        body: response.body,
    }
}
