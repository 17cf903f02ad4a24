//! `curia kv import`: writes the keys that `curia kv export` or `consul kv export` printed.
//!
//! Consul sends one write per key. This command sends up to [`BATCH_OPS_MAX`] keys in one transaction,
//! which is one log entry, so a million keys take minutes instead of hours. A failed import reports the
//! key that it reached, and can be rerun because it writes the same values. Keys of several shards are written shard by shard.

use std::{collections::HashMap, io::IsTerminal, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Args;
use curia_runtime::monitor::line::escape_controls;
use curia_syntax::{
    go_compat::quote,
    hints::json_error,
    suggest::{is_near_miss, nearest},
};
use indicatif::{ProgressBar, ProgressStyle};
use serde::{Serialize, de::Error};
use serde_json::{Map, Value, value::RawValue};
use wire::limits::KEY_TTL_MS_MAX;

use super::{
    export::Entry,
    fail, from_base64,
    post::{post, ttl_of_copy},
    read_data,
    restore::{
        current::{UNPRINTABLE, path_of},
        placement::find_placement,
    },
};
use crate::{
    client::{Client, Reply, check_key, flags::ClientFlags, pair},
    error::{CliError, Context},
    format::{
        durations,
        encoding::decode,
        go_json::whole,
        output::{note, say},
    },
};

/// Keys in one transaction: what the oldest servers in use take.
const BATCH_OPS_MAX: usize = 64;
/// Value bytes, in Base64, in one transaction: with their keys and names half of the 512 KiB that a
/// server takes by default.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// The fields of an export and of the API's listing, in lower case.
const KNOWN_FIELDS: [&str; 10] = [
    "key",
    "ttl",
    "flags",
    "value",
    "namespace",
    "partition",
    "session",
    "lockindex",
    "createindex",
    "modifyindex",
];

/// How much of an entry is shown that cannot be read, characters.
const SHOWN_CHARS: usize = 60;

/// Imports keys from the JSON that `curia kv export` prints.
///
///   curia kv import @app.json
///   curia kv export app/ | curia kv import -http-addr=other:8500 -
///   curia kv import -prefix=copy @app.json
///   curia kv import '[{"key": "app/colour", "flags": 0, "value": "Ymx1ZQ=="}]'
///
/// Existing keys with the same names are overwritten; other keys are unchanged. The response of GET
/// /v1/kv/PREFIX?recurse is also valid input. A failed import reports the key that it reached and
/// can safely be run again.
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
        [data] => read_data(data)?,
        args => {
            return fail(format!(
                "Too many arguments (expected 1, got {}); flags come before DATA",
                args.len()
            ));
        }
    };
    let mut entries = entries(&data, &flags.prefix)?;
    let client = Client::new(&flags.client)?;
    let bar = progress(entries.len());
    let mut written = 0;
    for batch in batches(&entries) {
        if !write_together(&client, batch)? {
            break;
        }
        report(batch, &bar)?;
        written += batch.len();
    }
    if written < entries.len() {
        write_by_shard(&client, &flags.client, &mut entries[written..], &bar)?;
    }
    bar.finish_and_clear();
    if let Some(entry) = entries.iter().find(|entry| check_key(&entry.key).is_err()) {
        note(format_args!(
            "Warning: key {} was imported, but most HTTP clients cannot request it",
            quote(&entry.key)
        ));
    }
    Ok(())
}

/// Reads a document and checks all of it, before any of it is written.
fn entries(document: &[u8], prefix: &str) -> Result<Vec<Entry>, CliError> {
    let wrong = |why: String| CliError(format!("Error! Cannot unmarshal data: {why}"));
    let document = decode(document).map_err(wrong)?;
    // Go writes a list without items as `null`.
    let entries: Option<Vec<&RawValue>> =
        serde_json::from_str(&document).map_err(|error| wrong(json_error(&document, &error)))?;
    let entries = entries.unwrap_or_default();
    let prefix = prefix.strip_prefix('/').unwrap_or(prefix);
    check_key(prefix.trim_end_matches('/')).context("Error! -prefix")?;
    let read = |(at, text): (usize, &&RawValue)| {
        entry(text.get())
            .map_err(|why| wrong(format!("entry {} of {}: {why}", at + 1, entries.len())))
    };
    let mut entries = (entries.iter().enumerate().map(read)).collect::<Result<Vec<_>, _>>()?;
    refuse_merged_keys(&entries, prefix)?;
    if !prefix.is_empty() {
        for entry in &mut entries {
            let key = entry.key.trim_start_matches('/');
            entry.key = format!("{}/{key}", prefix.trim_end_matches('/'));
        }
    }
    Ok(entries)
}

