//! Admits a shard's writes as far as every voter has memory for them, and warns before that ends.
//!
//! All servers hold the same rows, so the leader compares its own measure of the state with each voter's capacity.
//! A voter whose heap is [fragmented](Fragmentation) reports its resident memory too, and may have less room.
//! Commands that are not applied yet count by their length and their [`Expansion`]. The rules are in [`crate::memory`].
//!
//! Each measure also updates what the shard draws on the budget, and looks for memory that can be freed.

use std::{cell::Cell, sync::Arc};

use arrayvec::ArrayVec;
use curia_budget::{ClientId, Credit, Kind};
use curia_fsm::{Fsm, command::ClassifiedCommand};
use curia_membership::Memory;
use wire::{Failure, FailureKind, Index, ServerId, ShardId, limits::MEMBERS_MAX};

use super::Shard;
use curia_fsm::command::{expansion::Expansion, growth::MEMORY_PER_PENDING_BYTE, need::Need};

use crate::{
    event::{Effects, Notice},
    memory::{
        capacity::Footprint,
        fragmentation::Fragmentation,
        headroom::Headroom,
        reservations::Reservations,
        server::{ServerMemory, UNADMITTED_DIVISOR},
    },
    space::credit::UNLIMITED,
};

/// Bytes of commands that may be pending while there is any room, so that the last writes are batched too.
const PENDING_BYTES_MIN: i64 = 4 << 10;
/// By how much the expansion of the last command may exceed the room, as the longest value may; bytes.
const OVERDRAFT_BYTES_MAX: usize = 1 << 20;
/// Bytes of applied commands after which a shard is measured before the next tick.
const UNMEASURED_BYTES_MAX: u64 = 1 << 20;
/// Use of the capacity from which a server warns, percent.
const WARNING_PERCENT: u64 = 80;
/// By how much the use must fall before it is logged again, percent of the capacity.
const RECOVERY_PERCENT: u64 = 5;

/// Tombstones are reaped early, and named in messages, once they take this fraction of the capacity.
const TOMBSTONES_DIVISOR: u64 = 32;
/// Readers are ended once their views hold this fraction of the capacity. Writes are refused at twice that.
const HELD_DIVISOR: u64 = 2;
/// The payload that may be uncommitted, or in flight to one follower, is this fraction of the least member's limit.
const WINDOW_DIVISOR: u64 = 64;
/// The least and most of that for one shard, bytes.
const WINDOW_BYTES: (u64, u64) = (2 << 20, 128 << 20);
/// The most that may be uncommitted in one shard, without its [`Headroom`]; bytes.
const UNCOMMITTED_BYTES_MAX: i64 = 64 << 20;

const REMEDY: &str = "delete data, or give the server more memory (limits.memory_mb)";
const FRAGMENTATION_REMEDY: &str =
    "restart the servers one at a time, or give them more memory (limits.memory_mb)";

/// The decision about one command.
pub(super) enum Verdict {
    Fits(Expansion),
    /// Its size or the room is not known until earlier entries are applied.
    Unknown,
    /// Pending commands may take the room that is left.
    Waits,
    Refused(Failure),
}

/// A voter that has a memory limit.
#[derive(Clone, Copy, Debug)]
struct Voter {
    id: ServerId,
    memory: Memory,
    /// What it takes once it holds this server's state.
    used: Footprint,
    fragmentation: Option<Fragmentation>,
}

/// The room for one kind of command on the voter that has least.
#[derive(Clone, Copy, Debug)]
struct LeastRoom {
    /// There is no room unless this is positive.
    bytes: i64,
    voter: Voter,
    /// The voter's sample, if that leaves less room than its capacity.
    fragmentation: Option<Fragmentation>,
}

/// By how much the state exceeds the least capacity of a voter. The reserves begin above that.
#[derive(Clone, Copy, Debug)]
struct Excess {
    capacity: u64,
    /// The least excess over that capacity so far.
    bytes: u64,
}

/// What this server takes of its memory.
#[derive(Clone, Copy, Debug)]
struct Measure {
    shard: Footprint,
    all_shards: Footprint,
}

