//! Tests of the exact turn in which reads are answered.

use curia_fsm::{records::RecordOp, restore::RestoreStep};
use wire::{TxnOp, TxnOps, TxnVerb, WatchFrom};

use super::*;

/// Whoever asks here; no other request of a test comes to this number.
const ASKED: Ticket = Ticket(999_999_999);

/// Asks `at` in a turn of its own; the answer if there is one at the end of it.
fn ask(world: &mut World, at: usize, mode: ReadMode) -> Option<Result<Reply, wire::Failure>> {
    let query = Query {
        mode,
        min_index: wire::Index(0),
        wait: wire::Wait::default(),
        body: QueryBody::KvGet {
            key: Bytes::from_static(b"k"),
        },
    };
    let request = Request::Read(query);
    world.nodes[at].events.push(Event::Request {
        ticket: ASKED,
        client: Default::default(),
        shard: SHARD,
        request,
    });
    answer_of_turn(world, at)
}

fn answer_of_turn(world: &mut World, at: usize) -> Option<Result<Reply, wire::Failure>> {
    let mut events = std::mem::take(&mut world.nodes[at].events);
    events.push(Event::Wake);
    let mut effects = Effects::default();
    let core = world.nodes[at].core.as_mut().expect("it is up");
    core.turn(world.now, &mut events, &mut effects);
    let mut answers = effects.answers.iter();
    let at_answer = answers.position(|answer| answer.ticket == ASKED);
    let answer = at_answer.map(|place| effects.answers.remove(place).result);
    world.perform(at, effects);
    answer
}

fn has_row(answer: Option<Result<Reply, wire::Failure>>) -> Option<bool> {
    match answer?.expect("a read that is answered") {
        Reply::Read(read) => Some(matches!(read.body, ReadBody::Row(Some(_), _))),
        _ => unreachable!("a read was asked"),
    }
}

/// The leader's disk is slow and its two followers' disks are not. They hold an entry durably, so it is
/// committed, and they apply it: a client can read the new value from them. A later `default` read at the
/// leader must not return the old value, although the leader holds a lease and may not apply the entry
/// before it is on its own disk.
#[test]
fn a_default_read_knows_what_followers_with_faster_disks_have_shown() {
    let mut world = World::new(7, 3, 0, u64::MAX);
    for _ in 0..600 {
        world.step();
    }
    let leader = world
        .positions()
        .iter()
        .position(|position| position.3)
        .expect("a leader was elected");
    let follower = (leader + 1) % 3;
    let command = Command::Kv(KvCommand {
        verb: KvVerb::Set,
        key: b"k",
        value: b"v",
        flags: 0,
        index: 0,
        session: b"",
    })
    .encode();
    // The leader applies neither this nor the put behind it before its own write.
    let abort = RecordOp::Restore(RestoreStep::Abort { id: "any".into() });
    world.ask(leader, Request::write(abort.encode()));
    world.nodes[leader].events.push(Event::Request {
        ticket: Ticket(998),
        client: Default::default(),
        shard: SHARD,
        request: Request::write(command),
    });
    world.asked.insert((leader, 998), "k".into());
    world.turn(leader);
    let mut steps = 0;
    // Until the lease is valid, so that only the commit index holds the read back.
    while steps < 40 || (world.shard(leader).replica().lease_until_ns(world.now)).is_none() {
        steps += 1;
        // The leader's disk takes its time.
        for (when, _) in &mut world.nodes[leader].writing {
            *when = u64::MAX;
        }
        world.step();
    }
    let shown = ask(&mut world, follower, ReadMode::Stale);
    assert_eq!(
        has_row(shown),
        Some(true),
        "committed without the leader's disk"
    );
    let early = ask(&mut world, leader, ReadMode::Default);
    assert_eq!(
        has_row(early),
        None,
        "answered with less than a follower has shown"
    );
    for (when, _) in &mut world.nodes[leader].writing {
        *when = 0;
    }
    world.complete(leader);
    let late = answer_of_turn(&mut world, leader);
    assert_eq!(has_row(late), Some(true), "and as soon as its disk is done");
}

#[test]
fn reads_renew_a_lease_that_would_lapse_between_heartbeats() {
    for has_reads in [false, true] {
        let (mut world, leader) = World::led(4);
        world.has_delays = false;
        let mut lapses = 0;
        for step in 0..400 {
            if has_reads {
                let query = blocking::get("k", ReadMode::Default, 0, 0);
                world.ask(leader, Request::Read(query));
            }
            world.step();
            let lease = world.shard(leader).replica().lease_until_ns(world.now);
            // By then the promise has followed the shorter round trips.
            lapses += u32::from(step >= 300 && lease.is_none());
        }
        assert_eq!(lapses == 0, has_reads, "{lapses} ms without a lease");
    }
}

/// A former leader that has lost both other servers still serves stale reads. Its last contact does not
/// date from the last time that it followed another leader, which `max_stale` would refuse.
#[test]
fn a_leader_that_lost_its_quorum_answers_stale_reads_with_their_age() {
    let mut world = World::new(7, 3, 0, u64::MAX);
    for _ in 0..600 {
        world.step();
    }
    let leads = |world: &World| world.positions().iter().position(|position| position.3);
    let leader = leads(&world).expect("a leader was elected");
    for other in (0..3).filter(|at| *at != leader) {
        world.crash(other, 1_000_000);
    }
    let mut silent_ms = 0;
    while leads(&world).is_some() {
        world.step();
        silent_ms += 1;
        assert!(silent_ms < 10_000, "it leads for ever");
    }
    for passed_ms in [0, 500] {
        for _ in 0..passed_ms {
            world.step();
        }
        let Some(Ok(Reply::Read(read))) = ask(&mut world, leader, ReadMode::Stale) else {
            panic!("a stale read is answered");
        };
        assert!(!read.known_leader);
        let age = read.last_contact_ms;
        let since_ms = silent_ms + passed_ms;
        assert!(age.abs_diff(since_ms) < 100, "{age} of {since_ms} ms");
    }
}

