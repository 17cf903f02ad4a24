//! The targets of checks: URLs and `host:port` addresses, read as Go's `net/url` and `net.Dial` read them.
//!
//! The `url` crate is not used here, because it rewrites what Go sends as written: dot segments, backslashes,
//! the host's case and a default port. It also refuses an empty host and an IPv6 zone.

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

/// Bytes that a request line cannot carry.
const QUERY_ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>');
/// Bytes that Go escapes in a path.
const PATH_ESCAPED: &AsciiSet = &QUERY_ESCAPED
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// The URL of an HTTP check, without its fragment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckUrl {
    /// `http` or `https`.
    pub scheme: &'static str,
    /// `user` or `user:password`, as written.
    pub userinfo: Option<String>,
    /// Host and port, as written.
    pub authority: String,
    /// Path and query, escaped for the request line.
    pub target: String,
}

/// Why a text is not the URL of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// Another scheme, or none.
    #[error("only http and https are supported")]
    Scheme,
    /// Neither a host nor a port, or a space among them.
    #[error("no valid host in the URL")]
    Host,
    /// A line break, for example.
    #[error("invalid control character in URL")]
    Control,
}

impl CheckUrl {
    /// Splits a URL. As in Consul, an invalid port is found only when the check runs.
    ///
    /// # Errors
    /// See [`UrlError`].
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let text = text.split('#').next().unwrap_or_default();
        let (given, rest) = text.split_once("://").ok_or(UrlError::Scheme)?;
        let scheme = ["http", "https"]
            .into_iter()
            .find(|scheme| given.eq_ignore_ascii_case(scheme))
            .ok_or(UrlError::Scheme)?;
        if rest.bytes().any(|byte| byte < b' ') {
            return Err(UrlError::Control);
        }
        let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (userinfo, authority) = match authority.rsplit_once('@') {
            Some((userinfo, authority)) => (Some(userinfo.to_owned()), authority),
            None => (None, authority),
        };
        if authority.is_empty() || authority.contains(' ') {
            return Err(UrlError::Host);
        }
        let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
        let path = if path.is_empty() { "/" } else { path };
        let path = utf8_percent_encode(path, PATH_ESCAPED);
        let query = utf8_percent_encode(query, QUERY_ESCAPED);
        Ok(Self {
            scheme,
            userinfo,
            authority: authority.to_owned(),
            target: format!("{path}{query}"),
        })
    }

    /// Whether the connection uses TLS.
    pub fn is_tls(&self) -> bool {
        self.scheme == "https"
    }

    /// The host, percent-decoded and without brackets. Empty for this machine.
    pub fn host(&self) -> String {
        let (host, _) = split_host_port(&self.authority);
        percent_decode_str(host).decode_utf8_lossy().into_owned()
    }

    /// The port, by default the scheme's. `None` if it is invalid.
    pub fn port(&self) -> Option<u16> {
        match split_host_port(&self.authority).1 {
            "" if self.is_tls() => Some(443),
            "" => Some(80),
            port => port.parse().ok(),
        }
    }

    /// `user:password`, percent-decoded, as Basic authentication encodes it.
    pub fn credentials(&self) -> Option<Vec<u8>> {
        let userinfo = self.userinfo.as_deref()?;
        let mut credentials: Vec<u8> = percent_decode_str(userinfo).collect();
        if !userinfo.contains(':') {
            credentials.push(b':');
        }
        Some(credentials)
    }
}

/// The host without brackets, and the port. Either may be empty.
pub fn split_host_port(address: &str) -> (&str, &str) {
    let (host, port) = match address.rsplit_once(':') {
        Some(parts) if !address.ends_with(']') => parts,
        _ => (address, ""),
    };
    (host.trim_matches(['[', ']']), port)
}

/// Whether an address ends in a port from 1 to 65535 or in a port's name, such as `ssh`.
pub fn has_port(address: &str) -> bool {
    let (_, port) = split_host_port(address);
    let named = port.starts_with(|c: char| c.is_ascii_alphabetic())
        && port.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    named || matches!(port.parse::<u16>(), Ok(1..))
}

/// A URL with `***` for its password. The URL need not be valid.
pub fn redacted(url: &str) -> String {
    let start = url.find("://").map_or(0, |at| at + "://".len());
    let rest = &url[start..];
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let (_, port) = split_host_port(authority.rsplit('@').next().unwrap_or_default());
    // An unescaped `/`, `?` or `#` in a password makes the part before it look like a port.
    let end = match port.bytes().all(|byte| byte.is_ascii_digit()) {
        true => authority.rfind('@'),
        false => rest.rfind('@'),
    };
    match end.and_then(|end| Some((rest[..end].find(':')?, end))) {
        Some((colon, end)) => format!("{}:***{}", &url[..start + colon], &rest[end..]),
        None => url.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_split_as_go_splits_them() {
        for (text, host, port, target) in [
            ("http://a", "a", 80, "/"),
            ("HTTPS://A?x=/y", "A", 443, "/?x=/y"),
            ("http://a:/x#y z", "a", 80, "/x"),
            ("http://:8080/x", "", 8080, "/x"),
            ("http://[::1]/", "::1", 80, "/"),
            ("http://[fe80::1%25lo]:81/", "fe80::1%lo", 81, "/"),
            ("http://u:p@q@a:1/@", "a", 1, "/@"),
            ("http://a//x/../%2F/.", "a", 80, "//x/../%2F/."),
            (
                "http://a/b ü\\|?c ü|'",
                "a",
                80,
                "/b%20%C3%BC%5C%7C?c%20%C3%BC|'",
            ),
        ] {
            let url = CheckUrl::parse(text).unwrap();
            let found = (&*url.host(), url.port(), &*url.target);
            assert_eq!(found, (host, Some(port), target), "{text}");
        }
        assert_eq!(CheckUrl::parse("http://a:65536").unwrap().port(), None);
        for (text, error) in [
            ("a:80/x", UrlError::Scheme),
            ("ftp://a", UrlError::Scheme),
            ("https:///x", UrlError::Host),
            ("http://a/\r\nb", UrlError::Control),
        ] {
            assert_eq!(CheckUrl::parse(text), Err(error), "{text}");
        }
    }

    #[test]
    fn credentials_are_percent_decoded() {
        let of = |text: &str| CheckUrl::parse(text).unwrap().credentials();
        assert_eq!(of("http://ann:p%40ss@a/").unwrap(), b"ann:p@ss");
        assert_eq!(of("http://ann@a/").unwrap(), b"ann:");
        assert_eq!(of("http://a/b@c"), None);
    }

    #[test]
    fn passwords_are_hidden() {
        for (url, shown) in [
            ("http://ann:p@ss@a:1/b@c", "http://ann:***@a:1/b@c"),
            ("http://ann:secret@a/b@c", "http://ann:***@a/b@c"),
            ("http://ann:se/cret@a/", "http://ann:***@a/"),
            ("ann:secret@a", "ann:***@a"),
            ("http://ann@a:1/b:c@d", "http://ann@a:1/b:c@d"),
            ("http://[::1]/b@c", "http://[::1]/b@c"),
        ] {
            assert_eq!(redacted(url), shown);
        }
    }

    #[test]
    fn ports_are_numbers_or_names() {
        for address in [":8080", "a:1", "[::1]:65535", "a:ssh"] {
            assert!(has_port(address), "{address}");
        }
        for address in ["a", "a:", "a:0", "a:65536", "[::1]", "http://a"] {
            assert!(!has_port(address), "{address}");
        }
    }
}
