//! Reads commands and peer sets from Raft entries.

use raft::eraftpb::{Entry, EntryType};
use wire::{Index, PeerSet, PeerSetChange, Term, WireError};

/// What an entry costs in the log beside its payload, bytes.
pub const ENTRY_LOG_OVERHEAD_BYTES: u64 = 32;

/// Whether a leader may apply a command before its own disk has it. A restart must not find the data directory at an
/// earlier feature level or state than the server has acted on.
pub(super) fn may_apply_unwritten(command: &[u8]) -> bool {
    !curia_fsm::command::is_cluster_step(command)
}

/// The command in an entry; empty for a change of the peer set, which the state machine skips.
pub(super) fn command_in(entry: &Entry) -> &[u8] {
    match entry.get_entry_type() {
        EntryType::EntryNormal => &entry.data,
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => &[],
    }
}

/// The index, term and command of each entry, which is the input of the state machine.
pub(crate) fn commands(entries: &[Entry]) -> Vec<(Index, Term, &[u8])> {
    let command = |entry| {
        (
            Index(Entry::get_index(entry)),
            Term(entry.term),
            command_in(entry),
        )
    };
    entries.iter().map(command).collect()
}

/// The new peer set of each change among these entries, with the entry's index.
pub(crate) fn peer_sets(entries: &[Entry]) -> Result<Vec<(Index, PeerSet)>, WireError> {
    let changes = entries.iter();
    let changes = changes.filter(|entry| entry.get_entry_type() != EntryType::EntryNormal);
    let decode = |entry: &Entry| Ok((Index(entry.index), PeerSetChange::decode(&entry.data)?.next));
    changes.map(decode).collect()
}

/// Converts a log entry to raft-rs's type.
pub fn raft_entry(entry: curia_wal::Entry) -> Entry {
    let mut out = Entry::default();
    out.index = entry.index.0;
    out.term = entry.term.0;
    out.set_entry_type(match entry.kind {
        1 => EntryType::EntryConfChange,
        2 => EntryType::EntryConfChangeV2,
        _ => EntryType::EntryNormal,
    });
    out.data = entry.data;
    out
}
