//! Keeps the servers of the peer set, and their health, in the catalog.
//!
//! As in Consul, the leader keeps a node, the service `consul` and the check `serfHealth` in the catalog
//! for every server of the peer set: sessions depend on that check by default. Consul learns from gossip
//! which servers are alive. Here the leader learns it from raft, by the timestamps of its own clock that
//! its peers echo.
//!
//! A server counts as silent only for the time in which *the leader was checking* and nothing new came
//! from it. A leader that was paused counts at most two check intervals for the pause, so that it does
//! not mark as failed the servers whose messages are still in its sockets. A new leader starts with the
//! known silence of the previous leader, less some time to hear from every server.
//!
//! Invariant: only what the catalog does not show already is proposed, so a healthy cluster writes
//! nothing.

use std::collections::BTreeMap;

use curia_fsm::{
    catalog::{
        DeregisterRequest, RegisterRequest,
        agents::{SERVER_SERVICE as SERVICE, agent_health, serf_health},
    },
    cluster_facts::restore_grace_until_s,
    records::RecordOp,
    restore::completed_index,
};
use curia_state::{
    Tables,
    index::{Arg, Key},
    records::{
        Check, Node, Service,
        catalog::{CONSUL_VERSION, SERF_HEALTH, SILENCE_NS_MAX},
    },
    schema::{NODES_UUID, SERVICES_SERVICE},
};
use wire::{Member, ServerId, Uuid};

/// Interval between checks of the servers, ns.
pub const CHECK_INTERVAL_NS: u64 = 1_000_000_000;
/// Interval between checks during a new leader's first [`GRACE_NS`], ns: sessions need the servers to be in
/// the catalog.
pub const FIRST_CHECK_INTERVAL_NS: u64 = 100_000_000;
/// Most time between two checks that counts as silence, ns.
pub const CHECK_GAP_NS_MAX: u64 = 2 * CHECK_INTERVAL_NS;
/// Minimum time that a new leader waits to hear from a server before marking it critical, ns.
pub const GRACE_NS: u64 = 2 * CHECK_INTERVAL_NS;

/// What a leader knows of a server.
#[derive(Clone, Copy, Debug)]
pub struct Contact<'m> {
    /// The server. `voter` is false only for a read replica, as in the meta of Consul's service.
    pub member: &'m Member,
    /// Whether the server has reported the name in `member`. Otherwise its node keeps the name that it has.
    pub reported: bool,
    /// Whether the server is the leader itself.
    pub own: bool,
    /// Newest stamp of the leader's clock that the server echoed in this term, ns.
    pub echoed_ns: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Silence {
    echoed_ns: Option<u64>,
    silent_ns: u64,
}

/// Keeps the servers in the catalog.
#[derive(Debug, Default)]
pub struct Reconciler {
    /// Datacenter of the registered nodes; nothing is registered while it is empty.
    datacenter: String,
    /// Time of the last check; `None` before a new leader's first check.
    checked_ns: Option<u64>,
    /// Time of this leader's first check.
    began_ns: u64,
    silences: BTreeMap<ServerId, Silence>,
}

impl Reconciler {
    /// Creates a reconciler for the servers of `datacenter`.
    pub fn new(datacenter: &str) -> Self {
        Self {
            datacenter: datacenter.to_owned(),
            ..Self::default()
        }
    }

    /// Discards the contact history, which is invalid after a change of leader.
    pub fn role_changed(&mut self) {
        self.checked_ns = None;
        self.silences.clear();
    }

    /// Whether a check is due.
    pub fn is_due(&self, now_ns: u64) -> bool {
        let interval_ns = match now_ns < self.began_ns + GRACE_NS {
            true => FIRST_CHECK_INTERVAL_NS,
            false => CHECK_INTERVAL_NS,
        };
        let due = |checked_ns| now_ns >= checked_ns + interval_ns;
        !self.datacenter.is_empty() && self.checked_ns.is_none_or(due)
    }

    /// When a new leader's first check is due; later checks run with its ticks.
    pub fn next_ns(&self) -> Option<u64> {
        let waits = !self.datacenter.is_empty() && self.checked_ns.is_none();
        waits.then_some(0)
    }

