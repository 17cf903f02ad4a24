//! Computes the commands that make the catalog match this agent's registrations.
//!
//! This is Consul's anti-entropy: the agent is authoritative for its services and checks, the catalog for
//! the rest. [`Seen`] is what the catalog held when it was last read, plus what was written since. The
//! registrations are compared with it: all of them periodically, and changed ones at once.
//!
//! Two things in this node's part of the catalog belong to the leader (`curia_shard::reconcile`): the
//! service `consul` and the check `serfHealth`. The tags of a service with tag override belong to the
//! catalog. As in Consul, an output that changes while the status does not is synced only after a delay:
//! otherwise every run of every check would be a command. A check's first output is synced at once.

pub mod restores;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use bytes::Bytes;
use curia_collections::Collect;
use curia_fsm::{
    catalog::{DeregisterRequest, RegisterRequest},
    records::{RecordOp, packed},
};
use curia_gateway::node_meta;
use curia_query::NodeRows;
use curia_registry::{
    local,
    local::{Item, Local, go_duration},
};
use curia_state::records::{
    Check, JsonText, Node, Service, ServiceAddress, Weights, catalog::SERF_HEALTH,
};
use serde::Serialize;
use serde_json::Value;
use wire::limits;

/// Checks that one command carries at most.
const CHECKS_PER_COMMAND: usize = 8;

/// What one command carries at most, bytes, with the tags that the catalog adds to each check. The rest
/// is for the command itself, and for how the catalog counts tags.
const COMMAND_BYTES: usize = limits::RECORD_BYTES_MAX - (64 << 10);

/// The leader's service.
const CONSUL: &str = "consul";

/// A catalog update, and the registrations that it covers.
#[derive(Clone, Debug, PartialEq)]
pub struct CatalogUpdate {
    /// The command.
    pub op: RecordOp,
    /// What it puts right; empty for the node itself.
    pub items: Vec<Item>,
}

impl CatalogUpdate {
    /// The command. A check's service has its name and tags, which the catalog takes from there: told with
    /// each check, long tags would make a command that nobody takes.
    pub fn command(&self) -> Bytes {
        let mut op = self.op.clone();
        if let RecordOp::Register(request) = &mut op {
            for check in &mut request.checks {
                check.service_name.clear();
                check.service_tags.clear();
            }
        }
        op.encode()
    }

    /// What is left without `forbidden`, and without checks of a service that the catalog does not have
    /// then. `None`: nothing.
    pub fn without(mut self, forbidden: &BTreeSet<Item>, seen: &Seen) -> Option<Self> {
        let RecordOp::Register(request) = &mut self.op else {
            return Some(self);
        };
        if !request.skip_node_update {
            return Some(self);
        }
        let is_forbidden =
            |service: &Service| forbidden.contains(&Item::Service(service.id.clone()));
        request.service = request.service.take().filter(|row| !is_forbidden(row));
        let registered = request.service.as_ref().map(|service| &service.id);
        request.checks.retain(|check| {
            let of = &check.service_id;
            let has_place =
                of.is_empty() || registered == Some(of) || seen.services.contains_key(of);
            has_place && !forbidden.contains(&Item::Check(check.check_id.clone()))
        });
        let is_left = |item: &Item| match item {
            Item::Service(id) => registered == Some(id),
            Item::Check(id) => request.checks.iter().any(|check| check.check_id == *id),
        };
        self.items.retain(is_left);
        (!self.items.is_empty()).then_some(self)
    }
}

/// `items` in portions of about `size`. A service and its checks are in one: the catalog refuses a check
/// that comes before its service, and one without its checks would be taken for healthy.
pub fn portions(local: &Local, items: BTreeSet<Item>, size: usize) -> Vec<BTreeSet<Item>> {
    let mut by_service: BTreeMap<String, BTreeSet<Item>> = BTreeMap::new();
    for item in items {
        let service = match &item {
            Item::Service(id) => id.clone(),
            Item::Check(id) => {
                let check = local.checks().get(id);
                check.map_or_else(String::new, |check| check.definition.service_id.clone())
            }
        };
        by_service.entry(service).or_default().insert(item);
    }
    let mut portions: Vec<BTreeSet<Item>> = Vec::new();
    for (service, items) in by_service {
        let items: Vec<Item> = items.into_iter().collect();
        // Checks of the node have no service that they must come with.
        let together = match service.is_empty() {
            true => size,
            false => items.len(),
        };
        for some in items.chunks(together) {
            match portions.last_mut() {
                Some(last) if last.len() + some.len() <= size => last.extend(some.iter().cloned()),
                _ => portions.push(some.iter().cloned().collect_set()),
            }
        }
    }
    portions
}

