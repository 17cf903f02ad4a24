//! Schedules the background scrub of an executor's log and Raft snapshots.
//!
//! Stored data is otherwise read only at a start or for a lagging peer, when other copies may be damaged too. A
//! pass reads the log, then the newest snapshot of each shard, one piece at a time and at a limited rate.
//!
//! A running server has its whole state in memory, so it repairs both by writing a new snapshot, and needs no
//! peer for it.

use std::collections::BTreeMap;

use curia_wal::{Log, ScrubStep};
use wire::ShardId;

use crate::{
    event::{Effects, Notice},
    shard::Shard,
};

/// Bytes read at a time: bounds the time that a turn spends on checksums.
const PIECE_BYTES: usize = 256 << 10;

/// The pace of the scrub.
#[derive(Clone, Copy, Debug)]
pub struct ScrubConfig {
    /// The pause before each pass, ns.
    pub interval_ns: u64,
    /// The rate of a pass, from 1.
    pub bytes_per_second: u64,
}

/// Counters of the scrub since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubStats {
    /// Complete passes.
    pub passes: u64,
    /// Bytes read.
    pub bytes: u64,
    /// Damaged files found.
    pub damaged: u64,
    /// … of which repaired.
    pub repaired: u64,
}

/// The scrub of one executor.
#[derive(Debug)]
pub(crate) struct Scrubber {
    config: ScrubConfig,
    /// When the next read may be issued, ns.
    due_ns: u64,
    /// The lowest shard whose snapshot is still to be read; `None` during the log.
    shard: Option<ShardId>,
    pub stats: ScrubStats,
}

impl Scrubber {
    /// The first pass waits too, because the start has just verified everything.
    pub fn new(config: ScrubConfig, now_ns: u64) -> Self {
        Self {
            config,
            due_ns: now_ns.saturating_add(config.interval_ns),
            shard: None,
            stats: ScrubStats::default(),
        }
    }

    /// Whether it has nothing to read or repair before `until_ns`.
    pub fn rests_until(&self, until_ns: u64) -> bool {
        self.due_ns >= until_ns && self.stats.repaired == self.stats.damaged
    }

    /// Issues the next read if it is due. Time up to `catch_up_ns` that passed without a turn is made up for.
    #[inline]
    pub fn read(
        &mut self,
        now_ns: u64,
        catch_up_ns: u64,
        log: &mut Log,
        shards: &mut BTreeMap<ShardId, Shard>,
        effects: &mut Effects,
    ) {
        while now_ns >= self.due_ns {
            let step = match self.shard.map(|from| shards.range_mut(from..).next()) {
                None => log.scrub(PIECE_BYTES, &mut effects.log),
                Some(Some((id, shard))) => {
                    self.shard = Some(*id);
                    shard.snapshots().scrub(PIECE_BYTES, effects)
                }
                Some(None) => {
                    self.stats.passes += 1;
                    self.shard = None;
                    self.due_ns = now_ns.saturating_add(self.config.interval_ns);
                    return;
                }
            };
            match step {
                ScrubStep::Reading(bytes) => {
                    self.stats.bytes += bytes;
                    let from_ns = self.due_ns.max(now_ns.saturating_sub(catch_up_ns));
                    self.due_ns = from_ns + bytes * 1_000_000_000 / self.config.bytes_per_second;
                }
                ScrubStep::Waiting => return,
                ScrubStep::Done => self.shard = Some(ShardId(self.shard.map_or(0, |it| it.0 + 1))),
            }
        }
    }

    /// Once a tick: reports new damage, advances the repair of the log, and reports the end of all repairs.
    pub fn repair(
        &mut self,
        log: &mut Log,
        shards: &mut BTreeMap<ShardId, Shard>,
        effects: &mut Effects,
    ) {
        let in_log = log.take_damage().into_iter();
        let in_log = in_log.map(|at| format!("log segment {at}"));
        let in_snapshots = shards.values_mut();
        for damage in in_log.chain(in_snapshots.filter_map(|it| it.snapshots().take_damage())) {
            self.stats.damaged += 1;
            effects.notices.push(Notice::Warn(format!(
                "scrub found damage in {damage}; replacing the file with a snapshot of the state in memory. Check \
                 this disk"
            )));
        }
        if self.stats.repaired == self.stats.damaged {
            return;
        }
        log.retire_damaged();
        if !log.is_damaged() && !shards.values_mut().any(|it| it.snapshots().is_damaged()) {
            self.stats.repaired = self.stats.damaged;
            let line = "scrub repaired all damage that it found".to_owned();
            effects.notices.push(Notice::Info(line));
        }
    }
}
