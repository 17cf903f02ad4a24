//! Restores an archive piece by piece into a staged state, and switches to that state at one index.
//!
//! ```text
//!   Open ──► Load 1 ──► … ──► Load n ──► Switch         or Abort
//!
//!   live state     reads and writes continue ───────┐
//!   staged state   grows by one piece per entry ────┴─► the live state
//! ```
//!
//! The staged state is replicated: Raft snapshots and digests include it. Its `Progress` is row 0 of the live
//! table `restore-pieces`, where `Abort` and the leader's timeout find it. Every step may be repeated.
//!
//! A row gets its final indexes when it is loaded, so that the switch visits no key. `Open` decides which:
//!
//! | the archive's last index | rows | index of the switch |
//! |---|---|---|
//! | is above the cluster's | keep the archive's indexes | the next one above both |
//! | is not | keep the live row's indexes if they are equal, otherwise get the switch's | reserved by `Open` |
//!
//! The switch raises the index offset to reach its index. Invariant of the second case: each staged row has the
//! indexes that follow from the live row of this moment (`follow`).

mod follow;
mod load;
mod lock_rows;
mod rows;
mod switch;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use curia_state::{Store, Tables, Txn, msgpack, schema::RestorePieces};
pub(crate) use follow::follow;
pub use lock_rows::{stage_foreign, stage_session};
use serde::{Deserialize, Serialize};
pub use switch::replaced_index;
use wire::{Command, Index, RecordCommand, RecordKind};

use super::{RestoreError, keep, was_last};
use crate::{
    Feature, Outcome,
    command::{Described, Properties, Sender, growth::Growth, need::Need},
    records::packed,
    rules,
};

/// Bytes of rows in one piece. Limits the time for which a piece occupies the executor.
pub const LOAD_BYTES: usize = 256 * 1024;
/// Greatest index that a restore accepts or reserves. JavaScript and `jq` round greater numbers.
pub const RESTORED_INDEX_MAX: u64 = 1 << 53;

/// A step of a restore. Each restore has a unique id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase", deny_unknown_fields)]
pub enum StagedStep {
    /// Starts a restore with an empty staged state, and ends any other restore.
    Open {
        /// Id of the restore.
        id: String,
        /// The greatest index in the archive, plus any [gap](crate::index_gap).
        last_index: u64,
        /// The greatest index of the cluster's shards; it may be 0 with one shard.
        cluster_index: u64,
        /// How far ahead the index of the switch is reserved: the most entries until the switch.
        reserve: u64,
    },
    /// Adds a piece to the staged state. Pieces must come in order.
    Load {
        /// Id of the restore.
        id: String,
        /// Sequence number of the piece, from 1.
        number: u64,
        /// Rows in the encoding of [`stage`](super::stage), split at arbitrary offsets. Sessions precede keys.
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// Makes the staged state the live one. The result `false` means that work remains: repeat the step.
    Switch {
        /// Id of the restore.
        id: String,
        /// Number of pieces.
        pieces: u64,
        /// Node ids of this cluster's servers.
        servers: Vec<String>,
    },
}

impl StagedStep {
    /// The encoded [`Command`].
    pub fn encode(&self) -> Bytes {
        let (kind, body) = (RecordKind::Restore, &packed(self));
        Command::Record(RecordCommand { kind, body }).encode()
    }
}

/// How far a restore has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Progress {
    id: String,
    /// Whether the rows keep the archive's indexes.
    keeps_indexes: bool,
    /// The archive's last index if they do, otherwise the reserved index of the switch.
    index: u64,
    /// Pieces loaded.
    pieces: u64,
    /// Rows of the staged state.
    rows: u64,
    /// The staged keys from this one on must be compared with the live ones again.
    #[serde(with = "serde_bytes")]
    recheck_from: Option<Vec<u8>>,
}

impl Progress {
    fn of(live: &Tables) -> Option<Self> {
        let row = live.restore_pieces.get(&0u64.to_be_bytes())?;
        msgpack::decode(&row.bytes).ok()
    }

    fn save(&self, live: &mut Txn<'_>) {
        keep(live, &self.id, 0, packed(self)).expect("an id and a key fit in a row");
    }
}