/// What the catalog holds of this node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Seen {
    node: Option<Node>,
    services: BTreeMap<String, Service>,
    checks: BTreeMap<String, Check>,
}

/// This node's identity.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OwnNode {
    /// Its row as it is to be.
    pub node: Node,
}

impl OwnNode {
    /// The node of a server with this address.
    pub fn new(id: &str, name: &str, address: &str, datacenter: &str) -> Self {
        let kind = if address.contains(':') { "6" } else { "4" };
        let tags = [
            "lan".to_owned(),
            format!("lan_ipv{kind}"),
            "wan".to_owned(),
            format!("wan_ipv{kind}"),
        ];
        Self {
            node: Node {
                id: id.to_owned(),
                node: name.to_owned(),
                address: address.to_owned(),
                datacenter: datacenter.to_owned(),
                tagged_addresses: tags.map(|tag| (tag, address.to_owned())).into(),
                meta: node_meta::of_agent(&BTreeMap::new()),
                ..Node::default()
            },
        }
    }

    /// The operator's pairs (`node_meta`), beside Consul's own.
    pub fn set_meta(&mut self, meta: &BTreeMap<String, String>) {
        self.node.meta = node_meta::of_agent(meta);
    }

    /// How other networks reach it, if not as its own does, and what else the operator wants to be shown
    /// (`tagged_addresses`): as in Consul, that takes the place of none that is advertised.
    pub fn set_addresses(&mut self, wan: Option<IpAddr>, others: &BTreeMap<String, String>) {
        let tagged = &mut self.node.tagged_addresses;
        if let Some(wan) = wan {
            tagged.retain(|tag, _| !tag.starts_with("wan"));
            let kind = if wan.is_ipv6() { "6" } else { "4" };
            for tag in ["wan".to_owned(), format!("wan_ipv{kind}")] {
                tagged.insert(tag, wan.to_string());
            }
        }
        for (tag, address) in others {
            let shown = tagged.entry(tag.clone());
            shown.or_insert_with(|| address.clone());
        }
    }

    fn registration(&self) -> RegisterRequest {
        RegisterRequest {
            datacenter: self.node.datacenter.clone(),
            id: self.node.id.clone(),
            node: self.node.node.clone(),
            address: self.node.address.clone(),
            ..RegisterRequest::default()
        }
    }
}

impl Seen {
    /// As it was read.
    pub fn new(rows: NodeRows) -> Self {
        let services = rows.services.into_iter();
        let checks = rows.checks.into_iter();
        Self {
            node: rows.node,
            services: services.map(|row| (row.id.clone(), row)).collect_map(),
            checks: checks.map(|row| (row.check_id.clone(), row)).collect_map(),
        }
    }

    /// Everything that is registered, here or there.
    pub fn all(&self, local: &Local) -> BTreeSet<Item> {
        let listed = self.services.keys();
        let listed = listed.filter(|_| !curia_fault::planted!(StaleServiceKept));
        let services = local.services().keys().chain(listed);
        let checks = local.checks().keys().chain(self.checks.keys());
        services
            .map(|id| Item::Service(id.clone()))
            .chain(checks.map(|id| Item::Check(id.clone())))
            .collect_set()
    }

    /// The catalog update for the node itself. Unless `is_version_due`, a different version alone is no reason for one.
    pub fn node_update(&self, own: &OwnNode, is_version_due: bool) -> Option<CatalogUpdate> {
        let wanted = &own.node;
        let is_compared =
            |(key, _): &(&String, &String)| is_version_due || *key != node_meta::VERSION_KEY;
        let is_same = self.node.as_ref().is_some_and(|held| {
            held.id == wanted.id
                && held.address == wanted.address
                && held.tagged_addresses == wanted.tagged_addresses
                && Iterator::eq(
                    held.meta.iter().filter(is_compared),
                    wanted.meta.iter().filter(is_compared),
                )
        });
        (!is_same).then(|| CatalogUpdate {
            op: RecordOp::Register(RegisterRequest {
                tagged_addresses: wanted.tagged_addresses.clone(),
                node_meta: wanted.meta.clone(),
                ..own.registration()
            }),
            items: Vec::new(),
        })
    }

