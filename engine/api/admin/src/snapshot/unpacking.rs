//! Decompresses and verifies a snapshot archive on a thread of its own, while the caller converts its rows.
//!
//! Both take about the same time, and the unpacked rows never reach the disk.
//!
//! Invariant: an archive that fails its checksums is reported as such, whatever its rows contain.

use std::{
    io::{self, BufRead, BufWriter, Cursor, Read, Write},
    sync::mpsc::{Receiver, SyncSender, sync_channel},
    thread,
};

use curia_archive::{ConvertError, container, container::Meta};

/// Rows that cross between the two threads at a time, bytes.
const PIECE_BYTES: usize = 64 * 1024;
/// Pieces that are unpacked ahead of their conversion.
const PIECES_AHEAD_MAX: usize = 16;

/// Reads an archive to its end, and passes its rows to `convert`. They may have `bytes_max` bytes.
pub(super) fn read_rows<T>(
    packed: impl BufRead + Send,
    bytes_max: u64,
    convert: impl FnOnce(&mut Rows) -> Result<T, ConvertError>,
) -> Result<(Meta, T), ConvertError> {
    let (pieces, unpacked) = sync_channel(PIECES_AHEAD_MAX);
    let unpack = move || {
        let sender = Sender {
            pieces,
            bytes: 0,
            bytes_max,
        };
        let mut rows = BufWriter::with_capacity(PIECE_BYTES, sender);
        let meta = container::unpack(packed, &mut rows);
        // The rows in the buffer count towards the limit, whatever follows them.
        rows.flush()?;
        Ok::<_, ConvertError>(meta?)
    };
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("curia-archive".into());
        let unpacking = thread.spawn_scoped(scope, unpack)?;
        let mut rows = Rows {
            unpacked,
            piece: Cursor::default(),
        };
        let converted = convert(&mut rows);
        // The checksums come last.
        rows.unpacked.iter().for_each(drop);
        let meta = unpacking.join().expect("it returns its errors")?;
        Ok((meta, converted?))
    })
}

/// The rows of an archive. They end early if it is damaged.
pub(super) struct Rows {
    unpacked: Receiver<Vec<u8>>,
    piece: Cursor<Vec<u8>>,
}

impl Read for Rows {
    #[inline]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.piece.fill_buf()?.is_empty() {
            self.piece = Cursor::new(self.unpacked.recv().unwrap_or_default());
        }
        self.piece.read(buffer)
    }
}

struct Sender {
    pieces: SyncSender<Vec<u8>>,
    bytes: u64,
    bytes_max: u64,
}

impl Write for Sender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes += bytes.len() as u64;
        if self.bytes > self.bytes_max {
            let why = format!(
                "its rows are too long (limit: {} bytes): see limits.snapshot_max_size",
                self.bytes_max
            );
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
        }
        // An empty piece would end the rows.
        if !bytes.is_empty() {
            self.pieces.send(bytes.to_vec()).map_err(io::Error::other)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// More than the channel holds.
    const ROWS_BYTES: usize = 3 * PIECES_AHEAD_MAX * PIECE_BYTES + 1;

    fn archive() -> (Vec<u8>, Vec<u8>) {
        let rows = Vec::from_iter((0..ROWS_BYTES).map(|at| (at % 251) as u8));
        let meta = Meta {
            size: ROWS_BYTES as u64,
            ..Meta::default()
        };
        let packed = container::pack(&meta, 0, &rows[..], Vec::new()).unwrap();
        (rows, packed)
    }

    fn whole(rows: &mut Rows) -> Result<Vec<u8>, ConvertError> {
        let mut bytes = Vec::new();
        rows.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    #[test]
    fn rows_arrive_whole_up_to_their_limit() {
        let ((rows, packed), bytes) = (archive(), ROWS_BYTES as u64);
        assert!(read_rows(&packed[..], bytes, whole).unwrap().1 == rows);
        for bytes_max in [bytes - 1, 1] {
            let error = read_rows(&packed[..], bytes_max, whole).unwrap_err();
            assert!(error.to_string().contains("snapshot_max_size"), "{error}");
        }
    }

    #[test]
    fn damage_is_reported_whatever_the_conversion_finds() {
        let (_, packed) = archive();
        let refuse = |_: &mut Rows| Err::<(), _>(ConvertError::NoMemory);
        let error = read_rows(&packed[..], u64::MAX, refuse).unwrap_err();
        assert_eq!(error, ConvertError::NoMemory);
        let cut = &packed[..packed.len() - 1];
        let errors = [
            read_rows(cut, u64::MAX, refuse).unwrap_err(),
            read_rows(cut, u64::MAX, whole).unwrap_err(),
        ];
        assert!((errors.iter()).all(|it| matches!(it, ConvertError::Archive(_))));
    }
}
