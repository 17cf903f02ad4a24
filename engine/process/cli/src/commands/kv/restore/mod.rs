//! `curia kv restore`: brings back the keys with a prefix from a snapshot archive.
//!
//! ```text
//! source    verifies the archive, and copies the keys of the prefix to a temporary file
//! current   reads the cluster's keys
//! plan      decides for each key, into a second file
//! write     sends the planned writes, in transactions
//! ```
//!
//! Invariant: each write is a check-and-set against what the plan has seen. A key that someone writes or locks
//! meanwhile therefore stays as it is, and any request can be repeated.

pub(super) mod current;
pub(super) mod placement;
mod plan;
mod source;
mod write;

use std::{cell::Cell, fmt::Display, thread, time::Duration};

use clap::Args;
use curia_syntax::go_compat::quote;

use self::{plan::Plan, source::Source};
use super::{
    fail, key_of,
    slips::{Folder, has_dropped_slash},
};
use crate::{
    client::{Client, Reply, flags::ClientFlags},
    commands::snapshot::progress::Progress,
    error::{CliError, Context},
    format::output::{note, say},
};

/// Between two attempts of a request.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Most attempts of a request that is refused for load.
const BUSY_ATTEMPTS_MAX: u32 = 240;
/// Most attempts that end with status 500. Each of them has waited for a leader.
const FAILED_ATTEMPTS_MAX: u32 = 4;

/// Restores the keys with a prefix from a snapshot archive.
///
///   curia kv restore -dry-run backup.snap app/
///   curia kv restore backup.snap app/
///   curia kv restore -overwrite backup.snap app/db/
///   curia kv restore -overwrite -exact backup.snap app/db    # one key
///   curia kv restore -prefix backup.snap app                 # also app-billing/ and apple
///
/// It verifies the whole archive, prints its plan, and creates the missing keys with their values,
/// flags and TTLs. Keys that differ are named, and stay unless you give -overwrite. Nothing is deleted, and
/// the keys of locks and semaphores are skipped. An interrupted restore can safely be run again.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct KvRestore {
    /// Prints the plan with every key that would be written, and writes nothing
    #[arg(long)]
    dry_run: bool,
    /// Also overwrites keys whose value, flags or TTL differ, unless they change meanwhile
    #[arg(long)]
    overwrite: bool,
    /// Restores only the key that equals PREFIX
    #[arg(long)]
    exact: bool,
    /// Also writes the keys that only begin like the folder or key that PREFIX names
    #[arg(long, conflicts_with = "exact")]
    prefix: bool,
    /// Restores all keys, and takes no PREFIX
    #[arg(long)]
    all: bool,
    /// The snapshot file or - for standard input, and the prefix of the keys
    #[arg(value_name = "ARCHIVE PREFIX")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &KvRestore) -> Result<(), CliError> {
    let (archive, prefix) = match &flags.args[..] {
        [] => return fail("Missing ARCHIVE and PREFIX arguments"),
        [archive] => (archive, String::new()),
        [archive, _] => (archive, key_of(&flags.args[1..])),
        args => {
            return fail(format!(
                "Too many arguments (expected 2, got {}); flags come before ARCHIVE",
                args.len()
            ));
        }
    };
    if prefix.is_empty() && !flags.all {
        return fail("Missing PREFIX argument; use -all for all keys");
    }
    if flags.all && flags.args.len() > 1 {
        return fail("Cannot specify both -all and PREFIX");
    }
    if flags.client.stale {
        return fail("Cannot specify -stale: the plan needs the current keys");
    }
    let client = Client::new(&flags.client)?;
    let progress = Progress::on_terminal();
    let matches = |key: &[u8], prefix: &str| {
        key.strip_prefix(prefix.as_bytes())
            .is_some_and(|rest| rest.is_empty() || !flags.exact)
    };
    let argument = flags.args.get(1).map_or("", String::as_str);
    let (has_name, has_slash) = (Cell::new(false), Cell::new(false));
    let is_wanted = |key: &[u8]| {
        has_name.set(has_name.get() || is_named_by(key, &prefix));
        has_slash.set(has_slash.get() || has_dropped_slash(argument) && matches(key, argument));
        matches(key, &prefix)
    };
    let source = Source::read(archive, &is_wanted, &progress)?;
    if has_slash.get() {
        return fail(format!(
            "Nothing was written: the command drops a first slash, but the archive has {argument:?} with one. To \
             restore that, write \"/{argument}\"; to restore {prefix:?}, leave out the slash"
        ));
    }
    progress.suspend(|| say(format!("Archive: {archive}, {}", source.origin())))?;
    let shown = quote(&prefix);
    let (what, title) = if flags.exact {
        ("key", "Key")
    } else {
        ("prefix", "Prefix")
    };
    if source.count == 0 {
        let with = if flags.exact { "" } else { " with prefix" };
        return fail(format!(
            "The archive has no key{with} {shown}; `curia snapshot inspect -kvdetails` lists its prefixes"
        ));
    }

    let unwritten = "Error! Nothing was written";
    let may_be_slip = !(flags.all || flags.prefix || flags.exact || prefix.ends_with('/'));
    let refuses_siblings = may_be_slip
        && (has_name.get() || Folder::find(&client, &prefix).context(unwritten)?.is_some());
    let plan = Plan::make(
        &client,
        &source,
        &prefix,
        refuses_siblings,
        flags,
        &progress,
    )
    .context(unwritten)?;
    let mut done = write::Done::default();
    if !flags.dry_run && plan.counts.create + plan.counts.overwrite > 0 {
        let writes = plan.writes(&source, &progress)?;
        write::all(
            &client,
            &flags.client,
            &prefix,
            writes,
            &progress,
            &mut done,
        )
        .context(format_args!(
            "Error! The restore has stopped with {done}, and can be run again"
        ))?;
    }
    progress.clear();
    if plan.counts.differ > 0 {
        note("Keys that differ stay as they are; -overwrite replaces them.");
    }
    match plan.counts.failed + done.failed {
        0 if flags.dry_run => say("Dry run: nothing was written"),
        0 => say(format!("Success! Restored {what} {shown}: {done}")),
        failed => fail(format!(
            "{title} {shown} is not fully restored: {done}, {failed} failed"
        )),
    }
}

/// Whether `key` is `name`, or is in the folder of that name.
fn is_named_by(key: &[u8], name: &str) -> bool {
    matches!(key.strip_prefix(name.as_bytes()), Some([] | [b'/', ..]))
}

/// A key in quotes, with escapes for what a terminal must not get.
fn quoted(key: &[u8]) -> String {
    str::from_utf8(key).map_or_else(|_| format!("\"{}\"", key.escape_ascii()), quote)
}

/// Names a key that cannot be restored.
fn report_failure(key: &[u8], why: impl Display, progress: &Progress) {
    let line = format!("Failed: {} ({why})", quoted(key));
    progress.suspend(|| note(line));
}

/// Repeats a request through elections and rate limits.
fn with_retries(request: impl Fn() -> Result<Reply, CliError>) -> Result<Reply, CliError> {
    let mut busy = 1;
    let mut failed = 1;
    loop {
        let reply = request()?;
        match reply.status {
            429 | 503 if busy < BUSY_ATTEMPTS_MAX => busy += 1,
            500 if failed < FAILED_ATTEMPTS_MAX => failed += 1,
            _ => return Ok(reply),
        }
        thread::sleep(RETRY_PAUSE);
    }
}