/// The admission of one shard's writes by memory.
#[derive(Debug)]
pub(super) struct MemoryAdmission {
    server: Option<Arc<ServerMemory>>,
    voters: ArrayVec<Voter, MEMBERS_MAX>,
    /// Bytes of commands that the last measure does not include. An expansion counts as the bytes that reserve as much.
    pub pending: i64,
    reservations: Reservations,
    headroom: Headroom,
    /// Whether the last measure included the entries of former leaders, which have no reservations.
    has_measured_term: bool,
    /// Bytes of commands of any kind that may be pending.
    credit: i64,
    excess: Option<Excess>,
    /// The bytes that had been applied at the last measure.
    measured_at: u64,
    /// The threshold that was last logged, percent.
    logged_percent: u64,
    has_logged_fragmentation: bool,
    refused_total: u64,
    /// See [`WINDOW_DIVISOR`].
    window_bytes: i64,
    /// For the entry cache, the watch history and the second copy.
    charges: Option<[Credit; 3]>,
    /// Whether the last measure found that views hold too much, and nobody has acted on it.
    holds_too_much: Cell<bool>,
}

impl Measure {
    /// Measures a shard, and publishes the result to the server's other shards.
    fn take(server: &ServerMemory, shard: ShardId, fsm: &Fsm) -> Self {
        let current = fsm.store().memory();
        let staged = fsm.staged().map(|it| it.memory()).unwrap_or_default();
        let own = Footprint {
            state: current.live,
            tombstones: fsm.store().tombstone_bytes(),
            staged: staged.live,
            held: current.held + staged.held,
        };
        Self {
            shard: own,
            all_shards: server.publish(shard, fsm.feature_level(), own),
        }
    }

    /// What this server reports to its peers; `None` if it refuses no write.
    fn report(&self, server: &ServerMemory) -> Option<Memory> {
        let fragmentation = server.fragmentation();
        let memory = Memory {
            limit: server.limit_bytes(),
            capacity: server.capacity_bytes(),
            other_shards: self.all_shards.state - self.shard.state,
            held: self.all_shards.held,
            resident: fragmentation.map(|sample| sample.resident),
            resident_state: fragmentation.map(|sample| sample.state),
        };
        (memory.limit > 0 && !server.only_warns()).then_some(memory)
    }

    /// Estimates a voter from its report.
    fn voter(&self, id: ServerId, memory: Memory) -> Voter {
        // Either server may lag in another shard.
        let with_its_shards = self.shard.state.saturating_add(memory.other_shards);
        let used = Footprint {
            state: self.all_shards.state.max(with_its_shards),
            held: memory.held,
            ..self.all_shards
        };
        let sample = memory.resident.zip(memory.resident_state);
        let fragmentation = sample.map(|(resident, state)| Fragmentation {
            limit: memory.limit,
            resident,
            state,
        });
        Voter {
            id,
            memory,
            used,
            fragmentation,
        }
    }
}

impl Voter {
    /// Its room for one kind of command. The reserves of its capacity begin `excess_bytes` above that.
    fn room(self, need: Need, excess_bytes: u64) -> LeastRoom {
        let in_capacity = self
            .used
            .room_bytes(need, self.memory.capacity, excess_bytes);
        let state_bytes = self.used.state.saturating_add(self.used.staged);
        let in_process = self
            .fragmentation
            .map_or(i64::MAX, |sample| sample.room_bytes(need, state_bytes));
        LeastRoom {
            bytes: in_capacity.min(in_process),
            voter: self,
            fragmentation: self.fragmentation.filter(|_| in_process < in_capacity),
        }
    }
}

impl Excess {
    /// The excess of `state_bytes` over `capacity`, if any. It keeps the `earlier` one unless it is less, so that
    /// writes into the reserves do not move them.
    fn of(state_bytes: u64, capacity: u64, earlier: Option<Self>, leads: bool) -> Option<Self> {
        let bytes = state_bytes.checked_sub(capacity)?;
        // An election does not renew the reserves. Growth far beyond them is that of a server that catches up.
        let still_holds = |earlier: &Self| {
            let has_caught_up = bytes >= earlier.bytes + capacity / UNADMITTED_DIVISOR;
            earlier.capacity == capacity && (leads || !has_caught_up)
        };
        let bytes = (earlier.filter(still_holds)).map_or(bytes, |it| it.bytes.min(bytes));
        Some(Self { capacity, bytes })
    }
}

