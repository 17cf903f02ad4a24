//! One executor's holdings, as all executors see them. Another executor takes the lock only at a limit.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use curia_budget::ClientId;
use slab::Slab;

use super::{Rank, Use};
use crate::pacing::Account;

pub(super) struct Row {
    pub(super) account: Arc<Account>,
    /// Tells it from the other rows that have had its slot.
    pub(super) serial: u64,
    pub(super) size: u32,
    pub(super) used: Use,
    pub(super) rank: Rank,
    pub(super) is_displaced: bool,
}

pub(super) struct Table {
    /// Unique in the process.
    pub(super) id: u64,
    rows: Mutex<Rows>,
}

impl Table {
    pub(super) fn new(id: u64) -> Self {
        let rows = Mutex::default();
        Self { id, rows }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Rows> {
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
pub(super) struct Rows {
    slots: Slab<Row>,
    last_serial: u64,
    /// The slots and serials of the rows that are still to be ended.
    displaced: Vec<(usize, u64)>,
}

impl Rows {
    /// Adds a row, and returns its slot.
    pub(super) fn insert(
        &mut self,
        account: Arc<Account>,
        used: Use,
        rank: Rank,
        size: usize,
    ) -> usize {
        self.last_serial += 1;
        self.slots.insert(Row {
            account,
            serial: self.last_serial,
            size: size as u32,
            used,
            rank,
            is_displaced: false,
        })
    }

    pub(super) fn remove(&mut self, slot: usize) {
        self.slots.remove(slot);
    }

    pub(super) fn get(&mut self, slot: usize) -> Option<&mut Row> {
        self.slots.get_mut(slot)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, &Row)> {
        self.slots.iter()
    }

    /// Marks a row to be ended, unless its client or rank has changed. Returns whether it is gone or marked.
    pub(super) fn displace(
        &mut self,
        slot: usize,
        serial: u64,
        client: ClientId,
        rank: Rank,
    ) -> bool {
        let Some(row) = self.get(slot).filter(|row| row.serial == serial) else {
            return true;
        };
        if row.account.id() != client || row.rank != rank {
            return false;
        }
        if !std::mem::replace(&mut row.is_displaced, true) {
            self.displaced.push((slot, serial));
        }
        true
    }

    /// The slot of a row that is to be ended.
    pub(super) fn pop_displaced(&mut self) -> Option<usize> {
        loop {
            let (slot, serial) = self.displaced.pop()?;
            if self.get(slot).is_some_and(|row| row.serial == serial) {
                return Some(slot);
            }
        }
    }
}
