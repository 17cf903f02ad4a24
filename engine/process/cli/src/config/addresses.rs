//! Resolves the addresses that a server listens on, advertises and joins.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use curia_config::{GOSSIP_PORT, HttpAddress, UnixSocketOptions};

use super::{
    ConfigError,
    check::err,
    interfaces::{self, private_ipv4},
    layer::{Layer, Sourced},
    templates::rendered,
};

/// Longest path of a Unix socket, bytes: `sun_path` without its final zero.
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// A port number, or `-1` for none, as which Consul takes any negative one.
pub(super) fn port(
    value: Option<Sourced<i64>>,
    flag: &str,
    default: i64,
    zero: bool,
) -> Result<i64, ConfigError> {
    match value {
        Some(Sourced { value: 0, origin }) if !zero => err(format!(
            "{origin}: 0 is not a port: choose 1 to 65535 with {flag}, or -1 for none"
        )),
        Some(Sourced { value, origin }) if value > 65_535 => err(format!(
            "{origin}: {value} is not a port: choose -1 (none) to 65535 with {flag}"
        )),
        value => Ok(value.map_or(default, |value| value.value.max(-1))),
    }
}

/// An IP address, or one of the templates by which Consul's users name one.
pub(super) fn ip(text: &Sourced<&str>) -> Result<IpAddr, ConfigError> {
    let expanded = expanded(text.value, &text.origin)?;
    if text.value.contains("{{") && expanded.split_whitespace().count() > 1 {
        return err(format!(
            "{}: {} gives several addresses, {expanded}: select one",
            text.origin, text.value
        ));
    }
    one_ip(expanded.trim(), &text.origin)
}

pub(super) fn one_ip(text: &str, origin: &str) -> Result<IpAddr, ConfigError> {
    let bare = text.trim_start_matches('[').trim_end_matches(']');
    bare.parse().or_else(|_| {
        err(format!(
            "{origin}: {text:?} is not an IP address: give one such as 10.0.0.1, without a port"
        ))
    })
}

/// A text with its addresses in the place of each template, `{{ … }}`. As in Consul, a template may find
/// none if the rest of the text has one.
pub(super) fn expanded(text: &str, origin: &str) -> Result<String, ConfigError> {
    let mut out = String::new();
    let mut rest = text;
    while let Some((before, template)) = rest.split_once("{{") {
        let Some((mut template, after)) = template.split_once("}}") else {
            return err(format!("{origin}: {text:?}: a template must end with }}}}"));
        };
        out.push_str(before);
        rest = after;
        // Go's `{{-` and `-}}` remove the white space beside them.
        if let Some(inner) = template.strip_prefix('-') {
            out.truncate(out.trim_end().len());
            template = inner;
        }
        if let Some(inner) = template.strip_suffix('-') {
            rest = rest.trim_start();
            template = inner;
        }
        let Some(found) = rendered(template, interfaces::addresses()) else {
            return err(format!(
                "{origin}: {:?}: unsupported template; curia supports functions such as {{{{ \
                 GetPrivateIP }}}} and {{{{ GetInterfaceIP \"NAME\" }}}}, and pipelines such as \
                 {{{{ GetPrivateInterfaces | include \"network\" \"10.0.0.0/8\" | attr \
                 \"address\" }}}}: give the address itself",
                template.trim()
            ));
        };
        out.push_str(&found);
    }
    out.push_str(rest);
    if out.trim().is_empty() && text.contains("{{") {
        return err(format!(
            "{origin}: {text}: no interface that is up has such an address: change the template, or \
             give the address itself"
        ));
    }
    Ok(out)
}

/// The address that other servers are told: a concrete one.
pub(super) fn advertise(layer: &Layer, bind: IpAddr) -> Result<IpAddr, ConfigError> {
    if let Some(text) = layer.nonempty_text("advertise_addr") {
        let ip = ip(&text)?;
        if ip.is_unspecified() {
            return err(format!(
                "{}: {ip} cannot be reached by other servers: give one address of this machine",
                text.origin
            ));
        }
        return Ok(ip);
    }
    if !bind.is_unspecified() {
        return Ok(bind);
    }
    let found = private_ipv4(&interfaces::addresses());
    match found[..] {
        [ip] => Ok(IpAddr::V4(ip)),
        [] => err(format!(
            "-bind={bind}: other servers need one address to reach this one, and this machine has no \
             private IPv4 address: choose one with -bind=IP or -advertise=IP"
        )),
        _ => {
            let found: Vec<String> = found.iter().map(Ipv4Addr::to_string).collect();
            err(format!(
                "-bind={bind}: other servers need one address to reach this one, and this machine has \
                 several: choose one of {} with -bind=IP or -advertise=IP",
                found.join(", ")
            ))
        }
    }
}

