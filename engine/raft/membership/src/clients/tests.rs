//! Tests the liveness of clients in virtual time, with three servers and the real state machine.

mod fleet;

use std::collections::{BTreeMap, BTreeSet};

use curia_fsm::{
    Fsm,
    catalog::{DeregisterRequest, RegisterRequest, agents::SERVER_SERVICE},
    records::RecordOp,
};
use curia_state::records::{Check, Node, Service, catalog::SERF_HEALTH};
use wire::{Departed, Index, Member, PeerSet, ServerId, Term, Uuid};

use super::{ClientNodes, Scan};
use super::{admission::Need, *};

const SECOND: Duration = Duration::from_secs(1);
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);

fn node(client: u8, name: &str) -> Node {
    Node {
        id: Uuid([client; 16]).to_string(),
        node: name.to_owned(),
        address: format!("10.0.0.{client}"),
        ..Node::default()
    }
}

struct World {
    fsm: Fsm,
    peers: PeerSet,
    writes: u64,
    now: Duration,
    presences: [Presence; 3],
    leader: usize,
    liveness: Liveness,
    /// Servers whose messages to the leader are lost.
    cut_off: BTreeSet<usize>,
    /// The server of each client that sends heartbeats.
    attached: BTreeMap<u8, usize>,
}

impl World {
    /// Client 1 on the leader, and client 2 on server 1.
    fn new() -> Self {
        let mut world = Self {
            fsm: Fsm::new(),
            peers: PeerSet::default(),
            writes: 0,
            now: Duration::ZERO,
            presences: Default::default(),
            leader: 0,
            liveness: Liveness::default(),
            cut_off: BTreeSet::new(),
            attached: BTreeMap::new(),
        };
        for client in [1, 2] {
            world.register(client);
            world.attach(client, usize::from(client - 1));
        }
        world.run(20 * SECOND);
        world
    }

    fn apply(&mut self, op: &RecordOp) {
        self.writes += 1;
        let entries = [(Index(self.writes), Term(1), op.encode())];
        self.fsm.apply_run(&entries, &mut Vec::new()).unwrap();
    }

    fn register(&mut self, client: u8) {
        let node = node(client, &format!("c{client}"));
        self.apply(&admission::registration(&node));
    }

    fn attach(&mut self, client: u8, server: usize) {
        self.attached.insert(client, server);
        self.presences[server].record_heartbeat(Uuid([client; 16]));
    }

    /// Claims a client's node for `address`, and registers it there if the leader agrees.
    fn claim(&mut self, client: u8, address: &str) -> Result<(), AliveAt> {
        let (id, catalog) = (Uuid([client; 16]), self.catalog());
        let listed = catalog.get(id).filter(|node| node.is_alive);
        self.liveness.claim(&AddressClaim {
            id: id.0,
            address: address.to_owned(),
            listed_at: listed.map(|node| node.address.clone()),
            was_admitted: false,
        })?;
        self.apply(&admission::registration(&Node {
            address: address.to_owned(),
            ..node(client, &format!("c{client}"))
        }));
        Ok(())
    }