impl LeastRoom {
    /// The refusal of a command for which there is no room. `name` is the voter's.
    fn refusal(&self, need: Need, expansion: Expansion, name: &str) -> Failure {
        let Voter { memory, used, .. } = self.voter;
        // A restore repeats a piece that lacks space, which helps only if views are the cause.
        let kind = match need == Need::Restore && self.bytes.unsigned_abs() >= used.held {
            true => FailureKind::Refused,
            false => FailureKind::NO_ROOM,
        };
        let (mut figures, remedy) = match self.fragmentation {
            Some(sample) => (describe_fragmentation(sample), FRAGMENTATION_REMEDY),
            None => (describe(used, memory.capacity, memory.limit), REMEDY),
        };
        if self.bytes > 0 {
            figures += &format!(
                "; this write may take {} MiB",
                expansion.bytes.div_ceil(1 << 20)
            );
        }
        let why = format!(
            "no memory left for new data on server {name:?}: {figures}; {remedy}. Reads and deletions go on"
        );
        Failure::new(kind, why)
    }
}

impl Default for MemoryAdmission {
    fn default() -> Self {
        Self {
            server: None,
            voters: ArrayVec::new(),
            pending: 0,
            reservations: Reservations::default(),
            headroom: Headroom::default(),
            has_measured_term: false,
            credit: UNLIMITED,
            excess: None,
            measured_at: 0,
            logged_percent: 0,
            has_logged_fragmentation: false,
            refused_total: 0,
            window_bytes: UNLIMITED,
            charges: None,
            holds_too_much: Cell::new(false),
        }
    }
}

impl MemoryAdmission {
    /// Whether a voter has a limit.
    #[inline]
    pub fn is_limited(&self) -> bool {
        !self.voters.is_empty()
    }

    /// The expansion of a command that would be proposed next; `None` while it is [unknown](Verdict::Unknown).
    #[inline]
    pub fn expansion(&self, command: &ClassifiedCommand, fsm: &Fsm) -> Option<Expansion> {
        if !self.is_limited() {
            return Some(Expansion::default());
        }
        let reserved = self.reservations.total();
        let expansion = Expansion::of(command, fsm.store().tables(), reserved.written);
        let is_known = self.has_measured_term && !reserved.replaces_services;
        (is_known || expansion.bytes == 0 && !expansion.reads_services).then_some(expansion)
    }

    /// Whether there is room for any kind of command with this expansion.
    #[inline]
    pub fn admits_any(&self, expansion: Expansion) -> bool {
        self.pending < self.credit && expansion.bytes <= OVERDRAFT_BYTES_MAX
    }

    /// Counts the expansion of a command that has been admitted.
    #[inline]
    pub fn reserve(&mut self, expansion: Expansion) {
        if expansion != Expansion::default() {
            self.pending += expansion.bytes as i64 / MEMORY_PER_PENDING_BYTE;
            self.reservations.add(expansion);
        }
    }

    /// The commands of this turn have been proposed or refused, and the log ends at `last`.
    pub fn proposed(&mut self, last: Index) {
        self.reservations.close_batch(last);
    }

    /// Forgets the reservations, whose entries another leader may replace.
    pub fn role_changed(&mut self) {
        self.reservations = Reservations::default();
        self.headroom = Headroom::default();
        self.has_measured_term = false;
    }

    /// `None` if no voter has a limit.
    fn least_room(&self, need: Need) -> Option<LeastRoom> {
        let excess = self.excess.map_or(0, |it| it.bytes);
        let rooms = self.voters.iter().map(|voter| voter.room(need, excess));
        rooms.min_by_key(|room| room.bytes)
    }

    /// Bytes of commands that may be pending.
    fn credit_for(&self, need: Need) -> i64 {
        self.credit_within(need, self.window_bytes.min(UNCOMMITTED_BYTES_MAX))
    }

    /// The same with this window. The leaders of all shards spend the same room.
    fn credit_within(&self, need: Need, window_bytes: i64) -> i64 {
        let shards = self.server.as_ref().map_or(1, |it| it.shards() as i64);
        match self.least_room(need).map(|room| room.bytes) {
            None => UNLIMITED,
            Some(..=0) => 0,
            Some(room) => {
                (room / shards / MEMORY_PER_PENDING_BYTE).clamp(PENDING_BYTES_MIN, window_bytes)
            }
        }
    }

    /// Whether a voter is short of memory, and tombstones take a good part of it.
    fn is_short_for_tombstones(&self) -> bool {
        self.voters.iter().any(|Voter { memory, used, .. }| {
            used.state / WARNING_PERCENT >= memory.capacity / 100
                && used.tombstones >= memory.capacity / TOMBSTONES_DIVISOR
        })
    }
}

