//! Writes nodes, services and checks as Consul's JSON.
//!
//! Fields are in Consul's order, since tools compare the output. Lists are `null` only in transaction
//! results; empty maps of nodes and services are `null` (a nil map in Go). `Proxy` and `Connect` are
//! what the client sent, or Consul's empty form. There is one deviation: a service without a port has
//! `"Port":0`, where Consul omits the field and breaks strict clients.

mod selectable;

use std::{borrow::Cow, collections::BTreeMap, sync::LazyLock};

use curia_state::{
    RecordRow, locality,
    locality::Locality,
    records::{Check, JsonText, Node, Service, ServiceAddress, Weights},
};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

type Pairs = BTreeMap<String, String>;
type Addresses = BTreeMap<String, ServiceAddress>;
type Constant = LazyLock<&'static RawValue>;

/// `Proxy` of a service that is none, as Consul writes it.
static NO_PROXY: Constant = LazyLock::new(|| raw(r#"{"Mode":"","MeshGateway":{},"Expose":{}}"#));
/// An object without fields.
static NOTHING: Constant = LazyLock::new(|| raw("{}"));

fn raw(json: &'static str) -> &'static RawValue {
    serde_json::from_str(json).expect("it is JSON")
}

fn or_null(pairs: &Pairs) -> Option<&Pairs> {
    Some(pairs).filter(|pairs| !pairs.is_empty())
}

fn meta_or_null(meta: &Pairs) -> Option<Cow<'_, Pairs>> {
    Some(locality::without(meta)).filter(|meta| !meta.is_empty())
}

/// Tags in the result of a transaction.
fn tags_or_null(tags: &[String]) -> Option<&[String]> {
    Some(tags).filter(|tags| !tags.is_empty())
}

/// A field that is stored as JSON text, and the value that is shown if it is empty.
#[derive(Clone, Copy)]
struct Embedded<'s>(&'s JsonText, &'static Constant);

impl Serialize for Embedded<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(text, default) = *self;
        let stored = (!text.is_empty()).then(|| text.raw()).flatten();
        stored.unwrap_or(**default).serialize(serializer)
    }
}

/// A node.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ShownNode<'s> {
    #[serde(rename = "ID")]
    id: &'s str,
    node: &'s str,
    address: &'s str,
    datacenter: &'s str,
    tagged_addresses: Option<&'s Pairs>,
    meta: Option<Cow<'s, Pairs>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    locality: Option<Locality>,
    create_index: u64,
    modify_index: u64,
}

impl<'s> ShownNode<'s> {
    pub(crate) fn new(node: &'s Node) -> Self {
        Self {
            id: &node.id,
            node: &node.node,
            address: &node.address,
            datacenter: &node.datacenter,
            tagged_addresses: or_null(&node.tagged_addresses),
            meta: meta_or_null(&node.meta),
            locality: locality::of(&node.meta),
            create_index: node.create_index,
            modify_index: node.modify_index,
        }
    }
}

/// An instance of a service together with its node: a row of `/v1/catalog/service/<name>`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ShownInstance<'s> {
    #[serde(rename = "ID")]
    id: &'s str,
    node: &'s str,
    address: &'s str,
    datacenter: &'s str,
    tagged_addresses: Option<&'s Pairs>,
    node_meta: Option<Cow<'s, Pairs>>,
    service_kind: &'s str,
    #[serde(rename = "ServiceID")]
    service_id: &'s str,
    service_name: &'s str,
    service_tags: &'s [String],
    service_address: &'s str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    service_tagged_addresses: &'s Addresses,
    service_weights: Weights,
    service_meta: Cow<'s, Pairs>,
    service_port: u64,
    service_socket_path: &'s str,
    service_enable_tag_override: bool,
    service_proxy: Embedded<'s>,
    service_connect: Embedded<'s>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_locality: Option<Locality>,
    create_index: u64,
    modify_index: u64,
}

