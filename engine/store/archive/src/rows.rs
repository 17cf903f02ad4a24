//! Reads the MessagePack rows of `state.bin`, each within a limit.
//!
//! The reader is not generic, because the decoders of all rows would be compiled again for each source. Its buffer keeps
//! the many short reads from being virtual calls.

use std::{
    fmt::Display,
    io::{self, BufReader, Read},
};

use rmp_serde::Deserializer;
use serde::Deserialize;

use crate::{ArchiveError, skip, values::Counted};

/// Longest row of an archive, bytes. None that can be kept is nearly as long, and what a row claims to be is
/// not to be believed: it is read into memory, several times over.
pub(super) const ROW_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The rows of `state.bin`: a byte for the kind, and a value, again and again.
pub(super) struct Rows<'r> {
    from: BufReader<Box<dyn Read + 'r>>,
    /// Bytes so far.
    read: u64,
    /// Receives the bytes that are read, if it is set. It is dropped when it would exceed [`ROW_BYTES_MAX`].
    copy: Option<Vec<u8>>,
}

impl Read for Rows<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.from.read(buf)?;
        self.read += read as u64;
        self.copy
            .take_if(|copy| (copy.len() + read) as u64 > ROW_BYTES_MAX);
        if let Some(copy) = &mut self.copy {
            copy.extend_from_slice(&buf[..read]);
        }
        Ok(read)
    }
}

impl<'r> Rows<'r> {
    pub(super) fn new(from: impl Read + 'r) -> Self {
        Self {
            from: BufReader::new(Box::new(from)),
            read: 0,
            copy: None,
        }
    }

    /// Bytes that were read.
    pub(super) fn offset(&self) -> u64 {
        self.read
    }

    /// The kind of the next row; `None` at the end.
    pub(super) fn next_kind(&mut self) -> Result<Option<u8>, ArchiveError> {
        let mut kind = [0];
        match self.read_exact(&mut kind) {
            Ok(()) => Ok(Some(kind[0])),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The next value.
    // The decoder of each type is tens of KB. Inlined, they would all end up in the function that reads the rows.
    #[inline(never)]
    pub(super) fn value<T: for<'de> Deserialize<'de>>(
        &mut self,
        name: &str,
    ) -> Result<T, ArchiveError> {
        let at = self.read;
        let mut row = self.by_ref().take(ROW_BYTES_MAX);
        let value = T::deserialize(&mut Deserializer::new(Counted::new(&mut row)));
        let is_cut = row.limit() == 0;
        value.map_err(|error| match is_cut {
            true => wrong_at(
                name,
                at,
                format!("it is too long (limit: {ROW_BYTES_MAX} bytes)"),
            ),
            false => wrong_at(name, at, error),
        })
    }

    /// The next value, and its encoding.
    pub(super) fn value_and_bytes<T: for<'de> Deserialize<'de>>(
        &mut self,
        name: &str,
    ) -> Result<(T, Vec<u8>), ArchiveError> {
        self.copy = Some(Vec::new());
        let value = self.value(name);
        let bytes = self.copy.take().unwrap_or_default();
        Ok((value?, bytes))
    }

    /// How many values the next one is a list of; they follow.
    pub(super) fn length(&mut self, name: &str) -> Result<u32, ArchiveError> {
        let at = self.read;
        rmp::decode::read_array_len(self).map_err(|error| wrong_at(name, at, error))
    }

    /// Skips the next value, whatever its size.
    pub(super) fn skip(&mut self, name: &str) -> Result<(), ArchiveError> {
        let at = self.read;
        skip::value(self).map_err(|error| wrong_at(name, at, error))
    }

    /// The next value; `None` if it exceeds [`ROW_BYTES_MAX`], and was skipped.
    pub(super) fn value_unless_too_long<T: for<'de> Deserialize<'de>>(
        &mut self,
        name: &str,
    ) -> Result<Option<T>, ArchiveError> {
        self.copy = Some(Vec::new());
        self.skip(name)?;
        let value = |bytes| Rows::new(io::Cursor::new(bytes)).value(name);
        self.copy.take().map(value).transpose()
    }

    pub(super) fn raw(&mut self, name: &str) -> Result<Vec<u8>, ArchiveError> {
        let bytes: serde_bytes::ByteBuf = self.value(name)?;
        Ok(bytes.into_vec())
    }
}

fn wrong_at(name: &str, at: u64, why: impl Display) -> ArchiveError {
    ArchiveError(format!(
        "{name} row of the snapshot, at byte {at} of state.bin: {why}"
    ))
}
