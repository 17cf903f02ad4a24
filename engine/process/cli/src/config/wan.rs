//! Validates the keys for federation with other datacenters.

use curia_collections::ColdSort;
use curia_config::wan::WanOptions;

use super::{
    addresses::addresses_to_join,
    definitions::Findings,
    layer::{Layer, Sourced},
};

/// Reads the options. An address without a port gets `server_port`, as in `retry_join`.
pub(super) fn wan(layer: &Layer, server_port: u16, out: &mut Findings) -> WanOptions {
    let mut wan: WanOptions = out.read(layer);
    if let Some(Sourced { value, origin }) = layer.number("ports.serf_wan") {
        wan.enabled = value >= 0;
        wan.port = u16::try_from(value)
            .ok()
            .filter(|port| ![0, server_port].contains(port));
        if value > u16::MAX.into() {
            out.error(format!("{origin}: {value} is not a port"));
        }
    }
    if server_port == 0 {
        (wan.enabled, wan.port) = (false, None);
    }
    let given = layer.texts("retry_join_wan").iter();
    for given in given.filter(|given| !given.value.trim().is_empty()) {
        match addresses_to_join([given], server_port) {
            _ if !wan.enabled => out.error(format!(
                "{}: cannot be used while ports.serf_wan or ports.server is -1: remove one of them",
                given.origin
            )),
            Ok(addresses) => wan.retry_join.extend(addresses),
            Err(error) => out.errors.push(error),
        }
    }
    wan.retry_join.cold_sort();
    wan.retry_join.dedup();
    if let Some(Sourced {
        value: false,
        origin,
    }) = layer.flag("acl.enable_token_replication")
    {
        out.warnings.push(format!(
            "{origin}: false has no effect: a secondary datacenter always replicates global tokens"
        ));
    }
    wan
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn errors(file: Value) -> Vec<super::super::ConfigError> {
        let mut layer = Layer::default();
        layer.set_all(file, &|key| key.to_owned());
        let mut out = Findings::default();
        wan(&layer, 8300, &mut out);
        [layer.errors, out.errors].concat()
    }

    #[test]
    fn unusable_values_are_errors() {
        let found = errors(json!({
            "retry_join_wan": ["a b", "10.0.0.1", "b:8302"],
            "start_join_wan": 7,
            "retry_interval_wan": "soon",
            "reconnect_timeout_wan": "1s",
            "ports": {"serf_wan": 70000},
        }));
        assert_eq!(found.len(), 5, "{found:?}");
        let found = errors(json!({"retry_join_wan": ["a"], "ports": {"serf_wan": -1}}));
        assert_eq!(found.len(), 1, "{found:?}");
    }
}
