//! Parses the server address in `-http-addr`, `CONSUL_HTTP_ADDR` and `CURIA_ADDRESSES`, as Consul's clients do.
//!
//! Invariant: if any setting requests TLS, no other setting downgrades the connection to HTTP.

use std::{
    net::{ToSocketAddrs, UdpSocket},
    path::PathBuf,
};

use curia_collections::ColdSort;
use curia_syntax::go_compat::parse_bool;
use curia_tls::files_imply_https;
use http::{Uri, uri::Authority};
use wire::secret::hide_userinfo;

use crate::error::CliError;

/// The default address of the agent.
pub(crate) const DEFAULT: &str = "127.0.0.1:8500";
/// The variable that lists several agents.
pub(super) const LIST: &str = "CURIA_ADDRESSES";

/// Where requests go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Address {
    /// `http://HOST:PORT` or `https://HOST:PORT`, with the path that a proxy has put before the API's, if any.
    Tcp(String),
    /// A socket in the file system.
    Unix(PathBuf),
}

impl Address {
    /// The addresses of the flag or else of the environment, in the order in which they are tried. There is at least one.
    pub(super) fn all(
        flag: &str,
        environment: impl Fn(&str) -> String,
        has_tls_files: bool,
    ) -> Result<Vec<Self>, CliError> {
        let [one, list, ssl] = ["CONSUL_HTTP_ADDR", LIST, "CONSUL_HTTP_SSL"].map(environment);
        let entries = list.split(',').map(str::trim);
        let mut entries = Vec::from_iter(entries.filter(|entry| !entry.is_empty()));
        // As in Consul, an empty flag says nothing.
        let one = if flag.is_empty() { one.trim() } else { flag };
        // An address that is not listed may be of another cluster.
        if !flag.is_empty() || entries.is_empty() || !one.is_empty() && !entries.contains(&one) {
            return Ok(vec![Self::parse(one, &ssl, has_tls_files)?]);
        }
        entries.cold_sort_by_key(|entry| *entry != one);
        let parse = |entry| Self::parse_of(LIST, entry, &ssl, has_tls_files);
        entries.into_iter().map(parse).collect()
    }

    fn parse(address: &str, ssl: &str, has_tls_files: bool) -> Result<Self, CliError> {
        Self::parse_of("-http-addr (CONSUL_HTTP_ADDR)", address, ssl, has_tls_files)
    }

    /// Reads HOST:PORT, http://HOST:PORT, https://HOST:PORT, tcp://HOST:PORT or unix://PATH. `ssl` is
    /// what `CONSUL_HTTP_SSL` says. With `has_tls_files`, [`files_imply_https`] decides for an address without a protocol.
    fn parse_of(
        source: &str,
        address: &str,
        ssl: &str,
        has_tls_files: bool,
    ) -> Result<Self, CliError> {
        let wants_https = match parse_bool(ssl) {
            Some(wants) => wants,
            None if ssl.is_empty() => false,
            None => {
                return Err(CliError(format!(
                    "CONSUL_HTTP_SSL={ssl}: must be true or false; nothing was sent"
                )));
            }
        };
        let wrong = |why: &str| {
            let address = hide_userinfo(address);
            CliError(format!(
                "{source} {address:?}: {why}: give HOST:PORT, \
                 http://HOST:PORT, https://HOST:PORT or unix://PATH"
            ))
        };
        let (scheme, rest) = address.split_once("://").unwrap_or(("", address));
        let spoken = match scheme {
            "" | "tcp" | "http" if !wants_https => "http",
            "" | "tcp" | "http" | "https" => "https",
            "unix" if rest.is_empty() => return Err(wrong("not a path")),
            "unix" if wants_https => {
                return Err(wrong(
                    "CONSUL_HTTP_SSL asks for HTTPS, which is not supported on a Unix socket; \
                     nothing was sent",
                ));
            }
            "unix" => return Ok(Self::Unix(rest.into())),
            _ => return Err(wrong("unknown scheme")),
        };
        let host = match rest.trim_end_matches('/') {
            // As to Consul, nothing said is the default.
            "" if address.is_empty() => DEFAULT,
            host => host,
        };
        let has_path = host.contains('/') && !scheme.starts_with("http");
        if host.is_empty() || has_path || host.starts_with('/') || host.contains([' ', '?', '#']) {
            return Err(wrong("not an address"));
        }
        // As in Go, a port without a host means this machine.
        let is_port = host.starts_with(':') && !host.starts_with("::") && !host.contains('@');
        let local = if is_port { "127.0.0.1" } else { "" };
        let target = format!("{local}{host}");
        if has_tls_files && matches!(scheme, "" | "tcp") && implies_https(&target) {
            return Ok(Self::Tcp(format!("https://{target}")));
        }
        Ok(Self::Tcp(format!("{spoken}://{target}")))
    }

    /// Whether it is spoken to by HTTPS.
    pub(super) fn is_https(&self) -> bool {
        matches!(self, Self::Tcp(base) if base.starts_with("https:"))
    }

    /// Whether it is an address of this machine, which only then can bind it.
    pub(super) fn is_of_this_machine(&self) -> bool {
        let Self::Tcp(base) = self else {
            return true;
        };
        let uri = base.parse::<Uri>().unwrap_or_default();
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let addresses = (host, 0_u16).to_socket_addrs();
        addresses.is_ok_and(|mut all| all.any(|address| UdpSocket::bind(address).is_ok()))
    }

    /// What URLs begin with.
    pub(super) fn base(&self) -> &str {
        match self {
            Self::Tcp(base) => base,
            // Go's client sends the path of the socket as the host; nobody reads it.
            Self::Unix(_) => "http://localhost",
        }
    }

