//! Reads the rows of an archive back from the table `restore-pieces`.

use curia_state::{RecordRow, Tables, records::RestorePiece};
use xxhash_rust::xxh3::Xxh3;

use crate::restore::RestoreError;

/// Length of a staged row's header: table id and row length.
const HEADER_BYTES: usize = 6;

/// A reader of the staged rows.
pub(super) struct Staged {
    pieces: Vec<RecordRow<RestorePiece>>,
    /// The current piece, and the offset in it.
    piece: usize,
    at: usize,
    /// Table of the row that was read last; 0 at the end.
    pub(super) table: u16,
    pub(super) row: Vec<u8>,
}

impl Staged {
    /// Opens the staged rows of restore `id`. Fails if a piece is missing or the digest differs.
    pub(super) fn new(
        tables: &Tables,
        id: &str,
        pieces: u64,
        digest: u64,
    ) -> Result<Self, RestoreError> {
        let mut found = Vec::new();
        let mut sum = Xxh3::new();
        let mut whole = true;
        let mut cursor = tables.restore_pieces.view().cursor();
        while cursor.scan(|piece| {
            whole &= piece.restore == id && piece.number == found.len() as u64;
            sum.update(&piece.bytes);
            found.push(piece.clone());
            whole
        }) {}
        if !whole || found.len() as u64 != pieces.saturating_add(1) || sum.digest() != digest {
            return Err(RestoreError::Step(format!(
                "restore {id} is incomplete: another has begun, or a piece of it was lost"
            )));
        }
        Ok(Self {
            pieces: found,
            piece: 0,
            at: 0,
            table: 0,
            row: Vec::new(),
        })
    }

    /// Reads the next row; false at the end.
    pub(super) fn next(&mut self) -> Result<bool, RestoreError> {
        let cut = || RestoreError::Rows("the archive's rows end within one".to_owned());
        if !self.fill(HEADER_BYTES) {
            self.table = 0;
            return match self.row.is_empty() {
                true => Ok(false),
                false => Err(cut()),
            };
        }
        let table = u16::from_le_bytes([self.row[0], self.row[1]]);
        let length = u32::from_le_bytes([self.row[2], self.row[3], self.row[4], self.row[5]]);
        match self.fill(length as usize) {
            true => self.table = table,
            false => return Err(cut()),
        }
        Ok(true)
    }

    /// Reads `length` bytes into `row`; false if fewer remain.
    fn fill(&mut self, length: usize) -> bool {
        self.row.clear();
        while self.row.len() < length {
            let Some(piece) = self.pieces.get(self.piece) else {
                return false;
            };
            let left = &piece.bytes[self.at..];
            let taken = left.len().min(length - self.row.len());
            self.row.extend_from_slice(&left[..taken]);
            self.at += taken;
            if self.at == piece.bytes.len() {
                (self.piece, self.at) = (self.piece + 1, 0);
            }
        }
        true
    }
}