    /// Lets time pass, while a clone of client 2 claims its node at each tick.
    fn refuse_clone_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            assert_eq!(self.claim(2, "clone"), Err(AliveAt("10.0.0.2".to_owned())));
            self.tick(TICK);
        }
    }

    fn catalog(&self) -> ClientNodes {
        let mut scan = Scan::new(self.fsm.store().tables(), &self.peers);
        std::iter::repeat_with(|| scan.advance())
            .find_map(|found| found)
            .unwrap()
    }

    fn is_alive(&self, client: u8) -> Option<bool> {
        Some(self.catalog().get(Uuid([client; 16]))?.is_alive)
    }

    fn tick(&mut self, passed: Duration) {
        self.now += TICK;
        for server in 0..3 {
            let presence = &mut self.presences[server];
            let report = presence.tick(passed, Some(ServerId(self.leader as u64)));
            if let Some(report) = report.filter(|_| !self.cut_off.contains(&server)) {
                match self.liveness.report(ServerId(server as u64), &report) {
                    PresenceMessage::Resend => presence.resend(),
                    _ => presence.accepted(),
                }
            }
        }
        let catalog = self.catalog();
        let timeouts = Timeouts {
            failed_after: FAILED_AFTER,
            reaped_after: RECONNECT_TIMEOUT,
        };
        for verdict in self.liveness.tick(passed, &catalog, timeouts, 0) {
            self.apply(&verdict.command());
        }
        if (self.now.as_millis()).is_multiple_of(HEARTBEAT_INTERVAL.as_millis()) {
            for (client, server) in self.attached.clone() {
                self.attach(client, server);
            }
        }
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.tick(TICK);
        }
    }

    fn time_until(&mut self, client: u8, is_alive: Option<bool>) -> Duration {
        let begun = self.now;
        while self.is_alive(client) != is_alive {
            assert!(self.now - begun < 2 * RECONNECT_TIMEOUT, "it never happens");
            self.tick(TICK);
        }
        self.now - begun
    }
}

/// A world at each tick between two heartbeats.
fn at_each_phase() -> impl Iterator<Item = World> {
    (0..HEARTBEAT_INTERVAL.div_duration_f64(TICK) as u32).map(|ticks| {
        let mut world = World::new();
        world.run(ticks * TICK);
        world
    })
}

#[test]
fn a_healthy_cluster_writes_nothing_and_reports_no_client_twice() {
    let mut world = World::new();
    world.run(600 * SECOND);
    assert_eq!(world.writes, 2);
    let report = world.presences[1].tick(TICK, Some(ServerId(0))).unwrap();
    assert!(!report.is_full && report.present.is_empty() && report.absent.is_empty());
    assert_eq!(world.presences[2].tick(TICK, Some(ServerId(0))), None);
}

#[test]
fn a_silent_client_fails_within_ten_seconds_and_is_removed_after_the_reconnect_timeout() {
    for mut world in at_each_phase() {
        world.attached.remove(&2);
        let failed = world.time_until(2, Some(false));
        assert!((5 * SECOND..=9 * SECOND).contains(&failed), "{failed:?}");
        let removed = failed + world.time_until(2, None);
        assert!(removed >= RECONNECT_TIMEOUT - HEARTBEAT_INTERVAL);
        assert_eq!((world.is_alive(1), world.writes), (Some(true), 4));
    }
}

#[test]
fn a_failed_client_is_removed_after_its_own_reconnect_timeout_by_any_leader() {
    for seconds in [1, 20, 90] {
        for has_new_leader in [false, true] {
            let mut world = World::new();
            let mut own = node(2, "c2");
            own.meta
                .insert(RECONNECT_TIMEOUT_KEY.to_owned(), seconds.to_string());
            world.apply(&admission::registration(&own));
            world.run(100 * SECOND);
            assert_eq!(world.writes, 3);

            world.attached.remove(&2);
            if has_new_leader {
                world.leader = 2;
                world.liveness = Liveness::default();
            }
            let failed = world.time_until(2, Some(false));
            assert!(failed >= 5 * SECOND, "{failed:?}");
            let removed = failed + world.time_until(2, None);
            let due = failed.max(seconds * SECOND);
            // A new leader does not count until the clients have attached.
            let delay = if has_new_leader { failed } else { SECOND };
            assert!(
                (due - HEARTBEAT_INTERVAL..=due + delay).contains(&removed),
                "{seconds} s: {removed:?}"
            );
            assert_eq!(world.is_alive(1), Some(true));
        }
    }
}

