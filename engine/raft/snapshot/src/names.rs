//! The names of snapshot files.
//!
//! The name describes the content, so the newest snapshot of a shard is found without opening a file:
//! `<shard, 4 hex digits>-<last index, 16>-<term, 16>.image`. Names sort by shard and index. A snapshot
//! that is being written has [`TEMPORARY_SUFFIX`] appended and is renamed once it is durable; a file that
//! still has the suffix at startup was never finished.

use wire::{Index, ShardId, Term};

/// Suffix of an unfinished snapshot's file name.
pub const TEMPORARY_SUFFIX: &str = ".tmp";

const SUFFIX: &str = ".image";

/// The fields of a snapshot's file name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotName {
    /// The shard.
    pub shard: ShardId,
    /// Last index in the snapshot.
    pub index: Index,
    /// Term of the entry at `index`.
    pub term: Term,
}

impl SnapshotName {
    /// The name of the finished file.
    pub fn file_name(&self) -> String {
        format!(
            "{:04x}-{:016x}-{:016x}{SUFFIX}",
            self.shard.0, self.index.0, self.term.0
        )
    }

    /// The name of the file while it is being written.
    pub fn temporary_name(&self) -> String {
        self.file_name() + TEMPORARY_SUFFIX
    }

    /// Reads the name of a finished snapshot; `None` for any other file.
    pub fn parse(name: &str) -> Option<Self> {
        let mut parts = name.strip_suffix(SUFFIX)?.split('-');
        let mut number = |digits: usize| {
            let part = parts.next().filter(|part| part.len() == digits)?;
            u64::from_str_radix(part, 16).ok()
        };
        let (shard, index, term) = (number(4)?, number(16)?, number(16)?);
        let read = Self {
            shard: ShardId(u16::try_from(shard).ok()?),
            index: Index(index),
            term: Term(term),
        };
        // Accept only the canonical spelling: no capitals, no signs, no extra fields.
        (read.file_name() == name).then_some(read)
    }
}

/// Whether this is the name of a snapshot that was never finished and may be removed at start.
pub fn is_temporary(name: &str) -> bool {
    name.strip_suffix(TEMPORARY_SUFFIX)
        .is_some_and(|name| SnapshotName::parse(name).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_read_back_and_sort_by_index() {
        let name = |index| SnapshotName {
            shard: ShardId(3),
            index: Index(index),
            term: Term(7),
        };
        assert_eq!(
            name(0x1f).file_name(),
            "0003-000000000000001f-0000000000000007.image"
        );
        assert_eq!(
            SnapshotName::parse(&name(0x1f).file_name()),
            Some(name(0x1f))
        );
        assert!(
            name(9).file_name() < name(10).file_name()
                && name(10).file_name() < name(u64::MAX).file_name()
        );
        assert!(is_temporary(&name(1).temporary_name()) && !is_temporary(&name(1).file_name()));
        assert_eq!(SnapshotName::parse(&name(1).temporary_name()), None);
    }

    #[test]
    fn other_files_are_left_alone() {
        for other in [
            "",
            ".image",
            "0003-000000000000001F-0000000000000007.image",
            "0003-00000000000001f-0000000000000007.image",
            "+003-000000000000001f-0000000000000007.image",
            "0003-000000000000001f-0000000000000007-1.image",
            "0003-000000000000001f.image",
            "0000000000000001.segment",
            "0003-000000000000001f-000000000000000ä.image",
        ] {
            assert_eq!(SnapshotName::parse(other), None, "{other}");
            assert!(!is_temporary(&format!("{other}.tmp")), "{other}");
        }
    }
}