    /// The catalog updates for `items`, in an order in which they can be applied.
    pub fn updates(
        &self,
        local: &Local,
        own: &OwnNode,
        now_ms: u64,
        items: &BTreeSet<Item>,
    ) -> Vec<CatalogUpdate> {
        let sync_after_ms = local.outputs().update_interval.as_millis() as u64;
        let mut gone = Vec::new();
        // By service; checks of the node under the empty name.
        let mut changed: BTreeMap<&str, (Option<Service>, Vec<Check>)> = BTreeMap::new();
        for item in items {
            match item {
                Item::Service(id) if id == CONSUL => {}
                Item::Check(id) if id == SERF_HEALTH => {}
                Item::Service(id) => match local.services().get(id) {
                    Some(service) => {
                        let wanted = self.wanted_service(service, local.node());
                        if self
                            .services
                            .get(id)
                            .is_none_or(|held| !same(held, &wanted))
                        {
                            changed.entry(id).or_default().0 = Some(wanted);
                        }
                    }
                    None if self.services.contains_key(id) => {
                        gone.push(self.gone(own, id, "", item));
                    }
                    None => {}
                },
                Item::Check(id) => match local.checks().get(id) {
                    Some(check) => {
                        let wanted = wanted_check(check, local.node());
                        if self.differs(&wanted, check, now_ms, sync_after_ms) {
                            let of = &*check.definition.service_id;
                            changed.entry(of).or_default().1.push(wanted);
                        }
                    }
                    None => match self.checks.get(id) {
                        // Its service takes it along.
                        Some(held)
                            if held.service_id.is_empty()
                                || local.services().contains_key(&held.service_id) =>
                        {
                            gone.push(self.gone(own, "", id, item));
                        }
                        _ => {}
                    },
                },
            }
        }
        let changed = changed
            .into_values()
            .flat_map(|(service, checks)| registrations(own, service, checks));
        gone.into_iter().chain(changed).collect()
    }

    fn gone(&self, own: &OwnNode, service_id: &str, check_id: &str, item: &Item) -> CatalogUpdate {
        CatalogUpdate {
            op: RecordOp::Deregister(DeregisterRequest {
                node: own.node.node.clone(),
                service_id: service_id.to_owned(),
                check_id: check_id.to_owned(),
            }),
            items: vec![item.clone()],
        }
    }

    /// Tags that were changed in the catalog, of services that allow it; not of those that were registered
    /// anew since the catalog was told last, in `changed` or later.
    pub fn overridden_tags(
        &self,
        local: &Local,
        changed: &BTreeSet<Item>,
    ) -> Vec<(String, Vec<String>)> {
        let services = local.services().iter();
        services
            .filter(|(_, service)| service.definition.enable_tag_override)
            .filter(|(id, _)| {
                let item = Item::Service((*id).clone());
                !changed.contains(&item) && !local.is_unsynced(&item)
            })
            .filter_map(|(id, service)| {
                let held = self.services.get(id)?;
                let differs = held.tags != service.definition.tags;
                differs.then(|| (id.clone(), held.tags.clone()))
            })
            .collect()
    }

    fn wanted_service(&self, service: &local::Service, node: &str) -> Service {
        let definition = &service.definition;
        let json = |value: &Option<Value>| match value {
            Some(value) => JsonText::parse(&value.to_string()).unwrap_or_default(),
            None => JsonText::NONE,
        };
        let addresses = definition.tagged_addresses.iter();
        Service {
            node: node.to_owned(),
            id: definition.id.clone(),
            service: definition.name.clone(),
            kind: definition.kind.clone(),
            tags: definition.tags.clone(),
            address: definition.address.clone(),
            tagged_addresses: addresses
                .map(|(name, (address, port))| {
                    let address = ServiceAddress {
                        address: address.clone(),
                        port: (*port).into(),
                    };
                    (name.clone(), address)
                })
                .collect_map(),
            meta: definition.meta.clone(),
            port: definition.port.into(),
            socket_path: definition.socket_path.clone(),
            weights: Weights {
                passing: definition.weights.passing.into(),
                warning: definition.weights.warning.into(),
            },
            enable_tag_override: definition.enable_tag_override,
            proxy: json(&definition.proxy),
            connect: json(&definition.connect),
            create_index: 0,
            modify_index: 0,
        }
    }

