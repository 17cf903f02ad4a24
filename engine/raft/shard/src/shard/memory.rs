//! Admits a shard's writes as far as every voter has memory for them, and warns before that ends.
//!
//! All servers hold the same rows, so the leader compares its own measure of the state with each voter's capacity.
//! Commands that are not applied yet count by their length. The rules are in [`crate::memory`].

use std::sync::Arc;

use arrayvec::ArrayVec;
use curia_fsm::command::ClassifiedCommand;
use curia_membership::Memory;
use wire::{Failure, FailureKind, ServerId, limits::MEMBERS_MAX};

use super::Shard;
use crate::{
    event::{Effects, Notice},
    memory::{
        budget::Footprint,
        need::Need,
        server::{ServerMemory, UNADMITTED_DIVISOR},
    },
    space::credit::UNLIMITED,
};

/// Memory that a byte of a pending command is assumed to take.
const MEMORY_PER_PENDING_BYTE: i64 = 8;
/// Bytes of commands that may be pending while there is any room, so that the last writes are batched too.
const PENDING_BYTES_MIN: i64 = 4 << 10;
/// Bytes of applied commands after which a shard is measured before the next tick.
const UNMEASURED_BYTES_MAX: u64 = 1 << 20;
/// Use of the capacity from which a server warns, percent.
const WARNING_PERCENT: u64 = 80;
/// By how much the use must fall before it is logged again, percent of the capacity.
const RECOVERY_PERCENT: u64 = 5;

const REMEDY: &str = "delete data, or give the server more memory (limits.memory_mb)";

/// The decision about one command.
pub(super) enum Verdict {
    Fits,
    /// Pending commands may take the room that is left.
    Waits,
    Refused(Failure),
}

/// The admission of one shard's writes by memory.
#[derive(Debug)]
pub(super) struct MemoryAdmission {
    server: Option<Arc<ServerMemory>>,
    /// The voters that have a limit.
    voters: ArrayVec<(ServerId, Memory, Footprint), MEMBERS_MAX>,
    /// Bytes of commands that the last measure does not include.
    pub pending: i64,
    /// Bytes of commands of any kind that may be pending.
    credit: i64,
    /// While the state exceeds the least capacity: that capacity, and the least excess so far.
    excess: Option<(u64, u64)>,
    /// The bytes that had been applied at the last measure.
    measured_at: u64,
    /// The threshold that was last logged, percent.
    logged_percent: u64,
    refused_total: u64,
}

impl Default for MemoryAdmission {
    fn default() -> Self {
        Self {
            server: None,
            voters: ArrayVec::new(),
            pending: 0,
            credit: UNLIMITED,
            excess: None,
            measured_at: 0,
            logged_percent: 0,
            refused_total: 0,
        }
    }
}

impl MemoryAdmission {
    /// Whether there is room for any kind of command.
    #[inline]
    pub fn admits_any(&self) -> bool {
        self.pending < self.credit
    }

    /// The least room of a voter, and that voter's position.
    fn least_room(&self, need: Need) -> Option<(i64, usize)> {
        let excess = self.excess.map_or(0, |(_, excess)| excess);
        let voters = self.voters.iter();
        let rooms = voters.map(|(_, memory, used)| used.room_bytes(need, memory.capacity, excess));
        rooms.zip(0..).min()
    }

    /// Bytes of commands that may be pending. The leaders of all shards spend the same room.
    fn credit_for(&self, need: Need) -> i64 {
        let shards = self.server.as_ref().map_or(1, |it| it.shards() as i64);
        match self.least_room(need) {
            None => UNLIMITED,
            Some((..=0, _)) => 0,
            Some((room, _)) => (room / shards / MEMORY_PER_PENDING_BYTE).max(PENDING_BYTES_MIN),
        }
    }
}

impl Shard {
    pub(crate) fn limit_memory(&mut self, server: Arc<ServerMemory>) {
        self.catalog_cache.size_for(server.limit_bytes());
        self.admission.memory.server = Some(server);
        self.measure_memory();
    }

    /// The memory of this shard's server.
    pub fn server_memory(&self) -> Option<&ServerMemory> {
        self.admission.memory.server.as_deref()
    }

    /// Writes that were refused for lack of memory since the start.
    pub fn writes_refused_for_memory(&self) -> u64 {
        self.admission.memory.refused_total
    }

