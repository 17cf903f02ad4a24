//! Opens the shards of an executor from the data directory.
//!
//! Recovery has scanned the log. Here each shard's snapshot is loaded, the log after it is replayed up to
//! the stored commit index, and raft is opened on the rest. Memory stays bounded: entries are read in
//! batches, applied, and evicted from the cache.

use std::collections::{BTreeMap, BTreeSet};

use curia_collections::{ColdSort, Outlined};
use curia_consensus::{EntryStore, Replica, ReplicaConfig};
use curia_fault::mutant;
use curia_fsm::{Fsm, FsmError, Outcome};
use curia_io::Disk;
use curia_snapshot::{
    names::{SnapshotName, TEMPORARY_SUFFIX, is_temporary},
    stored,
    stored::StoredError,
};
use curia_state::schema::Change;
use curia_wal::{Checkpoint, HardState, Log, LogError, Recovered, RecoveredShard};
use raft::eraftpb::{ConfState, HardState as RaftHardState};
use wire::{ClusterId, Index, PeerSet, ServerId, ShardId, Term};

use crate::{
    history::History,
    shard::{
        ENTRY_LOG_OVERHEAD_BYTES, Membership, Shard, commands, descriptor, peer_sets, raft_entry,
    },
    snapshots::{SnapshotConfig, Snapshots},
};

/// Payload read and replayed at a time, bytes.
const REPLAY_PIECE_BYTES: usize = 4 << 20;
/// Rounds in which rows are freed after each piece. A round frees one deleted prefix.
const RELEASE_ROUNDS_MAX: usize = 128;
/// Where every shard's log begins: the index of an implicit entry that holds the initial configuration.
pub const FIRST_INDEX: Index = Index(1);
/// Term of the entry at [`FIRST_INDEX`].
pub const FIRST_TERM: Term = Term(1);

/// Why a shard cannot be opened. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The log could not be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The snapshot that the log's checkpoint names is lost. Peers have others.
    #[error(
        "snapshot {}: {error}; restore a copy of this file alone, or move the data directory aside: then join as a new server if the others have a quorum, or else restore a snapshot archive",
        name.file_name()
    )]
    Snapshot {
        /// The snapshot.
        name: SnapshotName,
        /// Why it cannot be loaded.
        error: StoredError,
    },
    /// A file could not be read.
    #[error("{name}: {error}")]
    Io {
        /// File name.
        name: String,
        /// The I/O error.
        error: std::io::Error,
    },
    /// The state machine refused an entry.
    #[error(transparent)]
    Fsm(#[from] FsmError),
    /// A configuration could not be read.
    #[error("shard {shard}: its configuration cannot be read: {error}")]
    Configuration {
        /// The shard.
        shard: ShardId,
        /// The decoding error.
        error: wire::WireError,
    },
    /// The log lacks a required shard.
    #[error("shard {0} is missing from the log: the data directory is incomplete")]
    Missing(ShardId),
}

impl OpenError {
    /// The shard whose snapshot is lost, if another snapshot would help.
    pub fn lost_snapshot(&self) -> Option<ShardId> {
        match self {
            Self::Snapshot { name, error } if error.is_damage() => Some(name.shard),
            _ => None,
        }
    }
}

/// Everything opened for one executor.
pub type OpenedShard = BTreeMap<ShardId, Shard>;

/// Puts a shard's first checkpoint into a fresh log; the caller makes it durable. A server that joins later
/// starts with the peer set that admitted it, and the earlier changes in the log have no effect on it.
pub fn bootstrap_log(log: &mut Log, shard: ShardId, peers: &PeerSet) {
    let checkpoint = Checkpoint {
        hard_state: HardState {
            term: FIRST_TERM,
            vote: 0,
            commit: FIRST_INDEX,
        },
        snapshot_index: FIRST_INDEX,
        snapshot_term: FIRST_TERM,
        configuration: peers.encode(),
    };
    log.put_checkpoint(shard, checkpoint);
}

