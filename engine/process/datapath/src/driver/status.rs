//! Cached shard status and counters, shared by all executors.
//!
//! They serve the endpoints that answer without asking a shard. A lock is held for one copy, a few times
//! a second: this is not on the data path.

use std::{
    cell::{Cell, RefCell, RefMut},
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering},
    },
};

use curia_fsm::{
    acl::{self, decisions_index},
    sessions, usage,
    usage::{BILLABLE_INSTANCES, CONFIG_KINDS, CONNECT_KINDS, SERVICE_NAMES},
};
use curia_gateway::{
    Contacts,
    auth::{ReplicatedMode, TokenStamps},
    cluster_events::ClusterEvents,
    ended_sessions::EndedSessions,
    metrics::{Meter, Meters},
};
use curia_membership::{
    clients::{CHANGED_TAGS_MAX, ClientNodes},
    status::{Recent, Wait},
};
use curia_shard::{Core, OLD_AFTER_NS, Shard, acl_changes::ChangedTokens, status};
use curia_state::StatePart;
use wire::{ClusterStatus, Member, ShardId};

use super::{ages::Ages, conditions::Conditions, raft_metrics::RaftMetrics};

/// Shared by all executors of a process.
#[derive(Clone, Debug, Default)]
pub struct StatusCache {
    shared: Arc<Mutex<Shared>>,
    /// Empty while ACLs have never been on.
    acls: Arc<OnceLock<Acls>>,
    replicated_acl_mode: Arc<ReplicatedMode>,
    /// The digest of the system rows when the mode was last read from a current state.
    mode_digest: Cell<u64>,
    /// The applied index of shard 0 when the index of the ACL tables was last read.
    acls_applied: Cell<Option<u64>>,
    ages: Arc<Ages>,
    /// The system shard's feature level; 0 before its first turn.
    feature_level: Arc<AtomicU32>,
    is_stopping: Arc<AtomicBool>,
    events: Arc<ClusterEvents>,
    ended_sessions: Arc<EndedSessions>,
    /// The blocking queries of all executors that wait for the call of another.
    saved_calls: Arc<AtomicUsize>,
    meter: Meter,
    executor: u16,
    updated_ns: Cell<u64>,
    /// The digest of the catalog's nodes after the last turn.
    nodes_digest: Cell<u64>,
    pulses: RefCell<BTreeMap<ShardId, RaftMetrics>>,
    /// Batches from fronts, and the calls in them.
    crossed: Cell<(u64, u64)>,
    recent: RefCell<Recent>,
}

/// What the system shard has applied of tokens, policies and roles.
#[derive(Debug, Default)]
struct Acls {
    /// Its [`decisions_index`].
    index: AtomicU64,
    stamps: TokenStamps,
    changed_tags: ChangedTags,
}

/// The tags of the changed tokens that client agents have yet to be told of; `None` if any token may have changed.
#[derive(Debug, Default)]
struct ChangedTags(Mutex<Option<BTreeSet<u16>>>);

impl ChangedTags {
    fn add(&self, changed: &ChangedTokens) {
        let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match (held.as_mut(), changed) {
            (Some(tags), ChangedTokens::Only(tokens)) => {
                tags.extend(tokens.iter().filter_map(|it| it.1))
            }
            _ => *held = None,
        }
        held.take_if(|tags| tags.len() > CHANGED_TAGS_MAX);
    }

    fn take(&self) -> Option<BTreeSet<u16>> {
        let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        held.replace(BTreeSet::new())
    }
}

#[derive(Debug, Default)]
struct Shared {
    client_nodes: Arc<ClientNodes>,
    /// When the catalog's nodes changed first after the scan for `client_nodes`, ns.
    unscanned_since_ns: Option<u64>,
    contacts: Contacts,
    status: BTreeMap<ShardId, ClusterStatus>,
    conditions: BTreeMap<ShardId, Conditions>,
    waits: BTreeMap<ShardId, Option<Wait>>,
    /// By executor.
    metrics: BTreeMap<u16, BTreeMap<&'static str, f64>>,
}

/// Counters are copied at most this often, ns.
const UPDATE_NS_MIN: u64 = 20_000_000;
/// How long after a change of the catalog's nodes a scan counts as pending, ns. Only a large catalog takes longer.
const SCAN_PENDING_NS_MAX: u64 = 1_000_000_000;

