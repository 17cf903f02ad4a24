//! The interface common to all rows, and the layout of KV rows.
//!
//! A row is immutable and shared: tables, indexes and views hold references to one allocation.
//! Snapshots store its canonical bytes ([`Row::encode`]), and the state digest is computed from them.
//! They are a format, identical on every server and in every version that knows the table.
//!
//! A [`KvRow`] is stored as its digest followed by its canonical bytes, which are little-endian:
//!
//! ```text
//!  0       8              16             24           32          34             35         36
//! +-------+--------------+--------------+------------+-----------+--------------+----------+-----+---------+-------+
//! | flags | create index | modify index | lock index | key bytes | session bytes| zero u8  | key | session | value |
//! | u64   | u64          | u64          | u64        | u16       | u8           |          |     |         |       |
//! +-------+--------------+--------------+------------+-----------+--------------+----------+-----+---------+-------+
//! ```
//!
//! A million rows of 64 + 256 bytes therefore take a million allocations of 380 bytes, and loading a
//! snapshot is one copy per row. The digest is computed once, when the row is created, so a replaced
//! row is subtracted from the state digest without reading its cache-cold bytes again.

use std::{fmt, rc::Rc, sync::Arc};

use bytes::Bytes;
use wire::{Index, KvRowRef, limits};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    memory::block_bytes,
    prefetch::{RC_HEADER_BYTES, prefetch},
    tree::Keyed,
};

/// Bytes from a snapshot that are not a valid row of their table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a row of this table: {0}")]
pub struct RowError(pub &'static str);

/// A row of a table: a cheap handle on an immutable allocation.
///
/// Its digest ([`Keyed::digest`]) is the XXH3-64 of its canonical bytes and of nothing else: snapshots
/// are checked by it.
pub trait Row: Keyed + fmt::Debug + 'static {
    /// Appends the row's canonical bytes.
    fn encode(&self, out: &mut Vec<u8>);

    /// Reads canonical bytes; only bytes that `encode` can produce are accepted.
    fn decode(bytes: &[u8]) -> Result<Self, RowError>;

    /// Whether two handles point to the same allocation.
    fn is(&self, other: &Self) -> bool;

    /// Whether two rows are the same, by canonical bytes.
    fn is_same(&self, other: &Self) -> bool {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        self.encode(&mut ours);
        other.encode(&mut theirs);
        ours == theirs
    }
}

/// Reads a little-endian number at a fixed place.
#[inline]
pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

/// Length of the digest in front of a KV row's canonical bytes.
const DIGEST_BYTES: usize = 8;

/// Most bytes of a row that are prefetched. The processor follows a longer copy by itself.
const PREFETCH_BYTES_MAX: usize = 512;
/// The header, a usual key and the first bytes of the value, in which two values mostly differ.
const START_BYTES: usize = 144;

/// Shortest value that is copied directly into its row, bytes.
const LONG_VALUE_BYTES_MIN: usize = 4096;

const FLAGS: usize = 0;
const CREATE_INDEX: usize = 8;
const MODIFY_INDEX: usize = 16;
const LOCK_INDEX: usize = 24;
const KEY_LENGTH: usize = 32;
const SESSION_LENGTH: usize = 34;
const HEADER_BYTES: usize = 36;

/// Longest session id that a row can name, bytes.
pub const SESSION_BYTES_MAX: usize = u8::MAX as usize;

/// Puts the digest of a KV row's canonical bytes into the room in front of them.
#[inline]
fn seal(row: &mut [u8]) {
    let (digest, canonical) = row.split_at_mut(DIGEST_BYTES);
    digest.copy_from_slice(&xxh3_64(canonical).to_le_bytes());
}

/// One KV row: digest, then canonical bytes. `Clone` is one reference count, which is atomic so that a front can
/// render the row without a copy.
#[derive(Clone, PartialEq, Eq)]
pub struct KvRow(Arc<[u8]>);

/// The value of a row, as the owner of a buffer.
struct ValueOf(KvRow);

impl AsRef<[u8]> for ValueOf {
    fn as_ref(&self) -> &[u8] {
        self.0.value()
    }
}

