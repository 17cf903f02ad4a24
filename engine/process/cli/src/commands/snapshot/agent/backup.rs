//! One backup: downloads an archive, verifies it, stores it, and deletes the expired ones.
//!
//! Destinations are independent. One that fails loses no archive, and does not keep the others from getting
//! the new one. Two agents may run a backup at the same time, since each deletes only archives that are
//! older than its own.

use std::{
    fs::File,
    io,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use curia_archive::container::Meta;

use super::{
    LOG,
    cancel::{Cancel, Failure},
    retention,
    storage::{ArchiveId, Reader, Storage},
};
use crate::{
    client::Client,
    commands::snapshot::{files, progress::Progress},
};

/// Longest silence of the server, which writes the whole archive to its disk before it responds.
const SERVER_TIMEOUT: Duration = Duration::from_secs(600);
/// Just below the year that stands for an unknown age. Archives of such a state could displace newer ones.
const STATE_AGE_MAX: Duration = Duration::from_secs(364 * 86_400);

/// Where archives come from and where they go.
pub(super) struct Backup {
    pub(super) client: Client,
    pub(super) scratch_path: PathBuf,
    pub(super) destinations: Vec<Box<dyn Storage>>,
    /// Archives to keep in each destination; 0 keeps all.
    pub(super) retain: usize,
}

impl Backup {
    /// Returns a line that describes the saved archive, or all that failed.
    pub(super) fn run(&self, cancel: &Cancel) -> Result<String, String> {
        let id = ArchiveId::at(SystemTime::now());
        let (archive, meta) = cancel.retry(|| self.download(cancel).map_err(Failure::transient))?;
        let mut failures = Vec::new();
        for storage in &self.destinations {
            if let Err(why) = self.store(storage.as_ref(), id, &archive, &meta, cancel) {
                failures.push(format!("{storage}: {why}"));
            }
        }
        match failures.is_empty() {
            true => Ok(format!("Saved snapshot {} at index {}", id.0, meta.index)),
            false => Err(failures.join("; ")),
        }
    }

    /// A verified archive in a file without a name, and its metadata.
    fn download(&self, cancel: &Cancel) -> Result<(File, Meta), String> {
        let mut file = files::scratch(&self.scratch_path)?;
        let client = self.client.clone().with_timeout(SERVER_TIMEOUT);
        let client = client.with_max_stale(STATE_AGE_MAX);
        let (_, mut body) = client
            .download_or_leave("/v1/snapshot")
            .map_err(|error| error.0)?;
        io::copy(&mut cancel.reader(&mut body), &mut file).map_err(|error| {
            let folder = self.scratch_path.display();
            format!("cannot download the snapshot to {folder}: {error}")
        })?;
        let meta = files::verify(&file, &Progress::hidden()).map_err(|error| error.0)?;
        Ok((file, meta))
    }

    fn store(
        &self,
        storage: &dyn Storage,
        id: ArchiveId,
        archive: &File,
        meta: &Meta,
        cancel: &Cancel,
    ) -> Result<(), String> {
        let scratch = &self.scratch_path;
        storage.set_aside(id, meta, scratch, cancel)?;
        storage.store(id, archive, cancel)?;
        log::debug!(target: LOG, "Stored and verified snapshot {} in {storage}", id.0);
        let reader = Reader {
            storage,
            scratch,
            cancel,
        };
        retention::apply(&reader, id, meta, self.retain)
            .map_err(|why| format!("snapshot {} is saved, but retention failed: {why}", id.0))
    }
}
