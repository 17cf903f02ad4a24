//! Probes which kinds of durable write a file system supports.
//!
//! The fastest kind takes one request per batch: a direct write that is durable on completion (`O_DIRECT`
//! and `RWF_DSYNC`). Not every file system supports both, and a log write must never be retried, so a
//! scratch file is used to test them before the first log write. Opening it is no test: on sectors larger than
//! [`BLOCK_BYTES`], only the direct write fails.

use std::{
    fs,
    fs::OpenOptions,
    io,
    os::{
        fd::AsRawFd,
        unix::fs::{FileExt, OpenOptionsExt},
    },
    path::Path,
};

use crate::{AlignedBuf, BLOCK_BYTES, SegmentNo, private::FILE_MODE};

const SCRATCH: &str = "probe.tmp";

/// How log writes are made durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WritePath {
    /// Past the page cache; otherwise buffered.
    pub direct: bool,
    /// Durable when the write completes; otherwise a flush follows each write.
    pub dsync: bool,
}

impl WritePath {
    /// What the fast way would need and the filesystem lacks.
    pub fn missing(self) -> Option<&'static str> {
        match (self.direct, self.dsync) {
            (true, true) => None,
            (false, true) => Some("direct I/O (O_DIRECT, on sectors of at most 4 KiB)"),
            (true, false) => Some("durable writes (RWF_DSYNC)"),
            (false, false) => Some(
                "direct I/O (O_DIRECT, on sectors of at most 4 KiB) and durable writes (RWF_DSYNC)",
            ),
        }
    }
}

/// Tries durable writes in the directory.
///
/// # Errors
/// When not even a plain file can be written there.
pub fn probe(dir: &Path) -> io::Result<WritePath> {
    let path = dir.join(SCRATCH);
    let tried = match fastest(|way| try_write(&path, way)) {
        Err(error) if is_full(&error) => Ok(WritePath {
            direct: !try_direct_read(dir).is_err_and(|error| is_unsupported(&error)),
            dsync: true,
        }),
        tried => tried,
    };
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => tried,
    }
}

/// A full disk does not show which writes it supports, and a server must start on one.
fn is_full(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT))
}

fn is_unsupported(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::EOPNOTSUPP | libc::EINVAL | libc::ENOSYS)
    )
}

/// The fastest way in which `write` succeeds. An error does not say which of the two features it refuses.
fn fastest(write: impl Fn(WritePath) -> io::Result<()>) -> io::Result<WritePath> {
    let attempt = |direct, dsync| {
        let way = WritePath { direct, dsync };
        write(way).map(|()| way)
    };
    for (direct, dsync) in [(true, true), (true, false), (false, true)] {
        match attempt(direct, dsync) {
            Err(error) if is_unsupported(&error) => {}
            tried => return tried,
        }
    }
    attempt(false, false)
}

fn try_write(path: &Path, way: WritePath) -> io::Result<()> {
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(FILE_MODE)
        .custom_flags(if way.direct { libc::O_DIRECT } else { 0 })
        .open(path)?;
    let block = AlignedBuf::new(BLOCK_BYTES);
    let part = libc::iovec {
        iov_base: block.as_ptr().cast_mut().cast(),
        iov_len: block.len(),
    };
    let flags = if way.dsync { libc::RWF_DSYNC } else { 0 };
    // SAFETY: one vector of readable bytes, alive across the call; the descriptor is open.
    while unsafe { libc::pwritev2(file.as_raw_fd(), &part, 1, 0, flags) } < 0 {
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
    Ok(())
}

/// Reads a block of a segment, if there is one. That needs no free space.
fn try_direct_read(dir: &Path) -> io::Result<()> {
    let mut entries = fs::read_dir(dir)?.flatten();
    let Some(segment) = entries.find_map(|it| SegmentNo::parse(it.file_name().to_str()?)) else {
        return Ok(());
    };
    OpenOptions::new()
        .read(true)
        .custom_flags(libc::O_DIRECT)
        .open(dir.join(segment.file_name()))?
        .read_exact_at(&mut AlignedBuf::new(BLOCK_BYTES), 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_feature_that_is_refused_is_given_up() {
        let failure = |errno| Err(io::Error::from_raw_os_error(errno));
        for (direct, dsync) in [(true, true), (true, false), (false, true), (false, false)] {
            let found = fastest(|way| match way.direct && !direct || way.dsync && !dsync {
                true => failure(libc::EINVAL),
                false => Ok(()),
            });
            assert_eq!(found.unwrap(), WritePath { direct, dsync });
        }
        assert!(fastest(|_| failure(libc::EINVAL)).is_err());
        assert!(
            fastest(|way| if way.direct {
                failure(libc::EIO)
            } else {
                Ok(())
            })
            .is_err()
        );
    }

    #[test]
    fn the_scratch_file_goes_and_the_answer_is_consistent() {
        let place = tempfile::tempdir().unwrap();
        let path = probe(place.path()).unwrap();
        assert_eq!(path, probe(place.path()).unwrap());
        assert_eq!(fs::read_dir(place.path()).unwrap().count(), 0);
        assert!(probe(&place.path().join("none")).is_err());
    }
}
