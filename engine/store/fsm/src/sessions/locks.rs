//! Releases or deletes the keys of sessions that have ended.
//!
//! One session may hold every key of a full store, and its end is never refused. So that the undo log does not hold a
//! second copy of them, a command first removes its sessions, and releases their keys when it can no longer fail.

use curia_fault::mutant;
use curia_state::{
    KvRow, RecordRow, Tables, Txn,
    records::Session,
    schema::{Change, KVS_SESSION, Kvs, RowChange},
    tree::Keyed,
};
use wire::{Index, KvRowRef};

use super::{delays::Delayer, expect_valid_query, found};
use crate::{
    kv,
    lookahead::{GROUP_KEYS, prefetch},
    observers::Flush,
};

/// The keys that a session holds.
pub(crate) fn keys_of(tables: &Tables, session: &Session) -> Vec<KvRow> {
    found(|each| expect_valid_query(tables.kvs.find(&KVS_SESSION, session.id.as_bytes(), each)))
}

/// The sessions that the changes from position `first` on have removed.
#[inline]
pub(crate) fn ended(txn: &Txn<'_>, first: usize) -> Vec<RecordRow<Session>> {
    let ended = txn.changes()[first..].iter().filter_map(|it| match it {
        Change::Sessions(RowChange::Removed { old }) => Some(old.clone()),
        _ => None,
    });
    ended.collect()
}

/// Releases the keys of the sessions that have [`ended`].
pub(crate) fn release_ended(txn: &mut Txn<'_>, index: Index, first: usize, flush: Flush<'_>) {
    for session in ended(txn, first) {
        if !mutant!(SessionKeepsLocks) {
            release_all(txn, index, &session, flush);
        }
    }
}

/// Releases or deletes the keys of a session that has ended, and gives them its lock-delay.
pub(super) fn release_all(txn: &mut Txn<'_>, index: Index, session: &Session, flush: Flush<'_>) {
    let (mut delayer, mut scratch) = (Delayer::for_distinct_keys(txn.tables()), Vec::new());
    let mut rows = keys_of(txn.tables(), session).into_iter();
    while rows.len() > 0 {
        prefetch(txn, rows.as_slice().iter().map(Keyed::key));
        for row in rows.by_ref().take(GROUP_KEYS) {
            release(txn, index, session, &row, &mut scratch);
            delayer.delay(txn, session, row.key());
            flush(txn);
        }
    }
}

/// Releases or deletes one key. `row` is its current row.
pub(crate) fn release(
    txn: &mut Txn<'_>,
    index: Index,
    session: &Session,
    row: &KvRow,
    scratch: &mut Vec<u8>,
) {
    if session.behavior == "delete" {
        kv::delete(txn, index, row.key());
        return;
    }
    let released = KvRowRef {
        session: b"",
        modify_index: index,
        ..row.as_ref()
    };
    txn.put_over::<Kvs>(Some(row.clone()), KvRow::new(released, scratch))
        .expect("no index of kvs can refuse a row");
    txn.touch::<Kvs>(index);
}