/// Indexes that raises leave to other writes below a restore's reserved index. A restore reserves at least twice as
/// many, so a shard that has switched cannot raise the others past theirs.
pub const INDEXES_KEPT_FROM_RAISES: u64 = 500_000;

/// The greatest index to which a raise may take a shard without harm to the restore that it stages; `None` if it
/// stages none in pieces.
pub(crate) fn raise_max(live: &Tables) -> Option<u64> {
    Progress::of(live).map(|progress| match progress.keeps_indexes {
        true => u64::MAX,
        false => progress.index.saturating_sub(INDEXES_KEPT_FROM_RAISES),
    })
}

/// The index that the switch of a staged restore reaches at least.
pub(crate) fn planned_index(live: &Tables) -> Option<u64> {
    Progress::of(live).map(|progress| progress.index)
}

/// The id of the staged restore, and the pieces that it has loaded.
pub fn loaded(live: &Tables) -> Option<(String, u64)> {
    Progress::of(live).map(|progress| (progress.id, progress.pieces))
}

/// Loads the records of an archive into a state of its own, to find conflicts such as duplicate names before a
/// piece is proposed. An empty live state suffices, because a restore replaces all records.
#[derive(Debug, Default)]
pub struct Rehearsal {
    staged: Store,
    live: Tables,
}

impl Rehearsal {
    /// Loads the next piece, and returns the memory of the state so far, bytes.
    ///
    /// # Errors
    /// The conflict, with the name of the record.
    pub fn load(&mut self, piece: &[u8]) -> Result<u64, RestoreError> {
        let progress = Progress {
            id: String::new(),
            keeps_indexes: false,
            index: 1,
            pieces: 0,
            rows: 0,
            recheck_from: None,
        };
        load::piece(
            &mut self.staged,
            &self.live,
            crate::FEATURE_LEVEL,
            &progress,
            piece,
        )?;
        Ok(self.staged.memory().live)
    }

    /// The loaded records.
    pub fn tables(&self) -> &Tables {
        self.staged.tables()
    }

    /// The loaded sessions, as [rows](stage_session) for the shards other than 0.
    pub fn session_rows(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut sessions = self.staged.tables().sessions.view().cursor();
        while sessions.scan(|session| {
            stage_session(session, &mut bytes);
            true
        }) {}
        bytes
    }
}

/// Longest id of a restore, bytes.
const ID_BYTES_MAX: usize = 256;

/// A restore in progress.
#[derive(Debug)]
pub(crate) struct Staged {
    pub(crate) store: Store,
    progress: Progress,
}

impl Staged {
    /// The restore that was in progress in a Raft snapshot, if any. Fails if `staged` does not belong to `live`.
    pub(crate) fn resume(live: &Tables, staged: Tables) -> Result<Option<Self>, RestoreError> {
        let progress = Progress::of(live);
        let (found, expected) = (row_count(&staged), progress.as_ref().map(|it| it.rows));
        match expected.unwrap_or(0) {
            rows if rows == found => Ok(progress.map(|progress| Self {
                store: Store::with_tables(staged),
                progress,
            })),
            rows => Err(RestoreError::Step(format!(
                "a restore has staged {rows} rows, not {found}"
            ))),
        }
    }
}

fn row_count(tables: &Tables) -> u64 {
    let sources = tables.views().sources();
    sources.iter().map(|(_, rows, _)| rows).sum()
}

/// Staged rows become the state, so a server must have validated the complete archive.
pub(crate) const SENDER: Sender =
    Sender::Server("archives are restored over HTTP only (PUT /v1/snapshot)");

impl Described for StagedStep {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| Some(Feature::StagedRestore),
        sender: |_| SENDER,
        // The switch drops the old state. A refusal would waste the pieces, or leave some shards unrestored.
        growth: |step, _| Growth::shrinks_if(matches!(step, Self::Switch { .. })),
        need: |step, _| match step {
            Self::Open { .. } | Self::Load { .. } => Need::Restore,
            Self::Switch { .. } => Need::Nothing,
        },
        expansion: |step, estimate| match step {
            Self::Open { .. } => {}
            Self::Load { bytes, .. } => estimate.piece(bytes),
            Self::Switch { .. } => estimate.replace_services(),
        },
    };
}

