//! Fetches a snapshot from a peer for a server under repair.
//!
//! The server pulls the pieces one by one from the peer that named the snapshot, verifies each piece and
//! the whole, and gives the file its final name only when it is complete and durable. An interruption
//! before that changes nothing; the remains of an attempt are removed by the next attempt, or when the
//! shards are opened.
//!
//! Any intact snapshot that reaches as far as the lost one will do: its contents are committed, and all
//! servers agree on them. So a local snapshot beside the lost one is used before any peer is asked.

use bytes::Bytes;
use curia_io::Disk;
use curia_snapshot::{
    format::{SnapshotLoader, SnapshotMeta},
    names::SnapshotName,
    stored,
    stored::StoredError,
};
use curia_wal::{Checkpoint, HardState, Log};
use wire::{ClusterId, Index, PeerSet, ServerId, ShardId, SnapshotChunk, SnapshotFetch, limits};

use super::RepairError;
use crate::open::stored_peer_set;

/// A snapshot that is being pulled.
pub(crate) struct Pull {
    /// The peer.
    pub from: ServerId,
    /// The snapshot.
    pub name: SnapshotName,
    cluster: ClusterId,
    loader: SnapshotLoader,
    offset: u64,
}

/// The result of processing a piece.
#[derive(Debug, PartialEq)]
pub(crate) enum Progress {
    /// The piece is not the requested one, or was damaged in transit.
    None,
    /// The piece was stored; the next piece is needed.
    Piece,
    /// The snapshot is complete, verified and durable under its final name.
    Whole(SnapshotMeta),
}

impl Pull {
    /// Begins to pull a snapshot of this cluster. `disk` is the folder of snapshots.
    pub fn begin(
        from: ServerId,
        name: SnapshotName,
        cluster: ClusterId,
        disk: &dyn Disk,
    ) -> Result<Self, RepairError> {
        // Pieces are written in place: the tail of an earlier, longer attempt must not remain.
        disk.remove(&name.temporary_name())
            .map_err(RepairError::io(name.temporary_name()))?;
        Ok(Self {
            from,
            name,
            cluster,
            loader: SnapshotLoader::new(),
            offset: 0,
        })
    }

    /// The next piece wanted.
    pub fn wanted(&self) -> SnapshotFetch {
        SnapshotFetch {
            index: self.name.index,
            term: self.name.term,
            offset: self.offset,
            length: limits::SNAPSHOT_CHUNK_BYTES_MAX as u32,
        }
    }

    /// Takes a piece. An error ends the pull.
    pub fn take(
        &mut self,
        disk: &dyn Disk,
        from: ServerId,
        chunk: &SnapshotChunk,
        bytes: &Bytes,
    ) -> Result<Progress, RepairError> {
        let asked = (self.from, self.name.index, self.name.term, self.offset);
        if (from, chunk.index, chunk.term, chunk.offset) != asked {
            return Ok(Progress::None);
        }
        if chunk.missing {
            return Err(RepairError::FetchGone);
        }
        if chunk.check(bytes).is_err() {
            return Ok(Progress::None);
        }
        let file = self.name.temporary_name();
        self.loader.push(bytes)?;
        disk.write_at(&file, self.offset, bytes)
            .map_err(RepairError::io(&file))?;
        self.offset += bytes.len() as u64;
        if self.offset < chunk.total {
            return Ok(Progress::Piece);
        }
        let meta = self.verify()?;
        disk.sync(&file)
            .and_then(|()| disk.rename(&file, &self.name.file_name()))
            .map_err(RepairError::io(&file))?;
        Ok(Progress::Whole(meta))
    }

    fn verify(&mut self) -> Result<SnapshotMeta, RepairError> {
        let loader = std::mem::take(&mut self.loader);
        let (_, meta) = loader.finish()?;
        let name = self.name;
        let wanted = (self.cluster, name.shard, name.index, name.term);
        if (meta.cluster_id, meta.shard, meta.index, meta.term) != wanted {
            return Err(RepairError::FetchMismatched);
        }
        Ok(meta)
    }
}

/// Replaces the lost snapshot that the log's checkpoint names with a newer intact local snapshot, such as one
/// whose checkpoint was destroyed or never became durable. Returns whether one was found; the caller flushes
/// the log.
pub(crate) fn adopt(
    shard: ShardId,
    cluster: ClusterId,
    log: &mut Log,
    disk: &dyn Disk,
) -> Result<bool, RepairError> {
    let snapshots = stored::list(disk, shard).map_err(RepairError::io("snapshots"))?;
    let newer = |name: &SnapshotName| name.index >= log.first_index(shard);
    let names: Vec<SnapshotName> = snapshots.iter().rev().map(|(name, _)| *name).collect();
    for name in names.into_iter().take_while(newer) {
        match stored::load(disk, name) {
            Ok((_, meta)) if meta.cluster_id == cluster => {
                install(shard, log, meta)?;
                return Ok(true);
            }
            Ok(_) => {}
            Err(StoredError::Refused(source)) => {
                let file = format!("snapshot {}", name.file_name());
                return Err(RepairError::Io { file, source });
            }
            Err(error) => {
                log::warn!(target: "agent.server.log", "snapshot {}: {error}", name.file_name());
            }
        }
    }
    Ok(false)
}

/// Makes the log begin after a snapshot that is durable under its final name. Later entries stay if they
/// belong to the snapshot's history.
pub(crate) fn install(
    shard: ShardId,
    log: &mut Log,
    meta: SnapshotMeta,
) -> Result<(), RepairError> {
    let state = log.hard_state(shard);
    let (index, theirs) = (meta.index, meta.term);
    if let Some(own) = log
        .term(shard, index)
        .filter(|own| index <= state.commit && *own != theirs)
    {
        return Err(RepairError::Forked {
            shard,
            index,
            own,
            theirs,
        });
    }
    if meta.index >= log.first_index(shard) {
        let hard_state = HardState {
            commit: state.commit.max(meta.index),
            ..state
        };
        // The log's peer set may be newer than the snapshot's, or of a later epoch.
        let theirs = PeerSet::decode(&meta.configuration);
        let own = stored_peer_set(log, shard);
        let own = own.filter(|own| !theirs.is_ok_and(|theirs| theirs.is_newer_than(own)));
        let checkpoint = Checkpoint {
            hard_state,
            snapshot_index: meta.index,
            snapshot_term: meta.term,
            configuration: own.map_or(meta.configuration, |own| own.encode()),
        };
        let behind = Index(meta.index.0 + 1);
        let mut ends_of_gaps = log.gaps(shard).into_iter().filter_map(|gap| gap.next);
        // Terms never decrease in one history, so these entries were abandoned; the gap hides that from the
        // log.
        let given_up = ends_of_gaps.any(|(index, term)| index >= behind && term < meta.term);
        log.put_checkpoint(shard, checkpoint);
        if given_up {
            log.cut(shard, behind);
        }
        log::info!(
            target: "agent.server.log",
            "the log now begins after another snapshot: shard={shard} index={}", meta.index
        );
    }
    Ok(())
}