impl StatusCache {
    /// The same status cache, for another executor to write to.
    pub fn for_executor(&self, executor: u16) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            acls: Arc::clone(&self.acls),
            replicated_acl_mode: Arc::clone(&self.replicated_acl_mode),
            mode_digest: Cell::new(0),
            acls_applied: Cell::new(None),
            ages: Arc::clone(&self.ages),
            feature_level: Arc::clone(&self.feature_level),
            is_stopping: Arc::clone(&self.is_stopping),
            events: Arc::clone(&self.events),
            ended_sessions: Arc::clone(&self.ended_sessions),
            saved_calls: Arc::clone(&self.saved_calls),
            meter: self.meter.meters().of(executor),
            executor,
            updated_ns: Cell::new(0),
            nodes_digest: Cell::new(0),
            pulses: RefCell::default(),
            crossed: Cell::default(),
            recent: RefCell::default(),
        }
    }

    /// A status cache for a server that is configured with ACLs on or off.
    pub fn new(acl: bool, executors: u16) -> Self {
        Self {
            acls: Arc::new(
                acl.then(Acls::default)
                    .map_or_else(OnceLock::new, OnceLock::from),
            ),
            meter: Meters::new(executors).of(0),
            ..Self::default()
        }
    }

    /// Publishes the ACL changes of a turn to all executors. Call it before any response that could reveal them.
    pub fn note_acl(&self, core: &Core) {
        let Some((_, member)) = core.shards().find(|(shard, _)| shard.0 == 0) else {
            return;
        };
        let tables = member.fsm().store().tables();
        let digest = tables.system_metadata.digest();
        if self.mode_digest.get() != digest {
            let is_current = self.ages.age_ns(ShardId(0)) < OLD_AFTER_NS;
            self.mode_digest.set(if is_current { digest } else { 0 });
            if let Some(record) = acl::mode::record(tables) {
                self.replicated_acl_mode.learn(record, is_current);
            }
        }
        let acls = match self.acls.get() {
            Some(acls) => acls,
            None if self.replicated_acl_mode.is_enabled() => self.acls.get_or_init(Acls::default),
            None => return,
        };
        // All fronts read these atomics for each request, so only a change is stored.
        match member.take_changed_tokens() {
            ChangedTokens::Only(tokens) if tokens.is_empty() => {}
            changed => {
                acls.changed_tags.add(&changed);
                match changed {
                    ChangedTokens::Only(tokens) => {
                        tokens.iter().for_each(|it| acls.stamps.change(&it.0))
                    }
                    ChangedTokens::All => acls.stamps.change_all(),
                }
            }
        }
        let (applied, _) = member.fsm().applied();
        if self.acls_applied.replace(Some(applied.0)) == Some(applied.0) {
            return;
        }
        let index = decisions_index(tables);
        if acls.index.load(Ordering::Relaxed) != index.0 {
            acls.index.store(index.0, Ordering::Release);
        }
    }

    /// What this agent knows of the replicated ACL mode.
    pub fn replicated_acl_mode(&self) -> &Arc<ReplicatedMode> {
        &self.replicated_acl_mode
    }

    /// The cluster events that this server has recorded.
    pub fn events(&self) -> &Arc<ClusterEvents> {
        &self.events
    }

    /// The ends of sessions that this server has recorded.
    pub fn ended_sessions(&self) -> &EndedSessions {
        &self.ended_sessions
    }

    /// Counts a batch of `calls` from a front.
    pub fn count_crossing(&self, calls: usize) {
        (self.crossed).update(|(batches, all)| (batches + 1, all + calls as u64));
    }

    /// The index of the last ACL change that [`Self::note_acl`] has published.
    pub fn acl_index(&self) -> u64 {
        self.acls
            .get()
            .map_or(0, |acls| acls.index.load(Ordering::Acquire))
    }

    /// The tags of the tokens that have changed since the last call, up to at least [`Self::acl_index`] before this
    /// one. `None` if any token may have.
    pub(super) fn take_changed_tags(&self) -> Option<BTreeSet<u16>> {
        self.acls.get()?.changed_tags.take()
    }

    /// The [stamp](TokenStamps) of a token.
    pub fn token_stamp(&self, secret: &str) -> u64 {
        self.acls.get().map_or(0, |acls| acls.stamps.of(secret))
    }

    /// Records that this agent has begun to shut down.
    pub fn set_stopping(&self) {
        self.is_stopping.store(true, Ordering::Release);
    }

    /// Whether this agent has begun to shut down.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// The ages of the shards' states.
    pub fn ages(&self) -> &Ages {
        &self.ages
    }

    /// The system shard's feature level, as far as this server has applied its log.
    pub fn feature_level(&self) -> u32 {
        self.feature_level.load(Ordering::Acquire).max(1)
    }

    /// The client agents that the last scan of the catalog has found.
    pub fn client_nodes(&self) -> Arc<ClientNodes> {
        let shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(&shared.client_nodes)
    }

    /// Publishes the result of a scan.
    pub fn set_client_nodes(&self, nodes: ClientNodes) {
        let mut shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        shared.client_nodes = Arc::new(nodes);
        shared.unscanned_since_ns = None;
    }

    /// What this server knows of other agents at first hand.
    pub fn contacts(&self) -> Contacts {
        let shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        let now_ns = curia_runtime::clock::boottime_ns();
        let is_recent = |since_ns| now_ns < since_ns + SCAN_PENDING_NS_MAX;
        Contacts {
            is_scan_pending: shared.unscanned_since_ns.is_some_and(is_recent),
            ..shared.contacts.clone()
        }
    }

    /// Publishes the servers that this one has found while it has no cluster.
    pub fn set_discovered(&self, servers: Vec<Member>) {
        let mut shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        shared.contacts.discovered = servers;
    }

    /// Publishes what a shard waits for while it is not open.
    pub fn set_wait(&self, shard: ShardId, wait: Option<Wait>) {
        let mut shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        shared.waits.insert(shard, wait);
    }

    /// The different waits of all shards.
    pub(crate) fn waits(&self) -> Vec<Wait> {
        let shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        let waits = BTreeSet::from_iter(shared.waits.values().flatten());
        waits.into_iter().cloned().collect()
    }

    /// Copies what changed; `at_once` for a change of leader or peer set.
    pub fn update(&self, core: &Core, at_once: bool) {
        let now_ns = curia_runtime::clock::boottime_ns();
        for (shard, member) in core.shards() {
            let mut pulses = self.pulses.borrow_mut();
            let raft_metrics = pulses.entry(*shard).or_default();
            raft_metrics.observe(now_ns, member.replica(), &self.meter);
            let (newest, _) = member.replica().snapshot_entry();
            raft_metrics.observe_snapshots(
                now_ns,
                member.snapshot_being_written(),
                newest,
                &self.meter,
            );
            self.ages.publish(*shard, member.state_age());
            if shard.0 == 0 {
                let level = member.fsm().feature_level();
                if self.feature_level() != level {
                    self.feature_level.store(level, Ordering::Release);
                }
                let digest = member.fsm().store().tables().nodes.digest();
                if self.nodes_digest.replace(digest) != digest {
                    let mut shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
                    shared.unscanned_since_ns.get_or_insert(now_ns);
                }
            }
        }
        if !at_once && now_ns < self.updated_ns.get() + UPDATE_NS_MIN {
            return;
        }
        self.updated_ns.set(now_ns);
        let mut shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        let shared = &mut *shared;
        let metrics = shared.metrics.entry(self.executor).or_default();
        let (mut elections, mut led) = (0, 0);
        let (mut waiters, mut woken) = (0, 0);
        let (mut kept, mut kept_bytes) = (0, 0);
        for (shard, member) in core.shards() {
            let replica = member.replica();
            self.ages.sync_replayed(*shard, member);
            elections += replica.elections();
            led += u16::from(replica.is_leader());
            waiters += member.blocking_queries().len();
            woken += member.blocking_queries().woken_total();
            kept += member.history().len();
            kept_bytes += member.history().bytes();
            let status = status(replica, now_ns);
            let raft_metrics = &self.pulses.borrow()[shard];
            let conditions = Conditions::of(member, raft_metrics.commit_wait_ns(now_ns));
            shared.conditions.insert(*shard, conditions);
            shared.waits.insert(*shard, member.wait());
            if shard.0 == 0 {
                let last_contact_ns = match replica.is_leader() {
                    true => 0,
                    false => now_ns.saturating_sub(replica.last_contact_ns()),
                };
                let gauges = [
                    ("curia.raft.term", replica.term().0 as f64),
                    ("curia.raft.commit_index", replica.commit().0 as f64),
                    ("curia.raft.applied_index", replica.applied_index().0 as f64),
                    (
                        "curia.raft.index_offset",
                        member.fsm().store().index_offset() as f64,
                    ),
                    ("curia.raft.last_index", replica.last_index().0 as f64),
                    (
                        "curia.raft.is_leader",
                        f64::from(u8::from(replica.is_leader())),
                    ),
                    ("curia.raft.last_contact_ms", last_contact_ns as f64 / 1e6),
                    ("curia.raft.feature_level", f64::from(self.feature_level())),
                    conditions.backup_gauge(),
                ];
                metrics.extend(gauges);
                metrics.extend(consul_gauges(member));
                metrics.extend(usage_gauges(member));
                metrics.extend(catalog_cache_gauges(member));
                metrics.insert("consul.raft.commitNumLogs", raft_metrics.committed() as f64);
                Self::note_health(member, metrics);
                let clients = shared.client_nodes.count();
                metrics.insert("consul.members.clients", clients as f64);
                shared.contacts.is_alive = member.contacts().collect();
            }
            shared.status.insert(*shard, status);
        }
        if self.executor == 0 {
            waiters += self.saved_calls.load(Ordering::Relaxed);
        }
        let log = core.log_stats();
        let counters = [
            ("curia.raft.elections", elections as f64),
            ("curia.raft.shards_led", f64::from(led)),
            ("curia.crossing.batches", self.crossed.get().0 as f64),
            ("curia.crossing.calls", self.crossed.get().1 as f64),
            ("curia.waiters", waiters as f64),
            ("curia.waiters_woken", woken as f64),
            ("curia.history.changes", kept as f64),
            ("curia.history.bytes", kept_bytes as f64),
            ("curia.log.batches", log.batches as f64),
            ("curia.log.empty_batches", log.empty_batches as f64),
            ("curia.log.entries", log.entries as f64),
            ("curia.log.bytes_submitted", log.bytes_submitted as f64),
            ("curia.log.zero_fill_bytes", log.zero_fill_bytes as f64),
            ("curia.log.segments_prepared", log.segments_prepared as f64),
            ("curia.log.segments_recycled", log.segments_recycled as f64),
            ("curia.log.prepare_failures", log.prepare_failures as f64),
            ("curia.log.segments_live", log.segments_live as f64),
            ("curia.log.disk_bytes", log.disk_bytes as f64),
            (
                "curia.log.last_batch_entries",
                log.last_batch_entries as f64,
            ),
        ];
        metrics.extend(counters);
        metrics.extend(shard_gauges(core));
        metrics.extend(storage_gauges(core));
        metrics.extend(memory_gauges(core));
        metrics.extend(follower_read_gauges(core));
        metrics.extend([
            ("consul.raft.wal.log_appends", log.batches as f64),
            ("consul.raft.wal.log_entries_written", log.entries as f64),
            (
                "consul.raft.leader.dispatchNumLogs",
                log.last_batch_entries as f64,
            ),
            ("consul.rpc.queries_blocking", waiters as f64),
        ]);
    }

    /// Gauges that only the leader knows. Alerts depend on them, so other servers omit them.
    fn note_health(member: &Shard, metrics: &mut BTreeMap<&'static str, f64>) {
        let (healthy, tolerance) = (
            "consul.autopilot.healthy",
            "consul.autopilot.failure_tolerance",
        );
        let tables = member.fsm().store().tables();
        let leads = member.replica().is_leader();
        let timed = if leads { sessions::with_ttl(tables) } else { 0 };
        metrics.insert("consul.session_ttl.active", timed as f64);
        if let Some(outbox) = sessions::shards::outbox::get(tables) {
            metrics.insert("curia.session_outbox.pending", outbox.pending() as f64);
        }
        let Some((is_healthy, may_fail)) = member.health() else {
            metrics.remove(healthy);
            metrics.remove(tolerance);
            return;
        };
        metrics.insert(healthy, f64::from(u8::from(is_healthy)));
        metrics.insert(tolerance, may_fail as f64);
    }

    /// Starts the task that records the server's Raft activity. Only one executor calls it.
    pub fn record_activity(&self) {
        let cache = self.for_executor(self.executor);
        let commit_index = move || cache.status(ShardId(0)).commit.0;
        let meters = Arc::clone(self.meter.meters());
        curia_runtime::spawn_local(meters.record_activity(commit_index)).detach();
    }

    /// Records that this executor's number of blocking queries without a call of their own has changed.
    pub(super) fn count_saved_calls(&self, before: usize, now: usize) {
        self.saved_calls
            .fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
    }

    /// Sets a gauge of this executor that its core does not know. `None` removes it.
    pub fn set_gauge(&self, name: &'static str, value: impl Into<Option<f64>>) {
        let mut shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        let gauges = shared.metrics.entry(self.executor).or_default();
        match value.into() {
            Some(value) => gauges.insert(name, value),
            None => gauges.remove(name),
        };
    }

    /// The sum of one gauge over the executors that have it.
    pub(crate) fn gauge(&self, name: &str) -> Option<u64> {
        let shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        let parts = shared.metrics.values().filter_map(|it| it.get(name));
        parts.map(|part| *part as u64).reduce(u64::saturating_add)
    }

    /// The conditions of all shards together.
    pub(crate) fn conditions(&self) -> Conditions {
        let shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        shared
            .conditions
            .values()
            .fold(Conditions::default(), Conditions::combined)
    }

    /// One shard's counter of the applied changes of keys.
    pub(crate) fn key_changes(&self, shard: ShardId) -> u64 {
        let shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        let conditions = shared.conditions.get(&shard);
        conditions.map_or(0, |conditions| conditions.key_changes)
    }

    /// The agent's recent measurements, on the first executor.
    pub(crate) fn recent(&self) -> RefMut<'_, Recent> {
        self.recent.borrow_mut()
    }

    /// This executor's timers and counters.
    pub fn meter(&self) -> &Meter {
        &self.meter
    }

    /// A shard's cluster as this server sees it.
    pub fn status(&self, shard: ShardId) -> ClusterStatus {
        let shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        shared.status.get(&shard).cloned().unwrap_or_default()
    }

    /// The address of a shard's leader, as in [`Self::status`].
    pub(super) fn leader_address(&self, shard: ShardId) -> String {
        let shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        (shared.status.get(&shard)).map_or_else(String::new, |it| it.leader.clone())
    }

    /// All counters and gauges; those of several executors are summed.
    pub fn metrics(&self) -> BTreeMap<String, f64> {
        let shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = BTreeMap::new();
        for (name, value) in shared.metrics.values().flatten() {
            *all.entry((*name).to_owned()).or_default() += value;
        }
        if let Some(age_ns) = shared.status.keys().map(|it| self.ages.age_ns(*it)).max() {
            let stalled = f64::from(u8::from(self.ages.is_stalled()));
            all.insert("curia.raft.state_age_ms".to_owned(), age_ns as f64 / 1e6);
            all.insert("curia.raft.state_stalled".to_owned(), stalled);
        }
        all
    }
}

