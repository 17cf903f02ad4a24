//! Tests of admission by memory.

use std::sync::Arc;

use curia_fsm::{
    catalog::RegisterRequest,
    records::RecordOp,
    sessions::{SessionRequest, SessionVerb},
};
use curia_state::records::{Check, Session};

use super::*;
use crate::{Enforcement, ServerMemory, memory::capacity::Footprint};

const SESSION: &str = "adf4238a-882b-9ddc-4a9d-5b6758e4159e";
const CAPACITY: u64 = 512 << 10;
const VALUE_BYTES: usize = 10_000;

fn kv(verb: KvVerb, key: &str, bytes: usize) -> Bytes {
    let locks = matches!(verb, KvVerb::Lock | KvVerb::Unlock);
    let command = KvCommand {
        verb,
        key: key.as_bytes(),
        value: &vec![7; bytes],
        flags: 0,
        index: 0,
        session: if locks { SESSION.as_bytes() } else { b"" },
    };
    Command::Kv(command).encode()
}

fn check(id: &str, status: &str, output_bytes: usize) -> Bytes {
    let check = Check {
        node: "n".into(),
        check_id: id.into(),
        status: status.into(),
        output: "x".repeat(output_bytes),
        ..Check::default()
    };
    let request = RegisterRequest {
        node: "n".into(),
        address: "10.0.0.1".into(),
        check: Some(check),
        ..RegisterRequest::default()
    };
    RecordOp::Register(request).encode()
}

fn session(op: SessionVerb) -> Bytes {
    let session = Session {
        id: SESSION.into(),
        node: "n".into(),
        ..Session::default()
    };
    RecordOp::Session(SessionRequest { op, session }).encode()
}

/// A world, and its leader.
struct Cluster(World, usize);

impl Cluster {
    fn new(servers: usize) -> Self {
        let mut world = World::new(5, servers, 0, u64::MAX);
        world.steps(600);
        let leader = *world.leaders.values().last().unwrap();
        let mut cluster = Self(world, leader);
        assert!(cluster.takes(check("c", "passing", 0)));
        cluster
    }

    fn limit(&mut self, at: usize, capacity: u64, shards: u16) -> Arc<ServerMemory> {
        let memory = Arc::new(ServerMemory::new(
            8 * capacity,
            Enforcement::Always,
            shards,
            0,
        ));
        assert_eq!(memory.capacity_bytes(), capacity);
        self.0.nodes[at]
            .core
            .as_mut()
            .unwrap()
            .limit_memory(&memory);
        self.0.steps(120);
        memory
    }

    /// Sends the commands at once, and returns how many were applied.
    fn send(&mut self, commands: impl IntoIterator<Item = Bytes>) -> usize {
        let Self(world, leader) = self;
        world.acknowledged.clear();
        for command in commands {
            world.next_ticket += 1;
            world
                .asked
                .insert((*leader, world.next_ticket), world.next_ticket.to_string());
            let (ticket, request) = (Ticket(world.next_ticket), Request::write(command));
            world.nodes[*leader].events.push(Event::Request {
                ticket,
                client: Default::default(),
                shard: SHARD,
                request,
            });
        }
        world.steps(300);
        assert!(world.asked.is_empty());
        world.acknowledged.len()
    }

    fn takes(&mut self, command: Bytes) -> bool {
        self.send([command]) == 1
    }

    fn fill(&mut self, prefix: &str, verb: KvVerb, bytes: usize) -> usize {
        let mut burst = || self.send((0..100).map(|no| kv(verb, &format!("{prefix}{no}"), bytes)));
        burst();
        burst()
    }
}

#[test]
fn a_burst_stops_at_the_capacity_of_the_smallest_voter_even_if_that_is_down() {
    let mut cluster = Cluster::new(3);
    // The third server reports nothing, like one of an earlier release.
    let (own, small) = (cluster.limit(cluster.1, 0, 1), (cluster.1 + 1) % 3);
    cluster.limit(small, CAPACITY, 1);
    cluster.fill("a", KvVerb::Set, VALUE_BYTES);
    let state = own.footprint().state;
    assert!((CAPACITY..CAPACITY + 11_000).contains(&state), "{state}");
    cluster.0.crash(small, 100_000);
    cluster.0.steps(1000);
    assert!(!cluster.takes(kv(KvVerb::Set, "new", 1)));
    assert!(cluster.takes(kv(KvVerb::DeleteTree, "a1", 0)));
    assert!(cluster.takes(kv(KvVerb::Set, "new", VALUE_BYTES)));
}

#[test]
fn a_state_over_its_limit_takes_what_does_not_grow_it_and_a_bounded_number_of_locks() {
    let mut cluster = Cluster::new(1);
    assert_eq!(cluster.fill("a", KvVerb::Set, VALUE_BYTES), 100);
    cluster.limit(0, CAPACITY, 1);
    let growing = [
        kv(KvVerb::Set, "new", 0),
        kv(KvVerb::Set, "a0", VALUE_BYTES + 1),
        kv(KvVerb::Lock, "large", VALUE_BYTES),
        check("new", "passing", 0),
        check("c", "passing", VALUE_BYTES),
    ];
    assert_eq!(cluster.send(growing), 0);
    assert!(cluster.takes(check("c", "warning", 1000)));
    assert!(cluster.takes(session(SessionVerb::Create)));
    let locks = cluster.fill("lock", KvVerb::Lock, 1000);
    assert!((8..=16).contains(&locks), "{locks}");
    assert!(!cluster.takes(check("c", "warning", 4000)));
    let others = [
        check("c", "critical", 1000),
        kv(KvVerb::Set, "a0", VALUE_BYTES),
        kv(KvVerb::Unlock, "lock0", 1000),
        session(SessionVerb::Destroy),
        kv(KvVerb::Delete, "a1", 0),
    ];
    assert_eq!(cluster.send(others), 5);
}

#[test]
fn the_other_shards_and_the_views_of_a_follower_count() {
    let mut cluster = Cluster::new(3);
    cluster.limit(cluster.1, 0, 2);
    let follower = cluster.limit((cluster.1 + 1) % 3, CAPACITY, 2);
    for (state, held, fits) in [
        (CAPACITY, 0, false),
        (0, 2 * CAPACITY, false),
        (0, CAPACITY, true),
    ] {
        let used = Footprint {
            state,
            staged: 0,
            held,
            tombstones: 0,
        };
        follower.publish(ShardId(1), curia_fsm::FEATURE_LEVEL, used);
        cluster.0.steps(120);
        assert_eq!(cluster.takes(kv(KvVerb::Set, "new", 1)), fits, "{used:?}");
    }
}
