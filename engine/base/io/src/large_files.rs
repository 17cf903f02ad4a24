//! Limits how long work on a large file delays the log's flushes on the same disk.
//!
//! A flush waits for all data that the device has cached, and for the discards of freed blocks. Hundreds of
//! megabytes of either take longer than an election timeout, so large files are flushed and freed in steps.

use std::{
    fs::File,
    io,
    os::{fd::AsRawFd, unix::fs::MetadataExt},
};

/// Most bytes of a file that are written or freed between two flushes.
pub const STEP_BYTES: u64 = 16 << 20;

/// What the disk is given to write at a time, bytes. A commit may queue behind one such piece.
pub(crate) const PIECE_BYTES: u64 = 256 << 10;

/// Passes a file to the disk in pieces and flushes it in steps. Call it after `bytes` were appended at `offset`.
///
/// # Errors
/// Those of the flush.
pub fn write_back(file: &File, offset: u64, bytes: usize) -> io::Result<()> {
    for piece in offset / PIECE_BYTES..(offset + bytes as u64) / PIECE_BYTES {
        let start = (piece * PIECE_BYTES) as i64;
        // SAFETY: a descriptor that `file` owns, and no pointers. The next flush reports any error.
        unsafe {
            libc::sync_file_range(
                file.as_raw_fd(),
                start,
                PIECE_BYTES as i64,
                libc::SYNC_FILE_RANGE_WRITE,
            )
        };
    }
    match ends_step(offset, bytes) {
        true => file.sync_data(),
        false => Ok(()),
    }
}

/// Whether a flush is due after `bytes` were written at `offset`.
pub fn ends_step(offset: u64, bytes: usize) -> bool {
    (offset + bytes as u64) / STEP_BYTES > offset / STEP_BYTES
}

/// Truncates a removed file in steps, to at most [`STEP_BYTES`]. A file that still has a name is left unchanged.
///
/// # Errors
/// Those of the file system. Closing the file frees the rest in any case.
pub fn shrink_removed(file: &File) -> io::Result<()> {
    let metadata = file.metadata()?;
    let mut bytes = metadata.len();
    while metadata.nlink() == 0 && bytes > STEP_BYTES {
        bytes -= STEP_BYTES;
        file.set_len(bytes)?;
        file.sync_all()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_flush_is_due_once_per_step() {
        assert!(!ends_step(0, STEP_BYTES as usize - 1));
        assert!(ends_step(STEP_BYTES - 1, 1));
        assert!(!ends_step(STEP_BYTES, 1));
    }

    #[test]
    fn a_file_is_shrunk_only_after_its_last_name_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let [name, link] = ["name", "link"].map(|it| folder.path().join(it));
        let file = File::create(&name).unwrap();
        file.set_len(3 * STEP_BYTES + 1).unwrap();
        fs::hard_link(&name, &link).unwrap();
        for (removed, left) in [(name, 3 * STEP_BYTES + 1), (link, 1)] {
            fs::remove_file(removed).unwrap();
            shrink_removed(&file).unwrap();
            assert_eq!(file.metadata().unwrap().len(), left);
        }
    }
}
