//! The coordinator of a move from Consul: the list of standbys, and the attempts to switch.
//!
//! ```text
//!   Open ──► every standby reports that it holds ──► the archive is staged ──► Switch
//!     └────────────────────────────────────────────────────────────────────► Abort
//! ```
//!
//! The decision to switch and the restore are one command. So an attempt that is aborted leaves the live state as it
//! was, and no server shows the decision without the data.
//!
//! Invariants: an attempt has one decision; none opens after a switch; and a switch needs the confirmation of every
//! listed standby, none of which has been added or withdrawn since the attempt opened.

use bytes::Bytes;
use curia_state::{Tables, Txn, records::SystemMetadata, schema::SystemMetadatas};
use serde::{Deserialize, Serialize};
use wire::Index;

use crate::{
    Feature, Outcome, Refusal,
    command::{self, Described, Properties, Sender, growth::Growth, need::Need},
    restore::piecewise::{self, Staged, StagedStep},
    system::{MigrationAttempt, MigrationStandby, SystemRow},
};

/// Most standbys of a cluster.
pub const STANDBYS_MAX: usize = 10_000;
/// Most text in the report of a standby, bytes.
pub const REPORT_BYTES_MAX: usize = 1024;

/// The state of an attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// It is not decided yet.
    Open,
    /// The fleet stays on Consul.
    #[default]
    Aborted,
    /// The fleet is on curia.
    Switched,
}

/// An attempt to switch. The default one, with the number 0, precedes the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Attempt {
    /// Counts from 1. A greater number shows that this attempt was aborted.
    pub number: u64,
    /// Its state.
    pub phase: Phase,
    /// Whether standbys only report, and hold nothing. A rehearsal cannot switch.
    pub is_rehearsal: bool,
    /// How long it may stay open before the leader aborts it.
    pub timeout_ms: u64,
}

/// What a standby says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Report {
    /// Its node's name.
    pub node: String,
    /// The node ID that its agent will have.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The address that its agent will advertise.
    pub address: String,
    /// The last attempt that it has answered.
    pub attempt: u64,
    /// Why it cannot take part in that attempt; empty if it confirms it.
    pub problem: String,
    /// The shortest TTL of its checks; 0 for none.
    #[serde(rename = "ShortestTTLMs")]
    pub shortest_ttl_ms: u64,
}

impl Report {
    /// Whether the standby is ready for the attempt `number`, and unless that is a rehearsal, holds its requests.
    pub fn confirms(&self, number: u64) -> bool {
        self.attempt == number && self.problem.is_empty()
    }
}

/// A command of the move. Only servers send it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase", deny_unknown_fields)]
pub enum MigrationStep {
    /// Lists a standby, or replaces its report.
    Report(Report),
    /// Takes the standby of this node off the list.
    Remove(String),
    /// Opens the next attempt, and aborts an open rehearsal.
    Open {
        /// The attempt.
        attempt: Attempt,
        /// Node ids of this cluster's servers.
        servers: Vec<String>,
    },
    /// Aborts the attempt with this number. The result is whether it was open.
    Abort(u64),
    /// Decides an attempt by [`StagedStep::Switch`]. It may be repeated.
    Switch {
        /// The attempt's number.
        number: u64,
        /// Id of the restore.
        restore: String,
        /// Number of its pieces.
        pieces: u64,
        /// Node ids of this cluster's servers.
        servers: Vec<String>,
    },
}

/// The last attempt.
pub fn attempt(tables: &Tables) -> Attempt {
    tables.system(MigrationAttempt).unwrap_or_default()
}

/// Calls `each` with the row of each standby, whose value is the JSON of its [`Report`].
pub fn each_standby(tables: &Tables, mut each: impl FnMut(&SystemMetadata)) {
    let all = tables.system_metadata.view();
    let mut rows = all.prefix(MigrationStandby::PREFIX.as_bytes());
    while rows.scan(|row| {
        each(row);
        true
    }) {}
}

impl Described for MigrationStep {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| Some(Feature::Migration),
        sender: |_| Sender::SERVER,
        growth: |step, _| match step {
            Self::Report(_) | Self::Remove(_) | Self::Open { .. } => Growth::Grows,
            // A full cluster must still be able to decide.
            Self::Abort(_) | Self::Switch { .. } => Growth::Keeps,
        },
        need: |step, _| match step {
            Self::Report(_) | Self::Remove(_) | Self::Open { .. } => Need::Restore,
            Self::Abort(_) | Self::Switch { .. } => Need::Nothing,
        },
        expansion: |step, estimate| {
            if let Self::Switch { .. } = step {
                estimate.replace_services();
            }
        },
    };
}

impl MigrationStep {
    /// The encoded command.
    pub fn encode(&self) -> Bytes {
        command::encode_system(command::MIGRATION, self)
    }

