//! The interface of a destination, the names of archives, and the retention rule.

use std::{fmt::Display, fs::File, time::SystemTime};

use super::cancel::Cancel;

/// Digits of an ID between the years 2001 and 2286.
const ID_DIGITS: usize = 19;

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

    /// The archives that retention applies to.
    fn list(&self, cancel: &Cancel) -> Result<Vec<ArchiveId>, String>;

    fn delete(&self, id: ArchiveId, cancel: &Cancel) -> Result<(), String>;
}

/// The archives to delete, oldest first, so that `saved` and the `retain - 1` before it remain.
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
    stored.sort_unstable();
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
