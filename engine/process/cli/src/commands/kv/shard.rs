//! `curia kv shard`: shows the shard of a key.

use std::{ffi::OsString, sync::Arc};

use clap::Args;
use wire::Placement;

use super::inspect::quoted;
use crate::{
    client::{Client, flags::ClientFlags, load},
    error::{CliError, Context},
    format::output::{columns, note, say},
};

/// Shows the shard of a key, and the part of the key that decides it.
///
///   curia kv shard objects/bucket-1/photo.jpg
///
/// That part is the key's partition: its first path segment, or its first N below a prefix of the
/// servers' -shard-depth. A transaction can rely only on keys of one partition. The key need not
/// exist, and no token is needed.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct KvShard {
    /// The key
    key: OsString,
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &KvShard) -> Result<(), CliError> {
    let key = flags.key.as_encoded_bytes();
    let key = key.strip_prefix(b"/").unwrap_or(key);
    let placement = ask(&flags.client)?;
    if key.ends_with(b"/") && placement.spans_shards(key) {
        note("Warning: this is the shard of that one key; the keys below it span shards");
    }
    let rows = [
        ("Shard", placement.shard_of(key).0.to_string()),
        ("Partition", quoted(placement.partition_of(key))),
        ("Cluster", placement.to_string()),
    ];
    let rows = rows.map(|(name, value)| vec![name.to_owned(), value]);
    say(columns(&rows).trim_end())
}

fn ask(flags: &ClientFlags) -> Result<Placement, CliError> {
    let client = Client::new(flags)?;
    let agent = Arc::new(client.load_agent(&flags.tls)?);
    load::placement(&agent, flags).context("Error! Cannot ask for the cluster's shards")
}