/// The gauges that Consul's dashboards use, with Consul's names and units.
fn consul_gauges(member: &Shard) -> [(&'static str, f64); 6] {
    let replica = member.replica();
    let tables = member.fsm().store().tables();
    let servers = replica.configuration().members.len();
    [
        (
            "consul.server.isLeader",
            f64::from(u8::from(replica.is_leader())),
        ),
        (
            "consul.raft.applied_index",
            replica.applied_index().0 as f64,
        ),
        ("consul.raft.last_index", replica.last_index().0 as f64),
        ("consul.members.servers", servers as f64),
        ("consul.state.nodes", tables.nodes.len() as f64),
        (
            "consul.state.service_instances",
            tables.services.len() as f64,
        ),
    ]
}

/// What every shard has a part of.
fn shard_gauges(core: &Core) -> [(&'static str, f64); 4] {
    let sum = |of: fn(&Shard) -> f64| core.shards().map(|(_, it)| of(it)).sum();
    let keys = sum(|it| it.fsm().store().kv_len() as f64);
    let cached_bytes = sum(|it| it.replica().store().cache_bytes() as f64);
    [
        ("consul.state.kv_entries", keys),
        ("curia.state.kv_entries", keys),
        ("curia.raft.entry_cache_bytes", cached_bytes),
        ("curia.requests.waiting", sum(|it| it.waiting() as f64)),
    ]
}

/// The scrub, snapshot transfers and disk space.
fn storage_gauges(core: &Core) -> [(&'static str, f64); 10] {
    let scrub = core.scrub_stats();
    let sum = |of: fn(&Shard) -> u64| core.shards().map(|(_, it)| of(it) as f64).sum();
    let room = |member: &Shard| member.room_bytes().unwrap_or(0).max(0) as u64;
    [
        ("curia.scrub.passes", scrub.passes as f64),
        ("curia.scrub.bytes", scrub.bytes as f64),
        ("curia.scrub.damaged", scrub.damaged as f64),
        ("curia.scrub.repaired", scrub.repaired as f64),
        ("curia.snapshot.bytes", sum(Shard::snapshot_bytes)),
        ("curia.snapshot.bytes_sent", sum(Shard::snapshot_bytes_sent)),
        ("curia.disk.room_bytes", sum(room)),
        ("curia.disk.shards_full", sum(|it| it.is_disk_full().into())),
        ("curia.disk.writes_refused", sum(Shard::writes_refused)),
        ("curia.log.limit_bytes", core.log_bytes_max() as f64),
    ]
}

/// The executors' gauges are summed, so only the one with the system shard gives those of the server.
fn memory_gauges(core: &Core) -> impl Iterator<Item = (&'static str, f64)> {
    let server = core.shard(ShardId(0)).and_then(Shard::server_memory);
    let used = server.map(|it| it.footprint()).unwrap_or_default();
    let is_full = server.is_some_and(|it| {
        let has_full_state = (1..=used.used_bytes()).contains(&it.capacity_bytes());
        !it.only_warns() && (has_full_state || it.needs_restart())
    });
    let fragmentation = server.and_then(|memory| memory.fragmentation());
    let part_bytes = |part| server.map_or(0, |memory| memory.part_bytes(part));
    let parts = StatePart::ALL.map(|part| (part.gauge(), part_bytes(part)));
    let refused = core.shards().map(|(_, it)| it.writes_refused_for_memory());
    [
        (
            "curia.memory.limit_bytes",
            server.map_or(0, |it| it.limit_bytes()),
        ),
        (
            "curia.memory.capacity_bytes",
            server.map_or(0, |it| it.capacity_bytes()),
        ),
        ("curia.memory.used_bytes", used.used_bytes()),
        ("curia.memory.held_bytes", used.held),
        (
            "curia.memory.fragmented_resident_bytes",
            fragmentation.map_or(0, |sample| sample.resident),
        ),
        ("curia.memory.full", is_full.into()),
        ("curia.memory.writes_refused", refused.sum()),
    ]
    .into_iter()
    .chain(parts)
    .map(|(name, value)| (name, value as f64))
}

fn follower_read_gauges(core: &Core) -> [(&'static str, f64); 2] {
    let stats = || core.shards().map(|(_, it)| it.follower_read_stats());
    let answered: u64 = stats().map(|it| it.answered).sum();
    let forwarded: u64 = stats().map(|it| it.forwarded).sum();
    [
        ("curia.follower_reads.answered", answered as f64),
        ("curia.follower_reads.forwarded", forwarded as f64),
    ]
}

fn catalog_cache_gauges(member: &Shard) -> [(&'static str, f64); 5] {
    let stats = member.catalog_cache().stats();
    [
        ("curia.catalog_cache.hits", stats.hits as f64),
        ("curia.catalog_cache.updates", stats.updates as f64),
        ("curia.catalog_cache.misses", stats.misses as f64),
        ("curia.catalog_cache.entries", stats.entries as f64),
        ("curia.catalog_cache.bytes", stats.bytes as f64),
    ]
}

/// The size of the catalog, with Consul's gauge names.
fn usage_gauges(member: &Shard) -> impl Iterator<Item = (&'static str, f64)> {
    let tables = member.fsm().store().tables();
    let count = |id| usage::count(tables, id) as f64;
    let kinds = CONNECT_KINDS.iter().chain(CONFIG_KINDS);
    let kinds = kinds.map(move |kind| (kind.gauge, count(kind.id)));
    let all = [
        ("consul.state.services", count(SERVICE_NAMES)),
        (
            "consul.state.billable_service_instances",
            count(BILLABLE_INSTANCES),
        ),
    ];
    all.into_iter().chain(kinds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beyond_changed_tags_max_or_after_a_change_of_all_no_tags_are_named() {
        let only = |tags: std::ops::Range<usize>| {
            ChangedTokens::Only(tags.map(|tag| (String::new(), Some(tag as u16))).collect())
        };
        let changed = ChangedTags::default();
        assert_eq!(changed.take(), None);
        for (first, second, named) in [
            (
                only(0..2),
                only(1..CHANGED_TAGS_MAX),
                Some(CHANGED_TAGS_MAX),
            ),
            (only(0..CHANGED_TAGS_MAX + 1), only(0..1), None),
            (only(0..1), ChangedTokens::All, None),
            (ChangedTokens::All, only(0..1), None),
            (only(7..8), only(7..8), Some(1)),
        ] {
            changed.add(&first);
            changed.add(&second);
            assert_eq!(changed.take().map(|tags| tags.len()), named);
        }
    }
}
