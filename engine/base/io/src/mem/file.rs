//! A file of the in-memory disk: its current contents, and what survives a power failure.
//!
//! Contents are shared blocks, so a copy of a disk copies pointers and not bytes; crash tests take a copy
//! at every write. Besides what a reader sees now, a file keeps its durable contents and the writes since
//! then, in order. Each write is kept as the complete sectors that it produced, because a disk writes
//! sectors: if two writes changed a sector, a power failure leaves its state before both, after the first
//! or after both.
//!
//! Invariant: `durable` with all of `pending` applied in order equals `now`, unless a write was lost.

use std::{ops::Range, sync::Arc};

use super::{Survival, block::Block};
use crate::{BLOCK_BYTES, sector::SECTOR_BYTES};

/// Bytes in shared blocks; what lies beyond the length is zero.
#[derive(Clone, Debug, Default)]
pub(super) struct Bytes {
    blocks: Arc<Vec<Block>>,
    length: usize,
}

impl Bytes {
    pub fn len(&self) -> usize {
        self.length
    }

    /// Longer, filled up with zeros, or shorter.
    pub fn resize(&mut self, length: usize) {
        let blocks = Arc::make_mut(&mut self.blocks);
        if length < self.length && !length.is_multiple_of(BLOCK_BYTES) {
            blocks[length / BLOCK_BYTES].change(|bytes| bytes[length % BLOCK_BYTES..].fill(0));
        }
        blocks.resize_with(length.div_ceil(BLOCK_BYTES), Block::default);
        self.length = length;
    }

    pub fn write(&mut self, mut at: usize, mut bytes: &[u8]) {
        if at + bytes.len() > self.length {
            self.resize(at + bytes.len());
        }
        let blocks = Arc::make_mut(&mut self.blocks);
        while !bytes.is_empty() {
            let within = at % BLOCK_BYTES;
            let (now, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES - within));
            let block = &mut blocks[at / BLOCK_BYTES];
            match now.try_into() {
                Ok(whole) => *block = Block::of(whole),
                Err(_) => block.change(|bytes| bytes[within..][..now.len()].copy_from_slice(now)),
            }
            (at, bytes) = (at + now.len(), rest);
        }
    }

    /// Takes over whole blocks of others, which are then shared.
    fn share(&mut self, others: &Self, range: &Range<usize>) {
        if range.end > self.length {
            self.resize(range.end);
        }
        let range = range.start / BLOCK_BYTES..range.end / BLOCK_BYTES;
        Arc::make_mut(&mut self.blocks)[range.clone()].clone_from_slice(&others.blocks[range]);
    }

    /// Fills `out` from `at` on; `false` when the bytes end before.
    pub fn read(&self, mut at: usize, mut out: &mut [u8]) -> bool {
        if at + out.len() > self.length {
            return false;
        }
        while !out.is_empty() {
            let within = at % BLOCK_BYTES;
            let (now, rest) = {
                let length = out.len().min(BLOCK_BYTES - within);
                out.split_at_mut(length)
            };
            let block = &self.blocks[at / BLOCK_BYTES];
            match (&mut *now).try_into() {
                Ok(whole) => block.read(whole),
                Err(_) => now.copy_from_slice(&block.bytes()[within..][..now.len()]),
            }
            (at, out) = (at + now.len(), rest);
        }
        true
    }

    pub fn to_vec(&self) -> Vec<u8> {
        let mut out = vec![0; self.length];
        self.read(0, &mut out);
        out
    }

    /// A range as it is now; `None` when the bytes end before.
    pub fn piece(&self, range: Range<usize>) -> Option<Piece> {
        let blocks = range.start / BLOCK_BYTES..range.end.div_ceil(BLOCK_BYTES);
        (range.end <= self.length).then(|| Piece {
            blocks: self.blocks[blocks].to_vec(),
            range,
        })
    }

    pub fn flip(&mut self, bit: u64) {
        let at = (bit / 8) as usize;
        assert!(at < self.length, "bit {bit} is behind the end");
        let blocks = Arc::make_mut(&mut self.blocks);
        blocks[at / BLOCK_BYTES].change(|bytes| bytes[at % BLOCK_BYTES] ^= 1 << (bit % 8));
    }
}

/// A range of a file as it was at some moment, in blocks that it shares with the disk.
#[derive(Clone, Debug)]
pub struct Piece {
    range: Range<usize>,
    blocks: Vec<Block>,
}

impl Piece {
    /// Where in its file it was, bytes.
    pub fn range(&self) -> Range<usize> {
        self.range.clone()
    }