    /// The address for errors. A missing port is pointed out, because it does not default to the agent's.
    pub(super) fn name(&self) -> String {
        match self {
            Self::Tcp(base) => {
                let name = hide_userinfo(base);
                let lacks_port = base.parse::<Uri>().is_ok_and(|uri| uri.port().is_none());
                if !lacks_port {
                    name
                } else if self.is_https() {
                    format!("{name} (port 443; an agent's usual port for HTTPS is 8501)")
                } else {
                    format!("{name} (port 80; an agent's default port is 8500)")
                }
            }
            Self::Unix(path) => format!("unix://{}", path.display()),
        }
    }
}

fn implies_https(authority: &str) -> bool {
    let authority = authority.parse::<Authority>();
    authority.map_or(true, |at| files_imply_https(at.host(), at.port_u16()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_checked() {
        let tcp = |base: &str| Address::Tcp(base.into());
        for (text, address) in [
            ("127.0.0.1:8500", tcp("http://127.0.0.1:8500")),
            (":8500", tcp("http://127.0.0.1:8500")),
            ("https://:8501/", tcp("https://127.0.0.1:8501")),
            (":password@a:1", tcp("http://:password@a:1")),
            ("", tcp("http://127.0.0.1:8500")),
            ("http://curia.example:1/", tcp("http://curia.example:1")),
            ("http://proxy/curia/", tcp("http://proxy/curia")),
            ("https://proxy/curia/", tcp("https://proxy/curia")),
            ("tcp://[::1]:8500", tcp("http://[::1]:8500")),
            (
                "unix:///run/curia.sock",
                Address::Unix("/run/curia.sock".into()),
            ),
        ] {
            assert_eq!(Address::parse(text, "", false).unwrap(), address);
        }
        for bad in ["ftp://a", "unix://", "a/b", "http://", "http:///a", "a b"] {
            let error = Address::parse(bad, "", false).unwrap_err().0;
            assert!(error.contains("-http-addr"), "{bad}");
        }
    }

    #[test]
    fn the_list_yields_to_the_flag_and_to_an_address_that_it_lacks() {
        let all = |flag: &str, one: &str, list: &str| {
            let environment = |name: &str| match name {
                "CONSUL_HTTP_ADDR" => one.to_owned(),
                LIST => list.to_owned(),
                _ => String::new(),
            };
            let all = Address::all(flag, environment, false).map_err(|error| error.0)?;
            let bases = Vec::from_iter(all.iter().map(Address::base));
            Ok::<_, String>(bases.join(" ").replace("http://", ""))
        };
        for (flag, one, list, expected) in [
            ("", "", " a:1, b:1,,", "a:1 b:1"),
            ("", "c:1", "a:1,b:1,c:1", "c:1 a:1 b:1"),
            ("", "other:1", "a:1,b:1", "other:1"),
            ("b:1", "a:1", "a:1,b:1", "b:1"),
            ("", "a:1", " , ", "a:1"),
            ("", "", "", DEFAULT),
        ] {
            assert_eq!(all(flag, one, list).as_deref(), Ok(expected));
        }
        let error = all("", "", "a:1,ftp://b").unwrap_err();
        assert!(error.starts_with(LIST), "{error}");
    }

    /// `CONSUL_HTTP_SSL` takes all of Go's booleans, such as `TRUE`. Otherwise the token would be sent
    /// unencrypted.
    #[test]
    fn a_request_for_tls_is_never_downgraded() {
        let parsed = |address: &str, ssl: &str| Address::parse(address, ssl, false).ok();
        let tcp = |base: &str| Some(Address::Tcp(base.into()));
        for ssl in ["1", "TRUE", "T", "True"] {
            for address in ["a:1", "tcp://a:1", "http://a:1", "https://a:1"] {
                assert_eq!(parsed(address, ssl), tcp("https://a:1"), "{ssl} {address}");
            }
            assert_eq!(parsed("unix:///a", ssl), None, "{ssl}");
        }
        for ssl in ["", "0", "f", "False", "FALSE"] {
            assert_eq!(parsed("a:1", ssl), tcp("http://a:1"), "{ssl}");
            assert_eq!(parsed("https://a:1", ssl), tcp("https://a:1"), "{ssl}");
        }
        assert_eq!(parsed("a:1", "yes"), None);
    }

    #[test]
    fn tls_files_mean_https_except_on_loopback() {
        let is_https = |address| Address::parse(address, "", true).unwrap().is_https();
        for address in [
            "a:1",
            "tcp://a:1",
            "10.0.0.1:8500",
            "localhost.example:1",
            "localhost:pw@a:1",
            "127.0.0.1:8501",
        ] {
            assert!(is_https(address), "{address}");
        }
        for address in [
            "",
            ":1",
            "127.0.0.2:1",
            "[::1]:1",
            "LocalHost:1",
            "http://a:1",
            "unix:///a",
        ] {
            assert!(!is_https(address), "{address}");
        }
    }

    #[test]
    fn a_missing_port_is_pointed_out() {
        let name = |address| Address::parse(address, "", false).unwrap().name();
        assert_eq!(name("a:80"), "http://a:80");
        assert_eq!(
            name("[::1]"),
            "http://[::1] (port 80; an agent's default port is 8500)"
        );
        assert!(name("https://a/curia").ends_with("is 8501)"));
    }

    #[test]
    fn a_password_in_an_address_is_not_shown() {
        let name = Address::parse("u:s3cret@a:1", "", false).unwrap().name();
        assert_eq!(name, "http://<hidden>@a:1");
        let error = Address::parse("ftp://u:s3cret@a", "", false).unwrap_err().0;
        assert!(!error.contains("s3cret"), "{error}");
    }
}