/// The peer set in a shard's checkpoint; `None` if damage has destroyed it.
pub(crate) fn stored_peer_set(log: &Log, shard: ShardId) -> Option<PeerSet> {
    PeerSet::decode(&log.recovered(shard)?.checkpoint.configuration).ok()
}

/// What every shard of a server is opened with.
#[derive(Clone, Debug)]
pub struct ShardSettings {
    /// This server's raft id.
    pub id: ServerId,
    /// This server's cluster.
    pub cluster_id: ClusterId,
    /// Length of a tick, ns.
    pub tick_ns: u64,
    /// Ticks between heartbeats.
    pub heartbeat_ticks: usize,
    /// Minimum election timeout, ticks.
    pub election_ticks: usize,
    /// Seed of election timeouts.
    pub seed: u64,
    /// Limit of each shard's entry cache, bytes.
    pub cache_bytes_max: usize,
    /// Most entries kept in memory from before a snapshot (`raft_trailing_logs`); `cache_bytes_max` also
    /// applies.
    pub trailing_entries_max: u64,
    /// Limit of proposed but uncommitted payload, bytes.
    pub uncommitted_bytes_max: u64,
    /// Whether the server held raft state before.
    pub restarted: bool,
    /// The peer sets that the server has learned of before its shards open.
    pub known_peer_sets: curia_membership::PeerSets,
    /// Snapshots.
    pub snapshots: SnapshotConfig,
    /// Bytes of changes that each shard remembers for watches; 0 for none.
    pub history_bytes_max: usize,
    /// This server's part in the peer set.
    pub membership: curia_membership::Settings,
}

/// Opens the shards of one executor. A lost snapshot is noticed before any other one is removed.
pub fn open_shards(
    settings: &ShardSettings,
    shards: &[ShardId],
    log: &Log,
    recovered: &Recovered,
    log_disk: &dyn Disk,
    snapshot_disk: &dyn Disk,
    now_ns: u64,
) -> Result<OpenedShard, OpenError> {
    // Compiles the drop code of the core's shards in this crate, for all later ones.
    let mut opened = Outlined::<OpenedShard>::default();
    let mut loaded = Vec::new();
    for shard in shards {
        let found = recovered.shards.get(shard);
        let found = found.ok_or(OpenError::Missing(*shard))?;
        loaded.push((shard, found, load_snapshot(*shard, found, snapshot_disk)?));
    }
    // Only after each snapshot is known to be intact: a leftover one could replace a lost one.
    let snapshots = remove_leftovers(shards, snapshot_disk, recovered)?;
    for (shard, found, fsm) in loaded {
        let own = snapshots.iter().filter(|(name, _)| name.shard == *shard);
        let (kept, partial): (Vec<_>, Vec<_>) =
            own.partition(|(name, _)| name.index == found.checkpoint.snapshot_index);
        let mut member = open_shard(settings, *shard, log, found, log_disk, fsm, kept, now_ns)?;
        if let Some(&(name, bytes)) = partial.first() {
            member.snapshots().set_partial(name, bytes);
        }
        opened.insert(*shard, member);
    }
    Ok(std::mem::take(&mut *opened))
}

