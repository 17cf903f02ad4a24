//! Keeps a restore from handing a lock to one session while another may still act on it.
//!
//! The holder of a lock does not know that a restore takes it away, even if its session continues. The key
//! is therefore treated as if that session had been invalidated:
//!
//! | the key before the restore | the archive names | the key afterwards |
//! |---|---|---|
//! | is held | the same holder | stays held |
//! | is held | another holder, none, or not the key | has no holder, and gets the former holder's lock-delay |
//! | has a lock-delay | the session that lost it | is held by that session again, and the delay continues |
//! | has a lock-delay | another holder, none, or not the key | has no holder, and the delay continues |
//!
//! The `LockIndex` of such a key does not fall. The time that this takes depends on the number of sessions,
//! locks and lock-delays.

#[cfg(test)]
mod tests;

use std::rc::Rc;

use curia_state::{
    KvRow, RecordRow, Store, Tables, Txn,
    ends::Cause,
    records::Session,
    schema::{KVS_SESSION, Kvs},
    tree::View,
};
use wire::{Index, KvRowRef};

use crate::{
    observers::Flush,
    rules,
    sessions::{
        self,
        delays::{self, KeyIn},
        shards::{Holder, inbox},
    },
};

/// The locks and lock-delays of the state that a restore replaces.
pub(crate) struct Locks {
    locks: Vec<Lock>,
    pub(crate) sessions: View<RecordRow<Session>>,
}

/// A key that is held or has a lock-delay.
pub(crate) struct Lock {
    key: KeyIn,
    /// 0 if the key does not exist.
    pub(crate) lock_index: u64,
    holder: Option<Rc<Holder>>,
}

impl Locks {
    /// Those of a state that is about to be replaced.
    pub(crate) fn of(tables: &Tables) -> Self {
        let sessions = tables.sessions.view();
        let mut locks = Vec::<Lock>::with_capacity(tables.kvs.len_of(&KVS_SESSION));
        let mut add = |row: &KvRow, holder: &Holder| {
            let last = locks.last().and_then(|it| it.holder.clone());
            let shared = last.filter(|it| **it == *holder);
            locks.push(Lock {
                key: KeyIn::Kv(row.clone()),
                lock_index: row.lock_index(),
                holder: shared.or_else(|| Some(Rc::new(holder.clone()))),
            });
        };
        let mut holders = sessions.cursor();
        while holders.scan(|session| {
            let holder = Holder::of(session);
            for row in sessions::keys_of(tables, session) {
                add(&row, &holder);
            }
            true
        }) {}
        for row in inbox::held_keys(tables) {
            add(&row, &inbox::holder_of(tables, &row));
        }
        delays::each_key(tables, |key| {
            let row = tables.kvs.get(key.bytes());
            let is_free = row.is_none_or(|row| row.session().is_empty());
            if is_free && sessions::is_delayed(tables, key.bytes()) {
                locks.push(Lock {
                    key,
                    lock_index: row.map_or(0, KvRow::lock_index),
                    holder: None,
                });
            }
        });
        Self { locks, sessions }
    }

    /// Applies the rules to the restored state. Keys that change get `index`.
    pub(crate) fn protect(self, txn: &mut Txn<'_>, index: Index, flush: Flush<'_>) {
        let (mut scratch, mut delayer) = (Vec::new(), delays::Delayer::default());
        for lock in &self.locks {
            flush(txn);
            let restored = txn.get::<Kvs>(lock.key.bytes()).cloned();
            let keeps_holder =
                (restored.as_ref()).is_some_and(|row| self.is_last_holder(txn, lock, row));
            if let Some(holder) = lock.holder.as_ref().filter(|_| !keeps_holder) {
                delayer.delay_for(txn, &holder.id, holder.lock_delay, lock.key.bytes());
                note_loss(txn, index, holder, lock.key.bytes());
            }
            let Some(row) = restored else { continue };
            let wanted = KvRowRef {
                session: if keeps_holder { row.session() } else { b"" },
                lock_index: row.lock_index().max(lock.lock_index),
                ..row.as_ref()
            };
            if wanted != row.as_ref() {
                let changed = KvRowRef {
                    modify_index: index,
                    ..wanted
                };
                txn.put::<Kvs>(KvRow::new(changed, &mut scratch))
                    .expect("no index of kvs can refuse a row");
            }
        }
    }

    /// Whether the holder that the archive names is the last one that the key had before the restore.
    fn is_last_holder(&self, txn: &Txn<'_>, lock: &Lock, restored: &KvRow) -> bool {
        match &lock.holder {
            Some(holder) => sessions::is_same(holder.id.as_bytes(), restored.session()),
            None => rules::lost_delayed_key(txn, self, lock, restored),
        }
    }
}

/// Notes that a holder loses a key. In shard 0, a session that has ended is noted already.
fn note_loss(txn: &mut Txn<'_>, index: Index, holder: &Holder, key: &[u8]) {
    let session = |tables: &Tables| match sessions::get(tables, &holder.id) {
        Some(session) => Some(Session::clone(session)),
        None => inbox::follows(tables).then(|| holder.clone().into_session()),
    };
    sessions::ends::note_key(txn, index, Cause::RestoreReleased, key, &holder.id, session);
}

/// Whether the holder that the archive names is the session for which the key has its lock-delay.
pub(crate) fn lost_delayed_key(tables: &Tables, restored: &KvRow) -> bool {
    let last = delays::last_holder(tables, restored.key());
    last.is_some_and(|id| sessions::is_same(&id, restored.session()))
}

/// Switches to a restored state under these rules. The entry gets the index `to` instead of `from`.
pub(crate) fn switch_state(txn: &mut Txn<'_>, restored: Store, from: Index, to: Index) {
    let (locks, indexes) = (Locks::of(txn.tables()), txn.tables().indexes.view());
    txn.switch_to(restored, from, to);
    delays::keep_keys(txn, &indexes);
    locks.protect(txn, to, &mut |txn| txn.flush_switch());
}
