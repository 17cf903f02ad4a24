//! Applies the outbox's messages and full sets in a shard other than 0, and keeps the sessions that it knows.
//!
//! Invariant: every holder of a key is a known session, except from the switch of a restore until the end of the
//! next full set that was made after that restore.

use curia_collections::Collect;
use curia_fault::mutant;
use curia_state::{
    KvRow, Tables, Txn,
    ends::Cause,
    schema::{KVS_SESSION, Kvs, SystemMetadatas},
};
use wire::{Index, KvRowRef};

use super::{Cursor, Holder, Message};
use crate::{
    observers::Flush,
    rules,
    sessions::{
        delays::Delayer,
        ends, expect_valid_query, found,
        locks::{keys_of, release, release_all},
    },
    system::{ArchivedSession, KnownSession, RestoreLoser, SessionCursor, SystemRow},
};

/// The least lock-delay of a holder that the shard has never known, ns: Consul's default.
pub const UNKNOWN_LOCK_DELAY_NS: u64 = 15 * 1_000_000_000;

/// Most losers of a restore in one cursor.
const LOSERS_MAX: usize = if cfg!(test) { 2 } else { 512 };

/// The shard's cursor.
pub fn cursor(tables: &Tables) -> Cursor {
    let mut cursor = tables.system(SessionCursor).unwrap_or_default();
    if cursor.restore.is_some() {
        cursor.losers = first_losers(tables);
    }
    cursor
}

fn store_cursor(txn: &mut Txn<'_>, index: Index, mut cursor: Cursor) {
    // They have rows of their own, because there may be any number.
    cursor.losers.clear();
    txn.set_system(SessionCursor, &cursor, index);
}

/// Whether this shard has switched to a restore, and has had no full set from after that restore.
pub(crate) fn awaits_restore(tables: &Tables) -> bool {
    let cursor = tables.system(SessionCursor);
    cursor.is_some_and(|cursor| cursor.restore.is_some())
}

/// Records that a session has lost a key of this shard to a restore.
pub(crate) fn add_loser(txn: &mut Txn<'_>, index: Index, id: &str) {
    if txn.tables().system_index(RestoreLoser(id)).is_none() {
        txn.set_system(RestoreLoser(id), &id, index);
    }
}

fn first_losers(tables: &Tables) -> Vec<String> {
    let all = tables.system_metadata.view();
    let mut rows = all.prefix(RestoreLoser::PREFIX.as_bytes());
    let mut ids = Vec::new();
    while ids.len() < LOSERS_MAX
        && let Some(row) = rows.take(1).first()
    {
        ids.push(RestoreLoser::value(row).to_owned());
    }
    ids
}

/// Shard 0 closes a restore only when it has ended the losers in `from`. Returns `to`, in which the restore stays open
/// if there are further ones.
pub(super) fn forget_losers(txn: &mut Txn<'_>, from: Cursor, mut to: Cursor) -> Cursor {
    if to.restore.is_none() {
        for id in &from.losers {
            txn.remove_system(RestoreLoser(id));
        }
        if !first_losers(txn.tables()).is_empty() {
            to.restore = from.restore;
        }
    }
    to
}

/// Whether this shard follows the sessions of shard 0.
pub(crate) fn follows(tables: &Tables) -> bool {
    tables.system_index(SessionCursor).is_some()
}

/// A session that this shard knows.
pub fn known(tables: &Tables, id: &str) -> Option<Holder> {
    tables.system(KnownSession(id))
}

/// Every held key. Empty unless this shard [`follows`].
pub(crate) fn held_keys(tables: &Tables) -> Vec<KvRow> {
    match follows(tables) {
        true => found(|each| expect_valid_query(tables.kvs.find_prefix(&KVS_SESSION, b"", each))),
        false => Vec::new(),
    }
}

/// The holder of a held key, known or not.
pub(crate) fn holder_of(tables: &Tables, row: &KvRow) -> Holder {
    let id = String::from_utf8_lossy(row.session());
    known(tables, &id).unwrap_or_else(|| {
        let archived = tables.system(ArchivedSession(&id));
        Holder {
            id: id.into_owned(),
            deletes: false,
            lock_delay: archived.map_or(UNKNOWN_LOCK_DELAY_NS, |holder| holder.lock_delay),
        }
    })
}

/// Records the lock-delay of a holder that a restore brings. It may be renewed and end before this shard knows it.
pub(crate) fn expect_holder(txn: &mut Txn<'_>, index: Index, holder: &Holder) {
    if follows(txn.tables()) && holder.lock_delay > UNKNOWN_LOCK_DELAY_NS {
        txn.set_system(ArchivedSession(&holder.id), holder, index);
    }
}

