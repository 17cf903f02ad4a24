//! Validates the keys for federation with other datacenters.
//!
//! An unusable value is a warning, not an error: release 0.1 starts with any value of these keys.

use std::time::Duration;

use curia_config::wan::WanOptions;

use super::{
    addresses::addresses_to_join,
    layer::{Layer, Sourced},
    warnings::Warnings,
};

/// Shortest `reconnect_timeout_wan`. A shorter one would forget servers during their restart.
const RECONNECT_TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// Reads the options. An address without a port gets `server_port`, as in `retry_join`.
pub(super) fn wan(layer: &Layer, server_port: u16, warnings: &mut Warnings) -> WanOptions {
    let mut wan = WanOptions::default();
    if let Some(Sourced { value, origin }) = layer.number("ports.serf_wan") {
        wan.enabled = value >= 0;
        wan.port = u16::try_from(value)
            .ok()
            .filter(|port| ![0, server_port].contains(port));
        if value > u16::MAX.into() {
            warnings.ignore(
                &origin,
                format!("{origin}: {value} is not a port: the value is ignored"),
            );
        }
    }
    if server_port == 0 {
        (wan.enabled, wan.port) = (false, None);
    }
    let given = layer.texts("retry_join_wan").iter();
    for given in given.filter(|given| !given.value.trim().is_empty()) {
        match addresses_to_join([given], server_port) {
            _ if !wan.enabled => warnings.ignore(
                &given.origin,
                format!(
                    "{}: is ignored, because ports.serf_wan or ports.server is -1",
                    given.origin
                ),
            ),
            Ok(addresses) => wan.retry_join.extend(addresses),
            Err(error) => warnings.ignore(&given.origin, format!("{error}; the value is ignored")),
        }
    }
    wan.retry_join.sort();
    wan.retry_join.dedup();
    let mut duration = |key, least: Duration, default: Duration| match layer.number(key) {
        Some(given) if given.value >= least.as_nanos() as i64 => {
            Duration::from_nanos(given.value as u64)
        }
        Some(Sourced { value, origin }) if value != 0 => {
            warnings.ignore(
                &origin,
                format!("{origin}: too short: it must be at least {least:?}; using {default:?}"),
            );
            default
        }
        _ => default,
    };
    let least = Duration::from_millis(1);
    wan.retry_interval = duration("retry_interval_wan", least, wan.retry_interval);
    let least = RECONNECT_TIMEOUT_MIN;
    wan.reconnect_timeout = duration("reconnect_timeout_wan", least, wan.reconnect_timeout);
    if let Some(Sourced {
        value: false,
        origin,
    }) = layer.flag("acl.enable_token_replication")
    {
        warnings.push(format!(
            "{origin}: false has no effect: a secondary datacenter always replicates global tokens"
        ));
    }
    wan
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(file: Value) -> (WanOptions, Vec<String>) {
        let mut layer = Layer::default();
        layer.set_all(file, &|key| key.to_owned());
        assert!(layer.errors.is_empty(), "{:?}", layer.errors);
        let mut warnings = layer.warnings.clone();
        (wan(&layer, 8300, &mut warnings), warnings.texts)
    }

    #[test]
    fn unusable_values_are_warnings() {
        let (options, warnings) = read(json!({
            "retry_join_wan": ["a b", "10.0.0.1", "b:8302"],
            "start_join_wan": 7,
            "retry_interval_wan": "soon",
            "reconnect_timeout_wan": "1s",
            "ports": {"serf_wan": 70000},
        }));
        let retry_join = vec!["10.0.0.1:8300".to_owned(), "b:8302".to_owned()];
        assert_eq!(
            options,
            WanOptions {
                retry_join,
                ..WanOptions::default()
            }
        );
        assert!(warnings.len() >= 5, "{warnings:?}");
        let (options, warnings) = read(json!({"retry_join_wan": ["a"], "ports": {"serf_wan": -1}}));
        assert!(!options.enabled && options.retry_join.is_empty() && warnings.len() == 1);
    }
}
