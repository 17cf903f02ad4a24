//! Reads the dashboard's path, and the header limit and timeouts of HTTP.
//!
//! A mistake is a warning, because release 0.8 starts with any value of these keys.

use std::time::Duration;

use curia_config::http_limits::HttpLimits;

use super::{
    layer::{Layer, Sourced},
    warnings::Warnings,
};

/// What Go's server accepts beyond `max_header_bytes`, and so clients of Consul may send; bytes.
const HEADER_SLACK_BYTES: i64 = 4096;
/// Smallest `max_header_bytes`. With the slack it is the 8 KiB of a connection's first read, which is always accepted.
const MAX_HEADER_BYTES_MIN: i64 = 4096;
/// Largest `max_header_bytes`.
const MAX_HEADER_BYTES_MAX: i64 = 64 << 20;

/// `ui_config.content_path` without its outer slashes, unless it is the default.
pub(super) fn ui_path(layer: &Layer, warnings: &mut Warnings) -> Option<String> {
    const KEY: &str = "ui_config.content_path";
    let Sourced { value, origin } = layer.nonempty_text(KEY)?;
    let path = value.trim_matches('/');
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_segment = |segment: &str| !segment.is_empty() && segment.bytes().all(is_allowed);
    if path.split('/').all(is_segment) && path.split('/').next() != Some("v1") {
        return (path != "ui").then(|| path.to_owned());
    }
    let why = "must be a path outside /v1/ of letters, digits, '-' and '_', such as /consul/";
    warnings.ignore(KEY, format!("{origin}: {value:?} {why}: using /ui/"));
    None
}

/// The limit that `http_config.max_header_bytes` sets, bytes. As in Consul, 0 and less ask for the default.
pub(super) fn header_bytes_max(layer: &Layer, warnings: &mut Warnings) -> Option<usize> {
    const KEY: &str = "http_config.max_header_bytes";
    let Sourced { value, origin } = layer.number(KEY).filter(|given| given.value > 0)?;
    let used = value.clamp(MAX_HEADER_BYTES_MIN, MAX_HEADER_BYTES_MAX);
    if used != value {
        let range = format!("between {MAX_HEADER_BYTES_MIN} and {MAX_HEADER_BYTES_MAX}");
        warnings.ignore(
            KEY,
            format!("{origin}: {value} is not {range}: using {used}"),
        );
    }
    Some((used + HEADER_SLACK_BYTES) as usize)
}

/// The default limits with the timeouts of `http_config`. A timeout of 0 asks for its default.
pub(super) fn timeouts(layer: &Layer, warnings: &mut Warnings) -> HttpLimits {
    let mut limits = HttpLimits::default();
    for (key, timeout) in [
        (
            "http_config.read_header_timeout",
            &mut limits.header_timeout,
        ),
        ("http_config.read_timeout", &mut limits.body_timeout),
        ("http_config.write_timeout", &mut limits.write_timeout),
        ("http_config.idle_timeout", &mut limits.idle_timeout),
    ] {
        let Some(Sourced { value, origin }) = layer.number(key) else {
            continue;
        };
        match u64::try_from(value) {
            Ok(0) => {}
            Ok(nanos) => *timeout = Duration::from_nanos(nanos),
            Err(_) => warnings.ignore(
                key,
                format!("{origin}: must not be negative: using {timeout:?}"),
            ),
        }
    }
    limits
}

#[cfg(test)]
mod tests {
    use curia_config::AgentConfig;

    use super::*;

    fn parse(flag: &str) -> AgentConfig {
        crate::parse_agent(["curia", "agent", "-dev", flag].map(Into::into)).unwrap()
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
            let config = parse(&format!("-set=ui_config.content_path={value}"));
            assert_eq!(
                config.ignored_settings,
                ["ui_config.content_path"],
                "{value}"
            );
            assert_eq!(config.http_rules.ui_path, None);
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
        let mut old = parse("-set=http_config.idle_timeout=-1s");
        assert_eq!(old.ignored_settings, ["http_config.idle_timeout"]);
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
