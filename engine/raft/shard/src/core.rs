//! Runs one turn of an executor's shards: gathers events, steps each shard and collects the effects.
//!
//! A turn is one iteration of the event loop, and takes all events that have gathered. While a log write
//! is in flight, further events gather for the next turn. That is the group commit: it needs no timer and
//! does not delay a single writer.

use std::collections::BTreeMap;

use curia_collections::Outlined;
use curia_consensus::TickFeeder;
use curia_fault::mutant;
use curia_wal::{Log, LogStats, Progress};
use wire::{ReadMode, ShardId};

use crate::{
    event::{Effects, Event, Notice, Request},
    scrub::{ScrubConfig, ScrubStats, Scrubber},
    shard::{QUIET_TICKS, Shard, Share},
    snapshots::Snapshots,
    space::{LogRoom, budget::Usage},
    work::{TURN_UNITS_MAX, TurnBudget, WorkKind},
    write_times::WriteTimes,
};

/// Gets whose rows are prefetched together.
const PREFETCHED_GETS_MAX: usize = 16;

/// Timing of an executor's shards.
#[derive(Clone, Debug)]
pub struct CoreConfig {
    /// Length of a raft tick, ns.
    pub tick_ns: u64,
    /// Minimum election timeout, ticks.
    pub election_ticks: u64,
}

/// How long a leader's log may be full before the leader steps down, ns. This applies if no peer has reported the
/// space to take over sooner. A snapshot that frees space takes less time than this.
pub const FULL_LOG_TIMEOUT_NS: u64 = 10_000_000_000;

/// A disk counts as at most this large, bytes, so that no sum overflows.
const USABLE_BYTES_MAX: u64 = 1 << 60;

/// The wait of a server with a full log, before it lets another server lead.
#[derive(Clone, Copy, Debug)]
struct FullLog {
    /// When the wait began, ns.
    since_ns: u64,
    /// How long it lasts, ns.
    timeout_ns: u64,
}

/// The sans-io state machine of one executor: its [`Shard`]s and the write-ahead [`Log`] that they share.
///
/// A `Core` owns both for its whole life, and divides time and disk space among the shards. It performs no I/O and
/// reads no clock. Its driver, the server's event loop or the simulator, repeats these steps:
///
/// 1. Collect [`Event`]s: requests, messages of peers, and the completions of earlier log and file operations.
/// 2. Read the clock, and call [`turn`](Self::turn) or [`turn_with`](Self::turn_with).
/// 3. If [`Effects::fatal`] is set, stop the server. Otherwise send the messages, submit the log and file operations,
///    and deliver the answers in the [`Effects`].
///
/// A turn is also due without any event: once in each tick, or in two while the core [is quiet](Self::is_quiet), at
/// [`next_deadline_ns`](Self::next_deadline_ns), and whenever the last turn has set [`Effects::again`]. To stop, the driver
/// passes [`Event::Shutdown`] and runs turns until [`is_shut_down`](Self::is_shut_down).
///
/// # The order within a turn
///
/// 1. The due ticks advance Raft's timers. They come first, so that time from before a heartbeat does not count
///    against the promise that the heartbeat renews.
/// 2. The events go to their shards in order. One for a shard of another executor is dropped, without an answer.
/// 3. Each shard proposes its new writes as one batch, and puts its entries into the log and into messages.
/// 4. Each shard applies committed entries and answers requests, as far as the turn's budget of work allows.
///
/// # Between turns
///
/// Every event has been consumed, and every write that was admitted has been proposed or refused. No entry is half
/// applied, so [`shards`](Self::shards) shows consistent states. The time of the next turn is strictly later, even if
/// the driver's clock has not moved. None of this is promised after a fatal error.
pub struct Core {
    config: CoreConfig,
    log: Log,
    shards: Outlined<BTreeMap<ShardId, Shard>>,
    feeder: TickFeeder,
    budget: TurnBudget,
    now_ns: u64,
    /// `None` while the log has room, as of the last tick.
    full_log: Option<FullLog>,
    write_times: WriteTimes,
    /// The free disk space plus this executor's files, bytes.
    usable_bytes: Option<u64>,
    /// The space that is left in the log for this turn's entries.
    room: LogRoom,
    scrubber: Option<Scrubber>,
    stopping: bool,
    /// Whether a turn has reported a fatal error.
    #[cfg(debug_assertions)]
    has_failed: bool,
}