#[test]
fn a_client_that_restarts_within_four_seconds_stays_alive_on_any_server() {
    for server in 0..3 {
        for mut world in at_each_phase() {
            world.attached.remove(&2);
            world.run(4 * SECOND);
            world.attach(2, server);
            world.run(30 * SECOND);
            assert_eq!(world.writes, 2);
        }
    }
}

#[test]
fn the_clients_of_a_lost_server_are_sent_on_and_have_the_full_time_to_move() {
    let mut world = World::new();
    world.cut_off.insert(1);
    world.run(SERVER_LOST_AFTER);
    assert!(!world.presences[1].reaches_leader() && world.presences[2].reaches_leader());
    assert!(world.time_until(2, Some(false)) >= FAILED_AFTER - TICK);
}
curia_fault::pins!(the_clients_of_a_lost_server_are_sent_on_and_have_the_full_time_to_move: LostServerTrusted);

#[test]
fn a_new_leader_gives_every_client_the_full_time() {
    for mut world in at_each_phase() {
        world.attached.remove(&2);
        world.run(4 * SECOND);
        (world.leader, world.liveness) = (2, Liveness::default());
        let failed = world.time_until(2, Some(false));
        assert!(
            (FAILED_AFTER..=FAILED_AFTER + TICK).contains(&failed),
            "{failed:?}"
        );
        world.run(30 * SECOND);
        assert_eq!(world.is_alive(1), Some(true));
    }
}

#[test]
fn a_pause_of_the_servers_is_no_silence_of_the_clients() {
    let mut world = World::new();
    world.tick(3600 * SECOND);
    world.run(30 * SECOND);
    assert_eq!(world.writes, 2);
}

#[test]
fn a_lost_report_is_made_up_for() {
    let mut world = World::new();
    world.register(3);
    world.attach(3, 1);
    world.cut_off.insert(1);
    world.run(TICK);
    world.cut_off.clear();
    world.run(30 * SECOND);
    assert_eq!(world.writes, 3);
}
curia_fault::pins!(a_lost_report_is_made_up_for: ReportGapIgnored);

#[test]
fn a_node_that_appears_or_is_restored_as_alive_has_the_full_time() {
    let mut world = World::new();
    for _ in 0..2 {
        world.register(3);
        assert!(world.time_until(3, Some(false)) >= FAILED_AFTER);
        world.run(20 * SECOND);
    }
}

#[test]
fn a_verdict_has_no_effect_on_a_client_that_has_registered_again() {
    let mut world = World::new();
    world.attached.remove(&2);
    world.time_until(2, Some(false));
    let failed = world.catalog().get(Uuid([2; 16])).unwrap().clone();
    world.register(2);
    for verdict in [Verdict::Fail(failed.clone()), Verdict::Reap(failed)] {
        world.apply(&verdict.command());
        assert_eq!(world.is_alive(2), Some(true));
    }
}

#[test]
fn a_removed_server_is_no_client_until_it_registers_as_one() {
    let mut world = World::new();
    world.register(3);
    world.apply(&RecordOp::Register(RegisterRequest {
        node: "c3".into(),
        skip_node_update: true,
        service: Some(Service {
            id: SERVER_SERVICE.into(),
            service: SERVER_SERVICE.into(),
            ..Service::default()
        }),
        ..RegisterRequest::default()
    }));
    let member = Member {
        name: "c3".into(),
        node_id: Uuid([3; 16]),
        ..Member::default()
    };
    let pruned = false;
    world.peers.departed.push(Departed { member, pruned });
    assert_eq!(world.is_alive(3), None);

    world.apply(&RecordOp::Deregister(DeregisterRequest {
        node: "c3".into(),
        ..DeregisterRequest::default()
    }));
    world.register(3);
    assert_eq!(world.is_alive(3), Some(true));
}

