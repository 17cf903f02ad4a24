//! Records: the rows of all tables except `kvs`, and their canonical encoding.
//!
//! Records are ordinary structs with Consul's field names. They are small and few compared with KV
//! rows, so they share one row type, [`RecordRow`]: primary key, digest and decoded struct, built once
//! and shared. The canonical bytes are not kept; a snapshot encodes them again.
//!
//! The canonical bytes are MessagePack maps with Go's field names, the form in which Consul's own log
//! and snapshots store these objects. They are a format, version [`RECORDS_VERSION`]:
//!
//! ```text
//! +-----------------------+----------------------+-----------------------+-----
//! | map of n fields       | name                 | value                 | …      fields in the order
//! | fixmap, map16 or map32| fixstr, str8 …       | shortest form         |        of the struct
//! +-----------------------+----------------------+-----------------------+-----
//! ```
//!
//! Digests are computed from these bytes, so every server must encode an object identically:
//!
//! - numbers take their shortest form, and maps are sorted (`BTreeMap`, never a hash map);
//! - bytes are accepted only if re-encoding the decoded object reproduces them ([`Row::decode`]), so
//!   each object has one form, and a field from a later version is rejected, not lost;
//! - a field that a later version adds goes at the end of its struct and is *skipped while it has its
//!   default* (`#[serde(default, skip_serializing_if = …)]`), so that the digests of two versions agree
//!   as long as the field is unused. A field is never removed, renamed or given another type.
//!
//! The same structs are parts of commands in the log, so all of them reject unknown fields: a server
//! that would drop a later version's field must stop instead of diverging.
//!
//! The conformance test checks every table against its golden row in `engine/store/state/golden/rows`.

mod acl;
pub mod catalog;
mod config;
mod coordinate;
mod json;
mod session;
mod system;

use std::{cell::OnceCell, fmt, ops::Deref, rc::Rc};

pub use acl::{
    AclAuthMethod, AclBindingRule, AclPolicy, AclRole, AclToken, NodeIdentity, PolicyLink,
    RoleLink, ServiceIdentity, TemplateVariables, TemplatedPolicy,
};
pub use catalog::{Check, Node, Service, ServiceAddress, Weights};
pub use config::{AutopilotConfig, ConfigEntry, PreparedQuery, QueryTemplate};
pub use coordinate::{Coord, Coordinate};
pub use json::JsonText;
use serde::{Serialize, de::DeserializeOwned};
pub use session::{LockDelay, NOT_BEGUN, ServiceCheck, Session, SessionCheck};
pub use system::{RestorePiece, SystemMetadata, Usage};
use wire::{Index, limits};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    index::Key,
    memory::block_bytes,
    msgpack,
    prefetch::{RC_HEADER_BYTES, prefetch},
    row::{Row, RowError},
    tree::Keyed,
};

/// Version of the canonical encoding; part of the path of the golden files.
pub const RECORDS_VERSION: u32 = 1;

/// Longest primary key of a record, bytes. Names are far shorter; a service's key is two of them.
pub const RECORD_KEY_BYTES_MAX: usize = limits::KEY_BYTES_MAX;

/// Longest record, bytes of its canonical form: as long as a command may be, so that any row
/// fits into a chunk of a snapshot.
pub const RECORD_BYTES_MAX: usize = limits::COMMAND_BYTES_MAX;

/// A struct that a table can hold.
///
/// Two records are the same if their canonical bytes are.
pub trait Record: Serialize + DeserializeOwned + PartialEq + fmt::Debug + Clone + 'static {
    /// Writes the primary key, which must match that of the table's primary index.
    fn primary_key(&self, key: &mut Key);
    /// Its modify index; 0 for records that have none.
    fn modify_index(&self) -> Index {
        Index(0)
    }
    /// The memory of its lists and maps beside their text, bytes.
    fn collections_bytes(&self) -> usize {
        0
    }
    /// Prefetches the strings and lists that every listing reads.
    fn prefetch_fields(&self) {}
    /// Appends the canonical bytes.
    fn write_canonical(&self, out: &mut Vec<u8>) {
        rmp_serde::encode::write_named(out, self).expect("records are plain data in memory");
    }
}

/// A record that is too long to be kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The primary key is too long.
    #[error("names are too long: a key of {bytes} bytes, at most {RECORD_KEY_BYTES_MAX}")]
    Key {
        /// Length of the primary key.
        bytes: usize,
    },
    /// The encoded record is too large.
    #[error("object is too large: {bytes} bytes, at most {RECORD_BYTES_MAX}")]
    Size {
        /// Length of the canonical bytes.
        bytes: usize,
    },
}