impl Core {
    /// A core for the `shards` that [`open_shards`](crate::open_shards) has opened on `log`.
    pub fn new(
        config: CoreConfig,
        mut log: Log,
        shards: BTreeMap<ShardId, Shard>,
        now_ns: u64,
    ) -> Self {
        let feeder = TickFeeder::new(config.tick_ns, config.election_ticks / 2, now_ns);
        log.scale_to(shards.values().map(Shard::snapshot_bytes).sum());
        Self {
            config,
            room: LogRoom::of(&log),
            log,
            shards: shards.into(),
            feeder,
            budget: TurnBudget::new(TURN_UNITS_MAX),
            now_ns,
            full_log: None,
            write_times: WriteTimes::default(),
            usable_bytes: None,
            scrubber: None,
            stopping: false,
            #[cfg(debug_assertions)]
            has_failed: false,
        }
    }

    /// Replaces [`TURN_UNITS_MAX`], for tests and the simulator. With 1, each step of long work needs a turn of its own.
    pub fn set_budget(&mut self, units_max: u64) {
        self.budget = TurnBudget::new(units_max);
    }

    /// Stops rendering the results of blocking queries of this kind until [`Self::resume_results`], in each shard where
    /// the last turn has left some unrendered. Returns whether there is such a shard.
    pub fn pause_results(&mut self, kind: WorkKind) -> bool {
        let mut is_paused = false;
        for shard in self.shards.values_mut() {
            is_paused |= shard.ready_reads().pause(kind);
        }
        is_paused
    }

    /// Ends [`Self::pause_results`]. A turn must follow.
    pub fn resume_results(&mut self, kind: WorkKind) {
        for shard in self.shards.values_mut() {
            shard.ready_reads().resume(kind);
        }
    }

    /// Starts the background scrub.
    pub fn start_scrub(&mut self, config: ScrubConfig) {
        self.scrubber = Some(Scrubber::new(config, self.now_ns));
    }

    /// Admits writes by the memory of this server and of the other voters.
    pub fn limit_memory(&mut self, memory: &std::sync::Arc<crate::ServerMemory>) {
        for shard in self.shards.values_mut() {
            shard.limit_memory(memory.clone());
        }
    }

    /// Limits the rate at which this server sends snapshots. Each shard of the cluster gets an equal part.
    pub fn throttle_transfers(&mut self, bytes_per_second: u64) {
        for shard in self.shards.values_mut() {
            shard.snapshots().throttle(bytes_per_second);
        }
    }

    /// Runs one turn: consumes `events` and adds to `effects`.
    ///
    /// `now_ns` must include the time for which the machine was suspended, and must be read after the events were
    /// collected. A lease that is valid at that time then covers all reads among them, however late the answers leave.
    pub fn turn(&mut self, now_ns: u64, events: &mut Vec<Event>, effects: &mut Effects) {
        self.turn_with(now_ns, events, effects, |_| {});
    }

