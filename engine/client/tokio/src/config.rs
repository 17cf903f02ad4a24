//! The settings of a client, given by the program or by Consul's environment variables.

use std::{
    env, fs,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use curia_client_core::ClientTls;
use curia_wire::{Token, secret};
use tokio::net::lookup_host;

use crate::{Error, Result, named_agent::NamedAgent};

/// The port of a server that is named without one.
pub(crate) const SERVER_PORT: u16 = 8300;

/// Where and how a client connects.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// Servers, as `host` or `host:port`. One that answers is enough. Names are resolved again when no server answers.
    pub servers: Vec<String>,
    /// The ACL token.
    pub token: Token,
    /// TLS for every connection.
    pub tls: Option<ClientTls>,
    /// The time limit of connecting and of each request, up to a day. Keep it above the 7 s for which servers wait
    /// for a leader.
    pub timeout: Duration,
    /// The local address of the connections.
    pub bind: Option<IpAddr>,
    /// The agent whose host was taken for the server.
    pub(crate) agent: Option<NamedAgent>,
}

impl Config {
    /// These servers, without a token or TLS, and with a timeout of 10 s.
    pub fn new(servers: impl IntoIterator<Item = impl ToString>) -> Self {
        Self {
            servers: servers.into_iter().map(|it| it.to_string()).collect(),
            token: Token::none(),
            tls: None,
            timeout: Duration::from_secs(10),
            bind: None,
            agent: None,
        }
    }

    /// The settings of the environment.
    ///
    /// | variable | sets |
    /// |---|---|
    /// | `CURIA_SERVERS` | the servers, separated by commas; otherwise the host of `CONSUL_HTTP_ADDR`, or 127.0.0.1 |
    /// | `CONSUL_HTTP_TOKEN_FILE`, or `CONSUL_HTTP_TOKEN` | the token |
    /// | `CONSUL_CACERT`, or `CONSUL_CAPATH` | TLS |
    /// | `CONSUL_CLIENT_CERT`, `CONSUL_CLIENT_KEY` | the client's certificate |
    /// | `CONSUL_TLS_SERVER_NAME` | the name in the servers' certificates; otherwise `server.dc1.consul` |
    ///
    /// Port 8300 of the host of `CONSUL_HTTP_ADDR` may be another cluster's. [`Client::connect`](crate::Client::connect)
    /// therefore asks that agent for its servers, and fails if they are others. If it cannot ask, as with HTTPS, it fails
    /// unless the address has a default port.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if a file cannot be used, if the token is a placeholder such as `null`, or if the variables ask for TLS and name no CA.
    pub fn from_env() -> Result<Self> {
        // A variable that is not UTF-8 must not count as unset.
        Self::from_variables(|name| Some(env::var_os(name)?.to_string_lossy().into_owned()))
    }

    fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Result<Self> {
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        let mut config = match (variable("CURIA_SERVERS"), variable("CONSUL_HTTP_ADDR")) {
            (Some(servers), _) => Self::new(servers.split(',').map(str::trim)),
            (None, Some(address)) => {
                let agent = NamedAgent::parse(&address, has_ssl(variable))?;
                Self {
                    agent: Some(agent.clone()),
                    ..Self::new([agent.host])
                }
            }
            (None, None) => Self::new(["127.0.0.1"]),
        };
        config.token = token(variable)?;
        config.tls = tls(variable)?;
        Ok(config)
    }
}

fn token(variable: impl Fn(&str) -> Option<String>) -> Result<Token> {
    let (source, text) = match variable("CONSUL_HTTP_TOKEN_FILE") {
        Some(path) => {
            let source = format!("CONSUL_HTTP_TOKEN_FILE={}", secret::hide(&path));
            let text = fs::read_to_string(&path)
                .map_err(|why| Error::Invalid(format!("{source}: {why}")))?;
            (source, text)
        }
        None => {
            let name = "CONSUL_HTTP_TOKEN";
            (name.to_owned(), variable(name).unwrap_or_default())
        }
    };
    let token = secret::read(&text).map_err(|defect| Error::Invalid(format!("{source} {defect}")));
    token.map(Token::from)
}

fn has_ssl(variable: impl Fn(&str) -> Option<String>) -> bool {
    variable("CONSUL_HTTP_SSL").is_some_and(|it| it.starts_with(['1', 't', 'T']))
}

fn tls(variable: impl Fn(&str) -> Option<String>) -> Result<Option<ClientTls>> {
    let invalid = |why: &str| Err(Error::Invalid(why.into()));
    let identity = (
        variable("CONSUL_CLIENT_CERT"),
        variable("CONSUL_CLIENT_KEY"),
    );
    let Some(ca) = variable("CONSUL_CACERT").or_else(|| variable("CONSUL_CAPATH")) else {
        // The token must not travel in clear text where the environment expects TLS.
        let is_wanted = identity != (None, None)
            || variable("CONSUL_HTTP_ADDR").is_some_and(|it| it.starts_with("https://"))
            || has_ssl(&variable);
        return match is_wanted {
            true => invalid("the environment asks for TLS and names no CA: set CONSUL_CACERT"),
            false => Ok(None),
        };
    };
    let name = variable("CONSUL_TLS_SERVER_NAME").unwrap_or_else(|| "server.dc1.consul".into());
    Ok(Some(match identity {
        (None, None) => ClientTls::new(ca, &name)?,
        (Some(cert), Some(key)) => ClientTls::with_certificate(ca, &name, cert, key)?,
        _ => return invalid("set both CONSUL_CLIENT_CERT and CONSUL_CLIENT_KEY, or neither"),
    }))
}

