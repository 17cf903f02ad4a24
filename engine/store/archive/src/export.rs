//! Leaves out of an archive the values that would fail Consul's restore.
//!
//! Consul validates registrations again while it restores them, and panics on an error. curia's state can
//! hold values that fail there. Only the value is left out, never its record. These are the values:
//!
//! - service meta with the reserved prefix `consul-`, except `consul-wan-federation` on a mesh gateway;
//! - service meta beyond Consul's limits, and node ids that are not UUIDs;
//! - values of the wrong type in a service's `Proxy` and `Connect`, or in a check's `Definition`.

use std::collections::BTreeMap;

use GoType::{Bool, Int, List, Map, Struct, Text, Uint};
use curia_collections::Collect;
use curia_fsm::catalog::{META_PAIRS_MAX, check_meta};
use curia_state::locality;
use curia_state::records::{JsonText, Service};
use serde_json::Value;
use wire::Uuid;

use super::shapes;

/// A node's id if it is a UUID, otherwise none.
pub(super) fn node_id(id: &str) -> String {
    Uuid::parse(id).map_or_else(String::new, |_| id.to_owned())
}

/// The pairs of a service's meta that pass Consul's `ValidateServiceMetadata`.
pub(super) fn service_meta(service: &Service) -> BTreeMap<String, String> {
    let is_reserved = |key: &str| {
        key.starts_with("consul-")
            && !(service.kind == "mesh-gateway" && key == "consul-wan-federation")
    };
    let mut meta = service.meta.clone();
    meta.retain(|key, _| !is_reserved(key) && !locality::is_key(key));
    // Registrations are validated, but restored services are not.
    if check_meta("Service", &meta).is_ok() {
        return meta;
    }
    let is_valid = |pair: &(String, String)| {
        check_meta("Service", &[pair.clone()].into_iter().collect_map()).is_ok()
    };
    meta.into_iter()
        .filter(is_valid)
        .take(META_PAIRS_MAX)
        .collect_map()
}

/// The type that Consul decodes a value into.
pub(super) enum GoType {
    Bool,
    Int,
    Uint,
    Text,
    List(&'static GoType),
    Map(&'static GoType),
    /// Fields that are not listed may hold anything.
    Struct(&'static [(&'static str, GoType)]),
}

impl GoType {
    /// Stored JSON as Go's structure, without the values of another type.
    pub(super) fn of(&self, text: &JsonText) -> Value {
        let stored = shapes::to_go(text);
        let mut kept = stored.clone();
        if !self.retain(&mut kept) {
            return Value::Null;
        }
        if kept == stored {
            return stored;
        }
        // A restore drops the structures that became empty, and the next archive must equal this one.
        shapes::from_go(kept).map_or(Value::Null, |text| shapes::to_go(&text))
    }

    /// Removes the parts of another type. False if the value itself has another type.
    fn retain(&self, value: &mut Value) -> bool {
        match (self, value) {
            (_, Value::Null) | (Bool, Value::Bool(_)) | (Text, Value::String(_)) => {}
            (Int, Value::Number(number)) => return number.is_i64(),
            (Uint, Value::Number(number)) => return number.is_u64(),
            (List(of), Value::Array(items)) => items.retain_mut(|item| of.retain(item)),
            (Map(of), Value::Object(pairs)) => pairs.retain(|_, value| of.retain(value)),
            (Struct(known), Value::Object(fields)) => fields.retain(|name, value| {
                let field = known.iter().find(|(known, _)| known == name);
                field.is_none_or(|(_, of)| of.retain(value))
            }),
            _ => return false,
        }
        true
    }
}

// The tables list the fields whose types `service_fields` does not fully check at registration.

const TEXTS: GoType = List(&Text);

/// Consul: `structs.HealthCheckDefinition`.
pub(super) const DEFINITION: GoType = Struct(&[("OutputMaxSize", Uint), ("SessionName", Text)]);

/// Consul: `structs.ConnectProxyConfig`.
pub(super) const PROXY: GoType = Struct(&[
    ("AccessLogs", ACCESS_LOGS),
    ("EnvoyExtensions", List(&ENVOY_EXTENSION)),
    ("MutualTLSMode", Text),
    (
        "TransparentProxy",
        Struct(&[("DialedDirectly", Bool), ("OutboundListenerPort", Int)]),
    ),
    ("Upstreams", List(&Struct(&[("CentrallyConfigured", Bool)]))),
]);

const ACCESS_LOGS: GoType = Struct(&[
    ("DisableListenerLogs", Bool),
    ("Enabled", Bool),
    ("JSONFormat", Text),
    ("Path", Text),
    ("TextFormat", Text),
    ("Type", Text),
]);

const ENVOY_EXTENSION: GoType = Struct(&[
    ("Arguments", Struct(&[])),
    ("ConsulVersion", Text),
    ("EnvoyVersion", Text),
    ("Name", Text),
    ("Required", Bool),
]);

/// Consul: `structs.ServiceConnect`.
pub(super) const CONNECT: GoType = Struct(&[
    (
        "PeerMeta",
        Struct(&[("Protocol", Text), ("SNI", TEXTS), ("SpiffeID", TEXTS)]),
    ),
    ("SidecarService", SIDECAR),
]);

/// Consul: `structs.ServiceDefinition`.
const SIDECAR: GoType = Struct(&[
    ("Address", Text),
    ("Check", Struct(&[])),
    ("Checks", List(&Struct(&[]))),
    ("EnableTagOverride", Bool),
    ("ID", Text),
    ("Kind", Text),
    ("Meta", Map(&Text)),
    ("Name", Text),
    ("Port", Int),
    ("Proxy", PROXY),
    ("SocketPath", Text),
    ("Tags", TEXTS),
    ("Token", Text),
    ("Weights", Struct(&[("Passing", Int), ("Warning", Int)])),
]);