    /// As [`Self::turn`], and calls `start_io` before committed entries are applied, if there are any. `start_io` may
    /// remove and perform the Raft messages and disk operations, so that disk and peers work during the apply.
    pub fn turn_with(
        &mut self,
        now_ns: u64,
        events: &mut Vec<Event>,
        effects: &mut Effects,
        start_io: impl FnOnce(&mut Effects),
    ) {
        let earlier_ns = self.now_ns;
        self.budget.begin_turn(&mut effects.work);
        // Leases and reads compare timestamps, which must therefore differ between any two turns.
        self.now_ns = now_ns.max(self.now_ns + 1);
        let now_ns = self.now_ns;
        self.room = LogRoom::of(&self.log);
        self.tick(now_ns, effects);
        let mut events = events.drain(..);
        while let Some(event) = events.next() {
            if events.len().is_multiple_of(PREFETCHED_GETS_MAX) {
                self.prefetch_gets(events.as_slice());
            }
            let now_ns = match &event {
                Event::Request {
                    request: Request::Read(query),
                    ..
                } if mutant!(ClockBeforeEvents) && query.mode == ReadMode::Default => earlier_ns,
                _ => now_ns,
            };
            self.handle_event(now_ns, event, effects);
        }
        if self.is_full() {
            // One of the events may have reported that the next segment is ready.
            self.room = LogRoom::of(&self.log);
        }
        if let Some(scrubber) = &mut self.scrubber {
            let (log, shards) = (&mut self.log, &mut *self.shards);
            scrubber.read(now_ns, self.config.tick_ns, log, shards, effects);
        }
        self.describe_disk(self.is_full());
        for (id, shard) in self.shards.iter_mut() {
            effects.work.shard = *id;
            shard.propose(now_ns, &mut self.room, effects);
            shard.replicate(now_ns, &mut self.log, effects);
        }
        if effects.fatal.is_none() && self.shards.values().any(Shard::has_committed) {
            self.log.take_ops(now_ns, &mut effects.log);
            start_io(effects);
        }
        let mut advance = |(id, shard): (&ShardId, &mut Shard)| {
            effects.work.shard = *id;
            shard.advance(now_ns, &mut self.log, effects);
        };
        match self.budget.first_shard() {
            None => self.shards.iter_mut().for_each(advance),
            Some(first) => {
                self.shards.range_mut(first..).for_each(&mut advance);
                self.shards.range_mut(..first).for_each(advance);
            }
        }
        self.budget.end_turn(&effects.work);
        effects.again |= effects.work.is_left();
        self.log.take_ops(now_ns, &mut effects.log);
        #[cfg(debug_assertions)]
        self.check_invariants(effects);
    }

    /// Prefetches the rows of the gets for one shard at the start of `events`, so that their cache misses overlap.
    fn prefetch_gets(&self, events: &[Event]) {
        let Some(Event::Request { shard: first, .. }) = events.first() else {
            return;
        };
        let mut keys = [&[][..]; PREFETCHED_GETS_MAX];
        let mut count = 0;
        while count < keys.len()
            && let Some(Event::Request { shard, request, .. }) = events.get(count)
            && let Request::Read(query) = request
            && let wire::QueryBody::KvGet { key } = &query.body
            && shard == first
        {
            keys[count] = key;
            count += 1;
        }
        if count > 1
            && let Some(shard) = self.shards.get(first)
        {
            let tables = shard.fsm().store().tables();
            tables.kvs.prefetch_rows(&keys[..count]);
        }
    }

    /// Checks each shard, unless a fatal error has ended a turn midway. A mutant turns the checks off, so that its
    /// pin and the simulator's checkers must still detect it by themselves.
    #[cfg(debug_assertions)]
    fn check_invariants(&mut self, effects: &Effects) {
        self.has_failed |= effects.fatal.is_some();
        if !self.has_failed && !curia_fault::mutant::any_active() {
            for shard in self.shards.values_mut() {
                shard.check_invariants(self.now_ns);
            }
        }
    }

    /// Gives the shards the state of the disk for their reports, which they all send in the same turn.
    fn describe_disk(&mut self, full: bool) {
        if !self.shards.values().any(Shard::report_is_due) {
            return;
        }
        let write_us = self.write_times.take_us(self.log.oldest_write_ns());
        for shard in self.shards.values_mut() {
            shard.set_disk(write_us, full);
        }
    }

