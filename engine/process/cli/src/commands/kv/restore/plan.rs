//! Decides what a restore does with each key of the archive, and prints that.

use std::{
    fmt::Write as _,
    fs::File,
    io::{BufReader, BufWriter, Seek, Write as _},
    time::Duration,
};

use curia_archive::keys::ArchivedKey;
use wire::limits::{COMMAND_BYTES_MAX, KEY_BYTES_MAX};

use super::{
    KvRestore,
    current::{Current, path_of},
    is_named_by, quoted, report_failure,
    source::{Source, read_number},
};
use crate::{
    client::{Client, kv_row::Row},
    commands::{
        kv::temporary::{TEMPORARY, temporary_file},
        lock::RESERVED_FLAGS,
        snapshot::progress::Progress,
    },
    error::{CliError, Context},
    format::{
        durations,
        output::{note, write_out},
    },
};

/// Stands in the plan for the index of a key that is not written.
const NO_WRITE: u64 = u64::MAX;
/// Lines that are gathered before they are printed, bytes.
const LINES_BYTES_MAX: usize = 16 * 1024;
/// By how much two TTLs may differ, for their rounding and for the servers' clocks.
const TTL_TOLERANCE: Duration = Duration::from_secs(5);

/// A planned write.
pub(super) struct Write {
    pub(super) row: ArchivedKey,
    /// The modify index that the key must have; 0 if it must be missing.
    pub(super) index: u64,
    /// The time since the archive was saved.
    pub(super) age: Duration,
}

enum Finding {
    Missing,
    Equal,
    /// With its modify index.
    Different(u64),
    /// It belongs to a lock or semaphore in this place.
    Lock(&'static str),
    /// No request can carry it.
    TooLarge,
}

#[derive(Default)]
pub(super) struct Counts {
    pub(super) create: u64,
    pub(super) overwrite: u64,
    equal: u64,
    pub(super) differ: u64,
    skip: u64,
    pub(super) failed: u64,
}

pub(super) struct Plan {
    /// For each key of the source, [`Write::index`] or [`NO_WRITE`].
    indexes: File,
    pub(super) counts: Counts,
}

impl Plan {
    /// With `refuses_siblings`, it fails if it would write a key that `prefix` matches but does not name.
    pub(super) fn make(
        client: &Client,
        source: &Source,
        prefix: &str,
        refuses_siblings: bool,
        flags: &KvRestore,
        progress: &Progress,
    ) -> Result<Self, CliError> {
        let mut current = Current::new(client, prefix);
        let mut indexes = BufWriter::new(temporary_file()?);
        let mut counts = Counts::default();
        let mut lines = String::new();
        for row in source.keys("Comparing", progress)? {
            let row = row?;
            let mut name = |label: &str, note: &str| {
                writeln!(lines, "{label}: {}{note}", quoted(&row.key)).expect("into a string");
            };
            let (count, index) = match compare(&row, source.age(), &mut current)? {
                Finding::Missing => {
                    if flags.dry_run {
                        name("Create", "");
                    }
                    (&mut counts.create, 0)
                }
                Finding::Equal => (&mut counts.equal, NO_WRITE),
                Finding::Different(index) if flags.overwrite => {
                    name("Overwrite", "");
                    (&mut counts.overwrite, index)
                }
                Finding::Different(_) => {
                    name("Differs", "");
                    (&mut counts.differ, NO_WRITE)
                }
                Finding::Lock(place) => {
                    name("Skipped", &format!(" (lock or semaphore in the {place})"));
                    (&mut counts.skip, NO_WRITE)
                }
                Finding::TooLarge => {
                    report_failure(
                        &row.key,
                        "its name or value is too long for a request",
                        progress,
                    );
                    (&mut counts.failed, NO_WRITE)
                }
            };
            if refuses_siblings && index != NO_WRITE && !is_named_by(&row.key, prefix) {
                return Err(CliError(format!(
                    "{prefix:?} names a folder or key, but also matches {}. To restore only the folder, add the slash; \
                     for only the key, add -exact; for all that begins with it, add -prefix",
                    quoted(&row.key)
                )));
            }
            *count += 1;
            indexes.write_all(&index.to_le_bytes()).context(TEMPORARY)?;
            if lines.len() > LINES_BYTES_MAX {
                progress.suspend(|| write_out(lines.as_bytes()))?;
                lines.clear();
            }
        }
        lines += &format!(
            "Plan: {} to create, {} to overwrite, {} equal, {} differing, {} skipped\n",
            counts.create, counts.overwrite, counts.equal, counts.differ, counts.skip
        );
        progress.suspend(|| write_out(lines.as_bytes()))?;
        if current.may_be_filtered {
            let warning = "Warning: ACLs may hide keys of this prefix, which count as missing and cannot be restored; \
                           use a token with key_prefix write on the whole prefix";
            progress.suspend(|| note(warning));
        }
        let indexes = indexes.into_inner().context(TEMPORARY)?;
        Ok(Self { indexes, counts })
    }

