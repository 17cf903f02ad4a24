//! Reads the names and the header limit of HTTP.

use std::{collections::BTreeSet, fs, net::IpAddr};

use super::{
    definitions::Findings,
    dns::is_dns_name,
    layer::{Layer, Sourced},
};

/// What Go's server accepts beyond `max_header_bytes`, and so clients of Consul may send; bytes.
const HEADER_SLACK_BYTES: i64 = 4096;
/// Smallest `max_header_bytes`. With the slack it is the 8 KiB of a connection's first read, which is always accepted.
const MAX_HEADER_BYTES_MIN: i64 = 4096;
/// Largest `max_header_bytes`.
const MAX_HEADER_BYTES_MAX: i64 = 64 << 20;

/// The limit that `http_config.max_header_bytes` sets, bytes. As in Consul, 0 and less ask for the default.
pub(super) fn header_bytes_max(layer: &Layer, out: &mut Findings) -> Option<usize> {
    const KEY: &str = "http_config.max_header_bytes";
    let Sourced { value, origin } = layer.number(KEY).filter(|given| given.value > 0)?;
    let used = value.clamp(MAX_HEADER_BYTES_MIN, MAX_HEADER_BYTES_MAX);
    if used != value {
        let range = format!("between {MAX_HEADER_BYTES_MIN} and {MAX_HEADER_BYTES_MAX}");
        out.warnings.ignore(
            KEY,
            format!("{origin}: {value} is not {range}: using {used}"),
        );
    }
    Some((used + HEADER_SLACK_BYTES) as usize)
}

/// `http_config.allowed_hosts`.
pub(super) fn allowed_hosts(layer: &Layer, out: &mut Findings) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for Sourced { value, origin } in layer.texts("http_config.allowed_hosts") {
        let name = normalised(value);
        if !is_dns_name(&name) {
            out.error(format!(
                "{origin}: {value:?} is not a host name: give one such as curia.example.com, without a scheme, \
                 port or wildcard"
            ));
        }
        names.insert(name);
    }
    names
}

/// The names of this machine: its host name, its node name, and those of `/etc/hosts`.
pub(super) fn own_names(layer: &Layer) -> BTreeSet<String> {
    let host_name = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let host_name = host_name.trim();
    let hosts = fs::read_to_string("/etc/hosts").unwrap_or_default();
    let mut names = local_names(&hosts, host_name);
    names.push(host_name);
    names.extend(layer.nonempty_text("node_name").map(|name| name.value));
    names.into_iter().map(normalised).collect()
}

/// The names on those lines of a hosts file that have a loopback address or `host_name`. DNS cannot rebind them.
fn local_names<'h>(hosts: &'h str, host_name: &str) -> Vec<&'h str> {
    let mut names = Vec::new();
    for line in hosts.lines() {
        let mut words = line
            .split('#')
            .next()
            .unwrap_or_default()
            .split_whitespace();
        let address = words.next().and_then(|word| word.parse::<IpAddr>().ok());
        if address.is_some_and(|ip| ip.is_loopback()) || words.clone().any(|name| name == host_name)
        {
            names.extend(words);
        }
    }
    names
}

fn normalised(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use curia_config::{AgentConfig, http_limits::HttpLimits};

    use super::*;

    fn parse(flag: &str) -> AgentConfig {
        crate::parse_agent(["curia", "agent", "-dev", flag].map(Into::into)).unwrap()
    }

    fn assert_refused(key: &str, value: impl std::fmt::Display) {
        let line = ["curia", "agent", "-dev", &format!("-set={key}={value}")];
        let error = crate::parse_agent(line.map(Into::into)).unwrap_err().0;
        assert!(error.contains(key), "{value}: {error}");
    }

    #[test]
    fn allowed_hosts_are_plain_names() {
        let rules = parse("-set=http_config.allowed_hosts=Curia.Example.").http_rules;
        assert_eq!(Vec::from_iter(rules.allowed_hosts), ["curia.example"]);
        for value in ["", "*", "*.example", "a.example:80", "http://a.example"] {
            assert_refused("http_config.allowed_hosts", value);
        }
    }

    #[test]
    fn the_hosts_file_gives_the_names_of_this_machine() {
        let hosts = "127.0.0.1\tlocalhost a.test # b.test\n10.0.0.1 me.example me\n10.0.0.2 other.example\n#::1 c";
        assert_eq!(
            local_names(hosts, "me"),
            ["localhost", "a.test", "me.example", "me"]
        );
    }

    #[test]
    fn a_reload_does_not_change_which_listeners_are_on_loopback() {
        let open = parse("-client=0.0.0.0");
        assert_eq!(open.http_rules.wildcard_ports, [8500]);
        let mut running = parse("-client=127.0.0.1");
        running.reload(open);
        assert!(running.http_rules.wildcard_ports.is_empty());
    }

    #[test]
    fn the_dashboard_has_a_plain_path_outside_the_api() {
        for (value, path) in [("/consul/", "consul"), ("a/b", "a/b"), ("", "ui")] {
            let config = parse(&format!("-ui-content-path={value}"));
            assert_eq!(
                config.ui_url().unwrap(),
                format!("http://127.0.0.1:8500/{path}/")
            );
            assert!(config.ignored_settings.is_empty());
        }
        for value in ["/", "/v1/", "/v1/kv", "a//b", "../a", "a b"] {
            assert_refused("ui_config.content_path", value);
        }
    }

    #[test]
    fn a_header_limit_outside_its_range_is_reported() {
        for (value, limit, is_reported) in [
            (0, None, false),
            (MAX_HEADER_BYTES_MIN - 1, Some(8192), true),
            (MAX_HEADER_BYTES_MIN, Some(8192), false),
            (MAX_HEADER_BYTES_MAX, Some((64 << 20) + 4096), false),
            (MAX_HEADER_BYTES_MAX + 1, Some((64 << 20) + 4096), true),
        ] {
            let config = parse(&format!("-set=http_config.max_header_bytes={value}"));
            assert_eq!(config.http_rules.header_bytes_max, limit);
            assert_eq!(!config.ignored_settings.is_empty(), is_reported, "{value}");
        }
    }

    #[test]
    fn timeouts_change_with_a_restart() {
        let new = parse(
            r#"-hcl=http_config { read_header_timeout = "1s" read_timeout = "2s" write_timeout = "3s" idle_timeout = "4s" }"#,
        );
        let http = new.http;
        let timeouts = [
            http.header_timeout,
            http.body_timeout,
            http.write_timeout,
            http.idle_timeout,
        ];
        assert_eq!(timeouts, [1, 2, 3, 4].map(Duration::from_secs));
        assert_refused("http_config.idle_timeout", "-1s");
        let mut old = parse("-set=http_config.idle_timeout=0s");
        assert_eq!(old.reload(new).restart, ["http_config.*_timeout"]);
        assert_eq!(old.http.idle_timeout, HttpLimits::default().idle_timeout);
    }

    #[test]
    fn some_unsupported_keys_matter_only_beside_others() {
        let with_agent_tls = parse(r#"-hcl=server_name = "a" enable_agent_tls_for_checks = true"#);
        assert_eq!(with_agent_tls.ignored_settings, ["server_name"]);
        assert_eq!(
            parse("-disable-host-node-id=false").ignored_settings,
            ["disable_host_node_id"]
        );
        let with_id =
            r#"-hcl=disable_host_node_id = false node_id = "11111111-2222-4333-8444-555555555555""#;
        assert!(parse(with_id).ignored_settings.is_empty());
    }
}
