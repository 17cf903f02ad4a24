//! Deletes the expired archives of a destination, except the last one of each earlier cluster.
//!
//! The decision needs no state but the archives, because agents restart and take turns. An archive's *successor* is the
//! next one that shares a server with it. It may be deleted if it has a successor whose index is not lower.

use std::collections::BTreeSet;

use curia_archive::container::Meta;

use super::{
    LOG,
    storage::{ArchiveId, Reader, expired},
};
use crate::commands::snapshot::lineage::Break;

enum Verdict {
    Delete,
    /// With the successor, if it has one.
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
    let listed = storage.list(reader.cancel)?;
    let stored = BTreeSet::from_iter(listed.iter().copied().chain([saved]));
    // A successor with a lower index stays too: once the new cluster's index has caught up, nothing else shows the break.
    let mut successors = BTreeSet::new();
    for id in expired(listed, saved, retain) {
        let mut later = stored.range(id..=saved).skip(1).copied();
        let verdict = judge(reader, id, later.clone(), newest);
        reader.cancel.check()?;
        match verdict {
            Ok(Verdict::Delete) if successors.contains(&id) => {}
            Ok(Verdict::Delete) => {
                storage.delete(id, reader.cancel)?;
                log::info!(target: LOG, "Deleted snapshot {} from {storage}", id.0);
            }
            Ok(Verdict::Keep(why, successor)) => {
                successors.extend(successor);
                log::warn!(target: LOG, "{storage}: {} is kept beyond -retain: {why}", id.name());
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
    Ok(())
}

fn judge(
    reader: &Reader<'_>,
    id: ArchiveId,
    later: impl Iterator<Item = ArchiveId>,
    newest: &Meta,
) -> Result<Verdict, String> {
    let Some(own) = reader.meta(id)? else {
        return Ok(Verdict::Delete);
    };
    // An earlier cluster gets no new archive, so the one that remains of it must be intact.
    let is_current = Break::between(&own, newest).is_none();
    for next in later {
        let Some(meta) = reader.meta(next)? else {
            continue;
        };
        match Break::between(&own, &meta) {
            Some(Break::LowerIndex) => return Ok(Verdict::Keep(Break::LowerIndex, Some(next))),
            None if is_current || reader.verified(next)?.is_some() => return Ok(Verdict::Delete),
            None => {
                log::warn!(target: LOG, "{}: {} is damaged, so it does not replace {}", reader.storage, next.name(), id.name())
            }
            Some(Break::OtherServers) => {}
        }
    }
    Ok(Verdict::Keep(Break::OtherServers, None))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{
        super::{cancel::Cancel, local::Directory, storage::Storage},
        *,
    };
    use crate::commands::snapshot::lineage::sample;

    /// Runs a backup for each word, a server and an index, and returns those that remain. After its backup, an archive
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
    fn the_last_intact_archive_of_each_cluster_remains() {
        for (history, retain, expected) in [
            ("a1 a2 a2 a3", 2, "a2 a3"),
            ("a1 a2 b3 b4 b5", 2, "a2 b4 b5"),
            ("a1 b2 b3 c4 c5", 1, "a1 b3 c5"),
            // The server IDs are configured, and the new cluster's index overtakes the old one's.
            ("a4 a5 a1 a2 a7 a8 a9", 2, "a5 a1 a8 a9"),
            ("a5 a3 a1 a7 a8", 1, "a5 a3 a1 a8"),
            // Two clusters share the directory.
            ("a1 b1 a2 b2 a3 b3", 1, "a3 b3"),
            ("a1! a2- a3 a4", 2, "a3 a4"),
            ("a1 a2! b1 b2 b3", 2, "a1 b2 b3"),
            ("a1 a2- b1 b2 b3", 2, "a1 a2- b2 b3"),
        ] {
            assert_eq!(remaining(history, retain), expected, "{history}");
        }
    }
}
