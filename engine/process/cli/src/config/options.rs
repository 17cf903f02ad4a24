//! Validates `acl`, `telemetry`, `http_config`, and the check output and log file settings.

use std::{path::PathBuf, time::Duration};

use curia_cluster::identity::IDENTITY_FILE;
use curia_config::{
    AgentConfig, DataDir,
    acl::{AclOptions, MODE_FILE},
    http_rules::{HttpRules, Network},
    options::{LogFileOptions, OutputOptions, TelemetryOptions},
};
use curia_registry::local::OUTPUT_BYTES_MAX;
use http::{HeaderName, HeaderValue};

use super::{
    ConfigError,
    check::{duration, err, range},
    definitions::Findings,
    layer::{Layer, Sourced},
    scripts::script_checks,
};

/// Headers that belong to the connection: set by hand they would break it.
const HEADERS_RESERVED: [&str; 5] = [
    "connection",
    "content-length",
    "keep-alive",
    "transfer-encoding",
    "upgrade",
];

pub(super) fn acl(layer: &Layer, out: &mut Findings) -> AclOptions {
    // As in Consul: the old key switches access control on, unless the new one says no.
    let enabled = match layer.flag("acl.enabled") {
        Some(enabled) => enabled.value,
        None => layer.text("acl_datacenter").is_some(),
    };
    let is_unstated = !enabled && layer.flag("acl.enabled").is_none();
    if let Some(Sourced {
        value: "deny",
        origin,
    }) = layer.text("acl.default_policy")
        && is_unstated
    {
        out.error(format!(
            "{origin}: denies nothing, because acl.enabled is not set: set that to true, or to false for no ACLs"
        ));
    }
    AclOptions {
        enabled,
        tokens: out.read(layer),
        ..out.read(layer)
    }
}

/// Refuses the default policy on a data directory of release 0.9, where it was `allow`.
pub(super) fn check_default_policy(layer: &Layer, config: &AgentConfig) -> Result<(), ConfigError> {
    let DataDir::At(dir) = &config.data_dir else {
        return Ok(());
    };
    let is_unstated = config.acl.enabled && layer.text("acl.default_policy").is_none();
    if is_unstated && dir.join(IDENTITY_FILE).exists() && !dir.join(MODE_FILE).exists() {
        return err(format!(
            "acl.default_policy is not set, and its default is now \"deny\", but {} was last used by release 0.9 or \
             earlier, whose default was \"allow\"; set acl.default_policy = \"allow\" to keep that, or \"deny\"",
            dir.display()
        ));
    }
    Ok(())
}

pub(super) fn outputs(layer: &Layer, out: &mut Findings) -> OutputOptions {
    let given = layer.number("check_output_max_size");
    if let Some(Sourced { value, origin }) = &given
        && *value > OUTPUT_BYTES_MAX as i64
    {
        out.warnings.push(format!(
            "{origin}: {value} exceeds the maximum: using {OUTPUT_BYTES_MAX}"
        ));
    }
    let bytes_max = out.or(range(given, 1, i64::MAX), None);
    OutputOptions {
        bytes_max: bytes_max.map(|bytes| OUTPUT_BYTES_MAX.min(bytes as usize)),
        scripts: script_checks(layer),
        ..out.read(layer)
    }
}

/// Name of the log's file where only a folder is given; Consul's.
const LOG_FILE: &str = "consul.log";

pub(super) fn log_file(layer: &Layer, out: &mut Findings) -> Option<LogFileOptions> {
    let path = layer.nonempty_text("log_file")?.value;
    // As in Consul: 0 is a day.
    let age = layer.number("log_rotate_duration");
    let age_max = duration(
        age.filter(|age| age.value != 0),
        Duration::from_secs(86_400),
        Duration::from_nanos(1),
    );
    let bytes = layer.number("log_rotate_bytes").map(|bytes| bytes.value);
    let older = layer.number("log_rotate_max_files");
    Some(LogFileOptions {
        path: match path.ends_with('/') {
            true => PathBuf::from(path).join(LOG_FILE),
            false => PathBuf::from(path),
        },
        bytes_max: bytes.filter(|bytes| *bytes > 0).map(|bytes| bytes as u64),
        age_max: out.or(age_max, Duration::MAX),
        // Of 0 all are kept, and of a negative number none.
        older_max: match older.map_or(0, |older| older.value) {
            0 => None,
            older => Some(older.max(0) as usize),
        },
    })
}

