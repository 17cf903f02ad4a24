//! Computes the commands that make the catalog match this agent's registrations.
//!
//! This is Consul's anti-entropy: the agent is authoritative for its services and checks, the catalog for
//! the rest. [`Seen`] is what the catalog held when it was last read, plus what was written since. The
//! registrations are compared with it: all of them periodically, and changed ones at once.
//!
//! Two things in this node's part of the catalog belong to the leader (`curia_shard::reconcile`): the
//! service `consul` and the check `serfHealth`. The tags of a service with tag override belong to the
//! catalog. As in Consul, an output that changes while the status does not is synced only after a delay:
//! otherwise every run of every check would be a command.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use bytes::Bytes;
use curia_fsm::{
    catalog::{DeregisterRequest, RegisterRequest},
    records::{RecordOp, packed},
};
use curia_query::NodeRows;
use curia_registry::{
    local,
    local::{Item, Local, go_duration},
};
use curia_state::locality;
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

/// What the catalog is to be told, and of what.
#[derive(Clone, Debug, PartialEq)]
pub struct Telling {
    /// The command.
    pub op: RecordOp,
    /// What it puts right; empty for the node itself.
    pub items: Vec<Item>,
}

impl Telling {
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

    /// Removes the localities of the node and the service. Returns whether there was one.
    pub fn remove_localities(&mut self) -> bool {
        let RecordOp::Register(request) = &mut self.op else {
            return false;
        };
        let of_node = locality::remove(&mut request.node_meta);
        let service = request.service.as_mut();
        service.is_some_and(|service| locality::remove(&mut service.meta)) || of_node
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
        let told = request.service.as_ref().map(|service| &service.id);
        request.checks.retain(|check| {
            let of = &check.service_id;
            let has_place = of.is_empty() || told == Some(of) || seen.services.contains_key(of);
            has_place && !forbidden.contains(&Item::Check(check.check_id.clone()))
        });
        let is_left = |item: &Item| match item {
            Item::Service(id) => told == Some(id),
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
                _ => portions.push(some.iter().cloned().collect()),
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

/// What does not change: who this node is.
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
                meta: [("consul-network-segment".to_owned(), String::new())].into(),
                ..Node::default()
            },
        }
    }

    /// The operator's pairs (`node_meta`), beside Consul's own.
    pub fn set_meta(&mut self, meta: &BTreeMap<String, String>) {
        self.node.meta = meta.clone();
        let own = ("consul-network-segment".to_owned(), String::new());
        self.node.meta.extend([own]);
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
            services: services.map(|row| (row.id.clone(), row)).collect(),
            checks: checks.map(|row| (row.check_id.clone(), row)).collect(),
        }
    }

    /// Everything that is registered, here or there.
    pub fn all(&self, local: &Local) -> BTreeSet<Item> {
        let services = local.services().keys().chain(self.services.keys());
        let checks = local.checks().keys().chain(self.checks.keys());
        services
            .map(|id| Item::Service(id.clone()))
            .chain(checks.map(|id| Item::Check(id.clone())))
            .collect()
    }

    /// What the catalog must be told of the node itself.
    pub fn node_telling(&self, own: &OwnNode) -> Option<Telling> {
        let wanted = &own.node;
        let is_same = self.node.as_ref().is_some_and(|held| {
            held.id == wanted.id
                && held.address == wanted.address
                && held.tagged_addresses == wanted.tagged_addresses
                && held.meta == wanted.meta
        });
        (!is_same).then(|| Telling {
            op: RecordOp::Register(RegisterRequest {
                tagged_addresses: wanted.tagged_addresses.clone(),
                node_meta: wanted.meta.clone(),
                ..own.registration()
            }),
            items: Vec::new(),
        })
    }

    /// What the catalog must be told of `items`, in an order in which it can be done.
    pub fn tellings(
        &self,
        local: &Local,
        own: &OwnNode,
        now_ms: u64,
        items: &BTreeSet<Item>,
    ) -> Vec<Telling> {
        let told_after_ms = local.outputs().told_after.as_millis() as u64;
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
                        if self.differs(&wanted, check, now_ms, told_after_ms) {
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

    fn gone(&self, own: &OwnNode, service_id: &str, check_id: &str, item: &Item) -> Telling {
        Telling {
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
                .collect(),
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
        told_after_ms: u64,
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
        let since_ms = check.output_changed_ms.unwrap_or(now_ms);
        now_ms.saturating_sub(since_ms) >= told_after_ms
    }

    /// The catalog was told.
    pub fn told(&mut self, op: &RecordOp) {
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
fn registrations(own: &OwnNode, service: Option<Service>, checks: Vec<Check>) -> Vec<Telling> {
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
            Telling {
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
mod tests {
    use std::time::Duration;

    use curia_config::options::OutputOptions;
    use curia_fsm::{catalog, records};
    use curia_query::{AgentQuery, RecordQuery};
    use curia_registry::local::{
        CheckDefinition, Origin, ServiceDefinition, Status, TAGS_BYTES_MAX,
    };
    use curia_state::Store;
    use proptest::prelude::*;
    use serde_json::json;
    use wire::Index;

    use super::*;

    const FIVE_MINUTES_MS: u64 = 5 * 60 * 1000;
    const NODE_ID: &str = "0191f3ab-00ff-4c2d-9e7a-0123456789ab";

    fn own() -> OwnNode {
        OwnNode::new(NODE_ID, "n1", "10.0.0.1", "dc1")
    }

    fn read(store: &Store) -> Seen {
        let question = RecordQuery::Agent(AgentQuery::Node { node: "n1".into() });
        Seen::new(NodeRows::decode(&question.answer(store.tables()).unwrap()).unwrap())
    }

    #[test]
    fn the_node_is_registered_without_its_locality_at_level_one() {
        let mut meta = BTreeMap::new();
        let (region, zone) = ("eu".to_owned(), String::new());
        locality::set(&mut meta, locality::Locality { region, zone });
        let mut located = own();
        located.set_meta(&meta);
        let mut telling = Seen::default().node_telling(&located).unwrap();
        assert!(telling.remove_localities() && !telling.remove_localities());
        assert_eq!(Some(telling), Seen::default().node_telling(&own()));
    }

    /// What comes of a command on its way.
    fn sent(telling: &Telling) -> RecordOp {
        let command = telling.command();
        let (_, op) = records::check_sent(&command).unwrap();
        op.unwrap()
    }

    fn carry_out(store: &mut Store, index: &mut u64, op: &RecordOp) {
        *index += 1;
        let mut txn = store.begin();
        match op {
            RecordOp::Register(request) => catalog::register(&mut txn, Index(*index), request),
            RecordOp::Deregister(request) => catalog::deregister(&mut txn, Index(*index), request),
            other => panic!("{other:?}"),
        }
        .unwrap();
        txn.commit();
    }

    /// Reads the catalog and puts it right; how many commands that took.
    fn full(local: &mut Local, store: &mut Store, index: &mut u64, now_ms: u64) -> usize {
        let seen = read(store);
        let changed = local.take_unsynced();
        for (id, tags) in seen.overridden_tags(local, &changed) {
            local.override_tags(&id, &tags);
        }
        let mut tellings: Vec<Telling> = seen.node_telling(&own()).into_iter().collect();
        tellings.extend(seen.tellings(local, &own(), now_ms, &seen.all(local)));
        tellings
            .iter()
            .for_each(|telling| carry_out(store, index, &sent(telling)));
        tellings.len()
    }

    fn register(local: &mut Local, body: serde_json::Value) {
        let definition = ServiceDefinition::from_value(&body).unwrap();
        local
            .register_service(0, definition, Origin::Client, true)
            .unwrap();
    }

    fn names(seen: &Seen) -> (Vec<&str>, Vec<(&str, &str)>) {
        let checks = seen.checks.iter().map(|(id, row)| (&**id, &*row.status));
        (
            seen.services.keys().map(|id| &**id).collect(),
            checks.collect(),
        )
    }

    #[test]
    fn the_catalog_is_brought_in_step_and_left_alone_then() {
        let (mut local, mut store, mut index) = (Local::new("n1"), Store::default(), 10);
        register(
            &mut local,
            json!({"Name": "web", "Port": 80, "Address": "10.0.0.1", "Proxy": {"a": 1},
                "Check": {"TTL": "1m"}}),
        );
        assert_eq!(full(&mut local, &mut store, &mut index, 0), 2);
        assert_eq!(full(&mut local, &mut store, &mut index, 0), 0);
        let seen = read(&store);
        assert_eq!(
            names(&seen),
            (vec!["web"], vec![("service:web", "critical")])
        );
        assert_eq!(
            seen.node.as_ref().unwrap().tagged_addresses["lan_ipv4"],
            "10.0.0.1"
        );
        local
            .update_ttl(0, "service:web", Status::Passing, "")
            .unwrap();
        assert_eq!(full(&mut local, &mut store, &mut index, 0), 1);
        local.deregister_service("web").unwrap();
        assert_eq!(full(&mut local, &mut store, &mut index, 0), 1);
        assert_eq!(names(&read(&store)), (vec![], vec![]));
    }

    /// The catalog shows `advertise_addr_wan` and `tagged_addresses`.
    #[test]
    fn a_node_shows_the_addresses_that_its_operator_gives() {
        let mut own = own();
        let others = [("lan", "10.9.9.9"), ("rack", "10.0.1.1")];
        let others = others.map(|(tag, address)| (tag.to_owned(), address.to_owned()));
        own.set_addresses(Some("fd00::1".parse().unwrap()), &others.into());
        let tagged = own.node.tagged_addresses.iter();
        let tagged: Vec<_> = tagged.map(|(tag, address)| (&**tag, &**address)).collect();
        let expected = [
            ("lan", "10.0.0.1"),
            ("lan_ipv4", "10.0.0.1"),
            ("rack", "10.0.1.1"),
            ("wan", "fd00::1"),
            ("wan_ipv6", "fd00::1"),
        ];
        assert_eq!(tagged, expected);
    }

    #[test]
    fn what_others_put_on_the_node_goes_but_for_the_leaders() {
        let (mut local, mut store, mut index) = (Local::new("n1"), Store::default(), 10);
        full(&mut local, &mut store, &mut index, 0);
        for (service, check) in [("consul", "serfHealth"), ("stray", "stray")] {
            let request = RegisterRequest {
                service: Some(Service {
                    service: service.into(),
                    ..Service::default()
                }),
                check: Some(Check {
                    check_id: check.into(),
                    ..Check::default()
                }),
                skip_node_update: true,
                ..own().registration()
            };
            carry_out(&mut store, &mut index, &RecordOp::Register(request));
        }
        assert_eq!(full(&mut local, &mut store, &mut index, 0), 2);
        assert_eq!(
            names(&read(&store)),
            (vec!["consul"], vec![("serfHealth", "critical")])
        );
        assert_eq!(full(&mut local, &mut store, &mut index, 0), 0);
    }

    #[test]
    fn an_output_alone_waits() {
        let (mut local, mut store, mut index) = (Local::new("n1"), Store::default(), 10);
        register(&mut local, json!({"Name": "web", "Check": {"TTL": "1h"}}));
        full(&mut local, &mut store, &mut index, 0);
        local
            .update_ttl(1000, "service:web", Status::Critical, "news")
            .unwrap();
        assert_eq!(
            full(
                &mut local,
                &mut store,
                &mut index,
                1000 + FIVE_MINUTES_MS - 1
            ),
            0
        );
        assert_eq!(
            full(&mut local, &mut store, &mut index, 1000 + FIVE_MINUTES_MS),
            1
        );
        assert_eq!(read(&store).checks["service:web"].output, "news");
    }

    /// `check_update_interval` decides when a changed output is synced.
    #[test]
    fn an_output_waits_for_as_long_as_it_was_told_to() {
        let (mut local, mut store, mut index) = (Local::new("n1"), Store::default(), 10);
        register(&mut local, json!({"Name": "web", "Check": {"TTL": "1h"}}));
        full(&mut local, &mut store, &mut index, 0);
        let mut tell = |local: &mut Local, output, now_ms| {
            let version = local.version();
            local
                .update_ttl(1000, "service:web", Status::Critical, output)
                .unwrap();
            let is_news = local.version() != version;
            (is_news, full(local, &mut store, &mut index, now_ms))
        };
        let told_after = |local: &mut Local, seconds| {
            local.set_outputs(OutputOptions {
                told_after: Duration::from_secs(seconds),
                ..OutputOptions::default()
            });
        };
        told_after(&mut local, 10);
        assert_eq!(tell(&mut local, "a", 10_999), (false, 0));
        assert_eq!(tell(&mut local, "a", 11_000), (false, 1));
        told_after(&mut local, 0);
        assert_eq!(tell(&mut local, "b", 1000), (true, 1));
    }

    #[test]
    fn tags_that_may_be_overridden_are_the_catalogs() {
        let (mut local, mut store, mut index) = (Local::new("n1"), Store::default(), 10);
        let body = json!({"Name": "web", "Tags": ["a"], "EnableTagOverride": true});
        register(&mut local, body);
        full(&mut local, &mut store, &mut index, 0);
        let mut service = read(&store).services["web"].clone();
        service.tags = vec!["b".into()];
        let request = RegisterRequest {
            service: Some(service),
            skip_node_update: true,
            ..own().registration()
        };
        carry_out(&mut store, &mut index, &RecordOp::Register(request));
        assert_eq!(full(&mut local, &mut store, &mut index, 0), 0);
        assert_eq!(local.services()["web"].definition.tags, ["b"]);
        // When a service is registered again with other tags (as Patroni does when the primary moves),
        // the new tags win over those in the catalog.
        let body = json!({"Name": "web", "Tags": ["c"], "EnableTagOverride": true});
        register(&mut local, body);
        assert_eq!(full(&mut local, &mut store, &mut index, 0), 1);
        assert_eq!(read(&store).services["web"].tags, ["c"]);
    }

    #[test]
    fn many_checks_go_in_several_commands_that_each_fit() {
        let (mut local, mut store, mut index) = (Local::new("n1"), Store::default(), 10);
        let checks: Vec<_> = (0..20)
            .map(|n| {
                json!({"CheckID": format!("c{n}"), "TTL": "1m",
            "OutputMaxSize": local::OUTPUT_BYTES_MAX})
            })
            .collect();
        register(&mut local, json!({"Name": "web", "Checks": checks}));
        let long = "\u{1}".repeat(local::OUTPUT_BYTES_MAX);
        for n in 0..20 {
            local
                .update_ttl(0, &format!("c{n}"), Status::Passing, &long)
                .unwrap();
        }
        let seen = read(&store);
        for telling in seen.tellings(&local, &own(), 0, &seen.all(&local)) {
            let bytes = telling.command().len();
            assert!(bytes <= limits::RECORD_BYTES_MAX, "{bytes}");
        }
        assert_eq!(full(&mut local, &mut store, &mut index, 0), 4);
        assert_eq!(full(&mut local, &mut store, &mut index, 0), 0);
    }

    /// A check does not carry the tags of its service. Otherwise eight checks with 80 KB of tags each
    /// would make a command that no server accepts, and the agent would retry for ever and sync nothing
    /// else.
    #[test]
    fn checks_of_a_service_with_long_tags_go_in_commands_that_are_taken() {
        let (mut local, mut store, mut index) = (Local::new("n1"), Store::default(), 10);
        let checks = vec![json!({"TTL": "1m"}); 9];
        let tag = "t".repeat(TAGS_BYTES_MAX);
        register(
            &mut local,
            json!({"Name": "web", "Tags": [tag], "Checks": checks}),
        );
        full(&mut local, &mut store, &mut index, 0);
        let left = read(&store);
        assert_eq!(left.checks.len(), 9);
        assert!(
            left.checks
                .values()
                .all(|row| row.service_tags == [tag.as_str()])
        );
        assert_eq!(full(&mut local, &mut store, &mut index, 0), 0);
    }

    /// An agent with many registrations syncs each service with its checks. A check that came before its
    /// service would be refused, and the catalog would show a critical service as healthy until the next
    /// full sync.
    #[test]
    fn a_service_is_told_with_its_checks_however_many_there_are() {
        let (mut local, mut store, mut index) = (Local::new("n1"), Store::default(), 10);
        full(&mut local, &mut store, &mut index, 0);
        for n in 0..20 {
            let checks = vec![json!({"TTL": "1m"}); n % 3];
            register(
                &mut local,
                json!({"Name": format!("s{n}"), "Checks": checks}),
            );
        }
        let mut seen = read(&store);
        let portions = portions(&local, seen.all(&local), 4);
        assert!(portions.iter().all(|portion| portion.len() <= 4));
        for portion in portions {
            for telling in seen.tellings(&local, &own(), 0, &portion) {
                carry_out(&mut store, &mut index, &sent(&telling));
                seen.told(&telling.op);
            }
        }
        assert_eq!(full(&mut local, &mut store, &mut index, 0), 0);
    }

    /// A check whose token is gone is left out alone: the rest of the command, such as its service's new
    /// address, is still synced.
    #[test]
    fn what_is_forbidden_keeps_nothing_else_back() {
        let mut local = Local::new("n1");
        let checks = [
            json!({"CheckID": "a", "TTL": "1m"}),
            json!({"CheckID": "b", "TTL": "1m"}),
        ];
        register(&mut local, json!({"Name": "web", "Checks": checks}));
        let mut seen = Seen::default();
        let tellings = seen.tellings(&local, &own(), 0, &seen.all(&local));
        let [telling] = &tellings[..] else {
            panic!("{tellings:?}");
        };
        let service = Item::Service("web".into());
        let check = |id: &str| Item::Check(id.into());
        let left = |forbidden: &[&Item], seen: &Seen| {
            let forbidden: BTreeSet<Item> = forbidden.iter().map(|item| (*item).clone()).collect();
            let left = telling.clone().without(&forbidden, seen);
            left.map(|telling| telling.items)
        };
        assert_eq!(
            left(&[&check("a")], &seen),
            Some(vec![service.clone(), check("b")])
        );
        assert_eq!(left(&[&service], &seen), None, "there is nothing to check");
        seen.told(&telling.op);
        assert_eq!(
            left(&[&service, &check("a")], &seen),
            Some(vec![check("b")])
        );
    }

    proptest! {
        /// Told only of what has changed, the catalog shows the same as told of everything, and
        /// what is remembered of it is what it holds.
        #[test]
        fn telling_what_changed_is_as_good_as_telling_everything(
            acts in prop::collection::vec((0..5u8, 0..3u8, 0..3u8), 1..40)
        ) {
            let (mut local, mut store, mut index) = (Local::new("n1"), Store::default(), 10);
            full(&mut local, &mut store, &mut index, 0);
            let mut seen = read(&store);
            local.take_unsynced();
            for (act, which, how) in acts {
                let id = format!("s{which}");
                let check = format!("service:{id}");
                match act {
                    0 | 1 => {
                        let checks = vec![json!({"TTL": "1m"}); usize::from(how)];
                        let body = json!({"Name": id, "Port": how, "Checks": checks});
                        register(&mut local, body);
                    }
                    2 => drop(local.deregister_service(&id)),
                    3 => {
                        let status = [Status::Passing, Status::Warning, Status::Critical];
                        let status = status[usize::from(how)];
                        drop(local.update_ttl(0, &check, status, "o"));
                    }
                    _ => {
                        let body = json!({"Name": "c", "TTL": "1m", "ServiceID": id});
                        let definition = CheckDefinition::from_value(&body).unwrap();
                        drop(local.register_check(0, definition, Origin::Client));
                    }
                }
                let items = local.take_unsynced();
                for telling in seen.tellings(&local, &own(), 0, &items) {
                    carry_out(&mut store, &mut index, &sent(&telling));
                    seen.told(&telling.op);
                }
                let left = read(&store);
                prop_assert_eq!(left.tellings(&local, &own(), 0, &left.all(&local)), vec![]);
                prop_assert_eq!(names(&seen), names(&left));
            }
        }
    }
}
