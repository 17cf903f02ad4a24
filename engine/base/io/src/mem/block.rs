//! Sparse storage for one block of the in-memory disk.
//!
//! Zeros are not stored. Most of a log is padding or blank, and a simulated cluster reads and writes more
//! of it than fits into the CPU cache: with dense blocks, allocation and copying take a seventh of the
//! simulator's time.
//!
//! Invariant: `kept` has one line for each set bit of `present`, in order; all other lines are zeros.

use std::{ops::Range, sync::Arc};

use crate::BLOCK_BYTES;

/// A block has one line for each bit of a word.
const LINE_BYTES: usize = BLOCK_BYTES / u64::BITS as usize;

/// Bytes that never change, so that copies share them; zeros by default.
#[derive(Clone, Debug, Default)]
pub(super) struct Block {
    /// A bit for each line that is not all zeros.
    present: u64,
    kept: Arc<[u8]>,
}

impl Block {
    pub fn of(bytes: &[u8; BLOCK_BYTES]) -> Self {
        let mut present = 0;
        for (no, line) in bytes.as_chunks::<LINE_BYTES>().0.iter().enumerate() {
            present |= u64::from(*line != [0; LINE_BYTES]) << no;
        }
        let (mut kept, mut length) = ([0; BLOCK_BYTES], 0);
        for run in runs(present) {
            kept[length..][..run.len()].copy_from_slice(&bytes[run.clone()]);
            length += run.len();
        }
        let kept = kept[..length].into();
        Self { present, kept }
    }

    pub fn read(&self, out: &mut [u8; BLOCK_BYTES]) {
        out.fill(0);
        let mut kept = &self.kept[..];
        for run in runs(self.present) {
            let (now, rest) = kept.split_at(run.len());
            out[run].copy_from_slice(now);
            kept = rest;
        }
    }

    pub fn bytes(&self) -> [u8; BLOCK_BYTES] {
        let mut bytes = [0; BLOCK_BYTES];
        self.read(&mut bytes);
        bytes
    }

    /// Becomes another block; its copies stay what they are.
    pub fn change(&mut self, change: impl FnOnce(&mut [u8; BLOCK_BYTES])) {
        let mut bytes = self.bytes();
        change(&mut bytes);
        *self = Self::of(&bytes);
    }
}

/// The bytes of each run of lines whose bits are set.
fn runs(mut lines: u64) -> impl Iterator<Item = Range<usize>> {
    std::iter::from_fn(move || {
        let first = (lines != 0).then(|| lines.trailing_zeros())?;
        let end = first + (lines >> first).trailing_ones();
        lines &= u64::MAX.unbounded_shl(end);
        Some(first as usize * LINE_BYTES..end as usize * LINE_BYTES)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_block_is_its_bytes_and_keeps_no_line_of_zeros(
            lines in prop_oneof![any::<u64>(), Just(0), Just(u64::MAX), Just(1 << 63)],
            places in any::<[u8; 32]>(),
        ) {
            let mut bytes = [0; BLOCK_BYTES];
            for line in (0..64).filter(|line| lines >> line & 1 == 1) {
                bytes[line * LINE_BYTES + usize::from(places[line % 32]) % LINE_BYTES] = line as u8 + 1;
            }
            let (block, mut read) = (Block::of(&bytes), [0xFF; BLOCK_BYTES]);
            block.read(&mut read);
            prop_assert_eq!(read, bytes);
            prop_assert_eq!(block.kept.len(), lines.count_ones() as usize * LINE_BYTES);
        }
    }
}