    fn tick(&mut self, now_ns: u64, effects: &mut Effects) {
        let ticks = self.feeder.due(now_ns);
        if ticks == 0 {
            return;
        }
        let timeout_ns = self.config.election_ticks * self.config.tick_ns;
        let pending_ns =
            (self.write_times).tick(ticks * self.config.tick_ns, self.log.oldest_write_ns());
        let hangs = pending_ns >= timeout_ns;
        // Leadership is handed over before the disk counts as hung. A fifth of the timeout is enough for that.
        let will_hang = !hangs && pending_ns >= timeout_ns / 5 * 4;
        if hangs {
            let warning = self.write_times.warning(now_ns, pending_ns);
            effects.notices.extend(warning.map(Notice::Warn));
        }
        let yields = self.yields_leadership(now_ns, timeout_ns);
        self.divide_space(now_ns, effects);
        if let Some(scrubber) = &mut self.scrubber {
            scrubber.repair(&mut self.log, &mut self.shards, effects);
        }
        let pinned = self.log.pinned();
        let (durable, is_full) = (self.log.durable_lsn(), self.is_full());
        for (id, shard) in self.shards.iter_mut() {
            // If entries are still uncommitted when a full leader is to yield, the followers are full too, and a new
            // leader could commit nothing. So the leader stays. One that cannot answer reads yields anyway: a
            // successor without those entries may commit its own.
            let replica = shard.replica();
            let stuck = replica.reads_ready() && replica.commit() < replica.last_index();
            if will_hang {
                shard.hand_over_for_disk(now_ns, pending_ns, effects);
            }
            let steps_down_for_disk =
                hangs && shard.steps_down_for_disk(now_ns, pending_ns, effects);
            shard.tick(now_ns, ticks, steps_down_for_disk || yields && !stuck);
            let needed = pinned.contains(id) || shard.needs_snapshot_for_space(now_ns);
            shard.maintain_snapshots(now_ns, needed, durable, effects);
            if is_full {
                shard.snapshots().resume(true, effects);
            }
            shard.compacted(self.log.first_index(*id));
        }
    }

    /// Sets the limits of the log, and gives each shard its share of the disk.
    fn divide_space(&mut self, now_ns: u64, effects: &mut Effects) {
        let (log, shards) = (&mut self.log, &mut *self.shards);
        log.scale_to(shards.values().map(Shard::snapshot_bytes).sum());
        let divided = self.usable_bytes.map(|usable| {
            let mut usage = Usage {
                usable,
                segment: log.config().segment_bytes,
                log: log.needed_bytes(),
                spare: log.stats().disk_bytes.saturating_sub(log.needed_bytes()),
                ..Usage::default()
            };
            for shard in shards.values_mut() {
                shard.snapshots().add_usage(&mut usage);
            }
            (usable, usage.budget())
        });
        log.set_disk_bytes_max(divided.map(|(_, budget)| budget.log_bytes_max));
        self.room = LogRoom::of(log);
        let share = divided.map(|(usable_bytes, budget)| Share {
            room_bytes: budget.room_bytes / shards.len().max(1) as i64,
            usable_bytes,
            needed_bytes: budget.needed_bytes,
        });
        for shard in shards.values_mut() {
            if divided.is_some_and(|(_, budget)| !budget.keeps_spares) {
                shard.snapshots().drop_spares(effects);
            }
            shard.update_space_admission(now_ns, share, &self.room, effects);
        }
    }

    /// Whether the log has been full for [`FULL_LOG_TIMEOUT_NS`] and the other servers are being given time to
    /// elect a leader. The wait doubles each time: if no server has space, a leader is still needed for
    /// reads.
    fn yields_leadership(&mut self, now_ns: u64, election_ns: u64) -> bool {
        if !self.is_full() {
            self.full_log = None;
            return false;
        }
        let wait = self.full_log.get_or_insert(FullLog {
            since_ns: now_ns,
            timeout_ns: FULL_LOG_TIMEOUT_NS,
        });
        let begins_ns = wait.since_ns + wait.timeout_ns;
        if now_ns < begins_ns + 4 * election_ns {
            return now_ns >= begins_ns;
        }
        wait.since_ns = now_ns;
        wait.timeout_ns *= 2;
        false
    }

