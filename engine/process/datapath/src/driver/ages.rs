//! The [age](StateAge) of each shard's state, for the other executors and tasks.
//!
//! It holds the time at which a state was current, so the age also rises while the shard's executor stands still.
//! All fronts read it for each request with a token, so it is written only a few times a second.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use curia_gateway::AGE_UNKNOWN_MS;
use curia_membership::clients::StaleReads;
use curia_runtime::clock::boottime_ns;
use curia_shard::{AGE_UNKNOWN_NS, OLD_AFTER_NS, Replayed, Shard, StateAge};
use wire::{ShardId, limits::SHARDS_MAX};

/// The most by which an age here exceeds the shard's own, ns.
const RESOLUTION_NS: u64 = 50_000_000;

const _: () = assert!(SHARDS_MAX <= u64::BITS as usize);
const _: () = assert!(AGE_UNKNOWN_NS == AGE_UNKNOWN_MS * 1_000_000);

#[derive(Debug, Default)]
struct ShardAge {
    /// 0 for never.
    current_ns: AtomicU64,
    unanswered_ns: AtomicU64,
    has_had_leader: AtomicBool,
    serves_replayed: AtomicBool,
    /// Whether a peer's greeting has named a leader since the shard was last told so.
    has_leader_elsewhere: AtomicBool,
}

/// The ages of all shards of this server.
#[derive(Debug)]
pub struct Ages {
    shards: [ShardAge; SHARDS_MAX],
    /// One bit for each shard.
    stalled: AtomicU64,
}

impl Default for Ages {
    fn default() -> Self {
        Self {
            shards: std::array::from_fn(|_| ShardAge::default()),
            stalled: AtomicU64::new(0),
        }
    }
}

impl Ages {
    /// Copies a shard's age after a turn, once the ACL changes of that turn are published.
    #[inline]
    pub(super) fn publish(&self, shard: ShardId, age: &StateAge) {
        let held = &self.shards[usize::from(shard.0)];
        for (held, ns) in [
            (&held.current_ns, age.current_ns().unwrap_or(0)),
            (&held.unanswered_ns, age.unanswered_ns()),
        ] {
            if held.load(Ordering::Relaxed).abs_diff(ns) >= RESOLUTION_NS {
                held.store(ns, Ordering::Release);
            }
        }
        let bit = 1 << shard.0;
        if age.is_stalled() != (self.stalled.load(Ordering::Relaxed) & bit != 0) {
            self.stalled.fetch_xor(bit, Ordering::Relaxed);
            if age.is_stalled() {
                log::warn!(target: "agent.server", "shard {shard}: this server does not apply what the leader has committed, so it is not ready and its client agents move; check its disk");
            }
        }
    }

    /// Exchanges news with a shard's [`Replayed`], until its first leader.
    pub(super) fn sync_replayed(&self, shard: ShardId, member: &Shard) {
        let held = &self.shards[usize::from(shard.0)];
        if held.has_had_leader.load(Ordering::Relaxed) {
            return;
        }
        let (replayed, replica) = (&member.state_age().replayed, member.replica());
        if held.has_leader_elsewhere.swap(false, Ordering::Relaxed) {
            replayed.note_leader_elsewhere();
        }
        let answers = replayed.answers(replica);
        if !held.serves_replayed.swap(answers, Ordering::Relaxed) && answers {
            log::warn!(target: "agent.server", "shard {shard}: no leader since the start; stale reads are answered from this server's log, which may lack recent writes");
        }
        (held.has_had_leader).store(!Replayed::applies_to(replica), Ordering::Relaxed);
    }

    /// Records that a peer's greeting has named a leader.
    pub fn note_leader_elsewhere(&self) {
        for held in &self.shards {
            held.has_leader_elsewhere.store(true, Ordering::Relaxed);
        }
    }

    /// How the worst of this server's `shards` answers `stale` reads.
    pub fn stale_reads(&self, shards: u16) -> StaleReads {
        let of_shard = |held: &ShardAge| match held.has_had_leader.load(Ordering::Relaxed) {
            true => StaleReads::Normal,
            false if held.serves_replayed.load(Ordering::Relaxed) => StaleReads::Replayed,
            false => StaleReads::Refused,
        };
        let all = self.shards.iter().take(shards.into()).map(of_shard);
        all.min().unwrap_or(StaleReads::Refused)
    }

    /// The age of a shard's state, ns.
    #[inline]
    pub fn age_ns(&self, shard: ShardId) -> u64 {
        let held = self.shards.get(usize::from(shard.0));
        match held.map_or(0, |it| it.current_ns.load(Ordering::Acquire)) {
            0 => AGE_UNKNOWN_NS,
            current_ns => boottime_ns().saturating_sub(current_ns),
        }
    }

    /// [`StateAge::unanswered_ns`] of a shard.
    pub fn unanswered(&self, shard: ShardId) -> Duration {
        let held = self.shards.get(usize::from(shard.0));
        Duration::from_nanos(held.map_or(0, |it| it.unanswered_ns.load(Ordering::Relaxed)))
    }

    /// Whether this server hears the leader of some shard, but has had no answer from it for [`OLD_AFTER_NS`].
    pub fn is_unanswered(&self) -> bool {
        (self.shards.iter()).any(|it| it.unanswered_ns.load(Ordering::Relaxed) >= OLD_AFTER_NS)
    }

    /// Whether any shard [is stalled](StateAge::is_stalled).
    #[inline]
    pub fn is_stalled(&self) -> bool {
        self.stalled.load(Ordering::Relaxed) != 0
    }
}