#[allow(clippy::too_many_arguments)]
fn open_shard(
    settings: &ShardSettings,
    shard: ShardId,
    log: &Log,
    found: &RecoveredShard,
    log_disk: &dyn Disk,
    mut fsm: Fsm,
    kept: Vec<(SnapshotName, u64)>,
    now_ns: u64,
) -> Result<Shard, OpenError> {
    let checkpoint = &found.checkpoint;
    let mut peers = PeerSet::decode(&checkpoint.configuration)
        .map_err(|error| OpenError::Configuration { shard, error })?;
    let mut store = EntryStore::new(
        raft_hard_state(&checkpoint.hard_state, found),
        ConfState::default(),
        checkpoint.snapshot_index,
        checkpoint.snapshot_term,
        settings.cache_bytes_max,
        settings.trailing_entries_max,
    );
    let snapshot_index = fsm.client_index(fsm.applied().0);
    let (cluster, bytes_max) = (settings.cluster_id, settings.history_bytes_max);
    let mut history = History::new(cluster, shard, snapshot_index, bytes_max);
    let replayed_bytes = replay(
        shard,
        log,
        found,
        log_disk,
        &mut fsm,
        &mut history,
        &mut store,
        &mut peers,
    )?;
    let applied = fsm.applied().0;
    if let Some((name, _)) = kept.last() {
        store.offer_snapshot(descriptor(*name), ConfState::default());
    }
    let config = ReplicaConfig {
        id: settings.id,
        shard,
        tick_ns: settings.tick_ns,
        heartbeat_ticks: settings.heartbeat_ticks,
        election_ticks: settings.election_ticks,
        seed: settings.seed,
        uncommitted_bytes_max: settings.uncommitted_bytes_max,
        restarted: settings.restarted,
    };
    let known = settings.known_peer_sets.get(usize::from(shard.0));
    let reported = known.and_then(Option::as_ref);
    let mut replica = Replica::with_peer_set(config, peers, reported, store, applied, now_ns);
    replica.set_own_address(&settings.membership.profile.address);
    let election_ns = settings.election_ticks as u64 * settings.tick_ns;
    let membership = Membership::new(
        &replica,
        settings.membership.clone(),
        election_ns,
        settings.seed,
    );
    let mut snapshots =
        Snapshots::new(shard, settings.cluster_id, settings.snapshots.clone(), kept);
    snapshots.shards = replica.peer_set().shards.max(1);
    snapshots.jitter_seed = settings.id.0 ^ u64::from(shard.0) << 48;
    // What was replayed counts towards the next snapshot, or a server that restarts often never makes one.
    snapshots.count_applied(applied.0 - checkpoint.snapshot_index.0, replayed_bytes);
    Ok(Shard::new(
        shard,
        replica,
        fsm,
        history,
        snapshots,
        membership,
        settings.seed,
    ))
}

fn load_snapshot(
    shard: ShardId,
    found: &RecoveredShard,
    disk: &dyn Disk,
) -> Result<Fsm, OpenError> {
    let checkpoint = &found.checkpoint;
    if checkpoint.snapshot_index == FIRST_INDEX {
        let mut fsm = Fsm::new();
        let first: [(Index, Term, &[u8]); 1] = [(FIRST_INDEX, FIRST_TERM, &[])];
        fsm.apply_run(&first, &mut Vec::<Outcome>::new())?;
        return Ok(fsm);
    }
    let name = SnapshotName {
        shard,
        index: checkpoint.snapshot_index,
        term: checkpoint.snapshot_term,
    };
    match stored::load(disk, name) {
        Ok((fsm, _)) => Ok(fsm),
        Err(StoredError::Refused(error)) => Err(OpenError::Io {
            name: name.file_name(),
            error,
        }),
        Err(error) => Err(OpenError::Snapshot { name, error }),
    }
}

/// Replays the log after the snapshot: all entries into the entry store, and those known to be committed into
/// the state machine, whose changes go into the history. Returns the bytes replayed.
#[allow(clippy::too_many_arguments)]
fn replay(
    shard: ShardId,
    log: &Log,
    found: &RecoveredShard,
    disk: &dyn Disk,
    fsm: &mut Fsm,
    history: &mut History,
    store: &mut EntryStore,
    peers: &mut PeerSet,
) -> Result<u64, OpenError> {
    let mut bytes = 0;
    let commit = found.checkpoint.hard_state.commit;
    let mut next = found.first_index;
    let mut outcomes = Vec::new();
    while next <= found.last_index {
        let entries = log.read_blocking(disk, shard, next, found.last_index, REPLAY_PIECE_BYTES)?;
        let Some(last) = entries.last().map(|entry| entry.index) else {
            break;
        };
        bytes += entries
            .iter()
            .map(|entry| entry.data.len() as u64 + ENTRY_LOG_OVERHEAD_BYTES)
            .sum::<u64>();
        let mut entries = entries;
        let committed = entries.partition_point(|entry| entry.index <= commit);
        if mutant!(UncommittedDroppedAtStart) {
            entries.truncate(committed);
        }
        let entries: Vec<_> = entries.into_iter().map(raft_entry).collect();
        let run = commands(&entries[..committed]);
        for (_, next) in peer_sets(&entries[..committed])
            .map_err(|error| OpenError::Configuration { shard, error })?
        {
            if next.is_newer_than(peers) {
                *peers = next;
            }
        }
        history.replays(commit.0.saturating_sub(last.0));
        apply_in_runs(fsm, history, &run, &mut outcomes)?;
        store.append(&entries);
        store.shrink_cache(fsm.applied().0.0);
        next = Index(last.0 + 1);
    }
    Ok(bytes)
}