    /// Its bytes.
    pub fn to_vec(&self) -> Vec<u8> {
        let within = self.range.start % BLOCK_BYTES;
        let blocks = self.blocks.iter().flat_map(Block::bytes);
        blocks.skip(within).take(self.range.len()).collect()
    }
}

/// A write that is not durable: the sectors that it made.
#[derive(Clone, Debug)]
struct Pending {
    /// From the beginning of the first sector to the end of the last, or of the file.
    range: Range<usize>,
    /// The blocks that hold them, as the write left them.
    blocks: Vec<Block>,
    /// Sectors (counted from the file's start) that a later durable write has replaced.
    replaced: Vec<usize>,
}

impl Pending {
    fn sectors(&self) -> Range<usize> {
        self.range.start / SECTOR_BYTES..self.range.end.div_ceil(SECTOR_BYTES)
    }

    /// Writes those of its sectors that were not replaced and that `keeps` keeps, which is asked for each
    /// in order, counted from the write's first.
    fn write_to(&self, bytes: &mut Bytes, mut keeps: impl FnMut(usize) -> bool) {
        let start = self.range.start / BLOCK_BYTES * BLOCK_BYTES;
        let written = self.blocks.iter().map(Block::bytes).collect::<Vec<_>>();
        let mut kept: Vec<Range<usize>> = Vec::new();
        for (nth, sector) in self.sectors().enumerate() {
            if keeps(nth) && !self.replaced.contains(&sector) {
                let at = sector * SECTOR_BYTES;
                let end = self.range.end.min(at + SECTOR_BYTES);
                match kept.last_mut() {
                    Some(run) if run.end == at => run.end = end,
                    _ => kept.push(at..end),
                }
            }
        }
        for run in kept {
            bytes.write(
                run.start,
                &written.as_flattened()[run.start - start..][..run.len()],
            );
        }
    }
}

/// One file.
#[derive(Clone, Debug, Default)]
pub(super) struct File {
    pub now: Bytes,
    durable: Bytes,
    pending: Vec<Pending>,
    /// Whether `now` shows something that is neither durable nor pending.
    lost: bool,
}

impl File {
    pub fn write(&mut self, at: usize, bytes: &[u8]) {
        self.now.write(at, bytes);
        let start = at / SECTOR_BYTES * SECTOR_BYTES;
        let end = (at + bytes.len())
            .next_multiple_of(SECTOR_BYTES)
            .min(self.now.len());
        let blocks = start / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES);
        self.pending.push(Pending {
            range: start..end,
            blocks: self.now.blocks[blocks].to_vec(),
            replaced: Vec::new(),
        });
    }

    /// Makes all writes durable, except lost ones.
    pub fn sync(&mut self) {
        match self.lost {
            true => self.durable = self.flushed(),
            false => self.durable = self.now.clone(),
        }
        self.pending.clear();
    }

    /// What is seen now is durable, whatever was lost.
    pub fn settle(&mut self) {
        self.durable = self.now.clone();
        self.pending.clear();
        self.lost = false;
    }

    /// What is not durable never will be, and is seen until the power fails.
    pub fn lose(&mut self) {
        self.lost |= !self.pending.is_empty();
        self.pending.clear();
    }

    /// Drops lost writes from the cache, so that reads no longer see them.
    pub fn drop_cached(&mut self) {
        if std::mem::take(&mut self.lost) {
            self.now = self.flushed();
        }
    }

    /// What a flush would make durable.
    fn flushed(&self) -> Bytes {
        let mut flushed = self.durable.clone();
        for write in &self.pending {
            write.write_to(&mut flushed, |_| true);
        }
        flushed
    }

    /// Makes one range of whole sectors durable; other writes are unaffected.
    pub fn sync_range(&mut self, range: &Range<usize>) {
        if range.end > self.now.len() {
            return;
        }
        if range.start.is_multiple_of(BLOCK_BYTES) && range.end.is_multiple_of(BLOCK_BYTES) {
            self.durable.share(&self.now, range);
        } else {
            let mut bytes = vec![0; range.len()];
            self.now.read(range.start, &mut bytes);
            self.durable.write(range.start, &bytes);
        }
        self.pending
            .retain(|write| write.range.start < range.start || range.end < write.range.end);
        for write in &mut self.pending {
            let inside = |sector: &usize| range.contains(&(sector * SECTOR_BYTES));
            write.replaced.extend(write.sectors().filter(inside));
        }
        self.pending
            .retain(|write| write.replaced.len() < write.sectors().len());
    }

    /// How many writes are not durable.
    pub fn pending(&self) -> usize {
        self.pending.len()
    }

    /// The power fails.
    pub fn crash(&mut self, survival: Survival, draw: &mut dyn FnMut() -> u64) {
        self.lost = false;
        if self.pending.is_empty() {
            // A flush that was only reported may have left `now` ahead.
            self.now = self.durable.clone();
            return;
        }
        let mut left = self.durable.clone();
        let torn = match survival {
            Survival::TornOne => (draw() % self.pending.len() as u64) as usize,
            _ => usize::MAX,
        };
        for (no, write) in self.pending.iter().enumerate() {
            let tear = match survival {
                Survival::Nothing => Tear::None,
                Survival::Everything => Tear::All,
                Survival::SomeWrites if draw().is_multiple_of(2) => Tear::All,
                Survival::SomeWrites => Tear::None,
                Survival::TornOne if no < torn => Tear::All,
                Survival::TornOne if no > torn => Tear::None,
                Survival::TornOne | Survival::Torn => Tear::draw(write.sectors().len(), draw),
            };
            write.write_to(&mut left, |nth| tear.keeps(nth, draw));
        }
        self.now = left.clone();
        self.durable = left;
        self.pending.clear();
    }
}

