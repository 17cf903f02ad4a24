//! Converts the rows of a snapshot archive into curia's rows.
//!
//! Rows are read in sequence, and all are validated before anything is proposed. Keys are streamed, since
//! they may not fit in memory twice. Records are collected in memory, because an archive spreads a node
//! over its registrations; conversion fails as soon as they exceed the memory available for them.
//!
//! What Consul has and curia cannot hold is skipped or adjusted, and counted in [`Losses`]. A malformed row
//! rejects the entire archive, with an error that names the row. So does a key or an ACL object that is too
//! large: nothing registers those again, and applications would run on incomplete data. Rows keep
//! the archive's indexes; `curia_fsm::restore` decides whether they apply.

mod acl;
mod catalog;
mod config;
mod found;
mod keys;
mod records;
mod sessions;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read, Write},
};

use curia_fsm::restore::{RestoreError, try_out};
use curia_state::{
    index::IndexError,
    records::{AclAuthMethod, AclBindingRule, RecordError},
};

use super::{
    ArchiveError, consul,
    guard::Tokens,
    losses::{GossipSessions, Losses},
    rows::Rows,
};

/// What an archive has beside its keys.
#[derive(Debug, Default)]
pub struct Records {
    /// In the format of `curia_fsm::restore`.
    pub staged: Vec<u8>,
    /// What was left out, and what will not work: a line per kind, with its count. Lines that name ACL
    /// policies follow, and may hold any text of the archive.
    pub notes: Vec<String>,
}

/// Why an archive's rows do not become rows of ours.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConvertError {
    /// Something is wrong with them.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The records are longer than they may be.
    #[error("there is not enough memory for the snapshot's records")]
    NoMemory,
}

impl From<io::Error> for ConvertError {
    fn from(error: io::Error) -> Self {
        Self::Archive(error.into())
    }
}

/// Why one row of an archive cannot be converted.
#[derive(Debug, thiserror::Error)]
enum InvalidRow {
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Key(#[from] IndexError),
    #[error("{0}")]
    Malformed(String),
}

impl InvalidRow {
    fn in_row(self, name: &str) -> ArchiveError {
        ArchiveError(format!("{name} row of the snapshot: {self}"))
    }
}

/// Reads the rows of `state.bin`. The keys are written to `keys`, in the format of
/// `curia_fsm::restore`. `records_bytes_max` limits the staged size of all other rows, which are held
/// in memory.
///
/// # Errors
/// When a row cannot be stored, and as soon as the records exceed the limit.
pub fn convert(
    state: impl Read,
    keys: &mut impl Write,
    records_bytes_max: u64,
) -> Result<Records, ConvertError> {
    let keys = |_: &[u8], row: &[u8]| keys.write_all(row);
    let may_hold = |held: Held| held.staged_bytes <= records_bytes_max;
    let mut staged = Vec::new();
    let notes = convert_for(state, keys, &mut staged, may_hold)?.notes;
    try_out(&staged).map_err(conflict)?;
    Ok(Records { staged, notes })
}

/// The error for records that contradict each other.
pub fn conflict(why: RestoreError) -> ArchiveError {
    ArchiveError(format!("the snapshot cannot be restored: {why}"))
}

/// The records that a conversion holds.
#[derive(Clone, Copy, Debug)]
pub struct Held {
    /// Their length in the format of `curia_fsm::restore`.
    pub staged_bytes: u64,
    /// Their memory.
    pub memory_bytes: u64,
}

/// The result of [`convert_for`].
#[derive(Debug)]
pub struct Converted {
    /// See [`Records::notes`].
    pub notes: Vec<String>,
    /// Those of the notes that are about [routine](crate::is_routine) rows.
    pub routine_notes: Vec<String>,
    /// Those of the notes that the caller must [accept](crate::guard::LossKind::Rows).
    pub left_out: Vec<String>,
    /// The ACL tokens.
    pub tokens: Tokens,
    /// The sessions that the restore may end.
    pub sessions: GossipSessions,
    /// The auth methods, for the caller to warn of those that will not work.
    pub auth_methods: Vec<AclAuthMethod>,
    /// Their binding rules.
    pub binding_rules: Vec<AclBindingRule>,
    /// The index that each shard must exceed: the greatest in the header and the rows.
    pub last_index: u64,
    /// Whether it has rows that only Consul writes, as each of its archives has.
    pub is_from_consul: bool,
}

/// As [`convert`], without holding the result. `keys` receives each key with its row, and `records` all other rows at the end.
/// `may_hold` is asked whenever those grow. The caller must still look for [conflicts](conflict) between them.
///
/// # Errors
/// Those of [`convert`].
pub fn convert_for(
    state: impl Read,
    mut keys: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
    records: &mut dyn Write,
    mut may_hold: impl FnMut(Held) -> bool,
) -> Result<Converted, ConvertError> {
    convert_rows(Rows::new(state), &mut keys, records, &mut may_hold)
}

/// Receives a key with its staged row.
type EachKey<'f> = &'f mut dyn FnMut(&[u8], &[u8]) -> io::Result<()>;

fn convert_rows(
    mut rows: Rows<'_>,
    keys: EachKey<'_>,
    records: &mut dyn Write,
    may_hold: &mut dyn FnMut(Held) -> bool,
) -> Result<Converted, ConvertError> {
    let header: consul::Header = rows.value("header")?;
    let mut found = Found {
        last_index: header.last_index,
        ..Found::default()
    };
    while let Some(kind) = rows.next_kind()? {
        let name = consul::kind_name(kind).unwrap_or("unknown");
        if kind == consul::KVS {
            found
                .key(rows.value(name)?)
                .map_err(|why| why.in_row(name))?;
            keys(&found.last_key, &found.row)?;
        } else {
            found.read_record((kind, name), &mut rows, may_hold)?;
        }
        found.check_length(may_hold)?;
    }
    if !found.uses_mesh {
        found.losses.forget_routine();
    }
    for row in found.records.into_values() {
        records.write_all(&row)?;
    }
    Ok(Converted {
        notes: found.losses.notes(),
        routine_notes: found.losses.routine_notes(),
        left_out: found.losses.left_out(),
        tokens: found.tokens,
        sessions: found.gossip_sessions,
        auth_methods: found.auth_methods,
        binding_rules: found.binding_rules,
        last_index: found.last_index,
        is_from_consul: found.is_from_consul,
    })
}

/// What was read so far.
#[derive(Default)]
struct Found {
    last_index: u64,
    is_from_consul: bool,
    is_from_enterprise: bool,
    /// Whether a service is a proxy or gateway of the mesh, or native to it.
    uses_mesh: bool,
    /// Records as they are staged, by table and primary key.
    records: BTreeMap<(u16, Vec<u8>), Vec<u8>>,
    /// Length of all of them as they are staged.
    records_bytes: u64,
    losses: Losses,
    /// The [digest](found::digest) of each skipped record that others may depend on.
    skipped: BTreeSet<(u16, u128)>,
    gossip_sessions: GossipSessions,
    tokens: Tokens,
    auth_methods: Vec<AclAuthMethod>,
    binding_rules: Vec<AclBindingRule>,
    last_key: Vec<u8>,
    row: Vec<u8>,
    scratch: Vec<u8>,
}
