//! Catalog records: nodes, services and checks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wire::Index;

use super::{JsonText, Record};
use crate::{
    canonical::Canonical,
    canonical_struct,
    index::Key,
    memory::{list_bytes, map_bytes},
    prefetch::prefetch,
};

/// A node of the catalog, usually a machine. Consul: `structs.Node`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct Node {
    /// UUID as text; empty for nodes that were registered without one.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name; case-insensitive, but displayed as registered.
    pub node: String,
    /// IP address or host name.
    pub address: String,
    /// Datacenter.
    pub datacenter: String,
    /// Further addresses by tag (`lan`, `wan`, …).
    pub tagged_addresses: BTreeMap<String, String>,
    /// Metadata set by the operator.
    pub meta: BTreeMap<String, String>,
    /// Index of the command that created the record.
    pub create_index: u64,
    /// Index of the last command that changed the record.
    pub modify_index: u64,
}

impl Record for Node {
    fn primary_key(&self, key: &mut Key) {
        key.lower(&self.node);
    }
    fn modify_index(&self) -> Index {
        Index(self.modify_index)
    }
    fn collections_bytes(&self) -> usize {
        map_bytes(&self.tagged_addresses) + map_bytes(&self.meta)
    }
}

/// Address and port of a service under one tag. Consul: `structs.ServiceAddress`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct ServiceAddress {
    /// IP address or host name.
    pub address: String,
    /// Port, 0 for none.
    pub port: u64,
}

canonical_struct!(ServiceAddress {
    address: "Address",
    port: "Port",
});

/// How a service's instance is weighted in DNS by its health. Consul: `structs.Weights`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct Weights {
    /// Weight while all checks are passing.
    pub passing: u64,
    /// Weight while a check is in the warning state.
    pub warning: u64,
}

canonical_struct!(Weights {
    passing: "Passing",
    warning: "Warning",
});

impl Default for Weights {
    fn default() -> Self {
        Self {
            passing: 1,
            warning: 1,
        }
    }
}

/// One instance of a service on a node. Consul: `structs.ServiceNode`, without the node's fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct Service {
    /// Name of the node.
    pub node: String,
    /// Unique on the node.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name of the service.
    pub service: String,
    /// Empty for ordinary services, or `connect-proxy`, `mesh-gateway`, ….
    pub kind: String,
    /// Tags, in the client's order.
    pub tags: Vec<String>,
    /// Address of the service; empty to use the node's.
    pub address: String,
    /// Further addresses by tag.
    pub tagged_addresses: BTreeMap<String, ServiceAddress>,
    /// Metadata set by the operator.
    pub meta: BTreeMap<String, String>,
    /// Port, 0 for none.
    pub port: u64,
    /// Path of a Unix socket, in place of address and port.
    pub socket_path: String,
    /// Weights in DNS.
    pub weights: Weights,
    /// Whether tags changed in the catalog override those of the node's agent.
    pub enable_tag_override: bool,
    /// Consul's `Proxy`, as received.
    pub proxy: JsonText,
    /// Consul's `Connect`, as received.
    pub connect: JsonText,
    /// Index of the command that created the record.
    pub create_index: u64,
    /// Index of the last command that changed the record.
    pub modify_index: u64,
}

canonical_struct!(Service {
    node: "Node",
    id: "ID",
    service: "Service",
    kind: "Kind",
    tags: "Tags",
    address: "Address",
    tagged_addresses: "TaggedAddresses",
    meta: "Meta",
    port: "Port",
    socket_path: "SocketPath",
    weights: "Weights",
    enable_tag_override: "EnableTagOverride",
    proxy: "Proxy",
    connect: "Connect",
    create_index: "CreateIndex",
    modify_index: "ModifyIndex",
});