impl KvRow {
    /// Shortest value that [`Self::to_wire`] does not copy, bytes.
    pub const SHARED_VALUE_BYTES_MIN: usize = 512;

    /// A row of these fields. `scratch` is kept by the caller, so that the row is the only allocation.
    ///
    /// Key and session must be within [`limits::KEY_BYTES_MAX`] and [`SESSION_BYTES_MAX`].
    #[inline]
    pub fn new(row: KvRowRef<'_>, scratch: &mut Vec<u8>) -> Self {
        assert!(row.key.len() <= limits::KEY_BYTES_MAX && row.session.len() <= SESSION_BYTES_MAX);
        scratch.clear();
        scratch.extend_from_slice(&[0; DIGEST_BYTES]);
        scratch.extend_from_slice(&row.flags.to_le_bytes());
        scratch.extend_from_slice(&row.create_index.0.to_le_bytes());
        scratch.extend_from_slice(&row.modify_index.0.to_le_bytes());
        scratch.extend_from_slice(&row.lock_index.to_le_bytes());
        scratch.extend_from_slice(&(row.key.len() as u16).to_le_bytes());
        scratch.extend_from_slice(&[row.session.len() as u8, 0]);
        scratch.extend_from_slice(row.key);
        scratch.extend_from_slice(row.session);
        if row.value.len() >= LONG_VALUE_BYTES_MIN {
            return Self::with_long_value(scratch, row.value);
        }
        scratch.extend_from_slice(row.value);
        seal(scratch);
        Self(Arc::from(&scratch[..]))
    }

    /// The row of `start`, which ends before the value, with only one copy of `value`.
    fn with_long_value(start: &[u8], value: &[u8]) -> Self {
        const UNIQUE: &str = "the allocation is not shared yet";
        let mut row = Arc::<[u8]>::new_uninit_slice(start.len() + value.len());
        let (head, tail) = Arc::get_mut(&mut row)
            .expect(UNIQUE)
            .split_at_mut(start.len());
        head.write_copy_of_slice(start);
        tail.write_copy_of_slice(value);
        // SAFETY: the two parts cover the slice, and each was written whole.
        let mut row = unsafe { row.assume_init() };
        seal(Arc::get_mut(&mut row).expect(UNIQUE));
        Self(row)
    }