/// Refuses entries that were different keys, and would now overwrite each other.
fn refuse_merged_keys(entries: &[Entry], prefix: &str) -> Result<(), CliError> {
    let mut seen = HashMap::new();
    for Entry { key, .. } in entries {
        let name = if prefix.is_empty() {
            key.as_str()
        } else {
            key.trim_start_matches('/')
        };
        let why = match seen.insert(name, key) {
            Some(other) if other != key => {
                format!("-prefix gives it the name of key {}; rename one", quote(other))
            }
            Some(_) if key.contains(char::REPLACEMENT_CHARACTER) => {
                "it occurs twice, because the export has replaced bytes that are not UTF-8; rename one".to_owned()
            }
            _ => continue,
        };
        return fail(format!("Nothing was imported: key {}: {why}", quote(key)));
    }
    Ok(())
}

/// Reads field names in any case and `null` as absent, as Go does, and `3.0` as 3.
fn fields(text: &str) -> serde_json::Result<Entry> {
    let given: Map<String, Value> = serde_json::from_str(text)?;
    refuse_misspelt_fields(&given).map_err(serde_json::Error::custom)?;
    let fields = given.into_iter().filter_map(|(name, value)| {
        let value = match value {
            Value::Null => return None,
            Value::Number(number) => Value::Number(whole(number)),
            value => value,
        };
        Some((name.to_ascii_lowercase(), value))
    });
    serde_json::from_value(Value::Object(fields.collect()))
}

/// Refuses an unknown field that probably stands for a missing one, whose default would erase what is stored. Other
/// unknown fields, such as comments, are ignored as in Consul.
fn refuse_misspelt_fields(given: &Map<String, Value>) -> Result<(), String> {
    let lacks = |field: &&str| !given.keys().any(|name| name.eq_ignore_ascii_case(field));
    let mut unknown_field = None;
    for (name, content) in given {
        let lower = name.to_ascii_lowercase();
        if content.is_null() || KNOWN_FIELDS.contains(&lower.as_str()) {
            continue;
        }
        let candidates: &[&str] = match content {
            Value::Number(_) => &["flags", "value"],
            Value::String(_) => &["key", "value", "namespace", "partition"],
            _ => &["value"],
        };
        // Too many words are near so short a name as "ttl".
        let is_ttl = is_near_miss(name, "ttl") || lower.starts_with("ttl");
        let meant = nearest(&lower, candidates.iter().copied().filter(lacks));
        if let Some(meant) = meant.or(is_ttl.then_some("ttl").filter(lacks)) {
            return Err(format!("unknown field {name:?} (did you mean {meant:?}?)"));
        }
        unknown_field = Some(name);
    }
    match unknown_field {
        Some(name) if lacks(&"value") => Err(format!(
            "unknown field {name:?}, and no \"value\" (to empty the key, add \"value\": \"\")"
        )),
        _ => Ok(()),
    }
}

fn entry(text: &str) -> Result<Entry, String> {
    let mut entry = fields(text).map_err(|error| {
        // Its place is in the entry, which nobody can look up by it.
        let why = error.to_string();
        let why = why.split(" at line ").next().unwrap_or_default();
        let line = text.lines().flat_map(|line| line.trim().chars());
        let begin: String = line.take(SHOWN_CHARS).collect();
        format!("{why}, in {begin}")
    })?;
    if entry.key.is_empty() {
        return Err("it has no key".into());
    }
    if !matches!(&*entry.namespace, "" | "default") || !matches!(&*entry.partition, "" | "default")
    {
        let key = entry.key;
        return Err(format!(
            "key {key} belongs to another namespace or partition; only the default ones are supported"
        ));
    }
    let value = from_base64(&entry.value)
        .map_err(|error| format!("base64 decoding value for key {}: {error}", entry.key))?;
    entry.value = STANDARD.encode(value);
    if let Some(ttl) = &mut entry.ttl {
        let is_valid =
            |left: &Duration| !left.is_zero() && left.as_millis() <= KEY_TTL_MS_MAX.into();
        let left = durations::parse(ttl).filter(is_valid).ok_or_else(|| {
            format!(
                "the ttl {ttl:?} of key {} is not a duration such as 30s, up to 365d",
                entry.key
            )
        })?;
        *ttl = ttl_of_copy(left);
    }
    Ok(entry)
}

/// Runs of entries that fit into a transaction. One that is too large for that stands alone.
fn batches(entries: &[Entry]) -> Vec<&[Entry]> {
    let mut batches = Vec::new();
    let (mut start, mut bytes) = (0, 0);
    for (at, entry) in entries.iter().enumerate() {
        let size = entry.value.len() + entry.key.len();
        if at > start && (at - start == BATCH_OPS_MAX || bytes + size > BATCH_BYTES_MAX) {
            batches.push(&entries[start..at]);
            (start, bytes) = (at, 0);
        }
        bytes += size;
    }
    if start < entries.len() {
        batches.push(&entries[start..]);
    }
    batches
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Set<'a> {
    verb: &'static str,
    key: &'a str,
    flags: u64,
    value: &'a str,
    #[serde(rename = "TTL", skip_serializing_if = "Option::is_none")]
    ttl: Option<&'a str>,
}