impl<'s> ShownInstance<'s> {
    pub(super) fn new(node: &'s Node, service: &'s Service) -> Self {
        Self {
            id: &node.id,
            node: &node.node,
            address: &node.address,
            datacenter: &node.datacenter,
            tagged_addresses: or_null(&node.tagged_addresses),
            node_meta: meta_or_null(&node.meta),
            service_kind: &service.kind,
            service_id: &service.id,
            service_name: &service.service,
            service_tags: &service.tags,
            service_address: &service.address,
            service_tagged_addresses: &service.tagged_addresses,
            service_weights: service.weights,
            service_meta: locality::without(&service.meta),
            service_port: service.port,
            service_socket_path: &service.socket_path,
            service_enable_tag_override: service.enable_tag_override,
            service_proxy: Embedded(&service.proxy, &NO_PROXY),
            service_connect: Embedded(&service.connect, &NOTHING),
            service_locality: locality::of(&service.meta),
            create_index: service.create_index,
            modify_index: service.modify_index,
        }
    }
}

/// A service on a node.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ShownService<'s> {
    #[serde(skip_serializing_if = "str::is_empty")]
    kind: &'s str,
    #[serde(rename = "ID")]
    id: &'s str,
    service: &'s str,
    tags: Option<&'s [String]>,
    address: &'s str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    tagged_addresses: &'s Addresses,
    meta: Option<Cow<'s, Pairs>>,
    port: u64,
    #[serde(skip_serializing_if = "str::is_empty")]
    socket_path: &'s str,
    weights: Weights,
    enable_tag_override: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    locality: Option<Locality>,
    proxy: Embedded<'s>,
    connect: Embedded<'s>,
    /// Of clusters that share services; empty here.
    peer_name: &'static str,
    create_index: u64,
    modify_index: u64,
}

impl<'s> ShownService<'s> {
    pub(crate) fn new(service: &'s Service) -> Self {
        Self {
            kind: &service.kind,
            id: &service.id,
            service: &service.service,
            tags: Some(&service.tags),
            address: &service.address,
            tagged_addresses: &service.tagged_addresses,
            meta: meta_or_null(&service.meta),
            port: service.port,
            socket_path: &service.socket_path,
            weights: service.weights,
            enable_tag_override: service.enable_tag_override,
            locality: locality::of(&service.meta),
            proxy: Embedded(&service.proxy, &NO_PROXY),
            connect: Embedded(&service.connect, &NOTHING),
            peer_name: "",
            create_index: service.create_index,
            modify_index: service.modify_index,
        }
    }

    /// As the result of a transaction shows it.
    pub(crate) fn in_txn(service: &'s Service) -> Self {
        Self {
            tags: tags_or_null(&service.tags),
            ..Self::new(service)
        }
    }
}

/// A check.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ShownCheck<'s> {
    node: &'s str,
    #[serde(rename = "CheckID")]
    check_id: &'s str,
    name: &'s str,
    status: &'s str,
    notes: &'s str,
    output: &'s str,
    #[serde(rename = "ServiceID")]
    service_id: &'s str,
    service_name: &'s str,
    service_tags: Option<&'s [String]>,
    #[serde(rename = "Type")]
    kind: &'s str,
    interval: &'s str,
    timeout: &'s str,
    exposed_port: u64,
    definition: Embedded<'s>,
    create_index: u64,
    modify_index: u64,
}

impl<'s> ShownCheck<'s> {
    pub(crate) fn new(check: &'s Check) -> Self {
        Self {
            node: &check.node,
            check_id: &check.check_id,
            name: &check.name,
            status: &check.status,
            notes: &check.notes,
            output: &check.output,
            service_id: &check.service_id,
            service_name: &check.service_name,
            service_tags: Some(&check.service_tags),
            kind: &check.kind,
            interval: &check.interval,
            timeout: &check.timeout,
            exposed_port: check.exposed_port,
            definition: Embedded(&check.definition, &NOTHING),
            create_index: check.create_index,
            modify_index: check.modify_index,
        }
    }

    /// As the result of a transaction shows it.
    pub(crate) fn in_txn(check: &'s Check) -> Self {
        Self {
            service_tags: tags_or_null(&check.service_tags),
            ..Self::new(check)
        }
    }
}

/// An instance of a service with its health: a row of `/v1/health/service/<name>`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ShownHealth<'s> {
    node: ShownNode<'s>,
    service: ShownService<'s>,
    checks: Vec<ShownCheck<'s>>,
}

impl<'s> ShownHealth<'s> {
    pub(super) fn new(
        node: &'s Node,
        service: &'s Service,
        checks: &'s [RecordRow<Check>],
    ) -> Self {
        Self {
            node: ShownNode::new(node),
            service: ShownService::new(service),
            checks: checks.iter().map(|check| ShownCheck::new(check)).collect(),
        }
    }
}
