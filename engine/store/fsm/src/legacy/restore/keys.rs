//! Replaces the KV rows of the state with those of a snapshot archive.
//!
//! Both are sorted, so one pass finds the added, changed and removed keys, and neither set is held in
//! memory twice.

use std::vec;

use curia_fault::mutant;
use curia_state::{
    Feature, KvRow, Tables, Txn,
    row::Row,
    schema::{Kvs, LockDelays},
    table::TableDef,
    tree::Cursor,
};
use wire::{Index, KvRowRef};

use super::staged::Staged;
use crate::{kv, restore::RestoreError, sessions};

/// Iterates over the KV rows from before the restore, with one row of lookahead.
struct Held {
    cursor: Cursor<KvRow>,
    rows: vec::IntoIter<KvRow>,
    next: Option<KvRow>,
}

impl Held {
    fn new(tables: &Tables) -> Self {
        let mut held = Self {
            cursor: tables.kvs.view().cursor(),
            rows: Vec::new().into_iter(),
            next: None,
        };
        held.go_on();
        held
    }

    fn go_on(&mut self) -> Option<KvRow> {
        let mut next = self.rows.next();
        if next.is_none() {
            self.rows = self.cursor.take(usize::MAX).to_vec().into_iter();
            next = self.rows.next();
        }
        std::mem::replace(&mut self.next, next)
    }

    /// Takes the next row if `wanted` accepts it.
    fn take_if(&mut self, wanted: impl FnOnce(&KvRow) -> bool) -> Option<KvRow> {
        self.next
            .as_ref()
            .is_some_and(wanted)
            .then(|| self.go_on())?
    }
}

/// Replaces the KV rows with the archive's. `staged` has already read the first of them.
pub(super) fn replace(
    txn: &mut Txn<'_>,
    index: Index,
    staged: &mut Staged,
) -> Result<(), RestoreError> {
    let mut held = Held::new(txn.tables());
    let mut last: Option<KvRow> = None;
    let mut scratch = Vec::new();
    while staged.table != 0 {
        if staged.table != Kvs::ID {
            return Err(RestoreError::Rows(
                "keys are not the last of the archive's rows".to_owned(),
            ));
        }
        let row = KvRow::decode(&staged.row)?;
        if row.key().is_empty() || last.is_some_and(|last| last.key() >= row.key()) {
            return Err(RestoreError::Rows(
                "the archive's keys are not in their order".to_owned(),
            ));
        }
        while let Some(gone) = held.take_if(|old| old.key() < row.key()) {
            kv::delete(txn, index, gone.key());
        }
        let old = held.take_if(|old| old.key() == row.key());
        put_key(txn, index, old, &row, &mut scratch);
        last = Some(row);
        staged.next()?;
    }
    while let Some(gone) = held.take_if(|_| !mutant!(RestoreKeepsKeys)) {
        kv::delete(txn, index, gone.key());
    }
    txn.touch::<Kvs>(index);
    Ok(())
}

fn put_key(
    txn: &mut Txn<'_>,
    index: Index,
    old: Option<KvRow>,
    row: &KvRow,
    scratch: &mut Vec<u8>,
) {
    let holder = std::str::from_utf8(row.session()).ok();
    let holder = holder.and_then(|id| sessions::get(txn.tables(), id));
    // A lock without a session could never be released, so it is dropped. Locks are looked up by the id as
    // the session record spells it.
    let session = holder.map(|session| session.id.clone()).unwrap_or_default();
    let session = session.as_bytes();
    if !session.is_empty() && !txn.has(Feature::RestoreLockDelays) {
        txn.remove::<LockDelays>(row.key());
    }
    let wanted = KvRowRef {
        create_index: old.as_ref().map_or(index, KvRow::create_index),
        modify_index: index,
        session,
        ..row.as_ref()
    };
    let is_same = |old: &KvRow| {
        let modify_index = old.modify_index();
        old.as_ref()
            == KvRowRef {
                modify_index,
                ..wanted
            }
    };
    if !old.as_ref().is_some_and(is_same) {
        txn.put_over::<Kvs>(old, KvRow::new(wanted, scratch))
            .expect("no index of kvs can refuse a row");
    }
}