    /// Checks all servers and returns the catalog updates needed. `last_heard` is the previous leader and the
    /// time of its last message, ns.
    pub fn reconcile<'m>(
        &mut self,
        now_ns: u64,
        last_heard: Option<(ServerId, u64)>,
        contacts: impl Iterator<Item = Contact<'m>>,
        tables: &Tables,
    ) -> Vec<RecordOp> {
        let checked_ns = self.checked_ns.replace(now_ns);
        if checked_ns.is_none() {
            self.began_ns = now_ns;
        }
        let passed_ns = |server: ServerId| match (checked_ns, last_heard) {
            (Some(checked_ns), _) => (now_ns - checked_ns).min(CHECK_GAP_NS_MAX),
            (None, Some((leader, at_ns))) if leader == server => {
                let silent_ns = now_ns.saturating_sub(at_ns);
                silent_ns.min(SILENCE_NS_MAX - GRACE_NS)
            }
            _ => 0,
        };
        let (mut ops, mut former) = (Vec::new(), restored_servers(tables));
        for contact in contacts {
            former.retain(|node| Uuid::parse(&node.id) != Some(contact.member.node_id));
            let silences = self.silences.entry(contact.member.raft_id).or_default();
            if contact.own || silences.echoed_ns != contact.echoed_ns {
                *silences = Silence {
                    echoed_ns: contact.echoed_ns,
                    silent_ns: 0,
                };
            } else {
                silences.silent_ns = silences
                    .silent_ns
                    .saturating_add(passed_ns(contact.member.raft_id));
            }
            let alive = match silences.silent_ns {
                SILENCE_NS_MAX.. => Some(false),
                // No echo yet: the server may be down or just not heard from, so leave its status.
                _ if silences.echoed_ns.is_none() && !contact.own => None,
                _ => Some(true),
            };
            if let Some(alive) = alive {
                ops.extend(self.registration(contact, alive, tables));
            }
        }
        ops.extend(former.into_iter().map(|node| {
            RecordOp::Deregister(DeregisterRequest {
                node: node.node.clone(),
                service_id: SERVICE.to_owned(),
                ..DeregisterRequest::default()
            })
        }));
        ops
    }

    /// The catalog update that a server needs, if any.
    fn registration(&self, contact: Contact<'_>, alive: bool, tables: &Tables) -> Option<RecordOp> {
        let member = contact.member;
        let id = member.node_id.to_string();
        let known = node_of(member, tables);
        if known.is_none() && !alive {
            // Nothing depends on a node that was never registered.
            return None;
        }
        // The agent's rename may be in the log already, and a command with the old name would undo it.
        let is_free = node_named(tables, &member.name).is_none();
        let name = match &known {
            Some(node) if !(contact.reported && is_free) => &node.node,
            _ => &member.name,
        };
        let (address, port) = member.address.rsplit_once(':')?;
        let address = address.trim_matches(['[', ']']);
        let service = service(name, port, member.voter);
        let check = serf_health(name, alive);
        let here = known
            .as_ref()
            .is_some_and(|node| node.address == address && node.node == *name);
        let as_wanted = here
            // A failed server's service is updated once it is back: it may run an earlier version.
            && held_service(tables, name).is_some_and(|held| !alive || same_service(&held, &service))
            && held_check(tables, name).is_some_and(|held| held.status == check.status);
        if as_wanted {
            return None;
        }
        let node = known.clone().unwrap_or_default();
        Some(RecordOp::Register(RegisterRequest {
            datacenter: self.datacenter.clone(),
            id,
            node: name.clone(),
            address: address.to_owned(),
            // Keep the fields that the server's own agent registered.
            tagged_addresses: node.tagged_addresses,
            node_meta: node.meta,
            service: alive.then_some(service),
            check: Some(check),
            // Also those of a registration that is in the log and not yet applied.
            skip_node_update: here || node_named(tables, name).is_none(),
            ..RegisterRequest::default()
        }))
    }
}

