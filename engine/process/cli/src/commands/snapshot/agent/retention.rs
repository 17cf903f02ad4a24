//! Deletes the expired archives of a destination that are of the cluster which the agent saves.
//!
//! The decision needs no state but the archives, because agents restart and take turns. An archive's *successor* is the
//! next one of its cluster. An archive without a cluster ID is ours if its successors lead to one of ours. No archive is
//! deleted if the index falls on that way.

use std::collections::{BTreeMap, BTreeSet};

use curia_archive::container::Meta;
use curia_collections::Collect;

use super::{
    LOG,
    storage::{ArchiveId, Reader, expired},
};
use crate::commands::snapshot::lineage::Break;

enum Verdict {
    Delete,
    /// With the archive that has the lower index, if that is the reason.
    Keep(Break, Option<ArchiveId>),
}

/// Applies `retain` after the archive `saved`, whose metadata is `newest`, was stored and verified.
pub(super) fn apply(
    reader: &Reader<'_>,
    saved: ArchiveId,
    newest: &Meta,
    retain: usize,
) -> Result<(), String> {
    // Without retention the agent needs no permission to list.
    if retain == 0 {
        return Ok(());
    }
    let storage = reader.storage;
    let mut listed = storage.list(reader.cancel)?;
    let stored = listed.iter().copied().chain([saved]).collect_set();
    let mut history = History {
        reader,
        newest,
        metas: BTreeMap::from([(saved, Ok(Some(newest.clone())))]),
    };
    let oldest = expired(listed.clone(), saved, retain);
    if oldest.is_empty() {
        return Ok(());
    }
    // Another cluster's archives do not count towards `retain`, so they displace none of ours.
    listed.retain(|id| *id < saved && !history.names_other_cluster(*id));
    let deletable = expired(listed, saved, retain);
    // A successor with a lower index stays too: once the new cluster's index has caught up, nothing else shows the break.
    let mut successors = BTreeSet::new();
    let mut kept = BTreeMap::<Break, Vec<ArchiveId>>::new();
    for id in oldest {
        let mut later = stored.range(id..=saved).skip(1).copied();
        let verdict = history.judge(id, later.clone());
        reader.cancel.check()?;
        match verdict {
            Ok(Verdict::Delete) if successors.contains(&id) || !deletable.contains(&id) => {}
            Ok(Verdict::Delete) => {
                storage.delete(id, reader.cancel)?;
                log::info!(target: LOG, "Deleted snapshot {} from {storage}", id.0);
            }
            Ok(Verdict::Keep(why, successor)) => {
                successors.extend(successor);
                kept.entry(why).or_default().push(id);
            }
            Err(why) => {
                successors.extend(later.next());
                log::warn!(
                    target: LOG,
                    "{storage}: {} is kept beyond -retain, because it cannot be compared with the next archive: {why}",
                    id.name()
                );
            }
        }
    }
    for (why, mut ids) in kept {
        let last = ids.pop().expect("a reason has an archive").name();
        let earlier = ids.len();
        log::warn!(target: LOG, "{storage}: {last} is kept beyond -retain, with {earlier} earlier archives: {why}");
    }
    Ok(())
}

/// The metadata of a destination's archives, each read once. `None` stands for a damaged archive.
struct History<'a> {
    reader: &'a Reader<'a>,
    newest: &'a Meta,
    metas: BTreeMap<ArchiveId, Result<Option<Meta>, String>>,
}