    /// The fields of a row's canonical bytes, without a copy. Accepts what [`Row::decode`] does.
    pub fn fields_of(bytes: &[u8]) -> Result<KvRowRef<'_>, RowError> {
        let (header, rest) =
            (bytes.split_at_checked(HEADER_BYTES)).ok_or(RowError("shorter than its header"))?;
        let key_bytes = usize::from(u16::from_le_bytes([
            header[KEY_LENGTH],
            header[KEY_LENGTH + 1],
        ]));
        if key_bytes > limits::KEY_BYTES_MAX {
            return Err(RowError("key over its limit"));
        }
        if header[HEADER_BYTES - 1] != 0 {
            return Err(RowError("reserved byte is not zero"));
        }
        let (names, value) = rest
            .split_at_checked(key_bytes + usize::from(header[SESSION_LENGTH]))
            .ok_or(RowError("shorter than its key and session"))?;
        let (key, session) = names.split_at(key_bytes);
        Ok(KvRowRef {
            key,
            value,
            flags: u64_at(header, FLAGS),
            create_index: Index(u64_at(header, CREATE_INDEX)),
            modify_index: Index(u64_at(header, MODIFY_INDEX)),
            lock_index: u64_at(header, LOCK_INDEX),
            session,
        })
    }

    /// The canonical bytes, which snapshots store.
    #[inline]
    fn canonical(&self) -> &[u8] {
        &self.0[DIGEST_BYTES..]
    }

    #[inline]
    fn key_length(&self) -> usize {
        let bytes = self.canonical();
        usize::from(u16::from_le_bytes([
            bytes[KEY_LENGTH],
            bytes[KEY_LENGTH + 1],
        ]))
    }

    #[inline]
    fn session_length(&self) -> usize {
        usize::from(self.canonical()[SESSION_LENGTH])
    }

    /// The key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        &self.canonical()[HEADER_BYTES..HEADER_BYTES + self.key_length()]
    }

    /// Id of the session that holds the lock; empty for none.
    #[inline]
    pub fn session(&self) -> &[u8] {
        let first = HEADER_BYTES + self.key_length();
        &self.canonical()[first..first + self.session_length()]
    }

    /// The value.
    #[inline]
    pub fn value(&self) -> &[u8] {
        &self.canonical()[HEADER_BYTES + self.key_length() + self.session_length()..]
    }

    /// Index of the write that created the row.
    #[inline]
    pub fn create_index(&self) -> Index {
        Index(u64_at(self.canonical(), CREATE_INDEX))
    }

    /// Index of the last write that changed the row.
    #[inline]
    pub fn modify_index(&self) -> Index {
        Index(u64_at(self.canonical(), MODIFY_INDEX))
    }

    /// Number of times the lock was acquired.
    #[inline]
    pub fn lock_index(&self) -> u64 {
        u64_at(self.canonical(), LOCK_INDEX)
    }

    /// Opaque flags set by the client.
    #[inline]
    pub fn flags(&self) -> u64 {
        u64_at(self.canonical(), FLAGS)
    }

    /// The row, borrowed.
    #[allow(clippy::should_implement_trait)] // `KvRowRef` is a value of borrowed fields, which `AsRef` cannot return.
    #[inline]
    pub fn as_ref(&self) -> KvRowRef<'_> {
        KvRowRef {
            key: self.key(),
            value: self.value(),
            flags: self.flags(),
            create_index: self.create_index(),
            modify_index: self.modify_index(),
            lock_index: self.lock_index(),
            session: self.session(),
        }
    }

    /// The row for a reply, without a TTL. A long value is shared, because many waiters may get it at once.
    pub fn to_wire(&self) -> wire::KvRow {
        let row = self.as_ref();
        if row.value.len() < Self::SHARED_VALUE_BYTES_MIN {
            return row.to_row();
        }
        wire::KvRow {
            value: Bytes::from_owner(ValueOf(self.clone())),
            ..KvRowRef { value: b"", ..row }.to_row()
        }
    }

    /// Prefetches the reference count, the header, the key and the start of the value.
    #[inline]
    pub fn prefetch(&self) {
        let start = self.0.as_ptr().wrapping_sub(RC_HEADER_BYTES);
        prefetch(
            start,
            RC_HEADER_BYTES + self.0.len().min(PREFETCH_BYTES_MAX),
        );
    }

    /// Prefetches what a write reads of the row that it replaces, which includes the reference count and the key.
    #[inline]
    pub(crate) fn prefetch_start(&self) {
        let start = self.0.as_ptr().wrapping_sub(RC_HEADER_BYTES);
        prefetch(start, RC_HEADER_BYTES + self.0.len().min(START_BYTES));
    }

    /// A weak handle, by which a test sees whether the row is still referenced.
    pub fn watched(&self) -> std::sync::Weak<[u8]> {
        Arc::downgrade(&self.0)
    }

    /// Length of the row: digest, header, key, session and value, bytes.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.0.len()
    }
}

impl fmt::Debug for KvRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_ref().fmt(f)
    }
}

impl Keyed for KvRow {
    #[inline]
    fn key(&self) -> &[u8] {
        self.key()
    }
    #[inline]
    fn stamp(&self) -> u64 {
        self.modify_index().0
    }
    #[inline]
    fn digest(&self) -> u64 {
        u64_at(&self.0, 0)
    }
    #[inline]
    fn heap_bytes(&self) -> usize {
        block_bytes(RC_HEADER_BYTES + self.0.len())
    }
    #[inline]
    fn prefetch_heap(&self) {
        self.prefetch();
    }
}

impl Row for KvRow {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.canonical());
    }

    fn decode(bytes: &[u8]) -> Result<Self, RowError> {
        Self::fields_of(bytes)?;
        let mut row: Arc<[u8]> = std::iter::repeat_n(0, DIGEST_BYTES + bytes.len()).collect();
        let room = Arc::get_mut(&mut row).expect("nobody else has it yet");
        room[DIGEST_BYTES..].copy_from_slice(bytes);
        seal(room);
        Ok(Self(row))
    }

    fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    fn is_same(&self, other: &Self) -> bool {
        self == other
    }
}

