//! The file `forked`, which keeps a server down after it has found that its log has forked.
//!
//! A fork cannot be recognised once the leader has compacted it away. A server that a supervisor restarts again and
//! again would then take the leader's snapshot, and lose the entries that only it has.

use std::{fs, io, path::Path};

use curia_io::{Dir, replace_file};

use crate::FileError;

const FILE: &str = "forked";

/// Records the cause of the stop, durably.
pub fn record(data_dir: &Path, cause: &str) -> Result<(), FileError> {
    let written = Dir::open(data_dir).and_then(|dir| replace_file(&dir, FILE, cause.as_bytes()));
    written.map_err(|error| failed(data_dir, error))
}

/// Fails with the recorded cause, if there is one.
pub fn refuse_start(data_dir: &Path) -> Result<(), FileError> {
    match fs::read(data_dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(failed(data_dir, error)),
        Ok(cause) => {
            let cause = String::from_utf8_lossy(&cause).into_owned();
            Err(FileError::Forked(data_dir.join(FILE), cause))
        }
    }
}

/// Removes the record, if there is one.
pub fn clear(data_dir: &Path) -> Result<(), FileError> {
    match fs::remove_file(data_dir.join(FILE)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(data_dir, error)),
        _ => Ok(()),
    }
}

fn failed(data_dir: &Path, error: io::Error) -> FileError {
    FileError::Io(data_dir.join(FILE), error)
}
