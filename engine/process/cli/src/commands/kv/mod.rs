//! `curia kv`: the key/value commands, whose output and errors match Consul's exactly.

mod add;
mod append;
mod batches;
mod delete;
mod expire;
mod export;
mod get;
mod history;
mod import;
mod inspect;
mod post;
mod put;
mod range;
mod restore;
mod shard;
mod slips;
mod take;
mod temporary;
mod usage;
mod watch;

use std::{fs, io, io::Read};

use clap::Subcommand;
use curia_export::from_base64;

use crate::{error::CliError, format::output::say};

#[derive(Debug, Subcommand)]
pub(crate) enum KvCommand {
    Get(get::KvGet),
    Put(put::KvPut),
    Delete(delete::KvDelete),
    Expire(expire::KvExpire),
    Add(add::KvAdd),
    Append(append::KvAppend),
    Take(take::KvTake),
    Watch(watch::KvWatch),
    History(history::KvHistory),
    Usage(usage::KvUsage),
    Shard(shard::KvShard),
    Export(export::KvExport),
    Import(import::KvImport),
    Restore(restore::KvRestore),
}

pub(crate) fn run(command: &KvCommand) -> Result<(), CliError> {
    match command {
        KvCommand::Get(flags) => get::run(flags),
        KvCommand::Put(flags) => put::run(flags),
        KvCommand::Delete(flags) => delete::run(flags),
        KvCommand::Expire(flags) => expire::run(flags),
        KvCommand::Add(flags) => add::run(flags),
        KvCommand::Append(flags) => append::run(flags),
        KvCommand::Take(flags) => take::run(flags),
        KvCommand::Watch(flags) => watch::run(flags),
        KvCommand::History(flags) => history::run(flags),
        KvCommand::Usage(flags) => usage::run(flags),
        KvCommand::Shard(flags) => shard::run(flags),
        KvCommand::Export(flags) => export::run(flags),
        KvCommand::Import(flags) => import::run(flags),
        KvCommand::Restore(flags) => restore::run(flags),
    }
}

fn fail<T>(text: impl Into<String>) -> Result<T, CliError> {
    Err(CliError(format!("Error! {}", text.into())))
}

/// Keys cannot start with a slash, but people write one.
fn key_of(args: &[String]) -> String {
    let key = args.first().map(String::as_str).unwrap_or_default();
    key.strip_prefix('/').unwrap_or(key).to_string()
}

fn report_outcome(done: bool, did: &str, did_not: String) -> Result<(), CliError> {
    if !done {
        return fail(did_not);
    }
    say(format!("Success! {did}"))
}

/// A number as Go's flags read it: `0x10` and `020` are 16.
fn number(flag: &str, text: &str) -> Result<u64, CliError> {
    let lower = text.to_ascii_lowercase();
    let (digits, radix) = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8)]
        .iter()
        .find_map(|(prefix, radix)| Some((lower.strip_prefix(prefix)?, *radix)))
        .filter(|(digits, _)| !digits.is_empty())
        .unwrap_or((lower.as_str(), 10));
    u64::from_str_radix(digits, radix).or_else(|_| {
        fail(format!(
            "{flag}={text}: must be a whole number, 0 or greater"
        ))
    })
}

/// The data of a put: text, `@FILE`, or `-` for standard input.
fn read_data(data: &str) -> Result<Vec<u8>, CliError> {
    if let Some(path) = data.strip_prefix('@') {
        return fs::read(path)
            .or_else(|error| fail(format!("Failed to read file {path}: {error}")));
    }
    if data != "-" {
        return Ok(data.as_bytes().to_vec());
    }
    let mut read = Vec::new();
    match io::stdin().lock().read_to_end(&mut read) {
        Ok(_) => Ok(read),
        Err(error) => fail(format!("Failed to read stdin: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Numbers follow Go's flag syntax, as in Consul 1.8.7: `0x10` is 16 and `010` is 8.
    #[test]
    fn numbers_are_read_as_gos_flags_are() {
        for (text, meant) in [
            ("0", 0),
            ("42", 42),
            ("0x1F", 31),
            ("0b101", 5),
            ("0o17", 15),
            ("010", 8),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(number("-flags", text).unwrap(), meant, "{text}");
        }
        for text in ["", "-1", "x", "0x", "09", "18446744073709551616"] {
            assert!(number("-flags", text).is_err(), "{text}");
        }
    }
}
