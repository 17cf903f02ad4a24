//! The keys and memory of the folders below a prefix.
//!
//! A query names the ranges of keys that its caller may read, so the shard needs no ACL rules and counts no hidden
//! key. One request becomes several queries if it spans shards, or has more ranges than a query holds.
//!
//! Invariant: a result ranks only folders that no other query of the request can have keys of. The others are
//! [partial](Usage), and are ranked when all results have been added. So the joined ranking is exact.
//! A shard does not know which folders a depth divides, so the caller [marks](Usage::mark_divided) them. Those that a
//! shard has not named are missing from the sum.

mod scan;
#[cfg(test)]
mod tests;

use std::{cmp::Ordering, mem, ops::AddAssign};

use curia_collections::ColdSort;
use curia_state::KEY_OVERHEAD_BYTES;
use serde::{Deserialize, Serialize};
use wire::{Placement, limits::QUESTION_BYTES_MAX};

/// Most folders that a result names.
pub const FOLDERS_MAX: usize = 1000;
/// A result names no further folder once the names have this length, bytes.
const NAMES_BYTES_MAX: usize = 512 << 10;
/// More than the encoding of a query or of a range adds to its keys, bytes.
const FRAMING_BYTES: usize = 64;

/// The keys from `from` up to, but without, `to`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    /// The least key.
    #[serde(with = "serde_bytes")]
    pub from: Vec<u8>,
    /// `None` for no end.
    #[serde(with = "serde_bytes")]
    pub to: Option<Vec<u8>>,
}

/// Asks a shard for its [`Usage`] in some ranges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoldersQuery {
    prefix_bytes: usize,
    limit: usize,
    ranges: Vec<KeyRange>,
}

impl FoldersQuery {
    /// The queries, at least one, for ascending ranges within `prefix`. A `limit` of 0 asks only for the total.
    pub fn covering(prefix: &[u8], ranges: Vec<KeyRange>, limit: usize) -> Vec<Self> {
        let query = |ranges| Self {
            prefix_bytes: prefix.len(),
            limit,
            ranges,
        };
        let mut queries = Vec::new();
        let mut taken = Vec::new();
        let mut taken_bytes = 0;
        for range in ranges {
            let bytes = FRAMING_BYTES + range.from.len() + range.to.as_ref().map_or(0, Vec::len);
            if FRAMING_BYTES + taken_bytes + bytes > QUESTION_BYTES_MAX {
                queries.push(query(mem::take(&mut taken)));
                taken_bytes = 0;
            }
            taken_bytes += bytes;
            taken.push(range);
        }
        queries.push(query(taken));
        queries
    }
}

/// A number of keys, and their memory as it counts towards the capacity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Size {
    /// Number of keys.
    pub keys: u64,
    /// Their memory, bytes.
    pub bytes: u64,
}

impl Size {
    fn of_rows(keys: u64, heap_bytes: u64) -> Self {
        let bytes = heap_bytes + keys * KEY_OVERHEAD_BYTES;
        Self { keys, bytes }
    }
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.bytes += other.bytes;
    }
}

/// The keys that agree up to the first `/` after the prefix. Folders sort by falling memory, then by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Folder {
    /// What its keys start with.
    #[serde(with = "serde_bytes")]
    pub name: Vec<u8>,
    /// Of its keys at any depth.
    pub size: Size,
}

impl Ord for Folder {
    fn cmp(&self, other: &Self) -> Ordering {
        let ours = (other.size.bytes, &self.name, self.size.keys);
        ours.cmp(&(self.size.bytes, &other.name, other.size.keys))
    }
}

impl PartialOrd for Folder {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The result of one query, or the sum of several.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// All keys.
    pub total: Size,
    /// The keys in no folder.
    pub direct: Size,
    /// The largest folders, in order.
    pub largest: Vec<Folder>,
    /// The number of further folders.
    pub other_folders: u64,
    /// Their keys.
    pub other: Size,
    /// Folders of which other queries may have keys too.
    partial: Vec<Folder>,
}

impl Usage {
    /// Makes those folders of one query's result partial that span shards.
    pub fn mark_divided(&mut self, placement: &Placement) {
        let is_divided = |folder: &mut Folder| placement.spans_shards(&folder.name);
        self.partial.extend(self.largest.extract_if(.., is_divided));
    }

    /// Adds the result of another query of the request.
    pub fn add_part(&mut self, part: Self, limit: usize) {
        self.total += part.total;
        self.direct += part.direct;
        self.other_folders += part.other_folders;
        self.other += part.other;
        self.partial.extend(part.partial);
        self.partial
            .cold_sort_by(|one, other| one.name.cmp(&other.name));
        self.partial.dedup_by(|later, first| {
            let is_same = later.name == first.name;
            if is_same {
                first.size += later.size;
            }
            is_same
        });
        self.rank(part.largest, limit);
    }

    /// Completes the ranking after the last result.
    pub fn finish(&mut self, limit: usize) {
        let complete = mem::take(&mut self.partial);
        self.rank(complete, limit);
    }

    fn rank(&mut self, mut folders: Vec<Folder>, limit: usize) {
        folders.append(&mut self.largest);
        folders.cold_sort();
        let mut names_bytes = 0;
        for folder in folders {
            if self.largest.len() < limit && names_bytes < NAMES_BYTES_MAX {
                names_bytes += folder.name.len();
                self.largest.push(folder);
            } else {
                self.count_other(folder.size);
            }
        }
    }

    fn count_other(&mut self, folder: Size) {
        self.other_folders += 1;
        self.other += folder;
    }
}