#[test]
fn external_nodes_are_left_alone() {
    let mut world = World::new();
    let own_check = Check {
        check_id: SERF_HEALTH.into(),
        name: "checked by a script".into(),
        status: "passing".into(),
        ..Check::default()
    };
    for (id, check) in [(8, None), (9, Some(own_check))] {
        let node = node(id, &format!("external{id}"));
        world.apply(&RecordOp::Register(RegisterRequest {
            id: node.id,
            node: node.node,
            address: node.address,
            check,
            ..RegisterRequest::default()
        }));
    }
    world.run(2 * RECONNECT_TIMEOUT);
    assert_eq!(
        (world.fsm.store().tables().nodes.len(), world.writes),
        (4, 4)
    );
}

#[test]
fn a_name_or_id_is_refused_while_its_holder_is_alive() {
    let mut world = World::new();
    world.attached.remove(&2);
    world.time_until(2, Some(false));
    let servers = [Member {
        node_id: Uuid([7; 16]),
        name: "s1".into(),
        ..Member::default()
    }];
    for (client, name, need) in [
        (1, "c1", Ok(Need::Nothing)),
        (2, "c2", Ok(Need::Update)),
        (3, "c3", Ok(Need::Registration)),
        (3, "c2", Ok(Need::Registration)),
        (2, "renamed", Ok(Need::Registration)),
        (3, "C1", Err("Node")),
        (3, "s1", Err("Node")),
        (1, "renamed", Err("node")),
        (7, "c7", Err("node")),
    ] {
        let (id, catalog) = (Uuid([client; 16]), world.catalog());
        let found = admission::need(id, &node(client, name), &catalog, &servers);
        let found = found.map_err(|why| why.to_string());
        let found = found.as_ref().cloned().map_err(|why| &why[..4]);
        assert_eq!(found, need, "{client} {name}");
    }
}

#[test]
fn a_clone_is_refused_through_the_loss_of_a_server_or_leader_and_a_restart_of_the_original() {
    for mut world in at_each_phase() {
        let clone = Node {
            address: "clone".into(),
            ..node(2, "c2")
        };
        let need = admission::need(Uuid([2; 16]), &clone, &world.catalog(), &[]);
        assert_eq!(need, Ok(Need::Move("10.0.0.2".into())));
        world.refuse_clone_for(12 * SECOND);

        world.attached.remove(&2);
        world.refuse_clone_for(3 * TICK);
        world.attach(2, 1);
        world.refuse_clone_for(12 * SECOND);

        world.cut_off.insert(1);
        world.refuse_clone_for(HEARTBEAT_INTERVAL + HEARTBEAT_TIMEOUT + SECOND);
        world.attach(2, 2);
        world.refuse_clone_for(12 * SECOND);

        (world.leader, world.liveness) = (2, Liveness::default());
        world.refuse_clone_for(12 * SECOND);
        assert_eq!(world.writes, 2);
    }
}

#[test]
fn a_client_that_has_moved_is_admitted_before_it_fails() {
    // A refused client asks again within 2 s.
    for pause in [TICK, 2 * SECOND] {
        for mut world in at_each_phase() {
            world.attached.remove(&2);
            while world.claim(2, "new").is_err() {
                world.run(pause);
            }
            world.attach(2, 2);
            for _ in 0..30 {
                assert_eq!(world.claim(2, "10.0.0.2"), Err(AliveAt("new".to_owned())));
                world.tick(TICK);
            }
            assert_eq!((world.is_alive(2), world.writes), (Some(true), 3));
        }
    }
}

#[test]
fn of_two_clones_that_start_together_one_is_granted_the_node() {
    let mut world = World::new();
    let claim = |address: &str| AddressClaim {
        id: [3; 16],
        address: address.to_owned(),
        ..AddressClaim::default()
    };
    assert_eq!(world.liveness.claim(&claim("a")), Ok(()));
    world.run(RESERVED_FOR - TICK);
    assert_eq!(
        world.liveness.claim(&claim("b")),
        Err(AliveAt("a".to_owned()))
    );
    world.run(TICK);
    assert_eq!(world.liveness.claim(&claim("b")), Ok(()));
}