impl History<'_> {
    fn meta(&mut self, id: ArchiveId) -> Result<Option<Meta>, String> {
        let read = || self.reader.meta(id).map_err(String::from);
        self.metas.entry(id).or_insert_with(read).clone()
    }

    fn names_other_cluster(&mut self, id: ArchiveId) -> bool {
        let meta = self.meta(id).ok().flatten();
        meta.is_some_and(|meta| meta.cluster_id.is_some() && !meta.is_of_same_cluster(self.newest))
    }

    /// Follows the successors of `id` among the `later` archives, until one shows whose they are.
    fn judge(
        &mut self,
        id: ArchiveId,
        later: impl Iterator<Item = ArchiveId>,
    ) -> Result<Verdict, String> {
        let Some(mut current) = self.meta(id)? else {
            return Ok(Verdict::Delete);
        };
        for next in later {
            if current.cluster_id.is_some() && !current.is_of_same_cluster(self.newest) {
                break;
            }
            let Some(meta) = self.meta(next)? else {
                continue;
            };
            match Break::between(&current, &meta) {
                Some(Break::OtherCluster) => continue,
                Some(Break::LowerIndex) => return Ok(Verdict::Keep(Break::LowerIndex, Some(next))),
                None => current = meta,
            }
            let has_our_id =
                current.cluster_id.is_some() && current.is_of_same_cluster(self.newest);
            if has_our_id || current == *self.newest {
                return Ok(Verdict::Delete);
            }
        }
        Ok(Verdict::Keep(Break::OtherCluster, None))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{
        super::{cancel::Cancel, local::Directory, storage::Storage},
        *,
    };
    use crate::commands::snapshot::lineage::sample;

    /// Runs a backup for each word, a name for [`sample`] and an index, and returns those that remain. After its backup, an archive
    /// with `-` loses its end, and one with `!` all its content.
    fn remaining(history: &str, retain: usize) -> String {
        let folder = tempfile::tempdir().unwrap();
        let directory = Directory(folder.path().into());
        let reader = Reader {
            storage: &directory,
            scratch: folder.path(),
            cancel: &Cancel::default(),
        };
        let words = Vec::from_iter(history.split(' '));
        for (id, word) in (0..).map(ArchiveId).zip(&words) {
            let (archive, meta) = sample(&word[..1], word[1..2].parse().unwrap());
            let path = folder.path().join(id.name());
            fs::write(&path, &archive).unwrap();
            apply(&reader, id, &meta, retain).unwrap();
            match &word[2..] {
                "-" => fs::write(path, &archive[..archive.len() - 20]).unwrap(),
                "!" => fs::write(path, "").unwrap(),
                _ => {}
            }
        }
        let left = BTreeSet::from_iter(directory.list(reader.cancel).unwrap());
        Vec::from_iter(left.iter().map(|id| words[id.0 as usize])).join(" ")
    }

    #[test]
    fn only_archives_of_the_saved_cluster_are_deleted() {
        for (history, retain, expected) in [
            ("A1 A2 A2 A3", 2, "A2 A3"),
            // The clusters have the same server IDs, and the new one's index is higher at once.
            ("A1 A2 B3 B4 B5", 2, "A1 A2 B4 B5"),
            ("A1 B2 B3 C4 C5", 1, "A1 B3 C5"),
            // Two clusters share the directory.
            ("A1 B1 A2 B2 A3 B3", 1, "A3 B3"),
            ("A1 A2 A3 B1 B2 B3 A4", 3, "A2 A3 B1 B2 B3 A4"),
            ("A5 A3 A7 A8", 1, "A5 A3 A8"),
            ("A1! A2- A3 A4", 2, "A3 A4"),
            ("A1 A2! B1 B2 B3", 2, "A1 B2 B3"),
            ("A1 A2- B1 B2 B3", 2, "A1 A2- B2 B3"),
            // An upgrade, during which servers of both releases answer.
            ("a1 a2 A3 a4 A5 A6", 2, "A5 A6"),
            ("a1 a2 A3 B4 B5 B6", 3, "a1 a2 A3 B4 B5 B6"),
            // No archive has a cluster ID.
            ("a1 a2 a2 a3", 2, "a2 a3"),
            ("a1 a2 b3 b4 b5", 2, "a1 a2 b4 b5"),
            ("a4 a5 a1 a2 a7 a8 a9", 2, "a4 a5 a1 a8 a9"),
            ("a5 a3 a1 a7 a8", 1, "a5 a3 a1 a8"),
            ("a1 b1 a2 b2 a3 b3", 1, "a3 b3"),
        ] {
            assert_eq!(remaining(history, retain), expected, "{history}");
        }
    }
}
