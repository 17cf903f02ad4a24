//! The encoding of rows in the staged pieces of a restore.
//!
//! Rows follow each other, each prefixed with its table and length. Pieces are split at arbitrary
//! offsets, so a row of any length can be staged.

use curia_state::{RecordRow, Tables, records::RestorePiece, row::Row, table::TableDef};
use xxhash_rust::xxh3::Xxh3;

/// Length of a staged row's header: table id and row length.
const HEADER_BYTES: usize = 6;

/// Appends a row in the staged encoding.
pub fn stage<D: TableDef>(row: &D::Row, out: &mut Vec<u8>) {
    out.extend_from_slice(&D::ID.to_le_bytes());
    let length = out.len();
    out.extend_from_slice(&[0; 4]);
    row.encode(out);
    let bytes = u32::try_from(out.len() - length - 4).expect("a row is far shorter");
    out[length..length + 4].copy_from_slice(&bytes.to_le_bytes());
}

/// Takes the first row off `bytes` and returns it with its table; `None` if it is incomplete.
pub(super) fn split_row<'b>(bytes: &mut &'b [u8]) -> Option<(u16, &'b [u8])> {
    let (table, rest) = bytes.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (row, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *bytes = rest;
    Some((u16::from_le_bytes(*table), row))
}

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
    pub(super) fn new(tables: &Tables, id: &str, pieces: u64, digest: u64) -> Result<Self, String> {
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
            return Err(format!(
                "restore {id} is incomplete: another has begun, or a piece of it was lost"
            ));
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
    pub(super) fn next(&mut self) -> Result<bool, String> {
        let cut = || "the archive's rows end within one".to_owned();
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