    /// A refused step changes nothing.
    pub(crate) fn apply(
        self,
        txn: &mut Txn<'_>,
        staged: &mut Option<Staged>,
        index: Index,
    ) -> Outcome {
        let last = attempt(txn.tables());
        let applied = match self {
            Self::Switch { number, .. }
                if (last.number, last.phase) == (number, Phase::Switched) =>
            {
                Ok(true)
            }
            Self::Abort(number) => Ok(last.number == number && abort(txn, index)),
            _ if last.phase == Phase::Switched => Err(format!(
                "this cluster has taken over from Consul in attempt {}",
                last.number
            )
            .into()),
            Self::Report(report) => list(txn, &last, &report, index),
            Self::Remove(_) if last.phase == Phase::Open && !last.is_rehearsal => Err(busy(&last)),
            Self::Remove(node) => Ok(txn.remove_system(MigrationStandby(&node))),
            Self::Open { attempt, servers } => open(txn, &last, attempt, &servers, index),
            Self::Switch {
                number,
                restore: id,
                pieces,
                servers,
            } => {
                if let Err(why) = may_switch(txn.tables(), &last, number, &servers) {
                    return Outcome::Refused(why);
                }
                let step = StagedStep::Switch {
                    id,
                    pieces,
                    servers,
                };
                let outcome = piecewise::apply(txn, staged, index, step);
                if matches!(outcome, Outcome::Done { ok: true }) {
                    txn.remove_prefix::<SystemMetadatas>(MigrationStandby::PREFIX.as_bytes());
                    decide(txn, last, Phase::Switched, index);
                }
                return outcome;
            }
        };
        applied.map_or_else(Outcome::Refused, |ok| Outcome::Done { ok })
    }
}

fn decide(txn: &mut Txn<'_>, attempt: Attempt, phase: Phase, index: Index) {
    txn.set_system(MigrationAttempt, &Attempt { phase, ..attempt }, index);
}

/// Aborts the last attempt, and returns whether it was open.
fn abort(txn: &mut Txn<'_>, index: Index) -> bool {
    let last = attempt(txn.tables());
    if last.phase == Phase::Open {
        decide(txn, last, Phase::Aborted, index);
    }
    last.phase == Phase::Open
}

fn busy(open: &Attempt) -> Refusal {
    format!(
        "attempt {} is under way; wait for its end, which takes at most {} ms",
        open.number, open.timeout_ms
    )
    .into()
}

fn list(txn: &mut Txn<'_>, last: &Attempt, report: &Report, index: Index) -> Result<bool, Refusal> {
    let texts = [
        &report.node,
        &report.node_id,
        &report.address,
        &report.problem,
    ];
    if report.node.is_empty() || texts.iter().map(|it| it.len()).sum::<usize>() > REPORT_BYTES_MAX {
        return Err(format!(
            "a standby's report must name its node, and have at most {REPORT_BYTES_MAX} bytes"
        )
        .into());
    }
    let row = MigrationStandby(&report.node);
    let before = txn.tables().system(row);
    if before.is_none() {
        let mut listed = 0;
        each_standby(txn.tables(), |_| listed += 1);
        if listed >= STANDBYS_MAX {
            return Err(format!(
                "{STANDBYS_MAX} standbys are listed, which is the limit; remove those that are gone"
            )
            .into());
        }
    }
    txn.try_set_system(row, report, index)?;
    // Such a standby may have passed on a write after the archive was taken.
    if before.is_none_or(|it| it.confirms(last.number) && it != *report) {
        abort(txn, index);
    }
    Ok(true)
}

fn open(
    txn: &mut Txn<'_>,
    last: &Attempt,
    next: Attempt,
    servers: &[String],
    index: Index,
) -> Result<bool, Refusal> {
    if last.phase == Phase::Open && !last.is_rehearsal {
        return Err(busy(last));
    }
    if Some(next.number) != last.number.checked_add(1) {
        return Err(format!(
            "the last attempt is {}, so {} is not the next; another command may be running",
            last.number, next.number
        )
        .into());
    }
    is_unused(txn.tables(), servers)?;
    decide(txn, next, Phase::Open, index);
    Ok(true)
}

fn may_switch(
    tables: &Tables,
    last: &Attempt,
    number: u64,
    servers: &[String],
) -> Result<(), Refusal> {
    if (last.number, last.phase, last.is_rehearsal) != (number, Phase::Open, false) {
        return Err(format!("attempt {number} is not open").into());
    }
    let mut missing = None;
    each_standby(tables, |row| {
        let report = MigrationStandby::value(row);
        if !report.confirms(number) {
            missing.get_or_insert(report.node);
        }
    });
    match missing {
        Some(node) => Err(format!("the standby {node:?} has not confirmed").into()),
        None => is_unused(tables, servers),
    }
}

/// Refuses a state that applications have written to, because a switch would discard their data.
fn is_unused(tables: &Tables, servers: &[String]) -> Result<(), Refusal> {
    let (mut nodes, mut has_other_node) = (tables.nodes.view().cursor(), false);
    while !has_other_node
        && nodes.scan(|node| {
            has_other_node = !servers.iter().any(|id| id.eq_ignore_ascii_case(&node.id));
            !has_other_node
        })
    {}
    let kinds = [
        ("keys", !tables.kvs.is_empty()),
        ("sessions", !tables.sessions.is_empty()),
        ("prepared queries", !tables.prepared_queries.is_empty()),
        ("nodes other than its servers", has_other_node),
    ];
    match kinds.iter().find(|(_, is_there)| *is_there) {
        Some((kind, _)) => Err(format!(
            "curia's cluster has {kind}, which a switch would discard; delete them, or start a new cluster"
        ).into()),
        None => Ok(()),
    }
}