    fn differs(
        &self,
        wanted: &Check,
        check: &local::Check,
        now_ms: u64,
        sync_after_ms: u64,
    ) -> bool {
        let Some(held) = self.checks.get(&wanted.check_id) else {
            return true;
        };
        let mut held = held.clone();
        (held.create_index, held.modify_index) = (0, 0);
        held.node.clone_from(&wanted.node);
        if held == *wanted {
            return false;
        }
        held.output.clone_from(&wanted.output);
        if held != *wanted {
            return true;
        }
        // Without that time, it is the check's first output, or the catalog was changed, such as by a restore.
        (check.output_changed_ms)
            .is_none_or(|since_ms| now_ms.saturating_sub(since_ms) >= sync_after_ms)
    }

    /// Records a successful update.
    pub fn record(&mut self, op: &RecordOp) {
        match op {
            RecordOp::Deregister(request) if !request.service_id.is_empty() => {
                self.services.remove(&request.service_id);
                self.checks
                    .retain(|_, check| check.service_id != request.service_id);
            }
            RecordOp::Deregister(request) => {
                self.checks.remove(&request.check_id);
            }
            RecordOp::Register(request) => {
                if !request.skip_node_update {
                    self.node = Some(Node {
                        id: request.id.clone(),
                        node: request.node.clone(),
                        address: request.address.clone(),
                        datacenter: request.datacenter.clone(),
                        tagged_addresses: request.tagged_addresses.clone(),
                        meta: request.node_meta.clone(),
                        ..Node::default()
                    });
                }
                if let Some(service) = &request.service {
                    self.services.insert(service.id.clone(), service.clone());
                }
                for check in &request.checks {
                    self.checks.insert(check.check_id.clone(), check.clone());
                }
            }
            _ => {}
        }
    }
}

fn same(held: &Service, wanted: &Service) -> bool {
    let mut held = held.clone();
    (held.create_index, held.modify_index) = (0, 0);
    held.node.clone_from(&wanted.node);
    held == *wanted
}

fn wanted_check(check: &local::Check, node: &str) -> Check {
    let definition = &check.definition;
    Check {
        node: node.to_owned(),
        check_id: definition.id.clone(),
        name: definition.name.clone(),
        status: check.status.as_str().to_owned(),
        notes: definition.notes.clone(),
        output: check.output.clone(),
        service_id: definition.service_id.clone(),
        service_name: check.service_name.clone(),
        service_tags: check.service_tags.clone(),
        kind: definition.kind.name().to_owned(),
        interval: go_duration(definition.interval_ns),
        timeout: go_duration(definition.timeout_ns),
        ..Check::default()
    }
}

fn bytes_of(row: &impl Serialize) -> usize {
    packed(row).len()
}

/// A service with its checks, in as few commands as they fit into.
fn registrations(
    own: &OwnNode,
    service: Option<Service>,
    checks: Vec<Check>,
) -> Vec<CatalogUpdate> {
    let mut pieces: Vec<Vec<Check>> = vec![Vec::new()];
    let mut bytes = service.as_ref().map_or(0, bytes_of);
    for check in checks {
        let more = bytes_of(&check);
        match pieces.last_mut() {
            // One that is too long alone is refused alone.
            Some(piece)
                if bytes == 0
                    || piece.len() < CHECKS_PER_COMMAND && bytes + more <= COMMAND_BYTES =>
            {
                piece.push(check);
                bytes += more;
            }
            _ => {
                pieces.push(vec![check]);
                bytes = more;
            }
        }
    }
    let mut service = service;
    pieces
        .into_iter()
        .map(|checks| {
            let service = service.take();
            let of_service = service.iter().map(|row| Item::Service(row.id.clone()));
            let of_checks = checks.iter().map(|row| Item::Check(row.check_id.clone()));
            CatalogUpdate {
                items: of_service.chain(of_checks).collect(),
                op: RecordOp::Register(RegisterRequest {
                    service,
                    checks,
                    skip_node_update: true,
                    ..own.registration()
                }),
            }
        })
        .collect()
}

#[cfg(test)]
mod tests;
