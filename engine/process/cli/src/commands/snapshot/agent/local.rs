//! Stores archives in a directory.

use std::{
    fmt, fs,
    fs::{DirEntry, File},
    io,
    io::{Read, Seek},
    path::PathBuf,
    time::Duration,
};

use super::{
    LOG,
    cancel::{Cancel, Failure},
    storage::{ArchiveId, Storage},
};
use crate::commands::snapshot::{files, progress::Progress};

/// An unverified file that was not written to for this long belongs to no running agent.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

pub(super) struct Directory(pub(super) PathBuf);

impl Directory {
    /// The regular files in the directory, with their names.
    fn files(&self) -> io::Result<Vec<(String, DirEntry)>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.0)? {
            let entry = entry?;
            if let Ok(name) = entry.file_name().into_string()
                && entry.file_type().is_ok_and(|kind| kind.is_file())
            {
                found.push((name, entry));
            }
        }
        Ok(found)
    }

    /// Removes the unverified files of agents that were killed while they wrote.
    fn remove_abandoned(&self) -> io::Result<()> {
        for (name, entry) in self.files()? {
            if files::final_name(&name)
                .and_then(ArchiveId::of_name)
                .is_none()
            {
                continue;
            }
            let age = entry.metadata()?.modified()?.elapsed();
            if age.is_ok_and(|age| age >= ABANDONED_AFTER) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "directory {}", self.0.display())
    }
}

impl Storage for Directory {
    fn store(&self, id: ArchiveId, mut archive: &File, cancel: &Cancel) -> Result<(), String> {
        // First, because they may be what fills the disk.
        if let Err(error) = self.remove_abandoned() {
            log::warn!(target: LOG, "{self}: cannot remove abandoned unverified files: {error}");
        }
        archive
            .rewind()
            .map_err(|error| format!("cannot read the scratch file: {error}"))?;
        let path = self.0.join(id.name());
        files::keep(&mut cancel.reader(&mut archive), &path, &Progress::hidden())
            .map_err(|error| error.0)
    }

    fn open(&self, id: ArchiveId) -> Result<Box<dyn Read>, Failure> {
        match File::open(self.0.join(id.name())) {
            Ok(file) => Ok(Box::new(file)),
            Err(error) => Err(format!("cannot read {}: {error}", id.name()).into()),
        }
    }

    fn list(&self, _: &Cancel) -> Result<Vec<ArchiveId>, String> {
        let files = self.files();
        let files = files.map_err(|error| format!("cannot list the files: {error}"))?;
        let ids = files
            .iter()
            .filter_map(|(name, _)| ArchiveId::of_name(name));
        Ok(ids.collect())
    }

    fn delete(&self, id: ArchiveId, _: &Cancel) -> Result<(), String> {
        match fs::remove_file(self.0.join(id.name())) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(format!("cannot delete {}: {error}", id.name()))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write, time::SystemTime};

    use super::*;

    #[test]
    fn a_failed_store_leaves_no_file_and_removes_only_abandoned_ones() {
        let folder = tempfile::tempdir().unwrap();
        let unverified = |name: &str| format!("{name}.0123456789abcdef.unverified");
        let old = SystemTime::now() - ABANDONED_AFTER;
        let existing = [
            (unverified(&ArchiveId(1).name()), old),
            (unverified(&ArchiveId(2).name()), SystemTime::now()),
            (ArchiveId(3).name(), old),
            (unverified("manual.snap"), old),
        ];
        for (name, modified) in &existing {
            let file = File::create(folder.path().join(name)).unwrap();
            file.set_modified(*modified).unwrap();
        }
        let directory = Directory(folder.path().into());
        let mut damaged = tempfile::tempfile().unwrap();
        damaged.write_all(b"not an archive").unwrap();

        let stored = directory.store(ArchiveId(4), &damaged, &Cancel::default());
        assert!(stored.unwrap_err().starts_with("Error verifying"));
        let files = directory.files().unwrap();
        let mut left: Vec<&String> = files.iter().map(|(name, _)| name).collect();
        left.sort();
        assert_eq!(left, [1, 2, 3].map(|at| &existing[at].0));
        assert_eq!(directory.list(&Cancel::default()), Ok(vec![ArchiveId(3)]));
    }
}
