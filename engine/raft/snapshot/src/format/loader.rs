//! Verifies a snapshot and builds the state from it.
//!
//! Bytes are pushed in pieces that may be split anywhere, from a disk or from the network. A chunk is
//! parsed once it is complete and its checksum matches, and its rows go directly into the tables being
//! built. Any deviation from what the writer produces is an error. An error is final: the partly built
//! state is unusable.
//!
//! Invariant: besides the rows, the loader holds at most one incomplete header, chunk or footer.

use curia_fsm::{FEATURE_LEVEL, Fsm};
use curia_state::{Store, Tables, schema::TablesBuilder};
use wire::limits;

use super::{
    CHUNK_HEADER_BYTES, CHUNK_MAGIC, FOOTER_BYTES, FOOTER_MAGIC, STAGED_TABLES, SnapshotError,
    SnapshotMeta, header,
    header::{HEADER_START_BYTES, u16_at, u32_at, u64_at},
};

/// Reads a snapshot, verifies all of it and builds the state.
#[derive(Debug, Default)]
pub struct SnapshotLoader {
    /// The bytes received so far of an incomplete part.
    partial: Vec<u8>,
    /// Where the next part begins.
    offset: u64,
    stage: Stage,
    header: Option<(SnapshotMeta, Vec<(u16, u64)>)>,
    /// Of the live state, and of the staged state of a restore.
    builders: Box<[TablesBuilder; 2]>,
    /// Position, in the header's table list, of the last chunk's table.
    table_at: usize,
    offsets: Vec<u64>,
    rows: u64,
    footer_digest: u64,
    failed: Option<SnapshotError>,
}

/// The part that is expected next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Header,
    /// A chunk or the footer.
    Chunk,
    End,
}

impl SnapshotLoader {
    /// Creates a loader at the start of a snapshot.
    pub fn new() -> Self {
        Self::default()
    }

    /// The header, once it has arrived and was verified.
    pub fn meta(&self) -> Option<&SnapshotMeta> {
        self.header.as_ref().map(|(meta, _)| meta)
    }

