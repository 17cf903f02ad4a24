//! Keeps equal output once, for all clients of an executor that have not read it yet.
//!
//! One change can wake thousands of waiters. Each answer is authorized and encoded by itself, yet nearly all of their
//! bytes are the same. So while responses [crowd](is_crowded) the memory budget, long output is looked up by its content
//! before it is kept. That needs no knowledge of tokens or protocols, and costs nothing while there is room.

use std::{
    cell::RefCell,
    hash::Hash,
    io::{self, IoSlice},
    sync::{Arc, Weak},
};

use ahash::AHashMap;
use bytes::Bytes;
use curia_budget::{Budget, Charge, HELD_BYTES_MIN, Kind};
use curia_tls::Session;

/// The unit in which frames are compared, bytes. Frames with the same content differ only at their start, so blocks
/// are counted from the end.
pub const BLOCK_BYTES: usize = 8 * 1024;
/// Responses are crowded from their share divided by this. The rest is for output that equals no other.
const CROWDED_DIVISOR: usize = 4;
/// Entries of a [`Registry`] below which it removes none.
const SWEPT_ENTRIES_MIN: usize = 64;

thread_local! {
    static BLOCKS: Registry<u32, Block> = Registry::default();
}

/// Finds values by a key, for as long as something else holds them.
pub struct Registry<K, V>(RefCell<AHashMap<K, Weak<V>>>);

impl<K, V> Default for Registry<K, V> {
    fn default() -> Self {
        Self(RefCell::default())
    }
}

impl<K: Eq + Hash, V> Registry<K, V> {
    /// The value of `key`, if it is still held.
    pub fn get(&self, key: &K) -> Option<Arc<V>> {
        self.0.borrow().get(key)?.upgrade()
    }

    /// Makes `value` that of `key`.
    pub fn insert(&self, key: K, value: V) -> Arc<V> {
        let mut entries = self.0.borrow_mut();
        if entries.len() >= entries.capacity().max(SWEPT_ENTRIES_MIN) {
            entries.retain(|_, value| value.strong_count() > 0);
            // So that as many insertions precede the next sweep.
            let held = entries.len();
            entries.shrink_to(2 * held);
            entries.reserve(held);
        }
        let value = Arc::new(value);
        entries.insert(key, Arc::downgrade(&value));
        value
    }
}

struct Block {
    bytes: Box<[u8]>,
    _charge: Charge,
}

struct SharedBlock(Arc<Block>);

impl AsRef<[u8]> for SharedBlock {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

/// Whether responses take so much of the memory budget that no client should have long output of its own.
pub fn is_crowded() -> bool {
    Budget::process().is_used_beyond(Kind::Responses, CROWDED_DIVISOR)
}

/// Counts a piece of a response until it is sent. While responses are crowded, an equal one takes its place.
pub fn keep(piece: Bytes) -> Bytes {
    if piece.len() >= HELD_BYTES_MIN && is_crowded() {
        return share(&piece);
    }
    Budget::process().charge_buffer(Kind::Responses, piece)
}

/// A copy of `bytes`, which is allocated and charged once for all who hold it.
pub fn share(bytes: &[u8]) -> Bytes {
    let digest = wire::crc::crc32c(bytes);
    let block = BLOCKS.with(|blocks| {
        let equal = blocks.get(&digest).filter(|block| *block.bytes == *bytes);
        equal.unwrap_or_else(|| {
            let block = Block {
                _charge: Budget::process().charge(Kind::Responses, bytes.len()),
                bytes: bytes.into(),
            };
            blocks.insert(digest, block)
        })
    });
    Bytes::from_owner(SharedBlock(block))
}

/// As [`Session::encrypt`]. Ciphertext cannot be shared, so while responses are crowded it takes only one block.
pub(crate) fn encrypt(session: &mut Session, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
    let bytes: usize = bufs.iter().map(|buf| buf.len()).sum();
    if bytes < HELD_BYTES_MIN || !is_crowded() {
        return session.encrypt(bufs);
    }
    let mut left = BLOCK_BYTES;
    let start = Vec::from_iter(bufs.iter().map(|buf| {
        let taken = left.min(buf.len());
        left -= taken;
        IoSlice::new(&buf[..taken])
    }));
    session.encrypt(&start)
}

/// Counts ciphertext that the kernel has not taken, if it is long.
pub(crate) fn charge_ciphertext(bytes: usize) -> Option<Box<Charge>> {
    (bytes >= HELD_BYTES_MIN).then(|| Box::new(Budget::process().charge(Kind::Responses, bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_bytes_are_shared() {
        let [first, equal, other] = [b"same", b"same", b"else"].map(|bytes| share(bytes));
        assert_eq!(first.as_ptr(), equal.as_ptr());
        assert_eq!((&*equal, &*other), (&b"same"[..], &b"else"[..]));
    }

    #[test]
    fn bytes_with_the_digest_of_others_stay_their_own() {
        // Any input that ends with its own CRC has the same CRC.
        let sealed = |start: &[u8]| [start, &wire::crc::crc32c(start).to_le_bytes()].concat();
        let (secret, public) = (sealed(b"secret"), sealed(b"public"));
        assert_eq!(wire::crc::crc32c(&secret), wire::crc::crc32c(&public));
        let _held = share(&secret);
        assert_eq!(share(&public), public);
    }

    #[test]
    fn a_registry_forgets_what_nobody_holds() {
        let registry = Registry::default();
        let _held = registry.insert(0, ());
        (1..10_000).for_each(|key| drop(registry.insert(key, ())));
        assert!(registry.get(&0).is_some() && registry.get(&9_999).is_none());
        assert!(registry.0.borrow().len() <= 2 * SWEPT_ENTRIES_MIN);
    }
}
