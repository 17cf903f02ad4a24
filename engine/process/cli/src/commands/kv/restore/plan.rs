//! Decides what a restore does with each key of the archive, and prints that.

use std::{
    fmt::Write as _,
    fs::File,
    io::{BufReader, BufWriter, Seek, Write as _},
};

use curia_archive::keys::ArchivedKey;
use wire::limits::{COMMAND_BYTES_MAX, KEY_BYTES_MAX};

use super::{
    KvRestore,
    current::{Current, path_of},
    quoted, report_failure,
    source::{Source, TEMPORARY, read_number, temporary_file},
};
use crate::{
    client::{Client, kv_row::Row},
    commands::{lock::RESERVED_FLAGS, snapshot::progress::Progress},
    error::{CliError, Context},
    format::output::{note, write_out},
};

/// Stands in the plan for the index of a key that is not written.
const NO_WRITE: u64 = u64::MAX;
/// Lines that are gathered before they are printed, bytes.
const LINES_BYTES_MAX: usize = 16 * 1024;

/// A planned write.
pub(super) struct Write {
    pub(super) row: ArchivedKey,
    /// The modify index that the key must have; 0 if it must be missing.
    pub(super) index: u64,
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
    pub(super) fn make(
        client: &Client,
        source: &Source,
        prefix: &str,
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
            let (count, index) = match compare(&row, &mut current)? {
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
        let all = source.keys("Restoring", progress)?.map(move |row| {
            let row = row?;
            let index = read_number(&mut indexes).context(TEMPORARY)?;
            Ok((index != NO_WRITE).then_some(Write { row, index }))
        });
        Ok(all.filter_map(Result::transpose))
    }
}

fn compare(row: &ArchivedKey, current: &mut Current<'_>) -> Result<Finding, CliError> {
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
        Some(now) if is_equal(row, &now)? => Finding::Equal,
        Some(now) => Finding::Different(now.modify_index),
    })
}

/// Whether a key has the value and flags that it has in the archive.
pub(super) fn is_equal(archived: &ArchivedKey, now: &Row) -> Result<bool, CliError> {
    Ok(now.flags == archived.flags && now.bytes()? == archived.value)
}