/// A record with its primary key and its digest; `Clone` is one reference count.
pub struct RecordRow<T>(Rc<Parts<T>>);

// The allocator's next size after 384 bytes is 448.
const _: () = assert!(RC_HEADER_BYTES + size_of::<Parts<Check>>() <= 384);

#[derive(Clone)]
#[repr(C)] // With equal offsets, the compiler merges the tables' copies of the code that reads only these fields.
struct Parts<T> {
    key: Box<[u8]>,
    /// Filled only by [`RecordRow::bytes`]. The second box makes the pointer thin.
    bytes: OnceCell<Box<Box<[u8]>>>,
    /// Digest of the canonical bytes, cached because a tree leaf sums its rows' digests on each change.
    digest: u64,
    encoded_bytes: u32,
    heap_bytes: u32,
    record: T,
}

impl<T: Record> Parts<T> {
    /// Sets the digest and the sizes. The empty buffer `bytes` receives the canonical bytes.
    #[inline]
    fn measure(&mut self, bytes: &mut Vec<u8>) -> Result<(), RecordError> {
        self.record.write_canonical(bytes);
        if bytes.len() > RECORD_BYTES_MAX {
            return Err(RecordError::Size { bytes: bytes.len() });
        }
        // The record's strings are no longer than its canonical bytes.
        let blocks = [
            RC_HEADER_BYTES + size_of::<Self>(),
            self.key.len(),
            bytes.len(),
        ];
        let heap_bytes =
            blocks.map(block_bytes).iter().sum::<usize>() + self.record.collections_bytes();
        self.digest = xxh3_64(bytes);
        (self.encoded_bytes, self.heap_bytes) = (bytes.len() as u32, heap_bytes as u32);
        Ok(())
    }
}

/// Room that the canonical bytes of most records fit into, bytes.
const USUAL_RECORD_BYTES: usize = 512;

impl<T> Clone for RecordRow<T> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<T: fmt::Debug> fmt::Debug for RecordRow<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.record.fmt(f)
    }
}

impl<T> Deref for RecordRow<T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.0.record
    }
}

impl<T: Record> RecordRow<T> {
    /// A row of this record.
    #[inline(never)]
    pub fn new(record: T) -> Result<Self, RecordError> {
        Self::encoded(record, &mut Vec::with_capacity(USUAL_RECORD_BYTES))
    }

    /// As [`Self::new`]. The empty buffer `bytes` receives the canonical bytes.
    #[inline(never)]
    fn encoded(record: T, bytes: &mut Vec<u8>) -> Result<Self, RecordError> {
        let mut key = Key::default();
        record.primary_key(&mut key);
        if key.len() > RECORD_KEY_BYTES_MAX {
            return Err(RecordError::Key { bytes: key.len() });
        }
        // Measured in its final place, which saves a copy of the record.
        let mut parts = Rc::new(Parts {
            key: key.as_bytes().into(),
            bytes: OnceCell::new(),
            digest: 0,
            encoded_bytes: 0,
            heap_bytes: 0,
            record,
        });
        let own = Rc::get_mut(&mut parts).expect("a new row has one holder");
        own.measure(bytes)?;
        Ok(Self(parts))
    }

    /// Changes the record, or a copy if the row has other holders. Returns what `change` does: whether it differs now.
    ///
    /// # Panics
    /// If the record has become too large.
    pub(crate) fn amend(&mut self, change: impl Fn(&mut T) -> bool) -> bool {
        let parts = Rc::make_mut(&mut self.0);
        let differs = change(&mut parts.record);
        if differs {
            parts.bytes.take();
            let measured = parts.measure(&mut Vec::with_capacity(USUAL_RECORD_BYTES));
            measured.expect("an amendment keeps a record within its limit");
        }
        differs
    }

    /// The canonical bytes. The row keeps them from the first call on, so a server uses [`Row::encode`] instead.
    pub fn bytes(&self) -> &[u8] {
        self.0.bytes.get_or_init(|| {
            let mut bytes = Vec::with_capacity(self.encoded_bytes());
            self.encode(&mut bytes);
            Box::new(bytes.into())
        })
    }

    /// The length of the canonical bytes.
    pub fn encoded_bytes(&self) -> usize {
        self.0.encoded_bytes as usize
    }
}

