//! Listings of a prefix that spans shards: what each shard is asked, and when the listing is answered.
//!
//! The listing's index is the sum of the shards' [parts](curia_fsm::prefix_part). A client's index cannot be split into
//! parts again, so a blocking query first learns the parts, and then waits in each shard at that shard's part:
//!
//! ```text
//!   Probe ── the sum is greater ──► Read ── the sum is greater, or the time is over ──► answer
//!     │                             ▲  │
//!     └──── it is not ──► Wait ─────┘  │ it is not
//!                          ▲ any shard │
//!                          └───────────┘
//! ```
//!
//! A query that does not wait starts at `Read`. The results of that round are [merged](Merge).

mod merge;

use bytes::Bytes;
use curia_fsm::Feature;
pub use merge::{Merge, Named};
use wire::{Failure, FailureKind, Index, Query, QueryBody, Wait, spans_shards};

/// The prefix of a listing that needs all of `shards` shards; `None` for any other query.
pub fn prefix_of(body: &QueryBody, shards: u16) -> Option<&Bytes> {
    match body {
        QueryBody::KvList { prefix, .. } | QueryBody::KvKeys { prefix, .. } => {
            Some(prefix).filter(|prefix| shards > 1 && spans_shards(prefix, shards))
        }
        _ => None,
    }
}

/// The refusal of a cluster whose shards do not all keep their parts yet.
pub fn below_level() -> Failure {
    let why = format!(
        "a prefix without a complete first segment spans shards, which needs feature level {}; upgrade and start \
         all servers, or end the first segment with \"/\"",
        Feature::SpanningPrefixes.level()
    );
    Failure::new(FailureKind::SpansShards, why)
}

/// The cheapest query whose answer has a shard's part for `prefix`.
pub fn probe(prefix: Bytes) -> QueryBody {
    QueryBody::KvKeys {
        prefix,
        separator: Bytes::new(),
        start_after: Bytes::new(),
        limit: 1,
    }
}

/// The rounds of one listing. In each round, every shard gets one query.
#[derive(Debug)]
pub struct Rounds {
    query: Query,
    round: Round,
}

#[derive(Debug)]
enum Round {
    Probe,
    /// With each shard's part.
    Wait(Vec<Index>),
    Read,
}

impl Rounds {
    /// The first round of a `KvList` or `KvKeys` query.
    pub fn new(query: Query) -> Self {
        let round = match query.waits() {
            true => Round::Probe,
            false => Round::Read,
        };
        Self { query, round }
    }

    /// This round's query for a shard, `elapsed_ms` after the listing was requested.
    pub fn query(&self, shard: u16, elapsed_ms: u64) -> Query {
        let (mut body, mut wait) = (self.query.body.clone(), Wait::default());
        match (&self.round, &mut body) {
            (Round::Probe, QueryBody::KvList { prefix, .. } | QueryBody::KvKeys { prefix, .. }) => {
                body = probe(prefix.clone());
            }
            (
                Round::Wait(parts),
                QueryBody::KvList { limit, .. } | QueryBody::KvKeys { limit, .. },
            ) => {
                // The result is dropped. This one limit is kept, because it decides which changes wake the query.
                if *limit != QueryBody::ALL_NAMES {
                    *limit = 1;
                }
                wait = Wait {
                    index: parts[usize::from(shard)],
                    ms: self.left_ms(elapsed_ms),
                };
            }
            _ => {}
        }
        Query {
            body,
            wait,
            ..self.query
        }
    }

    /// Whether the first answer ends this round, by [`Self::woken`]. Otherwise all are needed, for [`Self::answered`].
    pub fn is_waiting(&self) -> bool {
        matches!(self.round, Round::Wait(_))
    }

    /// Starts the next round after a shard has ended its wait.
    pub fn woken(&mut self) {
        self.round = Round::Read;
    }

    /// Takes the indexes of all shards' answers. Returns the listing's index if those answers are its result.
    /// Otherwise the next round starts.
    pub fn answered(&mut self, parts: Vec<Index>, elapsed_ms: u64) -> Option<Index> {
        let sum = Index(parts.iter().map(|part| part.0).fold(0, u64::saturating_add));
        let is_due = sum > self.query.wait.index || self.left_ms(elapsed_ms) == 0;
        self.round = match (&self.round, is_due) {
            (Round::Read, true) => return Some(sum),
            (_, true) => Round::Read,
            (_, false) => Round::Wait(parts),
        };
        None
    }

    /// The most rows or names of the result; 0 for no limit.
    pub fn limit(&self) -> u64 {
        match self.query.body {
            QueryBody::KvList { limit, .. } | QueryBody::KvKeys { limit, .. } => limit,
            _ => 0,
        }
    }

    fn left_ms(&self, elapsed_ms: u64) -> u32 {
        u64::from(self.query.wait.ms).saturating_sub(elapsed_ms) as u32
    }
}

#[cfg(test)]
mod tests {
    use wire::ReadMode;

    use super::*;

    fn listing(index: u64, ms: u32) -> Query {
        Query {
            mode: ReadMode::Consistent,
            min_index: Index(0),
            wait: Wait {
                index: Index(index),
                ms,
            },
            body: QueryBody::KvList {
                prefix: "a".into(),
                start_after: Bytes::new(),
                limit: 0,
            },
        }
    }

    fn parts(first: u64, second: u64) -> Vec<Index> {
        vec![Index(first), Index(second)]
    }

    #[test]
    fn a_query_that_does_not_wait_takes_one_round() {
        for query in [listing(0, 0), listing(0, 100), listing(100, 0)] {
            let mut rounds = Rounds::new(query);
            assert_eq!(rounds.query(1, 0), listing(0, 0));
            assert_eq!(rounds.answered(parts(3, 4), 0), Some(Index(7)));
        }
    }

    #[test]
    fn a_blocking_query_waits_at_each_part_until_the_sum_is_greater() {
        let mut rounds = Rounds::new(listing(8, 100));
        assert_eq!(rounds.query(0, 0).body, probe("a".into()));
        assert_eq!(rounds.answered(parts(3, 4), 10), None);
        assert!(rounds.is_waiting());
        let waits = [0, 1].map(|shard| rounds.query(shard, 10).wait);
        assert_eq!(waits, [listing(3, 90).wait, listing(4, 90).wait]);
        rounds.woken();
        assert_eq!(rounds.answered(parts(4, 4), 20), None);
        assert_eq!(rounds.query(0, 20).wait, listing(4, 80).wait);
        rounds.woken();
        assert_eq!(rounds.query(0, 30), listing(0, 0));
        assert_eq!(rounds.answered(parts(4, 5), 30), Some(Index(9)));
    }

    #[test]
    fn a_probe_is_never_the_result() {
        for (second, elapsed_ms) in [(6, 0), (4, 100)] {
            let mut rounds = Rounds::new(listing(8, 100));
            assert_eq!(rounds.answered(parts(3, second), elapsed_ms), None);
            assert_eq!(rounds.query(0, elapsed_ms), listing(0, 0));
            let sum = rounds.answered(parts(3, second), elapsed_ms);
            assert_eq!(sum, Some(Index(3 + second)));
        }
    }
}
