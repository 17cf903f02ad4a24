//! Lists the snapshot files in a directory, and loads and verifies one.
//!
//! Invariant: [`load`] returns only the snapshot that the file name describes, with every byte verified.

use std::io;

use curia_fsm::Fsm;
use curia_io::{Disk, insist, is_unreadable};
use wire::{Index, ShardId, Term};

use crate::{
    format::{SnapshotError, SnapshotLoader, SnapshotMeta},
    names::SnapshotName,
};

/// Bytes of a snapshot read at a time.
const PIECE_BYTES: usize = 1 << 20;

/// Why a stored snapshot cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoredError {
    /// The file is missing, or the device cannot read it.
    #[error("{0}")]
    Lost(io::Error),
    /// The system refused the read (permissions, memory, file descriptors). The file may be intact.
    #[error("{0}")]
    Refused(io::Error),
    /// The content is not a valid snapshot.
    #[error("{0}")]
    Image(#[from] SnapshotError),
    /// The snapshot is intact but does not match its file name.
    #[error("it holds shard {0} up to index {1} of term {2}, which does not match its file name")]
    Misnamed(ShardId, Index, Term),
}

impl From<io::Error> for StoredError {
    fn from(error: io::Error) -> Self {
        match error.kind() == io::ErrorKind::NotFound || is_unreadable(&error) {
            true => Self::Lost(error),
            false => Self::Refused(error),
        }
    }
}

impl StoredError {
    /// Whether another copy of the same snapshot would help. It would not if the snapshot needs a later
    /// build.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Refused(_) | Self::Image(SnapshotError::FeatureLevel { .. }) => false,
            Self::Lost(_) | Self::Image(_) | Self::Misnamed(..) => true,
        }
    }
}

/// The finished snapshots of a shard, oldest first, with their sizes in bytes.
pub fn list(disk: &dyn Disk, shard: ShardId) -> io::Result<Vec<(SnapshotName, u64)>> {
    let files = disk.list()?.into_iter();
    let mut found: Vec<(SnapshotName, u64)> = files
        .filter_map(|(file, bytes)| Some((SnapshotName::parse(&file)?, bytes)))
        .filter(|(name, _)| name.shard == shard)
        .collect();
    found.sort_unstable();
    Ok(found)
}

/// Reads a snapshot and verifies all of it.
///
/// # Errors
/// [`StoredError`]; nothing was changed.
pub fn load(disk: &dyn Disk, name: SnapshotName) -> Result<(Fsm, SnapshotMeta), StoredError> {
    let file = name.file_name();
    let missing = || io::Error::from(io::ErrorKind::NotFound);
    let length = insist(|| disk.length(&file))?.ok_or_else(missing)?;
    let mut loader = SnapshotLoader::new();
    let mut offset = 0;
    while offset < length {
        let mut piece = vec![0; PIECE_BYTES.min((length - offset) as usize)];
        insist(|| disk.read_at(&file, offset, &mut piece))?;
        loader.push(&piece)?;
        offset += piece.len() as u64;
    }
    let (fsm, meta) = loader.finish()?;
    if (meta.shard, meta.index, meta.term) != (name.shard, name.index, name.term) {
        return Err(StoredError::Misnamed(meta.shard, meta.index, meta.term));
    }
    Ok((fsm, meta))
}
