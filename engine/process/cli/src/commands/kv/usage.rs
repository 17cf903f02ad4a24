//! `curia kv usage`: shows which folders take the most memory.

use std::{ffi::OsString, time::Duration};

use clap::Args;
use curia_membership::{status::bytes_text, survey::Resources};
use serde::Deserialize;

use super::inspect::{self, Prefix, UNEXPECTED};
use crate::{
    client::{Client, flags::ClientFlags, pair},
    error::{CliError, Context},
    format::output::{Format, columns, indented, note, say},
};

/// For the sizes of the servers' states. That request waits up to 2 s for silent servers.
const STATE_TIMEOUT: Duration = Duration::from_secs(4);
const OTHER_STATE: &str =
    "the catalog (nodes, service instances, checks), sessions, ACLs, other records and tombstones";

/// Shows the keys and memory of the largest folders below a prefix, like du.
///
///   curia kv usage
///   curia kv usage -limit=10 app/
///
/// A folder ends at the first "/" after PREFIX. The memory is that on each server, and includes
/// names and overhead. Only keys that the token may read are counted. Without PREFIX, a note on
/// standard error says how much of the state is not keys; that figure needs operator:read.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct KvUsage {
    /// Most folders to list, up to 1000; 0 prints only the total
    #[arg(long, value_name = "NUMBER", default_value = "1000")]
    limit: String,
    #[command(flatten)]
    format: Format,
    /// The prefix [default: all keys]
    #[arg(value_name = "PREFIX")]
    args: Vec<OsString>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Usage {
    keys: u64,
    bytes: u64,
    #[serde(default)]
    folders: Vec<Part>,
    other_folders: Option<Part>,
    direct: Option<Part>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Part {
    keys: u64,
    bytes: u64,
    folders: Option<u64>,
    #[serde(flatten)]
    prefix: Option<Prefix>,
}

pub(super) fn run(flags: &KvUsage) -> Result<(), CliError> {
    let prefix = inspect::escaped_argument(&flags.args, "PREFIX")?;
    let is_json = flags.format.json()?;
    let query = [format!("prefix={prefix}"), pair("limit", &flags.limit)];
    let client = Client::new(&flags.client)?;
    let reply = inspect::get(&client, "usage", &query)?;
    let usage: Usage = serde_json::from_slice(&reply.body).context(UNEXPECTED)?;
    if reply.may_be_filtered {
        note("Warning: ACLs may hide keys from this token, and those are not counted");
    }
    if is_json {
        say(indented(&String::from_utf8_lossy(&reply.body), "    "))?;
    } else {
        say(table(&usage).trim_end())?;
    }
    if prefix.is_empty() {
        // The difference would include the hidden keys.
        let state = if reply.may_be_filtered {
            None
        } else {
            state_bytes(client)
        };
        note(rest_of_state(state, usage.bytes));
    }
    Ok(())
}

/// The largest state that a server reports.
fn state_bytes(client: Client) -> Option<u64> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Listing {
        servers: Vec<Resources>,
    }
    let reply = client
        .with_timeout(STATE_TIMEOUT)
        .get("/v1/operator/servers", &[]);
    let listing: Listing = reply.ok()?.json().ok()?;
    listing.servers.iter().map(|it| it.state_bytes).max()
}

fn rest_of_state(state_bytes: Option<u64>, key_bytes: u64) -> String {
    // A server's figure can be older than the count of the keys.
    match state_bytes.filter(|it| *it > key_bytes) {
        Some(state) => format!(
            "The whole state takes {}. About {} of it is not keys, but {OTHER_STATE}.",
            bytes_text(state),
            bytes_text(state - key_bytes)
        ),
        None => format!(
            "Only keys are counted. The state also holds {OTHER_STATE}; `curia status` shows its size."
        ),
    }
}

fn table(usage: &Usage) -> String {
    let mut rows = vec![["Memory", "Keys", "Folder"].map(String::from).to_vec()];
    let parts = usage
        .folders
        .iter()
        .chain(&usage.other_folders)
        .chain(&usage.direct);
    for part in parts.filter(|part| part.keys > 0) {
        let name = match (&part.prefix, part.folders) {
            (Some(prefix), _) => prefix.shown(),
            (None, Some(1)) => "(1 other folder)".to_owned(),
            (None, Some(count)) => format!("({count} other folders)"),
            (None, None) => "(keys in no folder)".to_owned(),
        };
        rows.push(vec![bytes_text(part.bytes), part.keys.to_string(), name]);
    }
    rows.push(vec![
        bytes_text(usage.bytes),
        usage.keys.to_string(),
        "(total)".to_owned(),
    ]);
    columns(&rows)
}
