//! Builds shared rows from new rows and from the chunks of an older version, and counts their memory.

use std::{
    mem,
    ops::Range,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use curia_budget::{Budget, Charge, Kind};

use super::{CHUNK_BYTES_MAX, Chunk, Ends, Row, SharedRows, digest, next_id};
use crate::work;

/// The memory of a chunk beside its rows: itself, the owner of its text, and its place in a list; bytes.
const CHUNK_OVERHEAD_BYTES: usize = size_of::<Chunk>() + 128;

/// Builds [`SharedRows`] in order.
pub struct RowsBuilder {
    brackets: [u8; 2],
    chunk_bytes_max: usize,
    chunks: Vec<(usize, Arc<Chunk>)>,
    /// The open chunk, which lacks its closing bracket.
    text: Vec<u8>,
    names: String,
    ends: Vec<Ends>,
    /// The digests that its rows had in the chunks that they were copied from; 0 for the others.
    digests: Vec<u128>,
    /// For the open chunk, as of the last call of [`Self::count_bytes`].
    charge: Charge,
}

impl RowsBuilder {
    /// An empty list with these brackets, which draws on the budget of the process.
    pub fn new(brackets: [u8; 2]) -> Self {
        Self::counted(brackets, Budget::process())
    }

    /// The same on another budget.
    pub fn counted(brackets: [u8; 2], budget: &Budget) -> Self {
        Self {
            brackets,
            chunk_bytes_max: CHUNK_BYTES_MAX,
            chunks: Vec::new(),
            text: Vec::new(),
            names: String::new(),
            ends: Vec::new(),
            digests: Vec::new(),
            charge: budget.charge(Kind::Views, 0),
        }
    }

    /// The same with chunks of at most so many bytes.
    pub fn in_chunks_of(mut self, bytes: usize) -> Self {
        self.chunk_bytes_max = bytes;
        self
    }

    /// The same for a list whose text will have exactly this length. If that is one chunk, it is built in place.
    pub fn of_length(mut self, text_bytes: usize) -> Self {
        self.text
            .reserve_exact(text_bytes.min(self.chunk_bytes_max));
        self
    }

    /// The number of rows so far.
    pub fn rows(&self) -> usize {
        self.sealed_rows() + self.ends.len()
    }

    /// The length of their text without the closing bracket, bytes.
    pub fn text_bytes(&self) -> usize {
        let sealed = self.chunks.iter().map(|(_, chunk)| chunk.text.len() - 1);
        self.text.len() + sealed.sum::<usize>()
    }

    /// Counts its memory so far, bytes.
    pub fn count_bytes(&mut self) -> usize {
        self.charge.set(self.text.capacity() + self.index_bytes());
        let sealed = self.chunks.iter().map(|(_, chunk)| chunk.bytes());
        self.charge.bytes() + sealed.sum::<usize>()
    }

    /// Appends a row.
    pub fn push(&mut self, row: Row<'_>) {
        if self.text.len() + row.text.len() + 2 > self.chunk_bytes_max {
            self.seal();
        }
        self.digests.push(0);
        self.text.push(self.separator());
        self.text.extend_from_slice(row.text);
        self.names.push_str(row.node);
        let node = self.names.len();
        self.names.push_str(row.service);
        self.ends.push(Ends {
            text: self.text.len(),
            node,
            service: self.names.len(),
        });
    }

    /// Appends the rows at the start of `range` that are in one chunk of `from`, and removes them from `range`.
    pub(crate) fn take(&mut self, from: &SharedRows, range: &mut Range<usize>) {
        let (chunk, first) = from.locate(range.start);
        let count = range.len().min(chunk.ends.len() - first);
        range.start += count;
        if count == chunk.ends.len() && chunk.text[0] == self.separator() {
            self.seal();
            return self.add(Arc::clone(chunk));
        }
        self.copy(chunk, first..first + count);
    }

    /// Takes the rows.
    pub fn finish(&mut self) -> SharedRows {
        self.seal();
        self.text = Vec::new();
        self.charge.set(0);
        SharedRows::new(self.brackets, mem::take(&mut self.chunks))
    }

    /// Appends a row without names.
    pub fn push_text(&mut self, text: &[u8]) {
        self.push(Row {
            node: "",
            service: "",
            text,
        });
    }

    fn copy(&mut self, chunk: &Chunk, rows: Range<usize>) {
        // The new chunk is usually the old one with a small change.
        if self.text.capacity() == 0 {
            self.text.reserve(chunk.text.len() + chunk.text.len() / 8);
        }
        if self.ends.is_empty() {
            self.names.reserve(chunk.names.len());
            self.ends.reserve(chunk.ends.len());
        }
        let bytes = chunk.text.len() * rows.len() / chunk.ends.len();
        work::copied(rows.len(), bytes);
        let known = chunk.digests.get();
        for at in rows {
            self.push(chunk.row(at));
            if let Some((known, last)) = known.zip(self.digests.last_mut()) {
                *last = known[at];
            }
        }
    }

    fn separator(&self) -> u8 {
        match self.chunks.is_empty() && self.ends.is_empty() {
            true => self.brackets[0],
            false => b',',
        }
    }

    fn sealed_rows(&self) -> usize {
        (self.chunks.last()).map_or(0, |(first, chunk)| first + chunk.ends.len())
    }

    /// The memory of the open chunk beside its text, bytes.
    fn index_bytes(&self) -> usize {
        self.names.len() + self.ends.len() * (size_of::<Ends>() + size_of::<u128>())
    }

    fn seal(&mut self) {
        while !self.ends.is_empty() {
            self.text.push(self.brackets[1]);
            let charge = |bytes| self.charge.budget().charge(Kind::Views, bytes);
            // A copy, because shrinking a buffer seldom frees any of it.
            let text = if self.text.len() < self.text.capacity() {
                Bytes::copy_from_slice(&self.text)
            } else {
                mem::take(&mut self.text).into()
            };
            self.text.clear();
            let chunk = Chunk {
                id: next_id(),
                charge: charge(CHUNK_OVERHEAD_BYTES + self.index_bytes()),
                // Readers keep the text after the chunk has gone.
                text: charge(text.len()).attach(text),
                compressed: OnceLock::new(),
                names: mem::take(&mut self.names).into(),
                ends: mem::take(&mut self.ends).into(),
                digests: OnceLock::new(),
                digest: OnceLock::new(),
            };
            if self.digests.iter().any(|known| *known != 0) {
                let of_row = |(known, row): (&u128, Row<'_>)| match *known {
                    0 => digest(row.text),
                    known => known,
                };
                let all = self.digests.iter().zip(chunk.rows()).map(of_row);
                chunk.digests.get_or_init(|| all.collect());
            }
            self.digests.clear();
            self.add(Arc::new(chunk));
        }
    }

    /// Appends a chunk while none is open. If it fits into the last one, both become the open chunk.
    fn add(&mut self, chunk: Arc<Chunk>) {
        let fits = |last: &Chunk| last.text.len() - 1 + chunk.text.len() <= self.chunk_bytes_max;
        match self.chunks.pop_if(|(_, last)| fits(last)) {
            Some((_, last)) => {
                self.copy(&last, 0..last.ends.len());
                self.copy(&chunk, 0..chunk.ends.len());
            }
            None => self.chunks.push((self.sealed_rows(), chunk)),
        }
    }
}
