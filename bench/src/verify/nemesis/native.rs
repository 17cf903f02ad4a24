//! Sends a client's call over the native protocol and classifies the response.
//!
//! Calls go through the public client library, so its guarantees are checked as well: a write is never
//! sent twice, and a call that it reports as refused or timed out did not take effect.

use std::{net::SocketAddr, time::Duration};

use curia_native::{ClientError, ClientOptions, ClientTls, PutOptions, Written, blocking::Client};
use wire::{Index, KvRow, ReadMode};

use super::{
    http::{APPLICATION_TOKEN, Mode},
    link::CallOutcome,
};
use crate::verify::checker::{Answer, Call, Row, Step};

const CONNECT_MAX: Duration = Duration::from_millis(600);
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// A native client that is connected when it is needed.
#[derive(Debug)]
pub struct Native {
    seeds: Vec<SocketAddr>,
    tls: Option<ClientTls>,
    client: Option<Client>,
}

impl Native {
    /// Not connected yet.
    pub fn new(seeds: &[SocketAddr], tls: Option<ClientTls>) -> Self {
        Self {
            seeds: seeds.to_vec(),
            tls,
            client: None,
        }
    }

    /// Makes a call. Transactions and sessions are for HTTP.
    pub fn call(&mut self, call: &Call, mode: Mode) -> CallOutcome {
        if self.client.is_none() {
            let options = ClientOptions {
                token: APPLICATION_TOKEN.into(),
                seeds: self.seeds.clone(),
                name: "nemesis".into(),
                connect_timeout: CONNECT_MAX,
                request_timeout: ANSWER_MAX,
                ..ClientOptions::default()
            };
            self.client = match &self.tls {
                Some(tls) => Client::connect_tls(options, tls.clone()).ok(),
                None => Client::connect(options).ok(),
            };
        }
        let Some(client) = &mut self.client else {
            return CallOutcome::Refused;
        };
        let mode = match (call, mode) {
            (Call::GetStale { .. }, _) => ReadMode::Stale,
            (_, Mode::Default) => ReadMode::Default,
            (_, Mode::Consistent) => ReadMode::Consistent,
        };
        let outcome = match call {
            Call::Get { key } | Call::GetStale { key } => {
                let read = client.get(key.as_bytes(), mode);
                read.map(|read| {
                    let index = read.index.0;
                    CallOutcome::Answer(Answer::Row(read.value.as_ref().map(row), index))
                })
            }
            Call::Step(Step::Set { key, value }) => client
                .put(key.as_bytes(), value.as_bytes(), PutOptions::default())
                .map(written),
            Call::Step(Step::Cas { key, value, index }) => client
                .cas(key.as_bytes(), value.as_bytes(), Index(*index))
                .map(written),
            Call::Step(Step::Delete { key }) => client.delete(key.as_bytes()).map(written),
            Call::Step(Step::DeleteCas { key, index }) => client
                .delete_cas(key.as_bytes(), Index(*index))
                .map(written),
            Call::Step(Step::DeleteTree { prefix }) => {
                client.delete_tree(prefix.as_bytes()).map(written)
            }
            other => return CallOutcome::Odd(format!("not for the native client: {other:?}")),
        };
        outcome.unwrap_or_else(|error| classify(call, &error))
    }
}

fn written(written: Written) -> CallOutcome {
    CallOutcome::Answer(Answer::Done {
        ok: written.ok,
        index: written.index.0,
    })
}

fn row(row: &KvRow) -> Row {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Row {
        value: text(&row.value),
        create_index: row.create_index.0,
        modify_index: row.modify_index.0,
        lock_index: row.lock_index,
        session: text(&row.session),
    }
}

fn classify(call: &Call, error: &ClientError) -> CallOutcome {
    match error {
        ClientError::OutcomeUnknown(_) => CallOutcome::Unknown,
        ClientError::Timeout { .. } | ClientError::NoServer { .. } => CallOutcome::Refused,
        ClientError::Refused(failure) if is_promise(failure.kind) => CallOutcome::Refused,
        // A damaged server that asks its peers for what it lacks.
        ClientError::Refused(failure) if failure.message.contains("repaired") => {
            CallOutcome::Refused
        }
        _ => CallOutcome::Odd(format!("{call:?}: {error:?}")),
    }
}

/// Errors that a server may return under faults, each of which guarantees that nothing happened.
fn is_promise(kind: wire::FailureKind) -> bool {
    use wire::FailureKind::{Busy, DiskFull, NoLeader, NotLeader, NotMember, ShuttingDown};
    matches!(
        kind,
        NoLeader | NotLeader | Busy | DiskFull | NotMember | ShuttingDown
    )
}