/// Which sectors of a write survive.
enum Tear {
    None,
    All,
    /// Those before a point.
    Before(usize),
    /// Those from a point on.
    From(usize),
    /// All but one.
    Without(usize),
    /// Each on its own.
    Each,
}

impl Tear {
    fn draw(sectors: usize, draw: &mut dyn FnMut() -> u64) -> Self {
        let point = (draw() % sectors as u64) as usize;
        match draw() % 6 {
            0 => Self::None,
            1 => Self::All,
            2 => Self::Before(point),
            3 => Self::From(point),
            4 => Self::Without(point),
            _ => Self::Each,
        }
    }

    fn keeps(&self, sector: usize, draw: &mut dyn FnMut() -> u64) -> bool {
        match self {
            Self::None => false,
            Self::All => true,
            Self::Before(point) => sector < *point,
            Self::From(point) => sector >= *point,
            Self::Without(point) => sector != *point,
            Self::Each => draw().is_multiple_of(2),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_bytes_are_a_vector() {
        let mut bytes = Bytes::default();
        let mut model: Vec<u8> = Vec::new();
        let mut rng = curia_fault::Rng(7);
        let mut draw = |bound| rng.below(bound);
        for step in 0..500u64 {
            let kept = bytes.clone();
            let before = model.clone();
            let (at, length) = (draw(20_000) as usize, draw(9_000) as usize);
            match draw(4) {
                0 => {
                    bytes.resize(at);
                    model.resize(at, 0);
                }
                1 if !model.is_empty() => {
                    let bit = draw(model.len() as u64 * 8);
                    bytes.flip(bit);
                    model[(bit / 8) as usize] ^= 1 << (bit % 8);
                }
                _ => {
                    let new = vec![step as u8; length];
                    bytes.write(at, &new);
                    model.resize(model.len().max(at + length), 0);
                    model[at..at + length].copy_from_slice(&new);
                }
            }
            assert_eq!(bytes.to_vec(), model);
            let end = draw(model.len() as u64 + 1) as usize;
            let part = draw(end as u64 + 1) as usize..end;
            let piece = bytes.piece(part.clone()).expect("it is within");
            assert_eq!(piece.to_vec(), model[part]);
            assert_eq!(kept.to_vec(), before, "a copy does not change");
            assert!(!bytes.read(model.len(), &mut [0]));
        }
    }

    #[test]
    fn a_durable_write_is_not_undone_by_an_older_one() {
        // A process was killed with a write under way, and its successor wrote the place anew.
        let mut file = File::default();
        file.write(0, &[1; 2048]);
        file.sync();
        file.write(512, &[2; 1024]);
        file.write(512, &[3; 512]);
        file.sync_range(&(512..1024));
        for seed in 0..50 {
            for survival in Survival::ALL {
                let mut left = file.clone();
                let mut state = seed;
                left.crash(survival, &mut || {
                    state = u64::wrapping_add(u64::wrapping_mul(state, 25), 13);
                    state >> 2
                });
                let bytes = left.now.to_vec();
                assert_eq!((bytes[0], bytes[512], bytes[1536]), (1, 3, 1));
                assert!(bytes[1024] == 1 || bytes[1024] == 2);
            }
        }
    }
}