/// Applies entries in runs of about a turn's work. A run's outcomes and its undo log keep the rows that it replaces,
/// and short commands can replace large ones.
fn apply_in_runs(
    fsm: &mut Fsm,
    history: &mut History,
    mut entries: &[(Index, Term, &[u8])],
    outcomes: &mut Vec<Outcome>,
) -> Result<(), OpenError> {
    while !entries.is_empty() {
        let end = curia_state::work::spent() + crate::work::TURN_UNITS_MAX;
        let goes_on = |_: &[Outcome]| curia_state::work::spent() < end;
        let mut changed = |index, changes: &[Change]| history.record(index, changes);
        fsm.apply_run_while(entries, outcomes, Some(&mut changed), goes_on)?;
        entries = &entries[outcomes.len()..];
        outcomes.clear();
        // The entries that follow were admitted after deleted rows had been freed.
        (0..RELEASE_ROUNDS_MAX).all(|_| fsm.release_some(usize::MAX));
    }
    Ok(())
}

/// Removes snapshots of these shards that no checkpoint names: unfinished ones, and finished ones whose
/// checkpoint never became durable. One unfinished snapshot beyond the commit index stays for each shard, because
/// its transfer can resume. Returns what is kept, oldest first. The folder also holds the
/// snapshots of other executors' shards, which are left to those executors.
fn remove_leftovers(
    shards: &[ShardId],
    disk: &dyn Disk,
    recovered: &Recovered,
) -> Result<Vec<(SnapshotName, u64)>, OpenError> {
    let mut kept = Vec::new();
    let mut resumable = BTreeSet::new();
    for (file, length) in disk.list().map_err(|error| OpenError::Io {
        name: "images".to_owned(),
        error,
    })? {
        let bare = file.strip_suffix(TEMPORARY_SUFFIX).unwrap_or(&file);
        let Some(name) = SnapshotName::parse(bare).filter(|name| shards.contains(&name.shard))
        else {
            continue;
        };
        let vouched_for = recovered.shards.get(&name.shard).is_some_and(|found| {
            (
                found.checkpoint.snapshot_index,
                found.checkpoint.snapshot_term,
            ) == (name.index, name.term)
        });
        let is_ahead = recovered.shards.get(&name.shard).is_some_and(|found| {
            let checkpoint = &found.checkpoint;
            name.index > checkpoint.hard_state.commit.max(checkpoint.snapshot_index)
        });
        let stays = match is_temporary(&file) {
            true => is_ahead && resumable.insert(name.shard),
            false => vouched_for,
        };
        if stays {
            kept.push((name, length));
        } else {
            disk.remove(&file).map_err(|error| OpenError::Io {
                name: file.clone(),
                error,
            })?;
        }
    }
    kept.cold_sort();
    Ok(kept)
}

/// The commit index is clamped to what the log holds: raft-rs aborts on one beyond it.
fn raft_hard_state(state: &HardState, found: &RecoveredShard) -> RaftHardState {
    let mut out = RaftHardState::default();
    let known = match mutant!(TermForgottenAtStart) {
        true => 0,
        false => state.term.0,
    };
    out.term = known.max(found.last_term.0);
    out.vote = if out.term == known { state.vote } else { 0 };
    let commit = match mutant!(AllCommittedAtStart) {
        true => found.last_index,
        false => state.commit,
    };
    out.commit = commit
        .clamp(found.checkpoint.snapshot_index, found.last_index)
        .0;
    out
}
