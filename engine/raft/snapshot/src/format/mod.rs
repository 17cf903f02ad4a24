//! The byte layout of a snapshot.
//!
//! ```text
//! snapshot   header | chunk 0 | chunk 1 | … | footer
//!
//! header   0              8          12            16           32           40      48       56
//!         +--------------+----------+-------------+------------+------------+-------+--------+
//!         | "CURIAIMG"   | version  | header      | cluster id | last index | term  | digest |
//!         |              | u32      | bytes u32   | 16 bytes   | u64        | u64   | u64    |
//!         +--------------+----------+-------------+------------+------------+-------+--------+
//!          56              60          62           64              68
//!         +---------------+-----------+------------+---------------+-------------------------+---------------+---------+
//!         | feature level | shard u16 | tables u16 | configuration | tables × {table u16,    | configuration | crc u32 |
//!         | u32           |           |            | bytes u32     |           rows u64}     |               |         |
//!         +---------------+-----------+------------+---------------+-------------------------+---------------+---------+
//!
//! chunk    0        4               8            12         16          18         20        24
//!         +--------+---------------+------------+----------+-----------+----------+---------+--------------------------+
//!         | "CHNK" | payload bytes | number u32 | rows u32 | table u16 | zero u16 | crc u32 | rows × {length u32, row} |
//!         |        | u32           | from 0     |          |           |          |         |                          |
//!         +--------+---------------+------------+----------+-----------+----------+---------+--------------------------+
//!
//! footer   0        4              8            12         16         24           32
//!         +--------+--------------+------------+----------+----------+------------+----------------------+--------------+---------+
//!         | "FOOT" | footer bytes | chunks u32 | zero u32 | rows u64 | digest u64 | chunks × {offset u64}| footer bytes | crc u32 |
//!         |        | u32          |            |          |          |            |                      | u32          |         |
//!         +--------+--------------+------------+----------+----------+------------+----------------------+--------------+---------+
//! ```
//!
//! All integers are little-endian. Each CRC32C covers all other bytes of its header, chunk (payload
//! included) or footer. Rows are the canonical bytes of [`curia_state::row`], in ascending key order
//! within a table. Tables are in schema order; empty ones are omitted. The configuration is Raft's and is
//! opaque here. The footer is found from the end of the file, and its offsets let a reader start at any
//! chunk.
//!
//! During a restore, the tables of the staged state follow, with `STAGED_TABLES` added to their numbers. The
//! digests are then the sums over both states.
//!
//! The digest in the header is the one that the state machine maintained incrementally. The digest in the
//! footer is computed from the rows as they are written, and the loader computes a third. All three must
//! agree, so that a snapshot that cannot reproduce the state is detected before the log is compacted up
//! to it.

mod header;
mod loader;
mod verifier;
mod writer;

#[cfg(test)]
mod tests;

use bytes::Bytes;
pub use loader::SnapshotLoader;
pub use verifier::SnapshotVerifier;
use wire::{ClusterId, Index, ShardId, Term, limits};
pub use writer::SnapshotWriter;

/// Version of the format that this build writes, and the only one that it reads.
pub const SNAPSHOT_VERSION: u32 = 1;

/// Rows are added to a chunk until it holds this many bytes: small enough that checking and
/// loading one takes a quarter of a millisecond.
pub const CHUNK_FILL_BYTES: usize = 128 * 1024;

/// Longest configuration that a snapshot can carry, bytes.
pub const CONFIGURATION_BYTES_MAX: usize = 64 * 1024;

/// What is added to the number of a table that belongs to the staged state of a restore.
const STAGED_TABLES: u16 = 256;

const HEADER_MAGIC: &[u8; 8] = b"CURIAIMG";
const CHUNK_MAGIC: &[u8; 4] = b"CHNK";
const FOOTER_MAGIC: &[u8; 4] = b"FOOT";

/// Bytes of a header without tables and configuration, its CRC included.
const HEADER_BYTES: usize = 72;
/// Bytes per table in the header.
const HEADER_TABLE_BYTES: usize = 10;
/// Most tables that a header can list: more than any version will have.
const TABLES_MAX: usize = 256;
/// Bytes of a chunk before its rows.
const CHUNK_HEADER_BYTES: usize = 24;
/// Bytes of a footer without offsets.
const FOOTER_BYTES: usize = 40;

// A chunk below its fill size may take one more row of any size: a command's bytes plus a row header.
const _: () = assert!(
    CHUNK_FILL_BYTES + limits::COMMAND_BYTES_MAX + 4096 <= limits::SNAPSHOT_CHUNK_BYTES_MAX
);

/// The fields of a snapshot's header, except the table list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The cluster that the snapshot belongs to.
    pub cluster_id: ClusterId,
    /// The shard.
    pub shard: ShardId,
    /// Last applied index.
    pub index: Index,
    /// Term of the entry at `index`.
    pub term: Term,
    /// Raft configuration at `index`, opaque here; at most [`CONFIGURATION_BYTES_MAX`].
    pub configuration: Bytes,
    /// Feature level of the state.
    pub feature_level: u32,
    /// State digest at `index`.
    pub digest: u64,
}

/// Why bytes are not a complete, intact snapshot that this build can load. Offsets are in the snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The magic bytes are missing.
    #[error("not a snapshot: it does not begin with 'CURIAIMG'")]
    NotAnImage,
    /// A snapshot of another version of the format.
    #[error(
        "snapshot format version {found} is not supported (this build reads {SNAPSHOT_VERSION})"
    )]
    Version {
        /// The version in the header.
        found: u32,
    },
    /// A state that uses features of a later build.
    #[error(
        "snapshot of feature level {found}; this build knows up to {known}: start a newer build"
    )]
    FeatureLevel {
        /// The level in the header.
        found: u32,
        /// The highest level that this build knows.
        known: u32,
    },
    /// Bytes changed since they were written.
    #[error("snapshot damaged: checksum of the {what} at byte {offset} does not match")]
    Checksum {
        /// Header, chunk or footer.
        what: &'static str,
        /// Offset of that part.
        offset: u64,
    },
    /// The content violates the format.
    #[error("snapshot damaged: the {what} at byte {offset} is malformed: {why}")]
    Malformed {
        /// Header, chunk or footer.
        what: &'static str,
        /// Offset of that part.
        offset: u64,
        /// The violation.
        why: String,
    },
    /// The snapshot ends before the end of its footer.
    #[error("snapshot incomplete: it ends at byte {length}, before the end of its footer")]
    Truncated {
        /// Bytes present.
        length: u64,
    },
    /// Bytes follow the footer.
    #[error("snapshot damaged: bytes follow its footer, which ends at byte {offset}")]
    Trailing {
        /// Where the footer ends.
        offset: u64,
    },
    /// The checksums match, but the digest of the rows differs from the recorded digest.
    #[error(
        "snapshot digest mismatch: digest {found:016x} of the rows, {named:016x} in the {place}"
    )]
    Digest {
        /// Header or footer.
        place: &'static str,
        /// The digest recorded in `place`.
        named: u64,
        /// The digest of the rows.
        found: u64,
    },
}
