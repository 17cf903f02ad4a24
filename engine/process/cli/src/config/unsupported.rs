//! Decides whether a key of Consul that curia lacks asks for something that this agent would miss.

use curia_config::{
    AgentConfig,
    keys::{Kind, Missing, find},
};
use serde_json::Value;

use super::{
    layer::{Layer, Sourced, off},
    warnings::Warnings,
};

/// Warns of each such key, and marks those that matter for `curia status`.
pub(super) fn examine(layer: &Layer, config: &AgentConfig, warnings: &mut Warnings) {
    for (key, Sourced { value, origin }) in &layer.unsupported {
        let text = format!("{origin}: has no effect on a curia agent");
        match find(key) {
            Some((_, Kind::Unsupported(missing))) if matters(missing, value, layer, config) => {
                warnings.ignore(key, text + remedy(missing));
            }
            _ => warnings.push(text),
        }
    }
}

fn matters(missing: Missing, value: &Value, layer: &Layer, config: &AgentConfig) -> bool {
    // A flag of the command line arrives as text.
    let is_false = *value == false || value == "false";
    match missing {
        // These keys ask for their feature with `false`.
        Missing::HostNodeId => is_false && config.node_id.is_none(),
        Missing::RemoteExec => is_false,
        _ if off(value) => false,
        Missing::AddressFilter => config.has_open_server_port(),
        Missing::CheckServerName => layer.is_on("enable_agent_tls_for_checks"),
        Missing::RateLimit => value.as_f64().is_none_or(|rate| rate > 0.0),
        Missing::Partitions => value != "default",
        Missing::MeshGateways => !config.is_client,
        Missing::AddressTranslation
        | Missing::HostMetrics
        | Missing::ManagedService
        | Missing::MetricsSink
        | Missing::Namespaces
        | Missing::OwnDashboard
        | Missing::Segments
        | Missing::UnprintablePaths => true,
    }
}

fn remedy(missing: Missing) -> &'static str {
    match missing {
        Missing::AddressFilter => {
            ", so any host that reaches the server port can join: give all agents a cluster key"
        }
        Missing::RateLimit => ": replace it by limits.request_limits on the servers",
        Missing::Partitions => {
            ", so this node shares its catalog and keys with all others: use a separate cluster, and remove the key"
        }
        Missing::MeshGateways => ": replace it by retry_join_wan",
        Missing::AddressTranslation => {
            ": register addresses that other datacenters can reach, and remove the key"
        }
        Missing::CheckServerName => ": set tls_server_name in each check, and remove the key",
        Missing::HostMetrics => ": monitor the machine with another tool, and remove the key",
        Missing::HostNodeId => {
            ", so a new data directory gets a new node ID: set node_id, or remove the key"
        }
        Missing::ManagedService => {
            ": set acl.tokens.initial_management, create other tokens with `curia acl token create`, and remove the key"
        }
        Missing::Namespaces => {
            ", so the label before the domain always names a datacenter: remove the key"
        }
        Missing::OwnDashboard => {
            ": serve those files with a web server, or replace the key by ui_config.enabled"
        }
        Missing::RemoteExec => ", so `consul exec` runs nothing here: remove the key",
        Missing::Segments => {
            ", so every node is in the default segment: select nodes by node_meta, and remove the key"
        }
        Missing::UnprintablePaths => ": add ?unprintable to such requests, and remove the key",
        Missing::MetricsSink => "",
    }
}

#[cfg(test)]
mod tests {
    use curia_config::keys::KEYS;

    use super::*;

    /// The settings that `curia status` reports at a server with this key.
    fn reported(key: &str, value: &str) -> Vec<String> {
        let line = ["curia", "agent", "-dev", &format!("-set={key}={value}")];
        crate::parse_agent(line.map(Into::into))
            .unwrap()
            .ignored_settings
    }

    #[test]
    fn each_key_without_effect_is_reported_unless_it_is_harmless() {
        for (key, kind) in KEYS.iter() {
            match kind {
                Kind::Ignored => assert_eq!(reported(key, "7"), [""; 0], "{key}"),
                Kind::Unsupported(Missing::HostNodeId | Missing::RemoteExec) => {
                    assert_eq!(reported(key, "false"), [*key]);
                    assert_eq!(reported(key, "true"), [""; 0], "{key}");
                }
                Kind::Unsupported(Missing::CheckServerName) => {
                    assert_eq!(reported(key, "a"), [""; 0], "{key}");
                }
                Kind::Unsupported(_) => {
                    assert_eq!(reported(key, "7"), [*key]);
                    assert_eq!(reported(key, "false"), [""; 0], "{key}");
                }
                _ => {}
            }
        }
    }
}