/// The commands that deregister the nodes of these servers, which have left the peer set. That also ends their
/// sessions. A node may lack the service `consul`: the server's agent registers it before the leader adds that.
pub(crate) fn deregistrations<'m>(
    gone: impl Iterator<Item = &'m Member>,
    tables: &Tables,
) -> Vec<RecordOp> {
    let nodes = gone.filter_map(|member| node_of(member, tables));
    let deregister = |node: Node| {
        RecordOp::Deregister(DeregisterRequest {
            node: node.node,
            ..DeregisterRequest::default()
        })
    };
    nodes.map(deregister).collect()
}

/// The agents that have the service `consul` from a restore with a grace period, which keeps them passing.
fn restored_servers(tables: &Tables) -> Vec<&Node> {
    let mut nodes = Vec::new();
    if restore_grace_until_s(tables) > 0 {
        let found = (tables.services).find(&SERVICES_SERVICE, &[Arg::Text(SERVICE)], |service| {
            let is_restored =
                service.id == SERVICE && service.create_index <= completed_index(tables).0;
            nodes.extend(node_named(tables, &service.node).filter(|_| is_restored));
            true
        });
        found.expect("the query fits the index");
        nodes.retain(|node| agent_health(node, &tables.checks.view()).is_some());
    }
    nodes
}

/// Finds a server's node by id, because it may have been renamed.
fn node_of(member: &Member, tables: &Tables) -> Option<Node> {
    let Uuid(id) = member.node_id;
    let found = tables.nodes.first(&NODES_UUID, &[Arg::Uuid(&id)]);
    let found = found.expect("the query fits the index");
    found.map(|row| Node::clone(&row))
}

fn node_named<'t>(tables: &'t Tables, name: &str) -> Option<&'t Node> {
    let mut key = Key::default();
    key.lower(name);
    tables.nodes.get(key.as_bytes()).map(|row| &**row)
}

fn key(node: &str, id: &str) -> Key {
    let mut key = Key::default();
    key.lower(node).lower(id);
    key
}

fn held_service(tables: &Tables, node: &str) -> Option<Service> {
    let row = tables.services.get(key(node, SERVICE).as_bytes())?;
    Some(Service::clone(row))
}

fn held_check(tables: &Tables, node: &str) -> Option<Check> {
    let row = tables.checks.get(key(node, SERF_HEALTH).as_bytes())?;
    Some(Check::clone(row))
}

fn same_service(a: &Service, b: &Service) -> bool {
    (&a.service, a.port, &a.meta) == (&b.service, b.port, &b.meta)
}

fn service(node: &str, port: &str, voter: bool) -> Service {
    let meta = [
        ("non_voter", (!voter).to_string()),
        ("raft_version", "3".to_owned()),
        ("read_replica", (!voter).to_string()),
        ("version", CONSUL_VERSION.to_owned()),
    ];
    Service {
        node: node.to_owned(),
        id: SERVICE.to_owned(),
        service: SERVICE.to_owned(),
        port: port.parse().unwrap_or_default(),
        meta: meta.map(|(name, value)| (name.to_owned(), value)).into(),
        ..Service::default()
    }
}

#[cfg(test)]
mod tests {
    use curia_fsm::catalog;
    use curia_state::Store;
    use wire::Index;

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn member(n: u8) -> Member {
        Member {
            raft_id: ServerId(n.into()),
            node_id: Uuid([n; 16]),
            name: format!("s{n}"),
            address: format!("10.0.0.{n}:8300"),
            voter: true,
            leader: false,
        }
    }

    /// What the agent of `member` registers.
    fn by_agent(member: &Member) -> RegisterRequest {
        RegisterRequest {
            datacenter: "dc1".into(),
            id: member.node_id.to_string(),
            node: member.name.clone(),
            address: member.address.replace(":8300", ""),
            node_meta: [("of".to_owned(), member.name.clone())].into(),
            ..RegisterRequest::default()
        }
    }

    /// A leader, its catalog and the echoes of two peers.
    struct Cluster {
        reconciler: Reconciler,
        store: Store,
        members: Vec<Member>,
        echoed: [Option<u64>; 2],
        reported: bool,
        /// An agent's registration that is applied between the next look and its commands.
        in_flight: Option<RegisterRequest>,
        index: u64,
        now_ns: u64,
    }