/// Where HTTP is served: `addresses.http`, or else `client_addr`; each may be several, with spaces
/// between.
pub(super) fn http_addresses(layer: &Layer) -> Result<Vec<HttpAddress>, ConfigError> {
    let port = port(layer.number("ports.http"), "-http-port", 8500, true)?;
    client_addresses(layer, "addresses.http", port)
}

/// Where HTTPS is served: `addresses.https`, or else `client_addr`.
pub(super) fn https_addresses(layer: &Layer) -> Result<Vec<SocketAddr>, ConfigError> {
    let port = port(layer.number("ports.https"), "-https-port", -1, true)?;
    let addresses = client_addresses(layer, "addresses.https", port)?.into_iter();
    let tcp = addresses.map(|address| match address {
        HttpAddress::Tcp(address) => Ok(address),
        HttpAddress::Unix(_) => err(format!(
            "addresses.https: HTTPS is not served on {address}: give an IP address"
        )),
    });
    tcp.collect()
}

/// Refuses an HTTPS port that is another listener's too.
pub(super) fn check_https_port(
    server: SocketAddr,
    http: &[HttpAddress],
    https: &[SocketAddr],
) -> Result<(), ConfigError> {
    match https
        .iter()
        .find(|it| check_overlap(**it, http).is_err() || **it == server)
    {
        Some(taken) if check_overlap(server, http).is_ok() => err(format!(
            "ports.https: {taken} is also the HTTP port or the server port: give them different \
             ports, or set ports.http = -1"
        )),
        _ => Ok(()),
    }
}

/// The addresses in `key`, or else in `client_addr`, with `port`, which is -1 for none.
fn client_addresses(
    layer: &Layer,
    key: &'static str,
    port: i64,
) -> Result<Vec<HttpAddress>, ConfigError> {
    let given = layer
        .nonempty_text(key)
        .or_else(|| layer.text("client_addr"));
    let Some(Sourced { value, origin }) = given else {
        let localhost = SocketAddr::from((Ipv4Addr::LOCALHOST, port.max(0) as u16));
        return Ok((port >= 0)
            .then_some(HttpAddress::Tcp(localhost))
            .into_iter()
            .collect());
    };
    let mut addresses: Vec<HttpAddress> = Vec::new();
    let value = expanded(value, &origin)?;
    let mut texts: Vec<&str> = value.split_whitespace().collect();
    if texts.is_empty() {
        texts.push("");
    }
    for text in texts {
        let address = match text.strip_prefix("unix://") {
            Some("") => {
                return err(format!(
                    "{origin}: unix:// needs a path: unix:///run/curia.sock"
                ));
            }
            Some(path) if path.len() > SOCKET_PATH_BYTES_MAX => {
                return err(format!(
                    "{origin}: {text}: the path of a socket has at most {SOCKET_PATH_BYTES_MAX} \
                     bytes: choose a shorter one"
                ));
            }
            Some(path) => Some(HttpAddress::Unix(PathBuf::from(path))),
            None => {
                let ip = one_ip(text, &origin)?;
                (port >= 0).then(|| HttpAddress::Tcp(SocketAddr::new(ip, port as u16)))
            }
        };
        addresses.extend(address.filter(|address| !addresses.contains(address)));
    }
    Ok(addresses)
}