/// Longest key of an [`IndexRow`], bytes: a KV key, and the byte that marks a key with a lock-delay.
const INDEX_KEY_BYTES_MAX: usize = limits::KEY_BYTES_MAX + 1;

/// A key and an index: a tombstone (`index`: of the deletion) or a row of the index table (`index`:
/// greatest modify index of what `key` names). Canonical bytes: index u64 little-endian, key.
#[derive(Clone, PartialEq, Eq)]
pub struct IndexRow(Rc<[u8]>);

impl IndexRow {
    /// A row of these fields. Keys exceed [`limits::KEY_BYTES_MAX`] by at most one byte.
    #[inline]
    pub fn new(key: &[u8], index: Index) -> Self {
        Self(index.0.to_le_bytes().iter().chain(key).copied().collect())
    }

    /// The index.
    #[inline]
    pub fn index(&self) -> Index {
        Index(u64_at(&self.0, 0))
    }
}

impl fmt::Debug for IndexRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key().escape_ascii(), self.index())
    }
}

impl Keyed for IndexRow {
    fn key(&self) -> &[u8] {
        &self.0[8..]
    }
    fn stamp(&self) -> u64 {
        self.index().0
    }
    fn digest(&self) -> u64 {
        xxh3_64(&self.0)
    }
    #[inline]
    fn heap_bytes(&self) -> usize {
        block_bytes(RC_HEADER_BYTES + self.0.len())
    }
}

impl Row for IndexRow {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }

    fn decode(bytes: &[u8]) -> Result<Self, RowError> {
        match bytes.len() {
            0..8 => Err(RowError("shorter than its index")),
            length if length > 8 + INDEX_KEY_BYTES_MAX => Err(RowError("key over its limit")),
            _ => Ok(Self(bytes.into())),
        }
    }

    fn is(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }

    fn is_same(&self, other: &Self) -> bool {
        self == other
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kv_row_gives_back_its_fields() {
        let row = KvRowRef {
            key: b"a/b",
            value: b"value",
            flags: u64::MAX,
            create_index: Index(1),
            modify_index: Index(2),
            lock_index: 3,
            session: &[7; 16],
        };
        let held = KvRow::new(row, &mut Vec::new());
        assert_eq!(held.as_ref(), row);
        let mut bytes = Vec::new();
        held.encode(&mut bytes);
        assert_eq!(KvRow::decode(&bytes), Ok(held.clone()));
        assert_eq!(held.bytes(), DIGEST_BYTES + bytes.len());
        assert_eq!(held.digest(), xxh3_64(&bytes));
        for short in 0..36 + 3 + 16 {
            assert!(KvRow::decode(&bytes[..short]).is_err());
        }
        let empty = KvRow::new(
            KvRowRef {
                value: b"",
                session: b"",
                ..row
            },
            &mut Vec::new(),
        );
        assert_eq!((empty.value(), empty.session()), (&b""[..], &b""[..]));
    }

    #[test]
    fn rows_with_keys_over_the_limit_are_refused() {
        let mut bytes = vec![0; 36 + limits::KEY_BYTES_MAX + 1];
        bytes[32..34].copy_from_slice(&(limits::KEY_BYTES_MAX as u16 + 1).to_le_bytes());
        assert_eq!(KvRow::decode(&bytes), Err(RowError("key over its limit")));
        bytes[32..34].copy_from_slice(&(limits::KEY_BYTES_MAX as u16).to_le_bytes());
        assert!(KvRow::decode(&bytes).is_ok());
        bytes[35] = 1;
        assert!(KvRow::decode(&bytes).is_err());
        assert!(IndexRow::decode(&[0; 8 + INDEX_KEY_BYTES_MAX]).is_ok());
        assert!(IndexRow::decode(&[0; 9 + INDEX_KEY_BYTES_MAX]).is_err());
        assert!(IndexRow::decode(&[0; 7]).is_err());
    }
}