pub(super) fn telemetry(layer: &Layer, out: &mut Findings) -> TelemetryOptions {
    let declared = out.read(layer);
    let mut prefix_filter = Vec::new();
    for Sourced { value, origin } in layer.texts("telemetry.prefix_filter") {
        match value.split_at_checked(1) {
            Some(("+", prefix)) if !prefix.is_empty() => prefix_filter.push((prefix.into(), true)),
            Some(("-", prefix)) if !prefix.is_empty() => prefix_filter.push((prefix.into(), false)),
            // As to Consul, no reason not to start.
            _ => out.warnings.ignore(origin, format!(
                "{origin}: Filter rule must begin with either '+' or '-', and name a prefix: {value:?} \
                 has no effect"
            )),
        }
    }
    TelemetryOptions {
        prefix_filter,
        sinks: super::sinks::statsd(layer, out),
        ..declared
    }
}

fn ui_enabled(layer: &Layer, out: &mut Findings) -> bool {
    match layer.flag("ui_config.enabled") {
        Some(Sourced {
            value: false,
            origin,
        }) if layer.dev => {
            out.warnings.push(format!(
                "{origin}: has no effect with -dev, which always serves the dashboard"
            ));
            true
        }
        Some(enabled) => enabled.value,
        None => layer.dev,
    }
}

pub(super) fn http_rules(layer: &Layer, out: &mut Findings) -> HttpRules {
    let declared = out.read(layer);
    let mut rules = HttpRules {
        ui: ui_enabled(layer, out),
        header_bytes_max: super::http_options::header_bytes_max(layer, out),
        allowed_hosts: super::http_options::allowed_hosts(layer, out),
        own_names: super::http_options::own_names(layer),
        ..declared
    };
    for (name, Sourced { value, origin }) in layer.map("http_config.response_headers") {
        let header = HeaderName::from_bytes(name.as_bytes());
        match (header, HeaderValue::from_bytes(value.as_bytes())) {
            (Ok(name), _) if HEADERS_RESERVED.contains(&name.as_str()) => out.error(format!(
                "{origin}: this header belongs to the connection and cannot be set"
            )),
            (Ok(name), Ok(value)) => rules.response_headers.push((name, value)),
            (Err(_), _) => out.error(format!("{origin}: {name:?} is not a valid header name")),
            (_, Err(_)) => out.error(format!("{origin}: {value:?} is not a valid header value")),
        }
    }
    for Sourced { value, origin } in layer.texts("http_config.block_endpoints") {
        match value.starts_with('/') {
            true => rules.block_endpoints.push(value.clone()),
            false => out.error(format!(
                "{origin}: {value:?} is not a path prefix: give one such as /v1/agent/"
            )),
        }
    }
    for Sourced { value, origin } in layer.texts("http_config.allow_write_http_from") {
        match Network::parse(value) {
            Some(network) => rules.allow_write_http_from.push(network),
            None => out.error(format!(
                "{origin}: {value:?} is not a network: give one such as 10.0.0.0/8"
            )),
        }
    }
    rules
}

#[cfg(test)]
mod tests {
    use curia_config::{
        AutopilotOptions,
        acl::{AclTokens, DefaultPolicy, DownPolicy},
    };
    use serde_json::{Value, json};

    use super::*;

    fn with<T>(file: Value, read: impl Fn(&Layer, &mut Findings) -> T) -> (T, Vec<String>) {
        let mut layer = Layer::default();
        layer.set_all(file, &|key| key.to_string());
        let mut out = Findings::default();
        let read = read(&layer, &mut out);
        let errors = layer.errors.into_iter().chain(out.errors);
        (read, errors.map(|error| error.0).collect())
    }

