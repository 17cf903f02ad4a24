//! Estimates the memory that rows take, for the admission of writes.
//!
//! The estimate of a state follows from its rows alone, so it is the same on every server and after a restart.
//! `engine/raft/shard/tests/state_memory.rs` compares it with what is allocated.

use std::{collections::BTreeMap, iter::Sum, ops::Add};

/// The memory of a tree, a table or a store, bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateMemory {
    /// The current rows and their indexes.
    pub live: u64,
    /// An upper bound of the former rows that views still hold.
    pub held: u64,
}

impl Add for StateMemory {
    type Output = Self;
    fn add(self, other: Self) -> Self {
        Self {
            live: self.live + other.live,
            held: self.held + other.held,
        }
    }
}

impl Sum for StateMemory {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), Add::add)
    }
}

/// What an allocation takes: the allocator has four sizes of blocks for each power of two.
#[inline]
pub(crate) fn block_bytes(bytes: usize) -> usize {
    bytes | (usize::MAX >> 3 >> (bytes | 1).leading_zeros())
}

/// What a list takes beside its text. Each string, of 24 bytes, has a block of at least 8.
pub(crate) fn list_bytes<T>(list: &[T]) -> usize {
    block_bytes(size_of_val(list)) + size_of_val(list) / 3
}

/// What a map takes beside its text. A node has room for 11 entries, and holds 6 if they arrive in order.
pub(crate) fn map_bytes<T>(map: &BTreeMap<String, T>) -> usize {
    let nodes = match map.len() {
        0..=11 => map.len().min(1),
        entries => 1 + entries / 6,
    };
    nodes * block_bytes(11 * size_of::<(String, T)>()) + 16 * map.len()
}