    impl Cluster {
        fn new() -> Self {
            Self {
                reconciler: Reconciler::new("dc1"),
                store: Store::default(),
                members: (1..=3).map(member).collect(),
                echoed: [None; 2],
                reported: false,
                in_flight: None,
                index: 10,
                now_ns: 100 * SECOND,
            }
        }

        /// Reconciles and applies the commands. Returns their number.
        fn reconcile(&mut self, last_heard: Option<(ServerId, u64)>) -> usize {
            let echoed = self.echoed;
            let contacts = self.members.iter().enumerate().map(|(at, member)| Contact {
                member,
                reported: self.reported,
                own: at == 0,
                echoed_ns: at.checked_sub(1).and_then(|peer| echoed[peer]),
            });
            let tables = self.store.tables();
            let ops = self
                .reconciler
                .reconcile(self.now_ns, last_heard, contacts, tables);
            if let Some(request) = self.in_flight.take() {
                self.register(&request);
            }
            for op in &ops {
                let RecordOp::Register(request) = op else {
                    panic!("{op:?}");
                };
                self.register(request);
            }
            ops.len()
        }

        fn register(&mut self, request: &RegisterRequest) {
            self.index += 1;
            let mut txn = self.store.begin();
            catalog::register(&mut txn, Index(self.index), request).unwrap();
            txn.commit();
        }

        fn pass(&mut self, ns: u64, alive: [bool; 2]) -> usize {
            self.now_ns += ns;
            for (peer, alive) in alive.into_iter().enumerate() {
                if alive {
                    self.echoed[peer] = Some(self.now_ns);
                }
            }
            self.reconcile(None)
        }

        fn status(&self, n: u8) -> String {
            let check = held_check(self.store.tables(), &format!("s{n}"));
            check.map_or("none".to_owned(), |check| check.status)
        }
    }

    #[test]
    fn servers_are_registered_on_contact_and_a_healthy_cluster_writes_nothing() {
        let mut cluster = Cluster::new();
        assert_eq!(cluster.reconciler.next_ns(), Some(0));
        assert_eq!(cluster.reconcile(None), 1, "the leader itself");
        assert_eq!(cluster.reconciler.next_ns(), None);
        assert_eq!(cluster.pass(SECOND, [true, false]), 1);
        assert_eq!(
            [1, 2, 3].map(|n| cluster.status(n)),
            ["passing", "passing", "none"]
        );
        assert_eq!(cluster.pass(SECOND, [true, true]), 1);
        for _ in 0..30 {
            assert_eq!(cluster.pass(SECOND, [true, true]), 0);
        }
        let service = held_service(cluster.store.tables(), "s2").unwrap();
        assert_eq!((&*service.service, service.port), ("consul", 8300));
    }

    #[test]
    fn a_silent_server_turns_critical_once_and_passing_on_contact() {
        let mut cluster = Cluster::new();
        cluster.reconcile(None);
        cluster.pass(SECOND, [true, true]);
        for _ in 0..9 {
            assert_eq!(cluster.pass(SECOND, [true, false]), 0);
        }
        assert_eq!(cluster.pass(SECOND, [true, false]), 1);
        assert_eq!(cluster.status(3), "critical");
        assert_eq!(cluster.status(2), "passing");
        assert_eq!(cluster.pass(SECOND, [true, false]), 0);
        assert_eq!(cluster.pass(SECOND, [true, true]), 1);
        assert_eq!(cluster.status(3), "passing");
    }

    /// Counting by the clock, a leader that was stopped for a minute would find everybody silent
    /// for a minute, with their messages waiting in its sockets.
    #[test]
    fn a_paused_leader_marks_no_server_critical() {
        let mut cluster = Cluster::new();
        cluster.reconcile(None);
        cluster.pass(SECOND, [true, true]);
        assert_eq!(cluster.pass(60 * SECOND, [false, false]), 0);
        assert_eq!(cluster.pass(SECOND, [true, true]), 0);
    }