/// Refuses listeners that cannot all be bound: 0.0.0.0 and :: take their port on every address.
pub(super) fn check_overlap(server: SocketAddr, http: &[HttpAddress]) -> Result<(), ConfigError> {
    let overlap = |one: SocketAddr, other: SocketAddr| {
        let any = one.ip().is_unspecified() || other.ip().is_unspecified();
        let shared = one.ip() == other.ip() || (any && one.is_ipv4() == other.is_ipv4());
        shared && one.port() == other.port() && one.port() != 0
    };
    let mut earlier: Vec<SocketAddr> = Vec::new();
    for address in http {
        let HttpAddress::Tcp(address) = address else {
            continue;
        };
        if overlap(*address, server) {
            return err(format!(
                "-http-port and -server-port are both {address}: give them different ports"
            ));
        }
        if let Some(other) = earlier.iter().find(|other| overlap(**other, *address)) {
            return err(format!(
                "the HTTP addresses {other} and {address} overlap: remove one from -client, \
                 client_addr or addresses.http"
            ));
        }
        earlier.push(*address);
    }
    Ok(())
}

/// `unix_sockets`.
pub(super) fn unix_sockets(layer: &Layer) -> Result<UnixSocketOptions, ConfigError> {
    let mode = match layer
        .text("unix_sockets.mode")
        .filter(|mode| !mode.value.is_empty())
    {
        None => None,
        Some(Sourced { value, origin }) => match u32::from_str_radix(value, 8) {
            Ok(mode) if mode <= 0o777 => Some(mode),
            _ => {
                return err(format!(
                    "{origin}: {value:?} is not a file mode: give octal digits, such as \"0770\""
                ));
            }
        },
    };
    Ok(UnixSocketOptions {
        user: number_of(layer.text("unix_sockets.user"), "/etc/passwd", "user")?,
        group: number_of(layer.text("unix_sockets.group"), "/etc/group", "group")?,
        mode,
    })
}

/// The number of a user or group: given, or looked up by name in the machine's own file.
fn number_of(
    text: Option<Sourced<&str>>,
    file: &str,
    what: &str,
) -> Result<Option<u32>, ConfigError> {
    let Some(Sourced { value, origin }) = text.filter(|text| !text.value.is_empty()) else {
        return Ok(None);
    };
    if let Ok(number) = value.parse() {
        return Ok(Some(number));
    }
    match id_in(file, value) {
        Some(number) => Ok(Some(number)),
        None => err(format!(
            "{origin}: {file} has no {what} {value:?}: give its name or its number"
        )),
    }
}

/// The number of a name in `/etc/passwd` or `/etc/group`.
pub(crate) fn id_in(file: &str, name: &str) -> Option<u32> {
    let names = fs::read_to_string(file).ok()?;
    names.lines().find_map(|line| {
        let mut fields = line.split(':');
        let is_found = fields.next() == Some(name);
        fields.nth(1).filter(|_| is_found)?.parse().ok()
    })
}

/// The addresses to join. An entry that a template or variable has left empty is skipped.
pub(super) fn to_join(layer: &Layer) -> impl Iterator<Item = &Sourced<String>> {
    let all = layer.texts("retry_join").iter();
    all.filter(|join| !join.value.trim().is_empty())
}

/// `host:port` of the servers to join, each once.
pub(super) fn retry_join(layer: &Layer, default_port: u16) -> Result<Vec<String>, ConfigError> {
    addresses_to_join(to_join(layer), default_port)
}