    fn handle_event(&mut self, now_ns: u64, event: Event, effects: &mut Effects) {
        match event {
            Event::Request {
                ticket,
                client,
                shard: id,
                request,
            } => {
                if let Some(shard) = self.shards.get_mut(&id) {
                    effects.work.shard = id;
                    shard.request(now_ns, (ticket, client), request, &mut self.room, effects);
                }
            }
            Event::Cancel { shard, tickets } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.cancel(&tickets);
                }
            }
            Event::Peer {
                from,
                shard,
                messages,
            } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.messages(now_ns, from, messages, &mut self.room, effects);
                }
            }
            Event::PeerGreeted { server } => {
                for shard in self.shards.values_mut() {
                    shard.peer_greeted(server, effects);
                }
            }
            Event::PeerDown { server } => {
                for shard in self.shards.values_mut() {
                    shard.peer_down(server);
                }
            }
            Event::PeerLost { server, shard } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.peer_lost(now_ns, server);
                }
            }
            Event::Log(done) => self.log_done(now_ns, done, effects),
            Event::WriteTime(took_ns) => self.write_times.completed(took_ns),
            Event::File(done) => {
                if let Some(shard) = self.shards.get_mut(&Snapshots::shard_of(done.token)) {
                    shard.file_done(now_ns, done, &mut self.log, effects);
                }
            }
            Event::SnapshotFetch { from, shard, fetch } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.snapshots().serve(now_ns, from, &fetch, effects);
                }
            }
            Event::SnapshotChunk {
                from,
                shard,
                chunk,
                bytes,
            } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard
                        .snapshots()
                        .chunk(now_ns, from, &chunk, bytes, effects);
                }
            }
            Event::EntriesFetch { from, shard, fetch } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.serve_entries(now_ns, from, &fetch, &mut self.log, effects);
                }
            }
            Event::Report {
                from,
                shard,
                report,
            } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.take_report(from, *report, effects);
                }
            }
            Event::ReadIndex {
                from,
                shard,
                message,
            } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.read_index(now_ns, from, message, effects);
                }
            }
            Event::PeerSets(known) => {
                for shard in self.shards.values_mut() {
                    shard.set_peer_sets(known.clone());
                }
            }
            Event::MissedChange(index) => {
                if let Some(system) = self.shards.get_mut(&ShardId(0)) {
                    system.stop_as_old_copy(index);
                }
            }
            Event::Refusing(is_refusing) => {
                for shard in self.shards.values_mut() {
                    shard.set_refusing(is_refusing);
                }
            }
            Event::LeadsShard0(leads) => {
                for shard in self.shards.values_mut() {
                    shard.set_leads_shard_0(leads);
                }
            }
            Event::Profile(profile) => {
                for shard in self.shards.values_mut() {
                    shard.set_profile(*profile.clone());
                }
            }
            // Entries are fetched from peers only for a repair, which ends before the shard joins a core.
            Event::EntriesChunk { .. } | Event::Wake => {}
            Event::KeepRestore(shard) => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.keep_restore();
                }
            }
            Event::Compaction(bounds) => {
                for shard in self.shards.values_mut() {
                    shard.set_compaction(bounds);
                }
            }
            Event::DiskSpace(bytes) => {
                self.usable_bytes = bytes.map(|bytes| bytes.min(USABLE_BYTES_MAX));
            }
            Event::Idle => {
                for shard in self.shards.values_mut() {
                    shard.idle();
                }
            }
            Event::Shutdown => self.shut_down(now_ns, effects),
        }
    }

    fn is_full(&self) -> bool {
        self.room.full.is_some()
    }

    fn log_done(&mut self, now_ns: u64, done: curia_io::LogDone, effects: &mut Effects) {
        match self.log.done(now_ns, done) {
            // Each replica reads the durable LSN itself, later in this turn.
            Ok(Progress::Durable(_) | Progress::Nothing) => {}
            Ok(Progress::Read(token)) => {
                for shard in self.shards.values_mut() {
                    if shard.entries_read(token, &mut self.log, effects) {
                        break;
                    }
                }
            }
            Err(failure) => {
                effects.fatal = Some(format!(
                    "{failure}; nothing more is written to this log. What was acknowledged is safe on a \
                     quorum. Remove that cause, such as a failed disk, and restart this server"
                ));
            }
        }
    }

    fn shut_down(&mut self, now_ns: u64, effects: &mut Effects) {
        if !self.stopping {
            (self.stopping, self.scrubber) = (true, None);
            for shard in self.shards.values_mut() {
                shard.shut_down(effects);
            }
            self.log.shutdown_mark(now_ns, &mut effects.log);
        }
    }

    /// Lets shards that have had no leader since the start answer `stale` reads from their [replayed](crate::Replayed)
    /// states. The caller must have checked that those are not too old.
    pub fn allow_replayed_reads(&mut self) {
        for shard in self.shards.values_mut() {
            shard.allow_replayed_reads();
        }
    }

    /// Whether a stopping server has nothing more to write.
    pub fn is_shut_down(&self) -> bool {
        self.log.is_shut_down()
    }

    /// When the next leader task is due, or a follower gives up reads or campaigns; a turn must run then, even before
    /// the next tick.
    pub fn next_deadline_ns(&self) -> Option<u64> {
        // While the log is full, leader tasks cannot run and need no timer. Each tick checks for new space.
        let full = self.is_full();
        let shards = self.shards.values().filter(|_| !full);
        let reads = self.shards.values().filter_map(Shard::read_deadline_ns);
        shards
            .filter_map(Shard::next_leader_task_ns)
            .chain(reads)
            .chain(self.next_campaign_ns())
            .min()
    }

    /// Whether only heartbeats depend on the next tick, so that its turn may be left out. The next turn feeds both ticks.
    pub fn is_quiet(&self) -> bool {
        let scrubber = self.scrubber.as_ref();
        let soon_ns = self.now_ns + QUIET_TICKS * self.config.tick_ns;
        scrubber.is_none_or(|scrubber| scrubber.rests_until(soon_ns))
            && self
                .shards
                .values()
                .all(|shard| shard.is_quiet(self.now_ns))
    }

    /// When a follower that has lost its leader next asks for pre-votes, ns.
    pub fn next_campaign_ns(&self) -> Option<u64> {
        let shards = self.shards.values();
        (shards.filter_map(|it| it.replica().campaign_due_ns())).min()
    }

    /// Whether [`Event::Idle`] would send followers a new commit index.
    pub fn has_commit_to_broadcast(&self) -> bool {
        self.shards
            .values()
            .any(|shard| shard.replica().has_commit_to_broadcast())
    }

    /// A shard of this executor.
    pub fn shard(&self, id: ShardId) -> Option<&Shard> {
        self.shards.get(&id)
    }

    #[cfg(all(test, debug_assertions))]
    pub(crate) fn shard_mut(&mut self, id: ShardId) -> Option<&mut Shard> {
        self.shards.get_mut(&id)
    }

    /// The shards of this executor.
    pub fn shards(&self) -> impl Iterator<Item = (&ShardId, &Shard)> {
        self.shards.iter()
    }

    /// Counters of the log.
    pub fn log_stats(&self) -> LogStats {
        self.log.stats()
    }

    /// The present limit of the log's size, bytes.
    pub fn log_bytes_max(&self) -> u64 {
        self.log.config().log_bytes_max
    }

    /// Counters of the scrub.
    pub fn scrub_stats(&self) -> ScrubStats {
        let scrubber = self.scrubber.as_ref();
        scrubber.map(|it| it.stats).unwrap_or_default()
    }

    /// The log, for what the driver does outside a turn, such as pacing the formatting of segments.
    pub fn log_mut(&mut self) -> &mut Log {
        &mut self.log
    }
}