    #[test]
    fn a_new_leader_counts_its_predecessors_silence_and_gives_the_others_a_grace_period() {
        let mut cluster = Cluster::new();
        cluster.reconcile(None);
        cluster.pass(SECOND, [true, true]);
        cluster.reconciler.role_changed();
        cluster.echoed = [None; 2];
        assert_eq!(cluster.reconcile(Some((ServerId(3), 7 * SECOND))), 0);
        assert_eq!(cluster.pass(SECOND, [true, false]), 0);
        assert_eq!(cluster.pass(SECOND, [true, false]), 1);
        assert_eq!([2, 3].map(|n| cluster.status(n)), ["passing", "critical"]);
        cluster.reconciler.role_changed();
        cluster.echoed = [None; 2];
        cluster.reconcile(None);
        assert_eq!(
            cluster.status(3),
            "critical",
            "nobody has heard of it since"
        );
    }

    #[test]
    fn what_a_servers_agent_says_of_its_node_stays() {
        let mut cluster = Cluster::new();
        let request = RegisterRequest {
            datacenter: "dc1".into(),
            id: member(1).node_id.to_string(),
            node: "another name".into(),
            address: "10.9.9.9".into(),
            node_meta: [("rack".to_owned(), "7".to_owned())].into(),
            ..RegisterRequest::default()
        };
        let mut txn = cluster.store.begin();
        catalog::register(&mut txn, Index(5), &request).unwrap();
        txn.commit();
        cluster.reconcile(None);
        let node = node_of(&member(1), cluster.store.tables()).unwrap();
        assert_eq!((&*node.node, &*node.address), ("another name", "10.0.0.1"));
        assert_eq!(node.meta["rack"], "7");
        assert_eq!(cluster.reconcile(None), 0);
    }

    #[test]
    fn an_agents_registration_in_flight_is_not_undone() {
        let mut cluster = Cluster::new();
        cluster.reported = true;
        for (name, address) in [("s1", "10.0.0.1"), ("renamed", "10.9.9.9")] {
            let own = &mut cluster.members[0];
            (own.name, own.address) = (name.to_owned(), format!("{address}:8300"));
            cluster.in_flight = Some(by_agent(own));
            assert_eq!(cluster.reconcile(None), 1);
            let node = node_of(&member(1), cluster.store.tables()).unwrap();
            assert_eq!(
                [&node.node, &node.address, &node.meta["of"]],
                [name, address, name]
            );
            assert_eq!(cluster.reconcile(None), 0);
        }
    }

    #[test]
    fn the_name_of_another_node_is_not_taken() {
        let mut cluster = Cluster::new();
        cluster.reported = true;
        cluster.pass(SECOND, [true, true]);
        cluster.members[0].name = "s2".to_owned();
        assert_eq!(cluster.pass(SECOND, [true, true]), 0);
    }

    #[test]
    fn a_server_that_left_before_the_leader_registered_it_is_deregistered() {
        let mut cluster = Cluster::new();
        cluster.register(&by_agent(&member(3)));
        let ops = deregistrations(cluster.members.iter(), cluster.store.tables());
        assert!(
            matches!(&ops[..], [RecordOp::Deregister(it)] if it.node == "s3"),
            "{ops:?}"
        );
    }

    /// A new leader registers servers early, so that a session created through a follower in the first
    /// second of a cluster is not refused.
    #[test]
    fn a_new_leader_checks_often_until_all_servers_have_responded() {
        let mut cluster = Cluster::new();
        cluster.reconcile(None);
        let (began_ns, reconciler) = (cluster.now_ns, &cluster.reconciler);
        assert!(!reconciler.is_due(began_ns + FIRST_CHECK_INTERVAL_NS - 1));
        assert!(reconciler.is_due(began_ns + FIRST_CHECK_INTERVAL_NS));
        cluster.pass(GRACE_NS, [true, true]);
        let (now_ns, reconciler) = (cluster.now_ns, &cluster.reconciler);
        assert!(!reconciler.is_due(now_ns + CHECK_INTERVAL_NS - 1));
        assert!(reconciler.is_due(now_ns + CHECK_INTERVAL_NS));
    }

    #[test]
    fn without_a_datacenter_nothing_is_reconciled() {
        let reconciler = Reconciler::default();
        assert!(!reconciler.is_due(u64::MAX) && reconciler.next_ns().is_none());
    }
}