#[derive(Serialize)]
struct Op<'a> {
    #[serde(rename = "KV")]
    kv: Set<'a>,
}

/// Writes the entries from a refused batch on. Its usual cause is that a transaction must stay within one shard.
fn write_by_shard(
    client: &Client,
    flags: &ClientFlags,
    entries: &mut [Entry],
    bar: &ProgressBar,
) -> Result<(), CliError> {
    // Without it the import is only slower.
    let placement = find_placement(client, flags, "").unwrap_or_default();
    let shard = |entry: &Entry| placement.shard_of(entry.key.as_bytes()).0;
    // The sort is stable, so the last entry of a key still wins.
    entries.sort_by_cached_key(shard);
    let shards = entries.chunk_by(|one, next| shard(one) == shard(next));
    for batch in shards.flat_map(batches) {
        // Too much for a server with tighter limits; or one of them is refused, and is to be named.
        if !write_together(client, batch)? {
            batch
                .iter()
                .try_for_each(|entry| write_one(client, entry))?;
        }
        report(batch, bar)?;
    }
    Ok(())
}

fn report(written: &[Entry], bar: &ProgressBar) -> Result<(), CliError> {
    let lines: Vec<String> = written
        .iter()
        .map(|entry| format!("Imported: {}", escape_controls(&entry.key)))
        .collect();
    bar.suspend(|| say(lines.join("\n")))?;
    bar.inc(written.len() as u64);
    Ok(())
}

/// Writes a batch with one request. Returns false if the server has refused the transaction.
fn write_together(client: &Client, batch: &[Entry]) -> Result<bool, CliError> {
    let [first, .., last] = batch else {
        batch
            .iter()
            .try_for_each(|entry| write_one(client, entry))?;
        return Ok(true);
    };
    let failed = format!(
        "Error! Failed writing data for keys {} to {}",
        escape_controls(&first.key),
        escape_controls(&last.key)
    );
    let reply = transact(client, batch).context(&failed)?;
    match reply.status {
        400..500 => Ok(false),
        _ => reply.success().map(|_| true).context(&failed),
    }
}

fn transact(client: &Client, batch: &[Entry]) -> Result<Reply, CliError> {
    let ops: Vec<Op<'_>> = batch
        .iter()
        .map(|entry| Op {
            kv: Set {
                verb: if entry.ttl.is_some() {
                    "set-ttl"
                } else {
                    "set"
                },
                key: &entry.key,
                flags: entry.flags,
                value: &entry.value,
                ttl: entry.ttl.as_deref(),
            },
        })
        .collect();
    let body = serde_json::to_vec(&ops).context("cannot encode them")?;
    client.put("/v1/txn", &[], &body)
}

fn write_one(client: &Client, entry: &Entry) -> Result<(), CliError> {
    let failed = format!(
        "Error! Failed writing data for key {}",
        escape_controls(&entry.key)
    );
    let value = STANDARD.decode(&entry.value).context(&failed)?;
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
        None => transact(client, std::slice::from_ref(entry)),
    };
    reply.and_then(|reply| reply.success()).context(&failed)?;
    Ok(())
}

