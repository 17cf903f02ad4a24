//! Decides whether a key of Consul that curia lacks asks for something that this agent would miss.

use curia_config::AgentConfig;
use serde_json::Value;

use super::{
    keys::{Kind, Missing, find},
    layer::{Layer, Sourced, off},
    warnings::Warnings,
};

/// Warns of each such key, and marks those that matter for `curia status`.
pub(super) fn examine(layer: &Layer, config: &AgentConfig, warnings: &mut Warnings) {
    for (key, Sourced { value, origin }) in &layer.unsupported {
        let text = format!("{origin}: has no effect on a curia agent");
        match find(key) {
            Some((_, Kind::Unsupported(missing))) if matters(missing, value, config) => {
                warnings.ignore(key, text + remedy(missing));
            }
            _ => warnings.push(text),
        }
    }
}

fn matters(missing: Missing, value: &Value, config: &AgentConfig) -> bool {
    !off(value)
        && match missing {
            Missing::AddressFilter => config.has_open_server_port(),
            Missing::RateLimit => value.as_f64().is_none_or(|rate| rate > 0.0),
            Missing::Partitions => value != "default",
            Missing::MeshGateways => !config.is_client,
            Missing::AddressTranslation | Missing::MetricsSink => true,
        }
}

fn remedy(missing: Missing) -> &'static str {
    match missing {
        Missing::AddressFilter => {
            ", so any host that reaches the server port can join: set encrypt, or use TLS with verify_incoming"
        }
        Missing::RateLimit => ": replace it by limits.request_limits on the servers",
        Missing::Partitions => {
            ", so this node shares its catalog and keys with all others: use a separate cluster, and remove the key"
        }
        Missing::MeshGateways => ": replace it by retry_join_wan",
        Missing::AddressTranslation => {
            ": register addresses that other datacenters can reach, and remove the key"
        }
        Missing::MetricsSink => "",
    }
}