impl<T: Record> Keyed for RecordRow<T> {
    fn key(&self) -> &[u8] {
        &self.0.key
    }
    fn stamp(&self) -> u64 {
        self.modify_index().0
    }
    fn digest(&self) -> u64 {
        self.0.digest
    }
    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes as usize
    }
    fn prefetch_heap(&self) {
        prefetch(Rc::as_ptr(&self.0).cast(), size_of::<Parts<T>>());
    }
    fn prefetch_fields(&self) {
        prefetch(self.0.key.as_ptr(), 1);
        self.0.record.prefetch_fields();
    }
}

impl<T: Record> Row for RecordRow<T> {
    #[inline(never)]
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.record.write_canonical(out);
    }

    #[inline(never)]
    fn decode(bytes: &[u8]) -> Result<Self, RowError> {
        let record: T = msgpack::decode(bytes)
            .map_err(|_| RowError("not MessagePack of this table's fields"))?;
        let mut canonical = Vec::with_capacity(bytes.len());
        let row = Self::encoded(record, &mut canonical)
            .map_err(|_| RowError("longer than a record may be"))?;
        if canonical != bytes {
            return Err(RowError(
                "not the canonical form, or with fields that this build does not know",
            ));
        }
        Ok(row)
    }

    fn is(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }

    fn is_same(&self, other: &Self) -> bool {
        let bytes = |row: &Self| {
            let mut bytes = Vec::new();
            row.encode(&mut bytes);
            bytes
        };
        // A record with a NaN does not equal itself.
        self.0.digest == other.0.digest && (**self == **other || bytes(self) == bytes(other))
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    /// `Node` as a later version has it.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Later {
        key: String,
        value: String,
        create_index: u64,
        modify_index: u64,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        added: String,
    }

    impl Record for Later {
        fn primary_key(&self, key: &mut Key) {
            key.lower(&self.key);
        }
    }

    fn now() -> SystemMetadata {
        SystemMetadata {
            key: "a".into(),
            value: "b".into(),
            create_index: 1,
            modify_index: 300,
        }
    }

    fn later(added: &str) -> RecordRow<Later> {
        RecordRow::new(Later {
            key: "a".into(),
            value: "b".into(),
            create_index: 1,
            modify_index: 300,
            added: added.into(),
        })
        .expect("short")
    }

    /// The module's compatibility rule: two versions agree until a field that one of them lacks is
    /// used.
    #[test]
    fn a_field_that_is_added_changes_nothing_until_it_is_used() {
        let row = RecordRow::new(now()).expect("short");
        assert_eq!(
            (row.bytes(), row.digest()),
            (later("").bytes(), later("").digest())
        );
        assert!(RecordRow::<Later>::decode(row.bytes()).is_ok_and(|read| *read == *later("")));
        assert!(RecordRow::<SystemMetadata>::decode(later("x").bytes()).is_err());
    }

    #[test]
    fn only_canonical_bytes_are_read() {
        let row = RecordRow::new(now()).expect("short");
        assert!(RecordRow::<SystemMetadata>::decode(row.bytes()).is_ok());
        for length in 0..row.bytes().len() {
            assert!(RecordRow::<SystemMetadata>::decode(&row.bytes()[..length]).is_err());
        }
        let longer = [row.bytes(), &[0xc0]].concat();
        assert!(RecordRow::<SystemMetadata>::decode(&longer).is_err());
        // 1 as a number of two bytes.
        let at = row
            .bytes()
            .iter()
            .position(|byte| *byte == 1)
            .expect("create index");
        let mut wide = row.bytes().to_vec();
        wide.splice(at..=at, [0xcc, 1]);
        assert!(rmp_serde::from_slice::<SystemMetadata>(&wide).is_ok_and(|read| read == now()));
        assert!(RecordRow::<SystemMetadata>::decode(&wide).is_err());
    }

    #[test]
    fn records_over_the_limits_are_refused() {
        let of = |key: usize, value: usize| {
            RecordRow::new(SystemMetadata {
                key: "k".repeat(key),
                value: "v".repeat(value),
                ..now()
            })
        };
        // A key ends in NUL.
        assert!(of(RECORD_KEY_BYTES_MAX - 1, 1).is_ok());
        assert_eq!(
            of(RECORD_KEY_BYTES_MAX, 1).err(),
            Some(RecordError::Key {
                bytes: RECORD_KEY_BYTES_MAX + 1
            })
        );
        let rest = of(1, 70_000).expect("short").bytes().len() - 70_000;
        let largest = of(1, RECORD_BYTES_MAX - rest).expect("just not too large");
        assert_eq!(largest.bytes().len(), RECORD_BYTES_MAX);
        assert_eq!(
            of(1, RECORD_BYTES_MAX - rest + 1).err(),
            Some(RecordError::Size {
                bytes: RECORD_BYTES_MAX + 1
            })
        );
    }
}
