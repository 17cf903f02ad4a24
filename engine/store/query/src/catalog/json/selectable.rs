//! Lets filters read the fields of catalog rows without rendering the rows.
//!
//! Invariant: a filter selects a row exactly if it matches the row's JSON (`tests/filters.rs`).

use curia_state::records::{ServiceAddress, Weights};
use curia_syntax::{
    filter::{Selectable, Selector},
    selectable,
};
use serde_json::Value;

use super::{Addresses, Embedded, ShownCheck, ShownInstance, ShownNode, ShownService};

selectable! { ShownNode<'_>, node:
    "Address" => node.address,
    "Datacenter" => node.datacenter,
    "ID" => node.id,
    "Meta" => node.meta.as_deref(),
    "Node" => node.node,
    "TaggedAddresses" => node.tagged_addresses,
}

selectable! { ShownInstance<'_>, row:
    "Address" => row.address,
    "Datacenter" => row.datacenter,
    "ID" => row.id,
    "Node" => row.node,
    "NodeMeta" => row.node_meta.as_deref(),
    "ServiceAddress" => row.service_address,
    "ServiceConnect" => row.service_connect,
    "ServiceEnableTagOverride" => row.service_enable_tag_override,
    "ServiceID" => row.service_id,
    "ServiceKind" => row.service_kind,
    "ServiceMeta" => row.service_meta,
    "ServiceName" => row.service_name,
    "ServicePort" => row.service_port,
    "ServiceProxy" => row.service_proxy,
    "ServiceSocketPath" => row.service_socket_path,
    "ServiceTaggedAddresses" => Part(row.service_tagged_addresses),
    "ServiceTags" => row.service_tags,
    "ServiceWeights" => Part(&row.service_weights),
    "TaggedAddresses" => row.tagged_addresses,
}

selectable! { ShownService<'_>, service:
    "Address" => service.address,
    "Connect" => service.connect,
    "EnableTagOverride" => service.enable_tag_override,
    "ID" => service.id,
    "Kind" => service.kind,
    "Meta" => service.meta.as_deref(),
    "Port" => service.port,
    "Proxy" => service.proxy,
    "Service" => service.service,
    "SocketPath" => service.socket_path,
    "TaggedAddresses" => Part(service.tagged_addresses),
    "Tags" => service.tags,
    "Weights" => Part(&service.weights),
}

selectable! { ShownCheck<'_>, check:
    "CheckID" => check.check_id,
    "ExposedPort" => check.exposed_port,
    "Interval" => check.interval,
    "Name" => check.name,
    "Node" => check.node,
    "Notes" => check.notes,
    "Output" => check.output,
    "ServiceID" => check.service_id,
    "ServiceName" => check.service_name,
    "ServiceTags" => check.service_tags,
    "Status" => check.status,
    "Timeout" => check.timeout,
    "Type" => check.kind,
}

/// A part of a record whose type belongs to another crate.
struct Part<'s, T>(&'s T);

selectable! { Part<'_, Weights>, weights:
    "Passing" => weights.0.passing,
    "Warning" => weights.0.warning,
}

selectable! { Part<'_, ServiceAddress>, address:
    "Address" => address.0.address,
    "Port" => address.0.port,
}

impl Selectable for Part<'_, Addresses> {
    fn holds(&self, selector: Selector<'_>) -> bool {
        selector.map(self.0.is_empty(), |tag| self.0.get(tag).map(Part))
    }
}

impl Selectable for Embedded<'_> {
    fn holds(&self, selector: Selector<'_>) -> bool {
        // The defaults consist of zero values.
        let stored = Some(self.0.as_str()).filter(|text| !text.is_empty());
        let value = stored.and_then(|text| serde_json::from_str::<Value>(text).ok());
        value.holds(selector)
    }
}