impl Shard {
    pub(crate) fn limit_memory(&mut self, server: Arc<ServerMemory>) {
        self.catalog_cache = curia_query::CatalogCache::new(server.budget());
        let kinds = [Kind::Log, Kind::History, Kind::SecondCopy];
        self.admission.memory.charges = Some(kinds.map(|kind| Credit::new(server.budget(), kind)));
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

    /// Whether the readers with the oldest views of the state should be ended. True once for each measure.
    pub fn views_retain_too_much(&self) -> bool {
        self.admission.memory.holds_too_much.take()
    }

    /// The least capacity that lets a new voter accept writes: that of the state, unless a voter has less already.
    pub(super) fn needed_capacity_bytes(&self) -> u64 {
        let voters = self.admission.memory.voters.iter();
        let state = self.server_memory().map_or(0, |it| it.footprint().state);
        voters.fold(state, |least, it| least.min(it.memory.capacity))
    }

    /// Measures the state, and computes what may be written from now on.
    pub(super) fn measure_memory(&mut self) {
        let (admission, roster) = (&mut self.admission.memory, &mut self.membership.roster);
        admission.measured_at = self.snapshots.applied_bytes_total();
        let Some(server) = &admission.server else {
            return;
        };
        let measure = Measure::take(server, self.shard, &self.fsm);
        roster.memory = measure.report(server);

        let ids = self.replica.configuration().voters().map(|it| it.raft_id);
        let voters = ids.filter_map(|id| {
            let mut memory = roster.memory_of(id)?;
            // A silent voter is most likely being restarted, which ends its fragmentation.
            if id != self.replica.id() && roster.reported_disk(id).is_none() {
                memory.resident = None;
            }
            Some(measure.voter(id, memory))
        });
        admission.voters = voters.collect();

        let members = self.replica.peer_set().members.iter();
        let limits = members.filter_map(|it| Some(roster.memory_of(it.raft_id)?.limit));
        let window = limits.min().unwrap_or(u64::MAX) / WINDOW_DIVISOR / server.shards() as u64;
        admission.window_bytes = window.clamp(WINDOW_BYTES.0, WINDOW_BYTES.1) as i64;
        (self.replica).set_window_bytes(admission.window_bytes as usize);

        let incoming = u64::from(self.snapshots.is_receiving_any()) * measure.shard.state;
        let bytes = [
            self.replica.store().cache_bytes(),
            self.history.bytes(),
            (measure.shard.staged + measure.shard.held + incoming) as usize,
        ];
        for (charge, bytes) in admission.charges.iter_mut().flatten().zip(bytes) {
            charge.follow(bytes);
        }
        let holds = measure.shard.held > 0;
        let held_max = server.capacity_bytes() / HELD_DIVISOR;
        (admission.holds_too_much).set(holds && (1..measure.all_shards.held).contains(&held_max));

        let least_capacity = admission.voters.iter().map(|it| it.memory.capacity).min();
        let (state_bytes, leads) = (measure.all_shards.state, self.replica.reads_ready());
        admission.excess = least_capacity
            .filter(|_| server.is_complete())
            .and_then(|capacity| Excess::of(state_bytes, capacity, admission.excess, leads));

        let gathered: usize = self.commands.iter().map(|it| it.len()).sum();
        admission.reservations.release(self.fsm.applied().0);
        admission.has_measured_term = leads;
        let reserved = admission.reservations.total().bytes as i64 / MEMORY_PER_PENDING_BYTE;
        admission.pending = self.replica.uncommitted_bytes() as i64 + gathered as i64 + reserved;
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
    pub(super) fn check_memory(&mut self, command: &ClassifiedCommand) -> Verdict {
        let admission = &mut self.admission.memory;
        let Some(expansion) = admission.expansion(command, &self.fsm) else {
            return Verdict::Unknown;
        };
        if admission.admits_any(expansion) {
            return Verdict::Fits(expansion);
        }
        let tables = self.fsm.store().tables();
        let need = Need::of(command, tables);
        let Some(room) = admission.least_room(need) else {
            return Verdict::Fits(expansion);
        };
        let required = |expansion: Expansion| match need {
            // The estimate of a piece is too coarse to end a restore.
            Need::Restore => 0,
            _ => expansion.bytes.saturating_sub(OVERDRAFT_BYTES_MAX) as i64,
        };
        let left = room.bytes - admission.pending * MEMORY_PER_PENDING_BYTE;
        if admission.pending < admission.credit_for(need) && required(expansion) <= left.max(0) {
            return Verdict::Fits(expansion);
        }
        // The pending services may be others than those of its checks, so they are no reason for a refusal.
        let alone = Expansion::of(command, tables, Default::default());
        if required(alone) < room.bytes {
            return Verdict::Waits;
        }
        admission.refused_total += 1;
        let member = self.replica.peer_set().member(room.voter.id);
        Verdict::Refused(room.refusal(need, alone, member.map_or("", |it| &it.name)))
    }

    /// Admits a command that has [waited](Verdict::Waits) in vain, if its client has [`Headroom`] and the voters have memory.
    pub(super) fn take_headroom(
        &mut self,
        client: ClientId,
        command: &ClassifiedCommand,
    ) -> Option<Expansion> {
        let admission = &mut self.admission.memory;
        admission.headroom.renew(self.fsm.applied().0);
        let expansion = admission.expansion(command, &self.fsm)?;
        let need = Need::of(command, self.fsm.store().tables());
        let may_exceed_capacity = matches!(need, Need::Update | Need::Coordination);
        let mut pending = admission.pending;
        if may_exceed_capacity {
            // The estimate for one long value can be more than the reserves, which are not for data.
            pending = pending.min(admission.credit_within(Need::Data, UNLIMITED))
                + admission.headroom.beyond_capacity_bytes;
        }
        let bytes = command.bytes().len() + expansion.bytes / MEMORY_PER_PENDING_BYTE as usize;
        let is_renewal = command.class().is_renewal();
        let index = Index(self.replica.last_index().0 + self.commands.len() as u64 + 1);
        let is_admitted = expansion.bytes <= OVERDRAFT_BYTES_MAX
            && pending < admission.credit_within(need, UNLIMITED)
            && admission.headroom.take(client, bytes, is_renewal, index);
        if is_admitted && may_exceed_capacity {
            admission.headroom.beyond_capacity_bytes += bytes as i64;
        }
        is_admitted.then_some(expansion)
    }

    /// Once a tick: measures the state, and frees what can be freed. The system shard logs when the server's use
    /// crosses a threshold.
    pub(super) fn update_memory_admission(&mut self, effects: &mut Effects) {
        self.measure_memory();
        self.leader_tasks
            .reap_early(self.admission.memory.is_short_for_tombstones());
        let admission = &mut self.admission.memory;
        let Some(server) = &admission.server else {
            return;
        };
        server.publish_parts(self.shard, self.fsm.store().tables());
        if self.shard.0 != 0 {
            return;
        }
        let fragmentation = server.fragmentation();
        // A process that stays near the threshold logs once.
        if let Some(sample) = fragmentation.filter(Fragmentation::is_full)
            && !std::mem::replace(&mut admission.has_logged_fragmentation, true)
        {
            let figures = describe_fragmentation(sample);
            let line = format!("memory is short: {figures}; {FRAGMENTATION_REMEDY}");
            effects.notices.push(Notice::Warn(line));
        }
        admission.has_logged_fragmentation &= fragmentation.is_some();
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

fn describe_fragmentation(sample: Fragmentation) -> String {
    format!(
        "the process takes {} MiB of its limit of {} MiB for a state of {} MiB, because deleted data has left its \
         memory fragmented",
        sample.resident >> 20,
        sample.limit >> 20,
        sample.state >> 20
    )
}

fn describe(used: Footprint, capacity: u64, limit: u64) -> String {
    let [state, staged, held, capacity, limit] =
        [used.state, used.staged, used.held, capacity, limit].map(|bytes| bytes >> 20);
    let mut text =
        format!("the state takes {state} MiB, and a limit of {limit} MiB allows {capacity} MiB");
    if used.tombstones >> 20 > capacity / TOMBSTONES_DIVISOR {
        text += &format!(
            "; {} MiB of the state are tombstones of deleted keys, which are being removed",
            used.tombstones >> 20
        );
    }
    if staged > 0 {
        text += &format!("; a restore has loaded {staged} MiB");
    }
    if held > 0 {
        text += &format!("; snapshots and unfinished reads hold {held} MiB of former rows");
    }
    text
}
