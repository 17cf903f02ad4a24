//! Performs the operations on Raft snapshot files, on their background thread.
//!
//! Writes are collected into aligned pieces, which bypass the page cache. Flushing cached pages would give the disk
//! megabytes at once, and commits would queue behind them.
//!
//! Invariant: a file has all its collected bytes before it is read or published, or else that operation fails.

use std::{
    collections::{HashMap, VecDeque},
    fs::{File, OpenOptions},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use bytes::{Buf, Bytes};

use crate::{
    AlignedBuf, Dir, Disk, FileDone, FileOp,
    large_files::{self, PIECE_BYTES},
    private::FILE_MODE,
    publish,
};

/// The folder of the snapshots.
pub(crate) struct SnapshotDir {
    path: PathBuf,
    /// By file name.
    unwritten: HashMap<String, Unwritten>,
}

/// Consecutive bytes that a file still lacks.
#[derive(Default)]
struct Unwritten {
    start: u64,
    end: u64,
    parts: VecDeque<Bytes>,
    /// After a failed write the file has a gap, so every later operation fails too.
    failure: Option<(io::ErrorKind, String)>,
}

impl Unwritten {
    /// Writes the bytes before `end`.
    fn write_up_to(&mut self, end: u64, dir: &Path, name: &str) -> io::Result<()> {
        if let Some((kind, text)) = &self.failure {
            self.parts.clear();
            return Err(io::Error::new(*kind, text.as_str()));
        }
        while self.start < end {
            let piece_end = end.min((self.start + 1).next_multiple_of(PIECE_BYTES));
            self.write_piece((piece_end - self.start) as usize, dir, name)
                .inspect_err(|error| self.failure = Some((error.kind(), error.to_string())))?;
            self.start = piece_end;
        }
        Ok(())
    }

    fn write_piece(&mut self, length: usize, dir: &Path, name: &str) -> io::Result<()> {
        let mut piece = AlignedBuf::used(length);
        let mut filled = 0;
        while filled < length {
            let part = self.parts.front_mut().expect("the parts reach the end");
            let count = part.len().min(length - filled);
            part.copy_to_slice(&mut piece[filled..filled + count]);
            filled += count;
            self.parts.pop_front_if(|part| part.is_empty());
        }
        let dir = Dir::open(dir)?;
        dir.write_at(name, self.start, &piece[..length])?;
        if large_files::ends_step(self.start, length) {
            dir.sync(name)?;
            // Without direct I/O, the page cache would fill with a copy of the state. The data is durable either way.
            let _ = dir.drop_cached(name);
        }
        Ok(())
    }
}

impl SnapshotDir {
    pub(crate) fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            unwritten: HashMap::new(),
        }
    }

    pub(crate) fn perform(&mut self, op: FileOp) -> FileDone {
        let none = |result: io::Result<()>| result.map(|()| Bytes::new());
        let (token, result) = match op {
            FileOp::Write {
                name,
                offset,
                bytes,
                token,
            } => (token, none(self.write(&name, offset, bytes))),
            FileOp::Publish { from, to, token } => (token, none(self.publish(&from, &to))),
            FileOp::Read {
                name,
                offset,
                length,
                token,
            } => (token, self.read(&name, offset, length)),
            FileOp::Remove { name, token } => (token, none(self.remove(&name))),
        };
        FileDone { token, result }
    }

    fn write(&mut self, name: &str, offset: u64, bytes: Bytes) -> io::Result<()> {
        if offset == 0 {
            // The first piece begins the file anew: what an earlier attempt left must not stay behind it.
            self.unwritten.remove(name);
            let mut open = OpenOptions::new();
            open.write(true).create(true).truncate(true);
            open.mode(FILE_MODE).open(self.path.join(name))?;
        }
        let unwritten = self.unwritten.entry(name.to_owned()).or_default();
        if unwritten.end != offset {
            unwritten.write_up_to(unwritten.end, &self.path, name)?;
            unwritten.start = offset;
        }
        unwritten.end = offset + bytes.len() as u64;
        unwritten.parts.push_back(bytes);
        // A file shorter than a piece is not worth collecting, and its transfer resumes at the last byte received.
        let end = match unwritten.end {
            end @ ..PIECE_BYTES => end,
            end => end - end % PIECE_BYTES,
        };
        unwritten.write_up_to(end, &self.path, name)
    }

    fn complete(&mut self, name: &str) -> io::Result<()> {
        if let Some(unwritten) = self.unwritten.get_mut(name) {
            unwritten.write_up_to(unwritten.end, &self.path, name)?;
            self.unwritten.remove(name);
        }
        Ok(())
    }

    fn publish(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.complete(from)?;
        publish(&Dir::open(&self.path)?, from, to)
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.unwritten.remove(name);
        let file = OpenOptions::new().write(true).open(self.path.join(name));
        Dir::open(&self.path)?.remove(name)?;
        // The file is removed whether or not this succeeds.
        let _ = file.and_then(|file| large_files::shrink_removed(&file));
        Ok(())
    }

    fn read(&mut self, name: &str, offset: u64, length: usize) -> io::Result<Bytes> {
        self.complete(name)?;
        let file = File::open(self.path.join(name))?;
        if offset == 0 {
            // The scrub has to read the device and not the page cache. The read is valid either way.
            let _ = crate::dir::drop_cached(&file);
        }
        let mut bytes = vec![0; length];
        let mut filled = 0;
        while filled < length {
            match file.read_at(&mut bytes[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(n) => filled += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        bytes.truncate(filled);
        Ok(bytes.into())
    }
}

impl Drop for SnapshotDir {
    fn drop(&mut self) {
        for (name, unwritten) in &mut self.unwritten {
            // A resumed transfer requests what the file lacks.
            let _ = unwritten.write_up_to(unwritten.end, &self.path, name);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const PIECE: usize = PIECE_BYTES as usize;

    fn content() -> Bytes {
        (0..5 * PIECE + 7).map(|at| (at % 251) as u8).collect()
    }

    #[test]
    fn files_grow_by_piece_bytes_and_are_whole_when_published() {
        let place = tempfile::tempdir().unwrap();
        let mut dir = SnapshotDir::new(place.path());
        let content = content();
        for chunk_bytes in [4097, PIECE, 3 * PIECE + 1] {
            for start in (0..content.len()).step_by(chunk_bytes) {
                let end = content.len().min(start + chunk_bytes);
                for name in ["a", "b"] {
                    dir.write(name, start as u64, content.slice(start..end))
                        .unwrap();
                    let length = fs::metadata(place.path().join(name)).unwrap().len() as usize;
                    assert_eq!(
                        length,
                        if end < PIECE {
                            end
                        } else {
                            end / PIECE * PIECE
                        }
                    );
                }
            }
            dir.publish("a", "whole").unwrap();
            assert!(fs::read(place.path().join("whole")).unwrap() == content);
        }
        dir.remove("b").unwrap();
        drop(dir);
        assert!(!place.path().join("b").exists());
    }

    #[test]
    fn a_transfer_resumes_at_any_byte() {
        let place = tempfile::tempdir().unwrap();
        let content = content();
        let [first, second] = [PIECE + 5, 3 * PIECE + 9];
        SnapshotDir::new(place.path())
            .write("x", 0, content.slice(..=first))
            .unwrap();
        let mut dir = SnapshotDir::new(place.path());
        dir.write("x", first as u64, content.slice(first..=second))
            .unwrap();
        dir.write("x", second as u64, content.slice(second..))
            .unwrap();
        assert!(dir.read("x", 0, 6 * PIECE).unwrap() == content);
    }

    #[test]
    fn a_file_with_a_failed_write_is_not_published_until_it_is_written_anew() {
        let place = tempfile::tempdir().unwrap();
        let [folder, aside] = ["folder", "aside"].map(|it| place.path().join(it));
        fs::create_dir(&folder).unwrap();
        let mut dir = SnapshotDir::new(&folder);
        let length = content().len() as u64;
        dir.write("x", 0, content()).unwrap();
        fs::rename(&folder, &aside).unwrap();
        dir.write("x", length, content()).unwrap_err();
        fs::rename(&aside, &folder).unwrap();
        dir.write("x", 2 * length, content()).unwrap_err();
        assert_eq!(
            dir.publish("x", "y").unwrap_err().kind(),
            io::ErrorKind::NotFound
        );
        dir.write("x", 0, content()).unwrap();
        dir.publish("x", "y").unwrap();
    }
}
