//! `curia kv import`: writes the keys that `curia kv export` or `consul kv export` printed.
//!
//! It checks all of the document first. Consul then sends one write per key, and this command one transaction after
//! another. A failed import reports the key that it reached, and can be rerun because it writes the same values.

use std::{
    fs::File,
    io::{self, IsTerminal, Read},
};

use clap::Args;
use curia_export::{Entry, ExportError, Import, from_base64, transaction};
use curia_runtime::monitor::line::escape_controls;
use curia_syntax::go_compat::quote;
use indicatif::{ProgressBar, ProgressStyle};
use wire::Placement;

use super::{
    batches::{self, Batched, Batches},
    fail,
    post::post,
    restore::{
        current::{UNPRINTABLE, path_of},
        placement::find_placement,
    },
    temporary::{TEMPORARY, spool},
};
use crate::{
    client::{Client, check_key, flags::ClientFlags, pair},
    commands::snapshot::progress::Progress,
    error::{CliError, Context},
    format::output::{note, write_out},
};

/// Imports keys from the JSON that `curia kv export` prints.
///
///   curia kv import @app.json
///   curia kv export app/ | curia kv import -http-addr=other:8500 -
///   curia kv import -prefix=copy @app.json
///   curia kv import '[{"key": "app/colour", "flags": 0, "value": "Ymx1ZQ=="}]'
///
/// Existing keys with the same names are overwritten; other keys are unchanged. The response of GET
/// /v1/kv/PREFIX?recurse is also valid input. Nothing is written if the input is invalid anywhere.
/// A failed import reports the key that it reached and can safely be run again.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct KvImport {
    /// Path to prepend to each key
    #[arg(
        long,
        value_name = "PREFIX",
        default_value = "",
        hide_default_value = true
    )]
    prefix: String,
    /// The JSON to import: text, @FILE, or - for standard input
    #[arg(value_name = "DATA")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &KvImport) -> Result<(), CliError> {
    let data = match &flags.args[..] {
        [] => return fail("Missing DATA argument"),
        [data] if data.is_empty() => return fail("Empty DATA argument"),
        [data] => data,
        args => {
            return fail(format!(
                "Too many arguments (expected 1, got {}); flags come before DATA",
                args.len()
            ));
        }
    };
    let prefix = flags.prefix.strip_prefix('/').unwrap_or(&flags.prefix);
    check_key(prefix.trim_end_matches('/')).context("Error! -prefix")?;
    let mut import = read(data, prefix)?;
    let mut writer = Writer {
        client: Client::new(&flags.client)?,
        bar: progress(import.count()),
        is_by_shard: false,
        written: 0,
        odd_key: None,
    };
    if !writer.write_rest(&mut import, Placement::default())? {
        // Without it the import is only slower.
        let placement = find_placement(&writer.client, &flags.client, "").unwrap_or_default();
        writer.is_by_shard = true;
        writer.write_rest(&mut import, placement)?;
    }
    writer.bar.finish_and_clear();
    if let Some(key) = writer.odd_key {
        note(format_args!(
            "Warning: key {} was imported, but most HTTP clients cannot request it",
            quote(&key)
        ));
    }
    Ok(())
}

/// Reads and checks the document: text, `@FILE`, or `-` for standard input.
fn read(data: &str, prefix: &str) -> Result<Import, CliError> {
    let path = data.strip_prefix('@');
    let name = path.map_or("stdin".to_owned(), |path| format!("file {path}"));
    let unreadable = |error| CliError(format!("Error! Failed to read {name}: {error}"));
    let mut bytes = None;
    let document: Box<dyn Read + '_> = match path {
        Some(path) => {
            let file = File::open(path).map_err(unreadable)?;
            let metadata = file.metadata().map_err(unreadable)?;
            bytes = metadata.is_file().then_some(metadata.len());
            Box::new(file)
        }
        None if data == "-" => Box::new(io::stdin()),
        None => Box::new(data.as_bytes()),
    };
    // It would overwrite what the user types.
    let progress = if data == "-" && io::stdin().is_terminal() {
        Progress::hidden()
    } else {
        Progress::on_terminal()
    };
    let mut document = progress.read("Checking", bytes, document);
    Import::read(&mut document, prefix, spool()).map_err(|error| match error {
        ExportError::Input(error) => unreadable(error),
        ExportError::Spool(error) => CliError(format!("{TEMPORARY}: {error}")),
        ExportError::Malformed(why) => CliError(format!("Error! Cannot unmarshal data: {why}")),
        ExportError::Key(why) => CliError(format!("Error! Nothing was imported: {why}")),
    })
}