    #[test]
    fn acl_by_new_names_and_old_ones_alike() {
        let new = json!({"acl": {
            "enabled": true, "default_policy": "deny", "down_policy": "async-cache",
            "token_ttl": "1m", "enable_key_list_policy": true,
            "tokens": {"initial_management": "m", "agent": "a", "agent_recovery": "r", "default": "d", "replication": "p"},
        }});
        let old = json!({
            "acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_down_policy": "async-cache",
            "acl_ttl": "1m", "acl_enable_key_list_policy": true,
            "acl_master_token": "m", "acl_agent_token": "a", "acl_agent_master_token": "r",
            "acl_token": "d", "acl_replication_token": "p",
        });
        let middle = json!({"acl": {
            "enabled": true, "default_policy": "deny", "down_policy": "async-cache",
            "token_ttl": "1m", "enable_key_list_policy": true,
            "tokens": {"master": "m", "agent": "a", "agent_master": "r", "default": "d", "replication": "p"},
        }});
        let (read, errors) = with(new, acl);
        assert!(errors.is_empty(), "{errors:?}");
        assert_eq!(with(old, acl), (read.clone(), vec![]));
        assert_eq!(with(middle, acl), (read.clone(), vec![]));
        assert!(read.enabled);
        assert_eq!(read.default_policy, DefaultPolicy::Deny);
        assert_eq!(read.down_policy, DownPolicy::AsyncCache);
        assert_eq!(read.token_ttl, Duration::from_secs(60));
        assert_eq!(read.tokens.agent_recovery.as_ref().unwrap().expose(), "r");
        assert!(!format!("{read:?}").contains("\"m\""), "a token is printed");
    }

    #[test]
    fn acl_is_off_unless_asked_for() {
        assert_eq!(with(json!({}), acl).0, AclOptions::default());
        let off = json!({"acl": {"enabled": false}, "acl_datacenter": "dc1"});
        assert!(!with(off, acl).0.enabled);
        let empty = json!({"acl": {"tokens": {"agent": ""}}});
        assert_eq!(with(empty, acl).0.tokens, AclTokens::default());
    }

    #[test]
    fn a_denying_policy_needs_a_word_on_enabled() {
        let errors = |block| with(json!({ "acl": block }), acl).1;
        assert!(errors(json!({"default_policy": "deny"}))[0].contains("denies nothing"));
        assert!(errors(json!({"default_policy": "deny", "enabled": false})).is_empty());
        assert!(errors(json!({"default_policy": "allow"})).is_empty());
    }

    /// Consul 1.8.7 starts with all of these settings.
    #[test]
    fn options_that_consul_tolerates_do_not_prevent_the_start() {
        let acls = json!({"acl": {"enabled": true, "default_policy": "", "down_policy": ""}});
        let (read, errors) = with(acls, acl);
        assert!(errors.is_empty(), "{errors:?}");
        assert_eq!(read.default_policy, DefaultPolicy::Deny);
        assert_eq!(read.down_policy, DownPolicy::default());
        let filters = json!({"telemetry": {"prefix_filter": ["", "consul", "-a", "+"]}});
        let reported =
            |layer: &Layer, out: &mut Findings| (telemetry(layer, out), out.warnings.len());
        let ((read, warnings), errors) = with(filters, reported);
        assert!(errors.is_empty(), "{errors:?}");
        assert_eq!(
            (read.prefix_filter, warnings),
            (vec![("a".into(), false)], 3)
        );
    }

    #[test]
    fn mistakes_in_options_are_named() {
        let all = |layer: &Layer, out: &mut Findings| {
            acl(layer, out);
            out.read::<AutopilotOptions>(layer);
            telemetry(layer, out);
            http_rules(layer, out);
        };
        let (_, errors) = with(
            json!({
                "acl": {"default_policy": "maybe", "down_policy": "x", "token_ttl": "-1s"},
                "autopilot": {"min_quorum": -1},
                "http_config": {
                    "response_headers": {"a b": "c", "Connection": "close", "X": "a\nb"},
                    "block_endpoints": ["v1"],
                    "allow_write_http_from": ["10.0.0.1"],
                },
            }),
            all,
        );
        assert_eq!(
            errors,
            [
                "acl.default_policy: \"maybe\" is not known: use allow or deny",
                "acl.down_policy: \"x\" is not known: use allow, deny, extend-cache or async-cache",
                "acl.token_ttl: too short: it must be at least 0s",
                "autopilot.min_quorum: -1 is not between 0 and 4294967295",
                "http_config.response_headers.Connection: this header belongs to the connection and cannot be set",
                "http_config.response_headers.X: \"a\\nb\" is not a valid header value",
                "http_config.response_headers.a b: \"a b\" is not a valid header name",
                "http_config.block_endpoints: \"v1\" is not a path prefix: give one such as /v1/agent/",
                "http_config.allow_write_http_from: \"10.0.0.1\" is not a network: give one such as 10.0.0.0/8",
            ]
        );
    }
}
