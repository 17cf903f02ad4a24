//! Tests of the time and the messages that reads take between distant servers.

use super::{blocking::get, *};
use crate::{ReadIndex, reads::EXCHANGES_IN_FLIGHT_MAX};

const ROUND_TRIP_MS: u64 = 30;
const READERS: usize = 16;

/// Three servers that have measured this round trip, and their leader.
fn cluster(round_trip_ms: u64) -> (World, usize) {
    let (mut world, leader) = World::led(7);
    world.has_delays = false;
    world.distance_ns = round_trip_ms * MS / 2;
    (0..1500).for_each(|_| world.step());
    assert!(world.shard(leader).replica().is_leader());
    (world, leader)
}

/// Lets readers read at `at` for a second, each after its last answer. Returns the longest time of a read, ms.
fn longest_read_ms(world: &mut World, at: usize, mode: ReadMode) -> u64 {
    let mut started = BTreeMap::new();
    let mut longest_ns = 0;
    for _ in 0..1000 {
        if started.len() < READERS {
            let ticket = world.ask(at, Request::Read(get("k", mode, 0, 0)));
            started.insert(ticket, world.now + MS);
        }
        world.step();
        for (ticket, result) in world.answers.drain(..) {
            assert!(result.is_ok(), "{result:?}");
            longest_ns = longest_ns.max(world.now - started.remove(&ticket).unwrap());
        }
    }
    longest_ns / MS
}

/// Reads in each of 45 ms while no message arrives. Returns the messages that `at` has sent to one server.
fn sent_without_answers(world: &mut World, at: usize, is_counted: fn(&Parcel) -> bool) -> usize {
    let mut sent = 0;
    for _ in 0..45 {
        world.wire.clear();
        world.ask(at, Request::Read(get("k", ReadMode::Consistent, 0, 0)));
        world.step();
        let to_one = |(_, from, to, parcel): &&(u64, usize, usize, Parcel)| {
            *from == at && *to == (at + 2) % 3 && is_counted(parcel)
        };
        sent += world.wire.iter().filter(to_one).count();
    }
    sent
}

#[test]
fn a_consistent_read_among_others_takes_little_more_than_a_round_trip() {
    let (mut world, leader) = cluster(ROUND_TRIP_MS);
    let longest_ms = longest_read_ms(&mut world, leader, ReadMode::Consistent);
    assert!((ROUND_TRIP_MS..=35).contains(&longest_ms), "{longest_ms}");
}

#[test]
fn a_distant_follower_answers_reads_itself_and_as_soon_as_the_leader_would() {
    for (mode, round_trips) in [(ReadMode::Default, 1), (ReadMode::Consistent, 2)] {
        let (mut world, leader) = cluster(ROUND_TRIP_MS);
        let longest_ms = longest_read_ms(&mut world, (leader + 1) % 3, mode);
        let expected = round_trips * ROUND_TRIP_MS..=round_trips * 35;
        assert!(expected.contains(&longest_ms), "{mode:?}: {longest_ms}");
    }
}

#[test]
fn a_read_that_waits_for_an_overlapping_exchange_sets_a_timer() {
    for offset in [0, 1] {
        let (mut world, leader) = cluster(ROUND_TRIP_MS);
        let at = (leader + offset) % 3;
        for _ in 0..2 {
            world.ask(at, Request::Read(get("k", ReadMode::Consistent, 0, 0)));
            world.step();
        }
        let due_ns = world.shard(at).read_deadline_ns().unwrap();
        assert!((world.now + 1..world.now + 3 * MS).contains(&due_ns));
    }
}

#[test]
fn exchanges_overlap_only_between_distant_servers_and_up_to_a_limit() {
    let is_request = |parcel: &Parcel| {
        matches!(
            parcel,
            Parcel::Transfer(
                _,
                Transfer::ReadIndex(ReadIndex::Request(_, ReadMode::Consistent))
            )
        )
    };
    let is_raft = |parcel: &Parcel| matches!(parcel, Parcel::Raft(..));
    // Ticks send two or three heartbeats meanwhile.
    for (round_trip_ms, rounds) in [(2, 1), (12, EXCHANGES_IN_FLIGHT_MAX)] {
        let (mut world, leader) = cluster(round_trip_ms);
        let sent = sent_without_answers(&mut world, leader, is_raft);
        assert!((rounds + 2..=rounds + 3).contains(&sent), "{sent}");
    }
    // The near follower gives its group up after 20 ms, and probes twice.
    for (round_trip_ms, requests) in [(2, 3), (12, EXCHANGES_IN_FLIGHT_MAX)] {
        let (mut world, leader) = cluster(round_trip_ms);
        let sent = sent_without_answers(&mut world, (leader + 1) % 3, is_request);
        assert_eq!(sent, requests);
    }
}

#[test]
fn a_consistent_answer_counts_for_earlier_groups_and_no_other_answer_does() {
    let (mut world, leader) = cluster(ROUND_TRIP_MS);
    let follower = (leader + 1) % 3;
    let mut requests = Vec::new();
    let mut tickets = Vec::new();
    for mode in [
        ReadMode::Consistent,
        ReadMode::Consistent,
        ReadMode::Consistent,
        ReadMode::Default,
    ] {
        world.now += 5 * MS;
        world.wire.clear();
        tickets.push(world.ask(follower, Request::Read(get("k", mode, 0, 0))));
        world.turn(follower);
        requests.extend(world.wire.iter().filter_map(|(.., parcel)| match parcel {
            Parcel::Transfer(_, Transfer::ReadIndex(ReadIndex::Request(id, _))) => Some(*id),
            _ => None,
        }));
    }
    let applied = world.shard(follower).replica().applied_index();
    for (request, expected) in [(3, &tickets[3..]), (1, &tickets[..2])] {
        let answer = Transfer::ReadIndex(ReadIndex::Answer(requests[request], Some(applied)));
        let event = answer.into_event(ServerId(leader as u64 + 1), SHARD);
        world.nodes[follower].events.push(event);
        world.turn(follower);
        let answered: Vec<_> = world.answers.drain(..).map(|(ticket, _)| ticket).collect();
        assert_eq!(answered, expected);
    }
}
