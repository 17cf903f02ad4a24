//! Confirms that a server belongs to the cluster of the agent that `CONSUL_HTTP_ADDR` names.
//!
//! The variable has an HTTP port, and the client needs the server port. It takes port 8300 of the same host, which may
//! be another cluster's. So it asks the agent for its servers, without a token. If the agent does not tell them, only a
//! default HTTP port is taken to go with the default server port.

use std::{io::ErrorKind, time::Duration};

use curia_wire::Hello;
use tokio::{net::TcpStream, time::timeout};

use crate::{
    Error, Result,
    config::{SERVER_PORT, split_port},
};

/// Consul's ports for HTTP and HTTPS.
const DEFAULT_PORTS: [&str; 2] = ["8500", "8501"];
/// How long the agent may take to tell its servers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest answer that is read, bytes.
const ANSWER_BYTES_MAX: usize = 16 * 1024;

/// An agent's HTTP address.
#[derive(Clone, Debug)]
pub(crate) struct NamedAgent {
    pub(crate) host: String,
    port: Option<String>,
    /// What a proxy has put before the API's paths.
    prefix: String,
    is_https: bool,
}

impl NamedAgent {
    pub(crate) fn parse(address: &str, wants_https: bool) -> Result<Self> {
        let (scheme, rest) = address.split_once("://").unwrap_or(("http", address));
        if !matches!(scheme, "http" | "https") {
            let address = curia_wire::secret::hide_userinfo(address);
            let why = format!("CONSUL_HTTP_ADDR={address} names no host: set CURIA_SERVERS");
            return Err(Error::Invalid(why));
        }
        let (authority, prefix) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (host, port) = split_port(authority.rsplit('@').next().unwrap_or(authority));
        Ok(Self {
            host: host.to_owned(),
            port: port.map(str::to_owned),
            prefix: prefix.trim_end_matches('/').to_owned(),
            is_https: wants_https || scheme == "https",
        })
    }

    /// Asks the agent for its servers, for at most `patience`.
    ///
    /// Fails already if the server port cannot be confirmed, so that no token is sent there.
    pub(crate) async fn ask(self, patience: Duration) -> Result<Confirmation> {
        let is_server_port = self.port == Some(SERVER_PORT.to_string());
        let is_default = is_server_port
            || (self.port.as_deref()).is_none_or(|port| DEFAULT_PORTS.contains(&port));
        let peers = match self.is_https || is_server_port {
            true => None,
            false => (timeout(patience.min(ANSWER_TIMEOUT), self.peers()).await).unwrap_or(None),
        };
        let confirmation = Confirmation {
            agent: self,
            peers: peers.unwrap_or_default(),
            is_default,
        };
        let has_server_port = |peer: &String| peer.ends_with(&format!(":{SERVER_PORT}"));
        let peers = &confirmation.peers;
        match peers.is_empty() && is_default || peers.iter().any(has_server_port) {
            true => Ok(confirmation),
            false => Err(confirmation.refusal()),
        }
    }

    async fn peers(&self) -> Option<Vec<String>> {
        let Self { host, prefix, .. } = self;
        let port: u16 = self.port.as_deref().unwrap_or("80").parse().ok()?;
        let stream = TcpStream::connect((&**host, port)).await.ok()?;
        let authority = match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => format!("{host}:{port}"),
        };
        // The answer to HTTP/1.0 has no chunks, and ends with its connection.
        let request = format!("GET {prefix}/v1/status/peers HTTP/1.0\r\nHost: {authority}\r\n\r\n");
        stream.writable().await.ok()?;
        stream.try_write(request.as_bytes()).ok()?;
        let (mut answer, mut length) = (vec![0; ANSWER_BYTES_MAX], 0);
        while length < answer.len() {
            stream.readable().await.ok()?;
            match stream.try_read(&mut answer[length..]) {
                Ok(0) => break,
                Ok(count) => length += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => return None,
            }
        }
        let answer = str::from_utf8(&answer[..length]).ok()?;
        serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()
    }
}

/// What the agent has told.
#[derive(Debug)]
pub(crate) struct Confirmation {
    agent: NamedAgent,
    /// The addresses of its servers; empty if it has told none.
    peers: Vec<String>,
    is_default: bool,
}

impl Confirmation {
    /// Fails unless the server with this Hello is one of the agent's.
    pub(crate) fn check(&self, server: &Hello) -> Result<()> {
        let is_peer = self.peers.is_empty() || self.peers.contains(&server.address);
        // Servers in two containers may advertise one address, and differ only in the ports that are published.
        let has_port = split_port(&server.http_address).1 == self.agent.port.as_deref();
        match is_peer && (self.is_default || has_port) {
            true => Ok(()),
            false => Err(self.refusal()),
        }
    }

    fn refusal(&self) -> Error {
        let NamedAgent { host, port, .. } = &self.agent;
        let port = port.as_deref().unwrap_or("80");
        let reported = match self.peers.is_empty() {
            true => "does not tell its servers over plain HTTP".to_owned(),
            false => format!("has the servers {}", self.peers.join(",")),
        };
        Error::Invalid(format!(
            "CONSUL_HTTP_ADDR names the agent at port {port} of {host}, which {reported}, so port {SERVER_PORT} of that \
             host may be another cluster's: set CURIA_SERVERS to the servers' addresses"
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead, BufReader, Write},
        net::TcpListener,
        thread,
    };

    use super::*;

    /// Asks an agent that answers with `body`. Returns its port too.
    async fn ask(body: String) -> (Result<Confirmation>, u16) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        thread::spawn(move || {
            let mut socket = listener.accept().unwrap().0;
            let lines = BufReader::new(&socket).lines().map(|line| line.unwrap());
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            assert_eq!(head[0], "GET /a/v1/status/peers HTTP/1.0");
            write!(socket, "HTTP/1.0 200 OK\r\n\r\n{body}").unwrap();
        });
        let agent = NamedAgent::parse(&format!("http://u:p@{address}/a/"), false).unwrap();
        (agent.ask(Duration::MAX).await, address.port())
    }

    fn server(address: &str, http_port: u16) -> Hello {
        Hello {
            address: address.into(),
            http_address: format!("127.0.0.1:{http_port}"),
            ..Hello::default()
        }
    }

    #[tokio::test]
    async fn only_a_server_of_the_named_agent_is_used() {
        let too_long = format!("{:ANSWER_BYTES_MAX$}[\"a:8300\"]", "");
        for body in [r#"["a:18300"]"#, "[]", "no JSON", &too_long] {
            let error = ask(body.into()).await.0.unwrap_err().to_string();
            assert!(error.contains("set CURIA_SERVERS"), "{error}");
        }
        let (confirmation, port) = ask(r#"["a:8300"]"#.into()).await;
        let mut confirmation = confirmation.unwrap();
        confirmation.check(&server("a:8300", port)).unwrap();
        assert!(confirmation.check(&server("a:8300", 8500)).is_err());
        confirmation.is_default = true;
        confirmation.check(&server("a:8300", 8500)).unwrap();
        assert!(confirmation.check(&server("b:8300", port)).is_err());
    }

    #[tokio::test]
    async fn an_agent_that_is_not_asked_needs_a_default_port() {
        let ask = |address| NamedAgent::parse(address, true).unwrap().ask(Duration::MAX);
        for address in ["a", "a:8500", "a:8501", "a:8300"] {
            let confirmation = ask(address).await.unwrap();
            confirmation.check(&server("b:8300", 1)).unwrap();
        }
        assert!(ask("a:18501").await.is_err());
    }
}
