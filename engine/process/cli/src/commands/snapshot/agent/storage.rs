//! The interface of a destination, the names of archives, and which of them expire.

use std::{fmt::Display, fs::File, io, io::Read, path::Path, time::SystemTime};

use curia_archive::container::{Meta, peek};
use curia_collections::ColdSort;

use super::cancel::{Cancel, Failure};
use crate::commands::snapshot::{files, progress::Progress};

/// Digits of an ID between the years 2001 and 2286.
const ID_DIGITS: usize = 19;
/// How much of an archive is read for its metadata. If that is not enough, all of it is read.
const HEAD_BYTES: u64 = 64 << 10;

/// The ID of an archive: the time at which its backup began, in ns since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ArchiveId(pub(super) u64);

impl ArchiveId {
    pub(super) fn at(time: SystemTime) -> Self {
        let since_1970 = time.duration_since(SystemTime::UNIX_EPOCH);
        Self(since_1970.unwrap_or_default().as_nanos() as u64)
    }

    /// The name that Consul's agent uses too.
    pub(super) fn name(self) -> String {
        format!("consul-{:0ID_DIGITS$}.snap", self.0)
    }

    /// `None` for a name that no agent gives, such as `consul-20260101.snap`.
    pub(super) fn of_name(name: &str) -> Option<Self> {
        let digits = name.strip_prefix("consul-")?.strip_suffix(".snap")?;
        let is_id = digits.len() == ID_DIGITS && digits.bytes().all(|byte| byte.is_ascii_digit());
        digits.parse().ok().filter(|_| is_id).map(Self)
    }
}

/// A place for archives, which displays as its path or address. Errors contain no secret.
pub(super) trait Storage: Display + Send + Sync {
    /// Stores a verified archive and verifies the copy. A partial copy never has an archive's name.
    fn store(&self, id: ArchiveId, archive: &File, cancel: &Cancel) -> Result<(), String>;

    /// Copies an archive that storing `new` as `id` would overwrite, unless `new` continues it.
    fn set_aside(
        &self,
        _id: ArchiveId,
        _new: &Meta,
        _scratch: &Path,
        _: &Cancel,
    ) -> Result<(), String> {
        Ok(())
    }

    /// Begins to read an archive.
    fn open(&self, id: ArchiveId) -> Result<Box<dyn Read>, Failure>;

    /// The archives that retention applies to.
    fn list(&self, cancel: &Cancel) -> Result<Vec<ArchiveId>, String>;

    fn delete(&self, id: ArchiveId, cancel: &Cancel) -> Result<(), String>;
}

/// Reads the archives of a destination. `None` stands for a damaged archive, and an error for one that was not read.
pub(super) struct Reader<'a> {
    pub(super) storage: &'a dyn Storage,
    pub(super) scratch: &'a Path,
    pub(super) cancel: &'a Cancel,
}

impl Reader<'_> {
    /// An archive's metadata, which need not be verified.
    pub(super) fn meta(&self, id: ArchiveId) -> Result<Option<Meta>, Failure> {
        let head = self.cancel.retry(|| {
            let mut head = Vec::new();
            let mut archive = self.storage.open(id)?.take(HEAD_BYTES);
            archive.read_to_end(&mut head).map_err(interrupted)?;
            Ok(head)
        })?;
        match peek(&head[..]) {
            Some(meta) => Ok(Some(meta)),
            None => Ok(self.verified(id)?.map(|(_, meta)| meta)),
        }
    }

    /// A verified copy of an archive in a file without a name, and its metadata.
    pub(super) fn verified(&self, id: ArchiveId) -> Result<Option<(File, Meta)>, Failure> {
        let copy = self.cancel.retry(|| {
            let mut copy = files::scratch(self.scratch)?;
            let mut archive = self.storage.open(id)?;
            io::copy(&mut self.cancel.reader(&mut archive), &mut copy).map_err(interrupted)?;
            Ok(copy)
        })?;
        let meta = files::verify(&copy, &Progress::hidden()).ok();
        Ok(meta.map(|meta| (copy, meta)))
    }
}

fn interrupted(error: io::Error) -> Failure {
    Failure::transient(format!("cannot copy a stored archive: {error}"))
}

/// The archives that expire, oldest first, so that `saved` and the `retain - 1` before it remain.
///
/// Later archives neither count nor expire. They come from a successor or from a clock that is ahead, and
/// must not displace the one archive that is known to be good.
pub(super) fn expired(
    mut stored: Vec<ArchiveId>,
    saved: ArchiveId,
    retain: usize,
) -> Vec<ArchiveId> {
    let Some(earlier_kept) = retain.checked_sub(1) else {
        return Vec::new();
    };
    stored.retain(|id| *id < saved);
    stored.cold_sort();
    stored.dedup();
    stored.truncate(stored.len().saturating_sub(earlier_kept));
    stored
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_agents_names_are_archives() {
        for id in [ArchiveId(7), ArchiveId::at(SystemTime::now())] {
            assert_eq!(ArchiveId::of_name(&id.name()), Some(id));
        }
        for name in [
            "consul-20260101.snap",
            "consul-+479360073448728784.snap",
            "consul-1479360073448728784.snap.bak",
            "old/consul-1479360073448728784.snap",
            "consul-.snap",
        ] {
            assert_eq!(ArchiveId::of_name(name), None, "{name}");
        }
    }

    #[test]
    fn the_oldest_archives_before_the_saved_one_expire() {
        let ids = |ids: &[u64]| ids.iter().copied().map(ArchiveId).collect::<Vec<_>>();
        for (stored, retain, deleted) in [
            (&[3, 5, 1, 2][..], 2, &[1, 2][..]),
            (&[3, 5, 1, 2], 0, &[]),
            (&[3, 5, 1, 2], 4, &[]),
            (&[3, 5, 8, 9], 1, &[3]),
            (&[3, 5, 8, 9], 2, &[]),
            // A listing may lag behind the upload, or repeat a name.
            (&[1, 2, 2], 2, &[1]),
        ] {
            let found = expired(ids(stored), ArchiveId(5), retain);
            assert_eq!(found, ids(deleted), "{stored:?}, retain {retain}");
        }
    }
}
