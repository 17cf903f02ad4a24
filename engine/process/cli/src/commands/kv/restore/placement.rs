//! Finds out which keys share a shard, and so can be written in one transaction.

use std::sync::Arc;

use serde_json::{Value, json};
use wire::{Placement, limits::SHARDS_MAX};

use super::with_retries;
use crate::{
    client::{Client, flags::ClientFlags, load},
    error::CliError,
};

/// Keys of a transaction that tests a number of shards.
const PROBE_KEYS: usize = 16;

/// The placement of the keys below `prefix`. A wrong result costs only speed.
pub(crate) fn find_placement(
    client: &Client,
    flags: &ClientFlags,
    prefix: &str,
) -> Result<Placement, CliError> {
    let agent = client.load_agent(&flags.tls).ok().map(Arc::new);
    match agent.and_then(|agent| load::placement(&agent, flags).ok()) {
        Some(told) => Ok(told),
        None if Placement::new(2).spans_shards(prefix.as_bytes()) => {
            guess_shards(client).map(Placement::new)
        }
        None => Ok(Placement::default()),
    }
}

/// For another datacenter, or behind a proxy that passes no native protocol: the least number of shards for which the
/// cluster accepts a read of keys that would share one.
fn guess_shards(client: &Client) -> Result<u16, CliError> {
    for shards in 1..=SHARDS_MAX as u16 {
        let ops = probe(shards).map(|key| json!({"KV": {"Verb": "get-or-empty", "Key": key}}));
        let body = Value::from_iter(ops).to_string();
        if with_retries(|| client.put("/v1/txn", &[], body.as_bytes()))?.status != 400 {
            return Ok(shards);
        }
    }
    Ok(1)
}

fn probe(shards: u16) -> impl Iterator<Item = String> {
    let keys = (0..u32::MAX).map(|number| format!("curia-shard-probe-{number}"));
    keys.filter(move |key| Placement::new(shards).shard_of(key.as_bytes()).0 == 0)
        .take(PROBE_KEYS)
}