    /// Measures the state, and computes what may be written from now on.
    pub(super) fn measure_memory(&mut self) {
        let (admission, roster) = (&mut self.admission.memory, &mut self.membership.roster);
        admission.measured_at = self.snapshots.applied_bytes_total();
        let Some(server) = &admission.server else {
            return;
        };
        let own = self.fsm.store().memory();
        let staged = self.fsm.staged().map(|it| it.memory()).unwrap_or_default();
        let own = Footprint {
            state: own.live,
            staged: staged.live,
            held: own.held + staged.held,
        };
        let all = server.publish(self.shard, self.fsm.feature_level(), own);
        let memory = Memory {
            limit: server.limit_bytes(),
            capacity: server.capacity_bytes(),
            other_shards: all.state - own.state,
            held: all.held,
        };
        roster.memory = (memory.limit > 0 && !server.only_warns()).then_some(memory);
        let voters = self.replica.configuration().voters().filter_map(|voter| {
            let memory = roster.memory_of(voter.raft_id)?;
            // Either server may lag in another shard.
            let state = all.state.max(own.state.saturating_add(memory.other_shards));
            Some((
                voter.raft_id,
                memory,
                Footprint {
                    state,
                    held: memory.held,
                    ..all
                },
            ))
        });
        admission.voters = voters.collect();
        let least = admission.voters.iter().map(|(_, it, _)| it.capacity).min();
        let exceeded = least.filter(|least| all.state >= *least && server.is_complete());
        admission.excess = exceeded.map(|capacity| match admission.excess {
            // An election does not renew the reserves. Growth far beyond them is that of a server that catches up.
            Some((same, excess))
                if same == capacity
                    && (self.replica.reads_ready()
                        || all.state < capacity + excess + capacity / UNADMITTED_DIVISOR) =>
            {
                (capacity, excess.min(all.state - capacity))
            }
            _ => (capacity, all.state - capacity),
        });
        let gathered: usize = self.commands.iter().map(|it| it.len()).sum();
        admission.pending = self.replica.uncommitted_bytes() as i64 + gathered as i64;
        admission.credit = admission
            .credit_for(Need::Data)
            .min(admission.credit_for(Need::Restore));
    }

    /// Measures the state if it may have grown much, since the other shards depend on that figure.
    #[inline]
    pub(super) fn measure_memory_if_due(&mut self) {
        let unmeasured = self.snapshots.applied_bytes_total() - self.admission.memory.measured_at;
        if unmeasured >= UNMEASURED_BYTES_MAX {
            self.measure_memory();
        }
    }

    /// Whether the voters have memory for a command.
    pub(super) fn judge_memory(&mut self, command: &ClassifiedCommand) -> Verdict {
        let admission = &mut self.admission.memory;
        if admission.admits_any() {
            return Verdict::Fits;
        }
        let need = Need::of(command, self.fsm.store().tables());
        let Some((room @ ..=0, at)) = admission.least_room(need) else {
            return match admission.pending < admission.credit_for(need) {
                true => Verdict::Fits,
                false => Verdict::Waits,
            };
        };
        admission.refused_total += 1;
        let (id, memory, used) = admission.voters[at];
        let name = self.replica.peer_set().member(id).map_or("", |it| &it.name);
        let figures = describe(used, memory.capacity, memory.limit);
        // A restore repeats a piece that lacks space, which helps only if views are the cause.
        let kind = match need == Need::Restore && room.unsigned_abs() >= used.held {
            true => FailureKind::Refused,
            false => FailureKind::DiskFull,
        };
        let why = format!(
            "no memory left for new data on server {name:?}: {figures}; {REMEDY}. Reads and deletions go on"
        );
        Verdict::Refused(Failure::new(kind, why))
    }

    /// Once a tick: measures the state. The system shard logs when the server's use crosses a threshold.
    pub(super) fn tend_memory(&mut self, effects: &mut Effects) {
        self.measure_memory();
        let admission = &mut self.admission.memory;
        let Some(server) = admission.server.as_ref().filter(|_| self.shard.0 == 0) else {
            return;
        };
        let (used, capacity) = (server.footprint(), server.capacity_bytes());
        let percent = (used.used_bytes() * 100).checked_div(capacity).unwrap_or(0);
        let logged = admission.logged_percent;
        let is_reached =
            |at: &u64| percent >= *at || logged >= *at && percent + RECOVERY_PERCENT >= *at;
        admission.logged_percent = [100, WARNING_PERCENT]
            .into_iter()
            .find(is_reached)
            .unwrap_or(0);
        if admission.logged_percent == logged {
            return;
        }
        let figures = describe(used, capacity, server.limit_bytes());
        effects.notices.push(match admission.logged_percent {
            0 => Notice::Info(format!("there is enough memory again: {figures}")),
            _ if server.only_warns() => Notice::Warn(format!(
                "memory is short: {figures}; {REMEDY}. No write is refused until that key is set, because the \
                 state was too large before the upgrade"
            )),
            WARNING_PERCENT => Notice::Warn(format!("memory is short: {figures}; {REMEDY}")),
            _ => Notice::Warn(format!("no memory left for new data: {figures}; {REMEDY}")),
        });
    }
}

fn describe(used: Footprint, capacity: u64, limit: u64) -> String {
    let [state, staged, held, capacity, limit] =
        [used.state, used.staged, used.held, capacity, limit].map(|bytes| bytes >> 20);
    let mut text =
        format!("the state takes {state} MiB, and a limit of {limit} MiB allows {capacity} MiB");
    if staged > 0 {
        text += &format!("; a restore has loaded {staged} MiB");
    }
    if held > 0 {
        text += &format!("; snapshots and unfinished reads hold {held} MiB of former rows");
    }
    text
}