#[test]
fn a_live_client_takes_its_node_back_from_another_address_in_the_catalog() {
    let mut world = World::new();
    world.claim(3, "new").unwrap();
    world.attach(3, 1);
    world.run(10 * SECOND);
    world.register(3);
    assert_eq!(world.claim(3, "new"), Ok(()));
}

#[test]
fn a_new_leader_gives_an_admitted_client_its_node_back_and_refuses_a_clone() {
    let claim = |address: &str, was_admitted| AddressClaim {
        id: [3; 16],
        address: address.to_owned(),
        listed_at: Some("restored".to_owned()),
        was_admitted,
    };
    let mut liveness = Liveness::default();
    assert_eq!(
        liveness.claim(&claim("clone", false)),
        Err(AliveAt("restored".to_owned()))
    );
    assert_eq!(liveness.claim(&claim("own", true)), Ok(()));
    assert_eq!(
        liveness.claim(&claim("clone", true)),
        Err(AliveAt("own".to_owned()))
    );
}

#[test]
fn a_report_after_the_greatest_sequence_number_is_answered() {
    let mut liveness = Liveness::default();
    for (is_full, answer) in [
        (true, PresenceMessage::Accepted),
        (false, PresenceMessage::Resend),
    ] {
        let report = PresenceReport {
            sequence: u64::MAX,
            is_full,
            ..PresenceReport::default()
        };
        assert_eq!(liveness.report(ServerId(1), &report), answer);
    }
}

#[test]
fn a_removal_is_granted_only_while_the_agent_is_silent() {
    let (mut world, id) = (World::new(), Uuid([2; 16]));
    let is_granted = |world: &mut World, nonce| {
        let claim = admission::removal_claim(id, world.catalog().get(id).unwrap(), nonce);
        world.liveness.claim(&claim).is_ok()
    };
    assert!(!is_granted(&mut world, 1));
    world.attached.remove(&2);
    world.run(ABSENT_AFTER);
    assert!(is_granted(&mut world, 2));
    world.attach(2, 1);
    world.run(ABSENT_AFTER);
    assert!(!is_granted(&mut world, 3));
}

#[test]
fn a_scan_of_the_changed_names_or_of_all_agrees_with_a_first_scan() {
    let mut world = World::new();
    (3..200).for_each(|client| world.register(client));
    let register = |client, name| admission::registration(&node(client, name));
    let listed = |client| world.catalog().get(Uuid([client; 16])).unwrap().clone();
    let steps = [
        (register(200, "New"), vec!["New"]),
        (register(3, "a"), vec!["c3", "a"]),
        (register(3, "z"), vec!["a", "z"]),
        (Verdict::Fail(listed(4)).command(), vec!["C4"]),
        (register(201, "c4"), vec!["c4"]),
        (Verdict::Reap(listed(150)).command(), vec!["c150"]),
    ];
    for (op, names) in steps {
        let known = world.catalog();
        world.apply(&op);
        let (tables, wanted) = (world.fsm.store().tables(), world.catalog());
        assert!(wanted.differences(&known, None).next().is_some());
        let since = |changed| Scan::since(&known, changed, tables, &world.peers);
        assert!(since(Some(BTreeSet::new())).is_none());
        let changed = names.iter().map(|it| (*it).to_owned()).collect();
        let in_one_slice = since(Some(changed)).unwrap().advance().unwrap();
        let mut whole = since(None).unwrap();
        assert!(whole.advance().is_none());
        for found in [
            in_one_slice,
            (0..100).find_map(|_| whole.advance()).unwrap(),
        ] {
            assert!(found.iter().eq(wanted.iter()), "{names:?}");
            assert!(names.iter().all(|it| found.named(it) == wanted.named(it)));
            assert_eq!(
                found.live(),
                found.iter().filter(|it| it.1.is_alive).count()
            );
        }
    }
}
