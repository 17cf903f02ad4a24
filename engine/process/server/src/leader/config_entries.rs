//! The leader task that creates the config entries of `config_entries.bootstrap`.
//!
//! Missing entries are created as soon as a server that names them leads, and after a reload that changes
//! them. An entry that was modified since is left alone. Two overlapping leaders do no harm, since an
//! entry is written only if it does not exist.

use std::{cell::RefCell, rc::Rc, time::Duration};

use curia_datapath::routing::router::Router;
use curia_fsm::{
    config::{ConfigRequest, ConfigVerb},
    records::RecordOp,
    replication::Kind,
};
use curia_gateway::{ClusterRequests, ServerRequests, auth::ask};
use curia_query::{ConfigQuery, RecordQuery};
use curia_runtime::timer::sleep_aligned;
use curia_state::records::ConfigEntry;
use serde_json::Value;
use wire::{Failure, FailureKind, ReadMode};

/// Polling interval while this server does not lead or entries are missing.
const INITIAL_POLL: Duration = Duration::from_millis(100);

/// Polling interval afterwards.
const POLL: Duration = Duration::from_secs(1);

/// Runs for ever, and writes the missing entries of `wanted` when this server becomes the leader or `wanted` changes.
pub(crate) async fn keep(
    gateway: Router,
    wanted: Rc<RefCell<Vec<ConfigEntry>>>,
    leads: impl Fn() -> bool,
) {
    // The entries that are known to have existed during this leadership.
    let mut made = Vec::new();
    loop {
        let entries = wanted.borrow().clone();
        if !leads() {
            made.clear();
        } else if made != entries && write_missing(&gateway, &entries).await.is_ok() {
            made.clone_from(&entries);
        }
        sleep_aligned(if made == entries { POLL } else { INITIAL_POLL }).await;
    }
}

async fn write_missing(gateway: &Router, entries: &[ConfigEntry]) -> Result<(), Failure> {
    let state = gateway.access_state(Kind::ConfigEntry).await?;
    if state.is_replicated() {
        log::info!(target: "agent.server", "config_entries.bootstrap is skipped: config entries are replicated from the primary datacenter");
        return Ok(());
    }
    for entry in entries {
        let (kind, name) = (entry.kind.clone(), entry.name.clone());
        let question = RecordQuery::Config(ConfigQuery::Get { kind, name });
        let held: Value = ask(gateway, ReadMode::Default, &question).await?;
        if !held.is_null() {
            continue;
        }
        let op = RecordOp::ConfigEntry(ConfigRequest {
            // Writes only if the entry does not exist.
            op: ConfigVerb::UpsertCas,
            entry: entry.clone(),
        });
        let (kind, name) = (&entry.kind, &entry.name);
        match gateway.record(op.encode()).await {
            Ok(_) => log::info!(target: "agent.server", "created config entry: {kind}/{name}"),
            // A retry would be refused too.
            Err(failure) if is_final(failure.kind) => log::warn!(
                target: "agent.server",
                "config_entries.bootstrap: {kind}/{name} is refused: {}", failure.message
            ),
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

fn is_final(kind: FailureKind) -> bool {
    use FailureKind::{Invalid, Refused, SpansShards, TooLarge};
    matches!(kind, Invalid | Refused | SpansShards | TooLarge)
}