/// Right after a snapshot is installed, and before it is durable, a read-only transaction and a new watch
/// report the snapshot's index. With the previous state's index, a client would take new rows for old
/// ones, and the watch would have to start again.
#[test]
fn what_is_read_from_a_new_snapshot_has_its_index() {
    let get = TxnOp::new(TxnVerb::GetTree, b"key/");
    let watch = |from| QueryBody::KvWatch {
        prefix: Bytes::from_static(b"key/"),
        from,
        exact: false,
        of_shard: false,
    };
    let bodies = [
        QueryBody::Txn(Command::Txn(TxnOps::new(&[get])).encode()),
        watch(WatchFrom::Now),
        watch(WatchFrom::Rows),
    ];
    let mut looked = 0;
    for seed in 1..=5 {
        let mut world = World::new(seed, 3, 0, 40 << 10);
        let mut installs = [0; 3];
        for step in 0..4_000 {
            world.step();
            world.write();
            if step % 1_000 == 500 {
                world.crash(seed as usize % 3, 400);
            }
            for (at, known) in installs.iter_mut().enumerate() {
                let before = std::mem::replace(known, world.nodes[at].installs);
                let Some(core) = world.nodes[at].core.as_ref().filter(|_| before != *known) else {
                    continue;
                };
                // Without a snapshot to offer, it could not lead a follower that lacks the earlier
                // entries.
                let replica = core.shard(SHARD).expect("it is up").replica();
                assert!(replica.snapshot_entry().0.0 + 1 >= replica.store().first().0);
                for body in &bodies {
                    let query = Query {
                        mode: ReadMode::Stale,
                        min_index: wire::Index(0),
                        wait: wire::Wait::default(),
                        body: body.clone(),
                    };
                    let request = Request::Read(query);
                    world.nodes[at].events.push(Event::Request {
                        ticket: ASKED,
                        client: Default::default(),
                        shard: SHARD,
                        request,
                    });
                    world.now += 1;
                    let Some(Ok(Reply::Read(answer))) = answer_of_turn(&mut world, at) else {
                        panic!("SEED={seed}: a stale read is answered at once");
                    };
                    let (applied, _) = world.shard(at).fsm().applied();
                    assert_eq!(answer.index, applied, "SEED={seed}: {body:?}");
                    looked += 1;
                }
            }
        }
    }
    assert!(
        looked > 0,
        "no snapshot was installed: the test tests nothing"
    );
}

/// A read that wants an index which never comes does not wait for ever. It is not counted as a blocking
/// query, so enough such reads from one client would close the native protocol to all clients, even after
/// that client has gone.
#[test]
fn a_read_does_not_wait_for_ever_for_an_index_that_never_comes() {
    let mut world = World::new(7, 1, 0, u64::MAX);
    for _ in 0..600 {
        world.step();
    }
    let query = Query {
        mode: ReadMode::Stale,
        min_index: wire::Index(wire::limits::INDEX_MAX),
        wait: wire::Wait::default(),
        body: QueryBody::Status,
    };
    world.nodes[0].events.push(Event::Request {
        ticket: ASKED,
        client: Default::default(),
        shard: SHARD,
        request: Request::Read(query),
    });
    assert!(answer_of_turn(&mut world, 0).is_none());
    world.now += crate::reads::MIN_INDEX_TIMEOUT_NS / 2;
    assert!(answer_of_turn(&mut world, 0).is_none());
    world.now += crate::reads::MIN_INDEX_TIMEOUT_NS;
    let refused = answer_of_turn(&mut world, 0)
        .expect("an answer")
        .unwrap_err();
    assert_eq!(refused.kind, wire::FailureKind::Busy);
}

#[test]
fn a_read_is_answered_in_every_mode_once_its_min_index_is_applied() {
    let (mut world, leader) = World::led(7);
    for mode in ReadMode::ALL {
        let next = world.written(leader, "k", b"old") + 1;
        let query = Query {
            min_index: wire::Index(next),
            ..blocking::get("k", mode, 0, 0)
        };
        let ticket = world.ask(leader, Request::Read(query));
        world.steps(30);
        assert!(!world.is_answered(ticket));
        assert_eq!(world.written(leader, "k", b"new"), next);
        let found = blocking::index_and_value(world.answer(ticket));
        assert_eq!(found, (next, Some(b"new".to_vec())));
    }
}

#[test]
fn a_founder_that_has_applied_nothing_refuses_stale_reads() {
    let mut world = World::with_shards(1, 3, 1, 0, u64::MAX);
    for (at, for_ms) in [(0, 0), (1, 10_000), (2, 10_000)] {
        world.crash(at, for_ms);
    }
    (0..2_000).for_each(|_| world.step());
    assert!(matches!(ask(&mut world, 0, ReadMode::Stale), Some(Err(_))));
}
