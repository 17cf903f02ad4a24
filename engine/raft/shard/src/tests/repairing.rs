//! Tests of repair requests that must not harm the server that answers them.

use wire::{EntriesFetch, Index};

use super::*;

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
