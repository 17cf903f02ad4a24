//! Tests that a server under repair does not harm the other servers.

use wire::{EntriesFetch, Index, PeerSet};

use super::*;
use crate::startup::{self, Disks, Startup};

/// An index that no log here reaches.
const BEYOND: u64 = 1_000_000;

fn question(at: usize, first: u64) -> Event {
    Event::EntriesFetch {
        from: ServerId((at as u64 + 1) % 3 + 1),
        shard: SHARD,
        fetch: EntriesFetch {
            first: Index(first),
            ..EntriesFetch::default()
        },
    }
}

/// A damaged server asks the leader for the tail of its log. If the request arrives in the turn in which
/// the leader is elected, the answer must not count the leader's first entry, which is not yet in the
/// store below raft: an assertion there would stop the only healthy leader. The same holds for a request
/// beyond the leader's log, as a deposed leader may receive while it still believes that it leads.
#[test]
fn a_question_for_the_tail_in_the_turn_of_an_election_is_answered() {
    let mut elected = 0;
    for seed in 1..=10 {
        let mut world = World::new(seed, 3, 0, u64::MAX);
        for _ in 0..400 {
            // Last in the turn: after the vote that makes it the leader.
            for at in 0..3 {
                for first in [2, BEYOND] {
                    world.nodes[at].later.push((0, question(at, first)));
                }
            }
            world.step();
        }
        elected += world.leaders.len();
    }
    assert!(
        elected >= 10,
        "no leader was elected: the test tests nothing"
    );
}

/// A joining server starts with the peer sets in any member's directory, so a guess must stay out of it.
#[test]
fn a_guess_for_a_lost_peer_set_is_not_announced() {
    let world = World::with_shards(1, 3, 2, 0, u64::MAX);
    let set_at = |index| PeerSet {
        index: Index(index),
        ..world.configuration.initial_peer_set()
    };
    let (system, committed) = (set_at(7), set_at(3));
    let (log_disk, snapshot_disk) = (MemDisk::new(), MemDisk::new());
    let disks = Disks {
        log: &log_disk,
        snapshots: &snapshot_disk,
    };
    // Shard 1 has lost every record.
    let mut log = Log::create(&log_disk, log_config(), identity(0)).unwrap();
    bootstrap_log(&mut log, SHARD, &system);
    log.flush_blocking(&log_disk, 0).unwrap();
    drop(log);

    let start = || {
        let found = startup::recover(&log_disk, log_config(), identity(0), &system).unwrap();
        let settings = world.settings(0, true);
        Startup::new(settings, world.shards(), system.clone(), found)
    };
    let announced = |startup: &mut Startup| -> Vec<(ShardId, PeerSet)> {
        let mut effects = Effects::default();
        startup.advance(0, disks, &mut effects).unwrap();
        assert_eq!(effects.transfers.len(), 2, "both peers are asked");
        let sets = effects.notices.into_iter().filter_map(|it| match it {
            Notice::PeerSet(shard, peers) => Some((shard, *peers)),
            _ => None,
        });
        sets.collect()
    };
    assert_eq!(announced(&mut start()), []);
    // The next process finds the guess in the log.
    let mut startup = start();
    assert_eq!(announced(&mut startup), []);

    let known = Event::PeerSets(vec![None, Some(committed.clone())]);
    startup
        .take(0, known, disks, &mut Effects::default())
        .unwrap();
    assert_eq!(announced(&mut startup), [(ShardId(1), committed)]);
}