/// Applies a step at `index`. A refused step changes nothing.
pub(crate) fn apply(
    live: &mut Txn<'_>,
    staged: &mut Option<Staged>,
    index: Index,
    step: StagedStep,
) -> Outcome {
    match try_apply(live, staged, index, step) {
        Ok(ok) => Outcome::Done { ok },
        Err(why) => Outcome::Refused(why.into()),
    }
}

fn try_apply(
    live: &mut Txn<'_>,
    staged: &mut Option<Staged>,
    index: Index,
    step: StagedStep,
) -> Result<bool, RestoreError> {
    let (StagedStep::Open { id, .. } | StagedStep::Load { id, .. } | StagedStep::Switch { id, .. }) =
        &step;
    if was_last(live.tables(), id) {
        return Ok(true);
    }
    match step {
        StagedStep::Open { id, .. } if staged.as_ref().is_some_and(|it| it.progress.id == id) => {}
        StagedStep::Open {
            id,
            last_index,
            cluster_index,
            reserve,
        } => {
            let progress = plan(id, index, last_index, cluster_index, reserve)?;
            live.remove_prefix::<RestorePieces>(b"");
            progress.save(live);
            let store = Store::new();
            if let Some(other) = staged.replace(Staged { store, progress }) {
                live.discard(other.store);
            }
        }
        StagedStep::Load { id, number, bytes } => {
            let Staged { store, progress } = in_progress(staged, &id, index)?;
            if number > progress.pieces + 1 {
                return Err(incomplete(&id));
            }
            if number > progress.pieces {
                load::piece(store, live.tables(), live.feature_level(), progress, &bytes)?;
                (progress.pieces, progress.rows) = (number, row_count(store.tables()));
                progress.save(live);
            }
        }
        StagedStep::Switch {
            id,
            pieces,
            servers,
        } => {
            let ours = in_progress(staged, &id, index)?;
            if pieces != ours.progress.pieces || !ours.store.tables().restore_pieces.is_empty() {
                return Err(incomplete(&id));
            }
            if !follow::recheck_some(live, ours) {
                return Ok(false);
            }
            // It reads the index table, and must see the earlier commands of this run: runs differ between servers.
            live.settle();
            let to = switch::prepare(live.tables(), ours, index, &servers)?;
            let ours = staged.take().expect("it is in progress");
            let kept = rules::kept_in_restore(live);
            switch::switch(live, ours, index, to, &servers);
            kept.put_back(live, to);
        }
    }
    Ok(true)
}

/// Decides the indexes of a restore that is opened at `index`.
fn plan(
    id: String,
    index: Index,
    last_index: u64,
    cluster_index: u64,
    reserve: u64,
) -> Result<Progress, RestoreError> {
    if id.len() > ID_BYTES_MAX {
        return Err(RestoreError::Step(format!(
            "a restore's id is over {ID_BYTES_MAX} bytes"
        )));
    }
    let keeps_indexes = last_index > cluster_index.max(index.0 - 1);
    let index = match keeps_indexes {
        true => last_index,
        false => (index.0.saturating_add(reserve)).max(last_index.saturating_add(1)),
    };
    if index > RESTORED_INDEX_MAX {
        return Err(RestoreError::Step(format!(
            "the restore needs index {index}, which is over the limit of {RESTORED_INDEX_MAX} (2^53); nothing was changed"
        )));
    }
    Ok(Progress {
        id,
        keeps_indexes,
        index,
        pieces: 0,
        rows: 0,
        recheck_from: None,
    })
}

/// The restore `id`, if it can still be completed at `index`.
fn in_progress<'s>(
    staged: &'s mut Option<Staged>,
    id: &str,
    index: Index,
) -> Result<&'s mut Staged, RestoreError> {
    let Some(ours) = staged.as_mut().filter(|it| it.progress.id == id) else {
        return Err(RestoreError::Step(format!(
            "restore {id} is not under way: another has begun, or it timed out"
        )));
    };
    if !ours.progress.keeps_indexes && index.0 > ours.progress.index {
        return Err(RestoreError::Step(format!(
            "restore {id} cannot complete: other writes have passed its reserved index {}; restore again with fewer concurrent writes",
            ours.progress.index
        )));
    }
    Ok(ours)
}

fn incomplete(id: &str) -> RestoreError {
    RestoreError::Step(format!(
        "restore {id} is incomplete: a piece of it is missing"
    ))
}