/// `host:port` of the servers that these values name, each once.
pub(super) fn addresses_to_join<'a>(
    given: impl IntoIterator<Item = &'a Sourced<String>>,
    default_port: u16,
) -> Result<Vec<String>, ConfigError> {
    let mut addresses: Vec<String> = Vec::new();
    for Sourced { value, origin } in
        (given.into_iter()).filter(|it| !super::join_programs::is_program(&it.value))
    {
        // A template may give several addresses, with spaces between.
        let listed = match value.contains("{{") {
            true => {
                let text = expanded(value, origin)?;
                let each = text.split([' ', ',']).filter(|one| !one.is_empty());
                each.collect::<Vec<_>>().join(",")
            }
            false => value.clone(),
        };
        for address in listed.split(',').map(str::trim) {
            let address = match with_port(address, default_port) {
                Some(address) => address,
                None => {
                    return err(format!(
                        "{origin}: {address:?} is not an address: give HOST or HOST:PORT, several \
                         separated by commas"
                    ));
                }
            };
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
    }
    Ok(addresses)
}

/// `ports.serf_lan`, where it was given.
pub(super) fn gossip_port(layer: &Layer) -> Result<Option<u16>, ConfigError> {
    let port = port(layer.number("ports.serf_lan"), "-serf-lan-port", -1, true)?;
    Ok((port > 0).then_some(port as u16))
}

/// Nobody gossips here: servers meet at their server port. Those that have a gossip port of their own answer
/// there, too; this only knows that others most likely have the ports that this one has.
pub(super) fn without_gossip(
    addresses: Vec<String>,
    gossip_port: Option<u16>,
    server_port: u16,
    warnings: &mut Vec<String>,
) -> Vec<String> {
    let gossip_port = gossip_port.unwrap_or(GOSSIP_PORT);
    let mut joined: Vec<String> = Vec::new();
    for address in addresses {
        let host = address.strip_suffix(&format!(":{gossip_port}"));
        let address = match host.filter(|_| ![0, gossip_port].contains(&server_port)) {
            None => address,
            Some(host) => {
                let meant = format!("{host}:{server_port}");
                warnings.push(format!(
                    "retry_join: {address} uses Consul's gossip port, but curia has no gossip; \
                     using {meant}"
                ));
                meant
            }
        };
        if !joined.contains(&address) {
            joined.push(address);
        }
    }
    joined
}

/// `host:port` with the port filled in; `None` for what is neither.
fn with_port(address: &str, default_port: u16) -> Option<String> {
    let bare = address
        .strip_prefix('[')
        .and_then(|ip| ip.strip_suffix(']'));
    if let Ok(ip) = bare.unwrap_or(address).parse::<IpAddr>() {
        return Some(SocketAddr::new(ip, default_port).to_string());
    }
    if let Ok(address) = address.parse::<SocketAddr>() {
        return (address.port() > 0).then(|| address.to_string());
    }
    let (host, port) = match address.split_once(':') {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0)?),
        None => (address, default_port),
    };
    let plausible = |b: u8| b.is_ascii_alphanumeric() || b"-._".contains(&b);
    (!host.is_empty() && host.bytes().all(plausible)).then(|| format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn layer(file: serde_json::Value) -> Layer {
        let mut layer = Layer::default();
        layer.set_all(file, &|key| key.to_string());
        assert!(layer.errors.is_empty(), "{:?}", layer.errors);
        layer
    }

    /// Consul configurations list servers by their gossip port, which is mapped to the server port.
    #[test]
    fn servers_that_are_named_by_their_gossip_port_are_joined() {
        let mut warnings = Vec::new();
        let given = ["a:8301", "a:8300", "[::1]:8301", "b:9"].map(String::from);
        assert_eq!(
            without_gossip(given.to_vec(), None, 8300, &mut warnings),
            ["a:8300", "[::1]:8300", "b:9"]
        );
        assert_eq!(warnings.len(), 2);
        assert_eq!(
            without_gossip(given.to_vec(), None, 8301, &mut warnings),
            given
        );
    }

    /// A gossip port other than Consul's default is mapped as well.
    #[test]
    fn servers_that_are_named_by_a_gossip_port_of_their_own_are_joined() {
        let by_file = layer(json!({"ports": {"serf_lan": 9301}}));
        let mut by_flag = Layer::default();
        by_flag.set_flag("ports.serf_lan", "-serf-lan-port", "9301".into());
        for layer in [by_file, by_flag] {
            assert!(layer.warnings.is_empty(), "{:?}", layer.warnings);
            let port = gossip_port(&layer).unwrap();
            assert_eq!(port, Some(9301));
            let given = ["a:9301", "b:8301"].map(String::from).to_vec();
            let joined = without_gossip(given, port, 8300, &mut Vec::new());
            assert_eq!(joined, ["a:8300", "b:8301"]);
        }
        for (given, port) in [(-1, Ok(None)), (0, Ok(None)), (70_000, Err(()))] {
            let layer = layer(json!({"ports": {"serf_lan": given}}));
            assert_eq!(gossip_port(&layer).map_err(drop), port, "{given}");
        }
    }

    #[test]
    fn http_is_served_where_the_keys_say() {
        for (file, addresses) in [
            (json!({}), vec!["127.0.0.1:8500"]),
            (json!({"ports": {"http": -1}}), vec![]),
            (json!({"ports": {"http": -7}}), vec![]),
            (
                json!({"client_addr": "10.0.0.1", "addresses": {"http": ""}}),
                vec!["10.0.0.1:8500"],
            ),
            (json!({"client_addr": "0.0.0.0"}), vec!["0.0.0.0:8500"]),
            (
                json!({"client_addr": "127.0.0.1 ::1 127.0.0.1", "ports": {"http": 1}}),
                vec!["127.0.0.1:1", "[::1]:1"],
            ),
            (
                json!({"client_addr": "10.0.0.1", "addresses": {"http": "10.0.0.2"}}),
                vec!["10.0.0.2:8500"],
            ),
            (
                json!({"addresses": {"http": "unix:///run/c.sock"}}),
                vec!["unix:///run/c.sock"],
            ),
            (
                json!({"addresses": {"http": "unix:///run/c.sock [::1]"}, "ports": {"http": -1}}),
                vec!["unix:///run/c.sock"],
            ),
        ] {
            let found = http_addresses(&layer(file.clone())).unwrap();
            let found: Vec<String> = found.iter().map(HttpAddress::to_string).collect();
            assert_eq!(found, addresses, "{file}");
        }
        let wrong = http_addresses(&layer(json!({"addresses": {"http": "unix://"}}))).unwrap_err();
        assert_eq!(
            wrong.0,
            "addresses.http: unix:// needs a path: unix:///run/curia.sock"
        );
    }

    #[test]
    fn sockets_have_owners_by_name_or_number_and_octal_permissions() {
        let options = unix_sockets(&layer(json!({
            "unix_sockets": {"user": "root", "group": "12", "mode": "0770"}
        })));
        assert_eq!(
            options.unwrap(),
            UnixSocketOptions {
                user: Some(0),
                group: Some(12),
                mode: Some(0o770)
            }
        );
        let wrong = |file| unix_sockets(&layer(file)).unwrap_err().0;
        assert_eq!(
            wrong(json!({"unix_sockets": {"user": "no such"}})),
            "unix_sockets.user: /etc/passwd has no user \"no such\": give its name or its number"
        );
        assert_eq!(
            wrong(json!({"unix_sockets": {"mode": "0o99"}})),
            "unix_sockets.mode: \"0o99\" is not a file mode: give octal digits, such as \"0770\""
        );
    }

    /// A template may stand among other addresses, and may find none if they are there.
    #[test]
    fn templates_stand_among_other_addresses() {
        let text = "{{- GetInterfaceIP \"^lo$\" }} ::1 {{GetInterfaceIP `none such` -}} ";
        let found = http_addresses(&layer(json!({ "client_addr": text }))).unwrap();
        let found: Vec<String> = found.iter().map(HttpAddress::to_string).collect();
        assert_eq!(found, ["127.0.0.1:8500", "[::1]:8500"]);
        let none = layer(json!({"client_addr": "{{ GetInterfaceIP `none such` }}"}));
        assert_eq!(
            http_addresses(&none).unwrap_err().0,
            "client_addr: {{ GetInterfaceIP `none such` }}: no interface that is up has such an \
             address: change the template, or give the address itself"
        );
    }

    #[test]
    fn servers_are_joined_by_template_and_in_brackets() {
        let given = json!({"retry_join": ["{{ GetInterfaceIP `lo` }}:9 a, b", "[::1]", null]});
        assert_eq!(
            retry_join(&layer(given), 8300).unwrap(),
            ["127.0.0.1:9", "a:8300", "b:8300", "[::1]:8300"]
        );
    }

    #[test]
    fn templates_that_give_no_single_address_are_named() {
        for (text, end) in [
            ("{{ GetNearestIP }}", "give the address itself"),
            ("{{ GetInterfaceIP lo }}", "give the address itself"),
            ("{{ GetPrivateIP", "a template must end with }}"),
            ("{{ GetInterfaceIP `lo` }} ::1", "127.0.0.1 ::1: select one"),
        ] {
            let wrong = ip(&Sourced::new(text, "bind_addr")).unwrap_err();
            assert!(wrong.0.ends_with(end), "{wrong}");
        }
    }

    #[test]
    fn socket_path_bytes_max_is_reached() {
        let of = |bytes: usize| {
            let address = format!("unix://{}", "a".repeat(bytes));
            http_addresses(&layer(json!({ "client_addr": address })))
        };
        assert!(of(SOCKET_PATH_BYTES_MAX).is_ok());
        assert!(of(SOCKET_PATH_BYTES_MAX + 1).is_err());
    }
}
