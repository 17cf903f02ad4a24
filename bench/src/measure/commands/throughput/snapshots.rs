//! Observes the Raft snapshots of running servers by their files, which have the same names in every release.

use std::{fs, path::PathBuf};

use curia_snapshot::names::{SnapshotName, is_temporary};

use crate::harness::cluster::Cluster;

/// The snapshot directory of one server.
pub(super) struct SnapshotFiles(PathBuf);

impl SnapshotFiles {
    /// Those of all servers, by position.
    pub(super) fn of(cluster: &Cluster) -> Vec<Self> {
        Vec::from_iter(
            cluster
                .nodes()
                .iter()
                .map(|it| Self(it.data_dir.join("images"))),
        )
    }

    /// The size of the snapshot that is being written, as a part of the newest complete one. Without a complete
    /// one it is 0.
    pub(super) fn written_part(&self) -> Option<f64> {
        let (mut written, mut newest) = (None, None);
        for file in fs::read_dir(&self.0).ok()?.flatten() {
            let name = file.file_name().to_string_lossy().into_owned();
            let bytes = file.metadata().ok().map(|it| it.len());
            if is_temporary(&name) {
                written = bytes;
            }
            newest = newest.max(SnapshotName::parse(&name).zip(bytes));
        }
        let written = written? as f64;
        Some(newest.map_or(0.0, |(_, bytes)| written / bytes as f64))
    }
}

#[cfg(test)]
mod tests {
    use wire::{Index, ShardId, Term};

    use super::*;

    #[test]
    fn an_unfinished_snapshot_is_compared_with_the_newest() {
        let dir = tempfile::tempdir().unwrap();
        let name = |index| SnapshotName {
            shard: ShardId(0),
            index: Index(index),
            term: Term(1),
        };
        let part_with = |name: String, bytes: usize| {
            fs::write(dir.path().join(name), vec![0; bytes]).unwrap();
            SnapshotFiles(dir.path().into()).written_part()
        };
        assert_eq!(part_with(name(1).file_name(), 400), None);
        assert_eq!(part_with(name(2).file_name(), 100), None);
        assert_eq!(part_with(name(3).temporary_name(), 50), Some(0.5));
    }
}
