//! Tests of [`Rounds`] on the state machines of three shards.

use curia_fsm::{
    Fsm, level, prefix_part,
    records::RecordOp,
    restore::{RestoreStep, piecewise::StagedStep},
};
use wire::{Command, Index, KvCommand, KvVerb, Query, ReadMode, Term, Wait};

use super::{
    rounds::{RAISE_WAIT_MS_MAX, STALE_RAISE_WAIT_MS_MAX},
    *,
};

#[derive(Default)]
struct Cluster {
    shards: [Fsm; 3],
    loses_raises: bool,
    has_no_leader: bool,
    elapsed_ms: u64,
    raises: usize,
    /// Queries for all rows.
    reads: usize,
}

fn listing(mode: ReadMode, index: u64, ms: u32) -> Rounds {
    Rounds::new(query(mode, index, ms), &Placement::new(3))
}

fn query(mode: ReadMode, index: u64, ms: u32) -> Query {
    Query {
        mode,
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

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self::default();
        for shard in 0..3 {
            cluster.apply(shard, level::raise(level::SERVING_MIN));
        }
        cluster
    }

    fn started() -> Self {
        let mut cluster = Self::new();
        cluster.list();
        (cluster.raises, cluster.reads) = (0, 0);
        cluster
    }

    /// Returns the command's client index.
    fn apply(&mut self, shard: u16, command: Bytes) -> u64 {
        let fsm = &mut self.shards[usize::from(shard)];
        let index = Index(fsm.applied().0.0 + 1);
        fsm.apply_run(&[(index, Term(1), command)], &mut Vec::new())
            .unwrap();
        fsm.client_index(index).0
    }

    /// Changes a key `count` times, and returns its index.
    fn put(&mut self, shard: u16, key: &str, count: usize) -> u64 {
        let put = |_| {
            let flags = self.shards[usize::from(shard)].applied().0.0;
            let command = KvCommand {
                verb: KvVerb::Set,
                key: key.as_bytes(),
                value: b"",
                flags,
                index: 0,
                session: b"",
            };
            self.apply(shard, Command::Kv(command).encode())
        };
        (0..count).map(put).max().unwrap()
    }

    /// Runs one round. A query that has to wait takes all its time.
    fn round(&mut self, rounds: &mut Rounds) -> Next {
        let mut waited_ms = 0;
        for Call {
            shard,
            raise,
            query,
        } in rounds.calls(self.elapsed_ms)
        {
            self.raises += usize::from(raise.is_some());
            if let Some(raise) = raise.filter(|_| !self.loses_raises) {
                self.apply(shard.0, raise.encode());
            }
            let Some(query) = query else { continue };
            let fsm = &self.shards[usize::from(shard.0)];
            // A server of 0.10 refuses a part without a `min_index`.
            let is_part = prefix_of(&query.body, &Placement::new(3)).is_some();
            assert!(!is_part || query.min_index > Index(0));
            let (applied, index) = (
                fsm.client_index(fsm.applied().0),
                prefix_part::index(fsm.store(), b"a"),
            );
            match rounds.until(self.elapsed_ms) {
                Until::AllWithin(ms) if applied < query.min_index => {
                    waited_ms = ms;
                    continue;
                }
                Until::First if index <= query.wait.index => waited_ms = query.wait.ms,
                _ => assert!(applied >= query.min_index),
            }
            self.reads += usize::from(matches!(query.body, QueryBody::KvList { limit: 0, .. }));
            let position = matches!(query.body, QueryBody::Record(_))
                .then(|| Position::of(fsm.store(), applied));
            rounds.answered(
                shard,
                Part {
                    index,
                    known_leader: !self.has_no_leader,
                    position,
                },
            );
        }
        self.elapsed_ms += u64::from(waited_ms);
        rounds.advance(self.elapsed_ms)
    }

    fn finish(&mut self, mut rounds: Rounds) -> u64 {
        for _ in 0..20 {
            match self.round(&mut rounds) {
                Next::Round => {}
                Next::Start(_, raises) => {
                    for (shard, raise) in raises {
                        self.apply(shard.0, raise.encode());
                    }
                }
                Next::Answer(index) => return index.0,
            }
        }
        panic!("it does not end: {rounds:?}")
    }

    fn list(&mut self) -> u64 {
        self.finish(listing(ReadMode::Default, 0, 0))
    }
}

#[test]
fn every_later_change_is_above_the_index_of_a_listing() {
    let mut cluster = Cluster::started();
    for (busy, idle) in [(0, 1), (1, 2), (2, 0)] {
        let newest = cluster.put(busy, "a", 10);
        assert_eq!(cluster.list(), newest);
        assert!(cluster.put(idle, "a", 1) > newest);
    }
}
curia_fault::pins!(every_later_change_is_above_the_index_of_a_listing: WatermarkIgnoresLag);