impl Record for Service {
    fn primary_key(&self, key: &mut Key) {
        key.lower(&self.node).lower(&self.id);
    }
    fn modify_index(&self) -> Index {
        Index(self.modify_index)
    }
    fn collections_bytes(&self) -> usize {
        list_bytes(&self.tags) + map_bytes(&self.tagged_addresses) + map_bytes(&self.meta)
    }
    fn write_canonical(&self, out: &mut Vec<u8>) {
        self.pack(out);
    }
    fn prefetch_fields(&self) {
        for text in [&self.node, &self.id, &self.service, &self.address] {
            prefetch(text.as_ptr(), text.len().min(1));
        }
        prefetch(self.tags.as_ptr().cast(), self.tags.len().min(1));
    }
}

/// The fields of `Proxy` and `Connect` that the connect index needs.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ConnectParts {
    destination_service_name: Option<String>,
    native: Option<bool>,
}

impl Service {
    /// Whether the service is Connect-native, that is, needs no proxy.
    pub fn is_connect_native(&self) -> bool {
        let parts = || serde_json::from_str::<ConnectParts>(self.connect.as_str());
        !self.connect.is_empty() && parts().is_ok_and(|parts| parts.native == Some(true))
    }

    /// The service that this instance represents in the mesh: a proxy's destination, or its own name if it is
    /// Connect-native; otherwise empty.
    pub fn connect_name(&self) -> String {
        let parts = |text: &JsonText| {
            serde_json::from_str::<ConnectParts>(text.as_str()).unwrap_or_default()
        };
        if self.kind == "connect-proxy" {
            return parts(&self.proxy)
                .destination_service_name
                .unwrap_or_default();
        }
        match parts(&self.connect).native {
            Some(true) => self.service.clone(),
            _ => String::new(),
        }
    }
}

/// A health check of a node or service. Consul: `structs.HealthCheck`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct Check {
    /// The node.
    pub node: String,
    /// Unique on the node.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// Human-readable name.
    pub name: String,
    /// `passing`, `warning` or `critical`. A check that no agent runs may have any other.
    pub status: String,
    /// Human-readable notes.
    pub notes: String,
    /// Output of the last run.
    pub output: String,
    /// Id of the checked service; empty for a node check.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// The service's name, copied when the check is registered.
    pub service_name: String,
    /// The service's tags, copied likewise.
    pub service_tags: Vec<String>,
    /// `ttl`, `http`, `tcp`, …; empty where unknown.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Time between runs, as a Go duration string.
    pub interval: String,
    /// Timeout of a run, as a Go duration string.
    pub timeout: String,
    /// Port on which a proxy exposes the check, 0 for none.
    pub exposed_port: u64,
    /// Consul's `Definition`, as received.
    pub definition: JsonText,
    /// Index of the command that created the record.
    pub create_index: u64,
    /// Index of the last command that changed the record.
    pub modify_index: u64,
}

canonical_struct!(Check {
    node: "Node",
    check_id: "CheckID",
    name: "Name",
    status: "Status",
    notes: "Notes",
    output: "Output",
    service_id: "ServiceID",
    service_name: "ServiceName",
    service_tags: "ServiceTags",
    kind: "Type",
    interval: "Interval",
    timeout: "Timeout",
    exposed_port: "ExposedPort",
    definition: "Definition",
    create_index: "CreateIndex",
    modify_index: "ModifyIndex",
});

impl Record for Check {
    fn primary_key(&self, key: &mut Key) {
        key.lower(&self.node).lower(&self.check_id);
    }
    fn modify_index(&self) -> Index {
        Index(self.modify_index)
    }
    fn collections_bytes(&self) -> usize {
        list_bytes(&self.service_tags)
    }
    fn write_canonical(&self, out: &mut Vec<u8>) {
        self.pack(out);
    }
}

/// The check by which the catalog shows whether a server is alive.
pub const SERF_HEALTH: &str = "serfHealth";

/// A server that does not respond for this long is marked critical, ns.
pub const SILENCE_NS_MAX: u64 = 10_000_000_000;

/// The Consul version whose API is implemented. Some clients refuse to work with an older version.
pub const CONSUL_VERSION: &str = "1.21.0";