/// A host without brackets, and its port.
pub(crate) fn split_port(address: &str) -> (&str, Option<&str>) {
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if host.ends_with(']') || !host.contains(':') => (host, Some(port)),
        _ => (address, None),
    };
    (host.trim_matches(['[', ']']), port)
}

/// The addresses of these servers. Fails if none has one.
pub(crate) async fn resolve(servers: &[String]) -> Result<Vec<SocketAddr>> {
    let mut addresses = Vec::new();
    let mut error = Error::Invalid("no server was given: a client needs at least one".into());
    for server in servers {
        let (host, port) = split_port(server);
        let Ok(port) = port.map_or(Ok(SERVER_PORT), str::parse) else {
            let why = format!("server {server:?} is not of the form host or host:port");
            return Err(Error::Invalid(why));
        };
        match lookup_host((host, port)).await {
            Ok(found) => addresses.extend(found),
            Err(why) => error = Error::Unavailable(format!("server {server:?}: {why}")),
        }
    }
    match addresses.is_empty() {
        true => Err(error),
        false => Ok(addresses),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(variables: &[(&str, &str)]) -> Result<Config> {
        Config::from_variables(|name| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn servers_come_from_their_variable_or_from_the_agents_host() {
        let servers = |variables: &[_]| config(variables).unwrap().servers;
        assert_eq!(servers(&[("CURIA_SERVERS", "")]), ["127.0.0.1"]);
        let both = [("CURIA_SERVERS", "a:1, b"), ("CONSUL_HTTP_ADDR", "c")];
        assert_eq!(servers(&both), ["a:1", "b"]);
        for (address, host) in [
            ("a", "a"),
            ("a:8500", "a"),
            ("http://a:8500/consul", "a"),
            ("[::1]:8500", "::1"),
            ("[::1]", "::1"),
        ] {
            assert_eq!(servers(&[("CONSUL_HTTP_ADDR", address)]), [host]);
        }
    }

    #[test]
    fn the_token_file_has_precedence() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "\u{feff}of the file\r\n").unwrap();
        let both = [
            ("CONSUL_HTTP_TOKEN", "plain"),
            ("CONSUL_HTTP_TOKEN_FILE", file.path().to_str().unwrap()),
        ];
        assert_eq!(config(&both).unwrap().token.expose(), "of the file");
        assert_eq!(config(&both[..1]).unwrap().token.expose(), "plain");
    }

    #[test]
    fn variables_that_cannot_be_followed_are_refused() {
        for (name, value, remedy) in [
            ("CONSUL_HTTP_ADDR", "https://a", "set CONSUL_CACERT"),
            ("CONSUL_HTTP_SSL", "true", "set CONSUL_CACERT"),
            ("CONSUL_CLIENT_CERT", "a.pem", "set CONSUL_CACERT"),
            ("CONSUL_HTTP_ADDR", "unix://a", "set CURIA_SERVERS"),
            ("CONSUL_HTTP_TOKEN_FILE", "missing", "No such file"),
            ("CONSUL_CACERT", "missing", "No such file"),
            ("CONSUL_CACERT", "-----BEGIN A-----", "<hidden>: this is"),
            ("CONSUL_HTTP_TOKEN", "null", "holds a placeholder"),
        ] {
            let error = config(&[(name, value)]).unwrap_err().to_string();
            assert!(error.contains(remedy), "{error}");
        }
    }

    #[tokio::test]
    async fn addresses_get_the_server_port() {
        let servers = ["::1", "[::1]:1", "127.0.0.1"].map(String::from);
        let found = resolve(&servers).await.unwrap();
        let found = Vec::from_iter(found.iter().map(ToString::to_string));
        assert_eq!(found, ["[::1]:8300", "[::1]:1", "127.0.0.1:8300"]);
        assert!(matches!(resolve(&[]).await, Err(Error::Invalid(_))));
        let url = ["http://a".to_owned()];
        assert!(matches!(resolve(&url).await, Err(Error::Invalid(_))));
    }

    #[tokio::test]
    async fn the_server_port_is_not_guessed_from_another_http_port() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let silent = listener.local_addr().unwrap().to_string();
        let mut config = config(&[("CONSUL_HTTP_ADDR", &silent)]).unwrap();
        config.timeout = Duration::from_millis(100);
        let error = crate::Client::connect(config.clone()).await.unwrap_err();
        assert!(error.to_string().contains("set CURIA_SERVERS"), "{error}");
        // The program's own choice of servers is not checked.
        config.servers = vec![silent];
        let error = crate::Client::connect(config).await.unwrap_err();
        assert!(matches!(error, Error::Unavailable(_)), "{error}");
    }
}
