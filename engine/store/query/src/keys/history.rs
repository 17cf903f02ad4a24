//! One step of the search for a key's changes in a shard's history, from newer to older.
//!
//! A position means the same on every server, so each step may be answered by another.

use curia_fsm::records::packed;
use curia_state::KvRow;
use serde::{Deserialize, Serialize};

use crate::{Document, work};

/// The index of a change's entry, and its number within the entry, as in a [`wire::Cursor`].
pub type ChangePosition = (u64, u32);

/// Asks for one step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryQuery {
    /// The key.
    #[serde(with = "serde_bytes")]
    pub key: Vec<u8>,
    /// The newest change to examine; `None` for the newest of all.
    pub from: Option<ChangePosition>,
}

/// The result of a [`HistoryQuery`].
pub type StepResult = Result<Step, NoHistory>;

/// Why a server cannot answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoHistory {
    /// It keeps no history.
    Off,
    /// It has not applied the entry at which the step begins.
    NotApplied,
}

/// What one step has found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// Newest first.
    pub changes: Vec<KeyChange>,
    /// The key before these changes; `None` if that of the previous step still holds.
    pub earlier: Option<Earlier>,
    /// Where the step has stopped.
    pub end: StepEnd,
}

/// Where a step has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepEnd {
    /// The next step begins here.
    Next(ChangePosition),
    /// The history has every change after this index, and no more to examine.
    Since(u64),
}

/// A change of the key, or a recursive delete that covers it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChange {
    /// Its position.
    pub at: ChangePosition,
    /// The name of its [`wire::ChangeOp`].
    pub op: String,
    /// The row that it wrote.
    pub row: Option<Version>,
    /// Of a recursive delete: how much of the key its prefix is, bytes.
    pub prefix_bytes: Option<usize>,
    /// Whether it is a deletion by the key's TTL.
    pub expired: bool,
}

/// The state of the key before a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Earlier {
    /// It had this row.
    Present(Version),
    /// It did not exist.
    Absent,
    /// The history does not say.
    Unknown,
}

/// A row without its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// Its modify index.
    pub index: u64,
    /// Its flags.
    pub flags: u64,
    /// The session that held it; empty for none.
    pub session: String,
    /// Its value.
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
}

impl From<&KvRow> for Version {
    fn from(row: &KvRow) -> Self {
        Self {
            index: row.modify_index().0,
            flags: row.flags(),
            session: String::from_utf8_lossy(row.session()).into_owned(),
            value: row.value().to_vec(),
        }
    }
}

/// The answer to a [`HistoryQuery`].
pub fn document(result: &StepResult) -> Document {
    let text = packed(result);
    work::rendered(text.len());
    Document::new(text.into(), None)
}