    /// The writes, in the order of their keys.
    pub(super) fn writes(
        &self,
        source: &Source,
        progress: &Progress,
    ) -> Result<impl Iterator<Item = Result<Write, CliError>>, CliError> {
        (&self.indexes).rewind().context(TEMPORARY)?;
        let mut indexes = BufReader::new(&self.indexes);
        let age = source.age();
        let all = source.keys("Restoring", progress)?.map(move |row| {
            let row = row?;
            let index = read_number(&mut indexes).context(TEMPORARY)?;
            Ok((index != NO_WRITE).then_some(Write { row, index, age }))
        });
        Ok(all.filter_map(Result::transpose))
    }
}

fn compare(
    row: &ArchivedKey,
    age: Duration,
    current: &mut Current<'_>,
) -> Result<Finding, CliError> {
    if row.has_session || RESERVED_FLAGS.contains(&row.flags) {
        return Ok(Finding::Lock("archive"));
    }
    let can_be_named = str::from_utf8(&row.key).is_ok() || path_of(&row.key).is_some();
    if !can_be_named || row.key.len() > KEY_BYTES_MAX || row.value.len() > COMMAND_BYTES_MAX {
        return Ok(Finding::TooLarge);
    }
    Ok(match current.row(&row.key)? {
        None => Finding::Missing,
        Some(now) if !now.session.is_empty() || RESERVED_FLAGS.contains(&now.flags) => {
            Finding::Lock("cluster")
        }
        Some(now) if is_equal(row, age, &now)? => Finding::Equal,
        Some(now) => Finding::Different(now.modify_index),
    })
}

/// Whether a key has the value, flags and TTL that it has in an archive of this `age`.
pub(super) fn is_equal(archived: &ArchivedKey, age: Duration, now: &Row) -> Result<bool, CliError> {
    let left = now.ttl.as_deref().and_then(durations::parse);
    Ok(now.flags == archived.flags
        && is_same_ttl(Duration::from_millis(archived.ttl_ms), age, left)
        && now.bytes()? == archived.value)
}

/// A TTL that was `archived` has run for `age` since, or for less if the key was restored meanwhile.
fn is_same_ttl(archived: Duration, age: Duration, left: Option<Duration>) -> bool {
    let Some(left) = left else {
        return archived.is_zero();
    };
    let least = archived.saturating_sub(age).saturating_sub(TTL_TOLERANCE);
    !archived.is_zero() && (least..=archived + TTL_TOLERANCE).contains(&left)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ttl_that_has_only_run_on_is_the_same() {
        let seconds = Duration::from_secs;
        for (archived, left, is_same) in [
            (0, None, true),
            (0, Some(1), false),
            (900, None, false),
            (900, Some(800), true),
            (900, Some(900), true),
            (900, Some(700), false),
            (900, Some(1000), false),
        ] {
            let found = is_same_ttl(seconds(archived), seconds(100), left.map(seconds));
            assert_eq!(found, is_same, "{archived} {left:?}");
        }
    }
}