/// Applies the messages that follow the cursor. True if the cursor then covers all of them.
pub(super) fn take_messages(
    txn: &mut Txn<'_>,
    index: Index,
    (epoch, first): (u64, u64),
    mut messages: Vec<Message>,
    flush: Flush<'_>,
) -> bool {
    let mut cursor = cursor(txn.tables());
    // A faulty peer may have set any number.
    let has_room = |number: &u64| number.checked_add(1 + messages.len() as u64).is_some();
    let applied = cursor.applied(epoch).filter(has_room);
    let Some(repeated) = applied.and_then(|number| (number + 1).checked_sub(first)) else {
        return false;
    };
    let new = (messages.len() as u64).saturating_sub(repeated);
    if !mutant!(OutboxAppliedTwice) {
        messages.drain(..messages.len() - new as usize);
    }
    if mutant!(OutboxOutOfOrder) {
        messages.reverse();
    }
    for message in messages {
        match message {
            Message::Created(holder) => learn(txn, index, &holder),
            Message::Ended(holder) => end(txn, index, holder, flush),
        }
    }
    if new > 0 {
        cursor.number += new;
        store_cursor(txn, index, cursor);
    }
    true
}

/// Makes `sessions` the known ones from the id `after` to the end of the page.
pub(super) fn take_page(
    txn: &mut Txn<'_>,
    index: Index,
    to: &Cursor,
    after: Option<&str>,
    sessions: Vec<Holder>,
    flush: Flush<'_>,
) {
    store_cursor(txn, index, to.clone());
    let known_key = |id: &str| KnownSession(id).primary_key();
    let live = sessions
        .iter()
        .map(|session| known_key(&session.id))
        .collect_set();
    let last = to.set_after.as_deref().map(known_key);
    let all = txn.tables().system_metadata.view();
    let mut rows = all.prefix(KnownSession::PREFIX.as_bytes());
    if let Some(after) = after {
        rows.seek(&[&known_key(after)[..], &[0]].concat());
    }
    while let Some(row) = rows.take(1).first() {
        let holder = KnownSession::value(row);
        let key = known_key(&holder.id);
        if last.as_ref().is_some_and(|last| key > *last) {
            break;
        }
        if !live.contains(&key) {
            end(txn, index, holder, flush);
        }
    }
    for holder in &sessions {
        learn(txn, index, holder);
    }
    if to.set_after.is_none() && to.restore.is_none() {
        settle_locks(txn, index, flush);
        txn.remove_prefix::<SystemMetadatas>(ArchivedSession::PREFIX.as_bytes());
    }
}

/// Releases the keys of unknown holders. An archive may spell a holder in another case than its session does, and
/// locks are looked up by the session's spelling.
fn settle_locks(txn: &mut Txn<'_>, index: Index, flush: Flush<'_>) {
    let (mut delayer, mut scratch) = (Delayer::default(), Vec::new());
    for row in held_keys(txn.tables()) {
        let holder = holder_of(txn.tables(), &row).into_session();
        if known(txn.tables(), &holder.id).is_none() {
            let session = |_: &Tables| Some(holder.clone());
            ends::note_key(txn, index, Cause::Unknown, row.key(), &holder.id, session);
            release(txn, index, &holder, &row, &mut scratch);
            delayer.delay(txn, &holder, row.key());
        } else if row.session() != holder.id.as_bytes() {
            let respelled = KvRowRef {
                session: holder.id.as_bytes(),
                modify_index: index,
                ..row.as_ref()
            };
            txn.put::<Kvs>(KvRow::new(respelled, &mut scratch))
                .expect("no index of kvs can refuse a row");
            txn.touch::<Kvs>(index);
        }
        flush(txn);
    }
}

fn learn(txn: &mut Txn<'_>, index: Index, holder: &Holder) {
    if known(txn.tables(), &holder.id).as_ref() != Some(holder) {
        txn.set_system(KnownSession(&holder.id), holder, index);
    }
}

fn end(txn: &mut Txn<'_>, index: Index, holder: Holder, flush: Flush<'_>) {
    txn.remove_system(KnownSession(&holder.id));
    let session = holder.into_session();
    // The switch of shard 0 may bring it back.
    if rules::awaits_restored_sessions(txn) && !keys_of(txn.tables(), &session).is_empty() {
        add_loser(txn, index, &session.id);
    }
    ends::note(txn, index, &session, Cause::Unknown.into());
    release_all(txn, index, &session, flush);
}

pub(super) fn after_switch(txn: &mut Txn<'_>, index: Index, id: &str) {
    if let Some(mut cursor) = txn.tables().system(SessionCursor) {
        cursor.restore = Some(id.to_owned());
        txn.set_system(SessionCursor, &cursor, index);
    }
}