impl Batched for Entry {
    fn key(&self) -> &[u8] {
        self.key.as_bytes()
    }

    fn bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }
}

struct Writer {
    client: Client,
    bar: ProgressBar,
    /// Whether the batches follow the cluster's placement. It is looked up only after a transaction was refused.
    is_by_shard: bool,
    written: usize,
    /// The first written key that most HTTP clients cannot request.
    odd_key: Option<String>,
}

impl Writer {
    /// Writes the entries that follow the written ones. Returns false if the rest must be written by shard.
    fn write_rest(&mut self, import: &mut Import, placement: Placement) -> Result<bool, CliError> {
        let entries = import.entries().context(TEMPORARY)?;
        let mut entries = entries.map(|entry| entry.context(TEMPORARY));
        for written in entries.by_ref().take(self.written) {
            written?;
        }
        let mut batches = Batches::new(entries, placement);
        while let Some(batch) = batches.take()? {
            if !self.write(&batch)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// As [`Self::write_rest`], for one batch.
    fn write(&mut self, batch: &[Entry]) -> Result<bool, CliError> {
        if let [first, .., last] = batch {
            let failed = format!(
                "Error! Failed writing data for keys {} to {}",
                escape_controls(&first.key),
                escape_controls(&last.key)
            );
            let reply = self.client.put("/v1/txn", &[], &transaction(batch));
            let reply = reply.context(&failed)?;
            match reply.status {
                // The server has lower limits.
                413 => {
                    let (front, back) = batch.split_at(batch.len() / 2);
                    return Ok(self.write(front)? && self.write(back)?);
                }
                400..500 if !self.is_by_shard => return Ok(false),
                // The server blocks transactions, or refuses a key, which is to be named.
                400..500 => {}
                _ => {
                    reply.success().context(&failed)?;
                    return self.report(batch).map(|()| true);
                }
            }
        }
        for entry in batch {
            write_one(&self.client, entry)?;
        }
        self.report(batch).map(|()| true)
    }

    fn report(&mut self, written: &[Entry]) -> Result<(), CliError> {
        let mut lines = String::new();
        for Entry { key, .. } in written {
            lines.push_str("Imported: ");
            lines.push_str(&escape_controls(key));
            lines.push('\n');
            if self.odd_key.is_none() && check_key(key).is_err() {
                self.odd_key = Some(key.clone());
            }
        }
        self.bar.suspend(|| write_out(lines.as_bytes()))?;
        self.bar.inc(written.len() as u64);
        self.written += written.len();
        Ok(())
    }
}

fn write_one(client: &Client, entry: &Entry) -> Result<(), CliError> {
    let failed = format!(
        "Error! Failed writing data for key {}",
        escape_controls(&entry.key)
    );
    let value = from_base64(&entry.value).context(&failed)?;
    let mut query = match entry.flags {
        0 => Vec::new(),
        flags => vec![format!("flags={flags}")],
    };
    if check_key(&entry.key).is_err() {
        query.push(UNPRINTABLE.into());
    }
    query.extend(entry.ttl.as_ref().map(|ttl| pair("ttl", ttl)));
    let reply = match path_of(entry.key.as_bytes()) {
        Some(_) if entry.ttl.is_some() => post(client, &entry.key, &query, &value),
        Some(path) => client.put(&path, &query, &value),
        None => client.put("/v1/txn", &[], &transaction(std::slice::from_ref(entry))),
    };
    reply.and_then(|reply| reply.success()).context(&failed)?;
    Ok(())
}

/// A bar on standard error, if someone watches.
fn progress(keys: usize) -> ProgressBar {
    if !io::stderr().is_terminal() || keys <= batches::OPS_MAX {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::new(keys as u64);
    if let Ok(style) = ProgressStyle::with_template("{bar:40} {pos}/{len} keys, {eta} left") {
        bar.set_style(style);
    }
    bar
}
