//! Sends the writes that Consul lacks: those with a TTL, and those of counters and sequences.

use crate::{
    client::{Client, Reply, kv_path},
    error::CliError,
};

/// Sends one such write, once: a repeated `add` or `append` would count twice.
pub(super) fn post(
    client: &Client,
    key: &str,
    query: &[String],
    value: &[u8],
) -> Result<Reply, CliError> {
    let reply = client.post(&kv_path(key), query, value)?;
    match reply.status {
        405 => Err(CliError(
            "the agent or its server lacks TTLs, counters and sequences: upgrade both to curia 0.10".into(),
        )),
        404 | 409 => Err(CliError(
            String::from_utf8_lossy(&reply.body).trim_end().to_owned(),
        )),
        _ => Ok(reply),
    }
}