#[test]
fn only_a_change_under_the_prefix_causes_raises_or_ends_a_wait() {
    let mut cluster = Cluster::started();
    let newest = cluster.put(0, "a", 10);
    assert_eq!(
        (cluster.list(), cluster.raises, cluster.reads),
        (newest, 2, 3)
    );
    cluster.put(1, "b", 10);
    assert_eq!(
        cluster.finish(listing(ReadMode::Default, newest, 100)),
        newest
    );
    assert_eq!((cluster.elapsed_ms, cluster.raises), (100, 2));
}

#[test]
fn a_shard_that_changes_before_its_raise_is_read_again() {
    let (mut cluster, mut rounds) = (Cluster::started(), listing(ReadMode::Default, 0, 0));
    let newest = cluster.put(0, "a", 10);
    while cluster.reads == 0 {
        cluster.round(&mut rounds);
    }
    assert!(cluster.put(1, "a", 1) < newest);
    assert_eq!((cluster.finish(rounds), cluster.reads), (newest, 4));
}

#[test]
fn a_listing_ends_while_all_shards_are_written_to() {
    let (mut cluster, mut rounds) = (Cluster::started(), listing(ReadMode::Default, 0, 0));
    let before = cluster.put(0, "a", 10);
    let ends = [[5, 1, 1], [5, 1, 1], [1, 50, 1], [1, 1, 500]].map(|counts| {
        for (shard, count) in (0..).zip(counts) {
            cluster.put(shard, "a", count);
        }
        cluster.round(&mut rounds)
    });
    assert_eq!(ends[3], Next::Answer(Index(before + 10)));
}

#[test]
fn without_the_raise_a_listing_has_the_lagging_index_after_a_limited_wait() {
    for (mode, has_no_leader, waited_ms) in [
        (ReadMode::Default, false, RAISE_WAIT_MS_MAX),
        (ReadMode::Stale, false, STALE_RAISE_WAIT_MS_MAX),
        (ReadMode::Stale, true, 0),
    ] {
        let mut cluster = Cluster::started();
        let before = cluster.list();
        (cluster.loses_raises, cluster.has_no_leader) = (true, has_no_leader);
        cluster.put(0, "a", 10);
        assert_eq!(cluster.finish(listing(mode, 0, 0)), before);
        assert_eq!((cluster.elapsed_ms, cluster.raises), (waited_ms.into(), 2));
    }
}

fn open_restore(reserve: u64) -> Bytes {
    let open = StagedStep::Open {
        id: "r".to_owned(),
        last_index: 1,
        cluster_index: 0,
        reserve,
    };
    open.encode()
}

#[test]
fn a_shard_that_a_restore_keeps_from_rising_delays_a_blocking_query_by_one_wait() {
    let mut cluster = Cluster::started();
    let seen = cluster.apply(1, open_restore(5));
    let newest = cluster.put(0, "a", 10);
    assert_eq!((cluster.list(), cluster.elapsed_ms), (seen, 0));

    let blocking = || listing(ReadMode::Default, seen, 60_000);
    assert_eq!(cluster.finish(blocking()), seen);
    assert_eq!((cluster.raises, cluster.reads), (1, 6));
    assert_eq!(cluster.elapsed_ms, u64::from(RAISE_WAIT_MS_MAX));
    let abort = RestoreStep::Abort { id: "r".to_owned() };
    cluster.apply(1, RecordOp::Restore(abort).encode());
    assert_eq!(cluster.finish(blocking()), newest);
}

#[test]
fn a_staged_restore_delays_no_blocking_query() {
    let mut cluster = Cluster::started();
    cluster.apply(1, open_restore(1_000_000));
    let seen = cluster.list();
    let newest = cluster.put(0, "a", 10);
    let index = cluster.finish(listing(ReadMode::Default, seen, 60_000));
    assert_eq!((index, cluster.elapsed_ms), (newest, 0));
}

#[test]
fn the_watermark_starts_above_the_last_sum_of_an_old_directory() {
    let mut cluster = Cluster::new();
    let sum: u64 = (0..3).map(|shard| cluster.put(shard, "a", 10)).sum();
    let Next::Start(_, raises) = cluster.round(&mut listing(ReadMode::Default, 0, 0)) else {
        panic!("it has not started")
    };
    // One server fails after its first command.
    cluster.apply(0, raises[0].1.encode());
    assert_eq!(cluster.list(), sum + 1);
    assert!((0..3).all(|shard| cluster.put(shard, "a", 1) > sum + 1));
}