    /// Consumes the next bytes of the snapshot. Work is bounded by the piece and one chunk. An error is
    /// final: every later call returns it again.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        self.take(bytes)
            .inspect_err(|error| self.failed = Some(error.clone()))
    }

    fn take(&mut self, mut bytes: &[u8]) -> Result<(), SnapshotError> {
        while !bytes.is_empty() {
            if self.stage == Stage::End {
                return Err(SnapshotError::Trailing {
                    offset: self.offset,
                });
            }
            if self.partial.is_empty()
                && let Some(length) = self.part_length(bytes)?
                && length <= bytes.len()
            {
                let (part, rest) = bytes.split_at(length);
                self.accept(part)?;
                bytes = rest;
                continue;
            }
            let missing = match self.part_length(&self.partial)? {
                Some(length) => length - self.partial.len(),
                None => self.start_bytes() - self.partial.len(),
            };
            let (more, rest) = bytes.split_at(missing.min(bytes.len()));
            self.partial.extend_from_slice(more);
            bytes = rest;
            if self.part_length(&self.partial)? == Some(self.partial.len()) {
                let part = std::mem::take(&mut self.partial);
                self.accept(&part)?;
                self.partial = part;
                self.partial.clear();
            }
        }
        Ok(())
    }

    /// Bytes needed to determine the length of the next part.
    fn start_bytes(&self) -> usize {
        match self.stage {
            Stage::Header => HEADER_START_BYTES,
            Stage::Chunk | Stage::End => 8,
        }
    }

    /// Length of the part that begins with `bytes`, `None` if there are too few to tell.
    fn part_length(&self, bytes: &[u8]) -> Result<Option<usize>, SnapshotError> {
        if bytes.len() < self.start_bytes() {
            return Ok(None);
        }
        if self.stage == Stage::Header {
            return header::length(bytes).map(Some);
        }
        let length = u32_at(bytes, 4) as usize;
        if bytes[..4] == *CHUNK_MAGIC {
            return match CHUNK_HEADER_BYTES.checked_add(length) {
                Some(whole) if whole <= limits::SNAPSHOT_CHUNK_BYTES_MAX => Ok(Some(whole)),
                _ => Err(self.malformed("chunk", format!("a payload of {length} bytes"))),
            };
        }
        if bytes[..4] == *FOOTER_MAGIC {
            if length != FOOTER_BYTES + 8 * self.offsets.len() {
                return Err(self.malformed(
                    "footer",
                    format!("{length} bytes after {} chunks", self.offsets.len()),
                ));
            }
            return Ok(Some(length));
        }
        Err(self.malformed("chunk", "neither a chunk nor a footer".to_owned()))
    }

    fn malformed(&self, what: &'static str, why: String) -> SnapshotError {
        SnapshotError::Malformed {
            what,
            offset: self.offset,
            why,
        }
    }

    /// Verifies and processes a complete part.
    fn accept(&mut self, part: &[u8]) -> Result<(), SnapshotError> {
        match self.stage {
            Stage::Header => self.accept_header(part)?,
            _ if part[..4] == *CHUNK_MAGIC => self.accept_chunk(part)?,
            _ => self.accept_footer(part)?,
        }
        self.offset += part.len() as u64;
        Ok(())
    }

    fn accept_header(&mut self, part: &[u8]) -> Result<(), SnapshotError> {
        let (meta, tables) = header::decode(part)?;
        if meta.feature_level > FEATURE_LEVEL {
            return Err(SnapshotError::FeatureLevel {
                found: meta.feature_level,
                known: FEATURE_LEVEL,
            });
        }
        if !tables.is_sorted_by(|a, b| a.0 < b.0) {
            return Err(self.malformed("header", "tables are not in ascending order".to_owned()));
        }
        let is_known = |table: u16| {
            let mut all = Tables::ALL.iter();
            all.any(|(known, _)| table == *known || table == STAGED_TABLES + known)
        };
        if let Some((table, _)) = tables.iter().find(|(table, _)| !is_known(*table)) {
            return Err(self.malformed(
                "header",
                format!("table {table} is not known to this build"),
            ));
        }
        self.header = Some((meta, tables));
        self.stage = Stage::Chunk;
        Ok(())
    }

    fn accept_chunk(&mut self, part: &[u8]) -> Result<(), SnapshotError> {
        let (header, payload) = part.split_at(CHUNK_HEADER_BYTES);
        if crc32c::crc32c_append(crc32c::crc32c(&header[..20]), payload) != u32_at(header, 20) {
            return Err(SnapshotError::Checksum {
                what: "chunk",
                offset: self.offset,
            });
        }
        let (number, rows, table) = (u32_at(header, 8), u32_at(header, 12), u16_at(header, 16));
        if number as usize != self.offsets.len() {
            return Err(self.malformed(
                "chunk",
                format!("number {number} in place {}", self.offsets.len()),
            ));
        }
        if rows == 0 || u16_at(header, 18) != 0 {
            return Err(self.malformed("chunk", "no rows, or reserved bytes in use".to_owned()));
        }
        self.move_to_table(table)?;
        self.accept_rows(table, rows, payload)?;
        self.offsets.push(self.offset);
        self.rows += u64::from(rows);
        Ok(())
    }

    /// Advances to `table`. Tables must come in the header's order.
    fn move_to_table(&mut self, table: u16) -> Result<(), SnapshotError> {
        let (_, tables) = self.header.as_ref().expect("the header came first");
        match tables[self.table_at..]
            .iter()
            .position(|(other, _)| *other == table)
        {
            Some(ahead) => self.table_at += ahead,
            None => {
                return Err(self.malformed(
                    "chunk",
                    format!("table {table} is not listed, or came before"),
                ));
            }
        }
        Ok(())
    }

    fn accept_rows(
        &mut self,
        table: u16,
        rows: u32,
        mut payload: &[u8],
    ) -> Result<(), SnapshotError> {
        for _ in 0..rows {
            let row = payload.split_first_chunk::<4>().and_then(|(length, rest)| {
                let length = u32::from_le_bytes(*length) as usize;
                (length <= rest.len()).then(|| rest.split_at(length))
            });
            let Some((row, rest)) = row else {
                return Err(self.malformed("chunk", "a row runs past its end".to_owned()));
            };
            self.builders[usize::from(table / STAGED_TABLES)]
                .push(table % STAGED_TABLES, row)
                .map_err(|why| self.malformed("chunk", why.to_string()))?;
            payload = rest;
        }
        if !payload.is_empty() {
            return Err(self.malformed("chunk", "bytes after its last row".to_owned()));
        }
        Ok(())
    }

    fn accept_footer(&mut self, part: &[u8]) -> Result<(), SnapshotError> {
        let (covered, crc) = part.split_at(part.len() - 4);
        if crc32c::crc32c(covered) != u32_at(crc, 0) {
            return Err(SnapshotError::Checksum {
                what: "footer",
                offset: self.offset,
            });
        }
        let listed = part[32..part.len() - 8]
            .chunks_exact(8)
            .map(|offset| u64_at(offset, 0));
        let agrees = u32_at(part, 8) as usize == self.offsets.len()
            && u32_at(part, 12) == 0
            && u64_at(part, 16) == self.rows
            && listed.eq(self.offsets.iter().copied())
            && u32_at(part, part.len() - 8) as usize == part.len();
        if !agrees {
            return Err(self.malformed(
                "footer",
                "it does not describe the chunks before it".to_owned(),
            ));
        }
        self.footer_digest = u64_at(part, 24);
        self.stage = Stage::End;
        Ok(())
    }

    /// Returns the restored state machine and the header, if the snapshot is complete and consistent.
    pub fn finish(self) -> Result<(Fsm, SnapshotMeta), SnapshotError> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        let (meta, tables) = match self.header {
            Some(header) if self.stage == Stage::End => header,
            _ => {
                return Err(SnapshotError::Truncated {
                    length: self.offset + self.partial.len() as u64,
                });
            }
        };
        let malformed = |why| SnapshotError::Malformed {
            what: "header",
            offset: 0,
            why,
        };
        for (table, rows) in tables {
            let builder = &self.builders[usize::from(table / STAGED_TABLES)];
            let found = builder.rows(table % STAGED_TABLES);
            if found != rows {
                let why = format!("table {table} has {found} rows, not {rows}");
                return Err(malformed(why));
            }
        }
        let [live, staged] = (*self.builders).map(TablesBuilder::finish);
        let found = live.digest().wrapping_add(staged.digest());
        for (place, named) in [("footer", self.footer_digest), ("header", meta.digest)] {
            if named != found {
                return Err(SnapshotError::Digest {
                    place,
                    named,
                    found,
                });
            }
        }
        let store = Store::with_tables(live);
        let fsm = Fsm::from_parts(store, meta.index, meta.term, meta.feature_level);
        let fsm = fsm.with_staged(staged);
        Ok((fsm.map_err(|why| malformed(why.to_string()))?, meta))
    }
}