/// A bar on standard error, if someone watches.
fn progress(keys: usize) -> ProgressBar {
    if !std::io::stderr().is_terminal() || keys <= BATCH_OPS_MAX {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::new(keys as u64);
    if let Ok(style) = ProgressStyle::with_template("{bar:40} {pos}/{len} keys, {eta} left") {
        bar.set_style(style);
    }
    bar
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{super::export::document, *};

    fn entry(key: String, flags: u64, value: &[u8]) -> Entry {
        Entry {
            key,
            flags,
            value: STANDARD.encode(value),
            ..Entry::default()
        }
    }

    fn any_entries() -> impl Strategy<Value = Vec<Entry>> {
        let value = prop::collection::vec(any::<u8>(), 0..64);
        let entry = (
            "[/.]{0,3}[\\x00-~\u{e9}]{1,9}[/.]{0,3}",
            any::<u64>(),
            value,
        )
            .prop_map(|(key, flags, value)| entry(key, flags, &value));
        prop::collection::vec(entry, 0..300)
    }

    proptest! {
        #[test]
        fn what_was_exported_is_imported(exported in any_entries()) {
            let text = document(&exported).unwrap();
            prop_assert_eq!(entries(&text, "").unwrap(), exported);
        }

        #[test]
        fn batches_keep_order_and_limits(
            sizes in prop::collection::vec(prop_oneof![0..64usize, 0..BATCH_BYTES_MAX * 2], 0..200),
        ) {
            let entries: Vec<Entry> = sizes
                .iter()
                .map(|size| Entry { key: "k".into(), value: "A".repeat(*size), ..Entry::default() })
                .collect();
            let batches = batches(&entries);
            prop_assert_eq!(batches.concat(), entries.clone());
            for batch in batches {
                let bytes: usize = batch.iter().map(|entry| entry.key.len() + entry.value.len()).sum();
                prop_assert!(!batch.is_empty() && batch.len() <= BATCH_OPS_MAX);
                prop_assert!(bytes <= BATCH_BYTES_MAX || batch.len() == 1);
            }
        }
    }

    #[test]
    fn prefixes_are_joined_with_one_slash() {
        let text = br#"[{"key":"dir/","flags":0,"value":""}]"#;
        for (prefix, key) in [("", "dir/"), ("a", "a/dir/"), ("/a/", "a/dir/")] {
            assert_eq!(entries(text, prefix).unwrap()[0].key, key);
        }
    }

    #[test]
    fn mistakes_are_found_before_anything_is_written() {
        for (text, error) in [
            ("[", "EOF while parsing"),
            (
                r#"[{"key":"b"}, {"key":"a","value":"!"}]"#,
                "entry 2 of 2: base64 decoding value for key a",
            ),
            (r#"[{"key":"","value":""}]"#, "entry 1 of 1: it has no key"),
            (
                r#"[{"key":"a","flags":"1"}]"#,
                "entry 1 of 1: invalid type: string \"1\", expected u64, in {\"key\":\"a\",\"flags\":\"1\"}",
            ),
        ] {
            let CliError(reported) = entries(text.as_bytes(), "").unwrap_err();
            let why = reported.strip_prefix("Error! Cannot unmarshal data: ");
            assert!(why.is_some_and(|why| why.starts_with(error)), "{reported}");
        }
    }

    #[test]
    fn a_misspelt_field_is_refused_and_a_further_one_is_not() {
        let read = |fields: &str| entries(format!(r#"[{{"key":"a",{fields}}}]"#).as_bytes(), "");
        for (fields, error) in [
            (r#""vaule":"eA==""#, r#""vaule" (did you mean "value"?)"#),
            (r#""Data":"eA==""#, r#""Data", and no "value""#),
            (r#""value":"","tll":"1h""#, r#"(did you mean "ttl"?)"#),
            (r#""value":"","ttl_seconds":60"#, r#"(did you mean "ttl"?)"#),
            (r#""value":"","flag":7"#, r#"(did you mean "flags"?)"#),
        ] {
            let CliError(reported) = read(fields).unwrap_err();
            assert!(reported.contains(error), "{reported}");
        }
        for fields in [
            r#""value":"eA==","comment":"x","tags":["y"],"url":"z""#,
            r#""Value":null,"comment":"x""#,
            r#""Session":"s","ModifyIndex":3"#,
        ] {
            assert_eq!(read(fields).unwrap().len(), 1, "{fields}");
        }
    }

    #[test]
    fn documents_of_generators_are_read() {
        let text = br#"[{"KEY":"a","flags":null,"value":"e\r\nA==\n","namespace":null},
                        {"key":"b","flags":3.0}]"#;
        assert_eq!(
            entries(text, "").unwrap(),
            [entry("a".into(), 0, b"x"), entry("b".into(), 3, b"")]
        );
        assert!(entries(b"null", "").unwrap().is_empty());
    }

    #[test]
    fn a_wrong_prefix_and_merged_keys_are_refused() {
        for (one, other, prefix, why) in [
            ("a", "b", "b/..", "Invalid key"),
            ("a", "/a", "b", "the name of key \"a\""),
            ("\u{fffd}", "\u{fffd}", "", "occurs twice"),
        ] {
            let text = format!(r#"[{{"key":"{one}"}}, {{"key":"{other}"}}]"#);
            let CliError(reported) = entries(text.as_bytes(), prefix).unwrap_err();
            assert!(reported.contains(why), "{reported}");
        }
        assert_eq!(entries(br#"[{"key":"/a"}]"#, "b").unwrap()[0].key, "b/a");
    }

    #[test]
    fn listings_of_the_api_are_documents_too() {
        let text =
            r#"[{"LockIndex":0,"Key":"a","Flags":7,"Value":null,"CreateIndex":1,"ModifyIndex":1}]"#;
        assert_eq!(
            entries(text.as_bytes(), "").unwrap(),
            [entry("a".into(), 7, b"")]
        );
    }
}
