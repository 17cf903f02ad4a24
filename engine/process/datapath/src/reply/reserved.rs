//! Reserves memory for the results of the transactions that a native connection has forwarded.
//!
//! The leader sends such a result whether or not its client reads, and it cannot be dropped, because its transaction is
//! committed. So the longest possible result is reserved first, and a connection with too much reserved is not read.
//! The budget does not count a reservation: most results are far shorter, and other clients would give way for nothing.

use std::{
    cell::Cell,
    rc::Rc,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use curia_budget::{Budget, Kind};
use curia_fsm::command::{ClassifiedCommand, CommandClass, LogCommand};
use wire::{
    limits,
    verb::{Rows, Target},
};

use super::native::BACKLOG_BYTES_MAX;

/// The reservations of all connections, bytes.
static ALL_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The reservations of one connection, bytes.
#[derive(Default)]
pub struct Reservations(Rc<Cell<usize>>);

/// The memory for one result, until this is dropped.
pub struct Reservation {
    connection_bytes: Rc<Cell<usize>>,
    bytes: usize,
}

impl Reservations {
    /// Whether the connection's next write must wait. One reservation is always allowed.
    #[inline]
    pub fn are_used_up(&self) -> bool {
        let room_bytes = || Budget::process().room_bytes(Kind::Forwarded);
        let bytes = self.0.get();
        bytes > 0
            && (bytes >= BACKLOG_BYTES_MAX || ALL_BYTES.load(Relaxed) as isize >= room_bytes())
    }

    /// Reserves for a command; `None` if its result has no values.
    pub fn reserve(&self, command: &ClassifiedCommand) -> Option<Reservation> {
        let bytes = result_bytes_max(command).filter(|bytes| *bytes > 0)?;
        self.0.update(|reserved| reserved + bytes);
        ALL_BYTES.fetch_add(bytes, Relaxed);
        Some(Reservation {
            connection_bytes: Rc::clone(&self.0),
            bytes,
        })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.connection_bytes
            .update(|reserved| reserved - self.bytes);
        ALL_BYTES.fetch_sub(self.bytes, Relaxed);
    }
}

/// The most that a transaction on keys can read; `None` for other commands.
fn result_bytes_max(command: &ClassifiedCommand) -> Option<usize> {
    let is_txn = command.class() == CommandClass::KvTxn;
    let Ok(LogCommand::KvTxn(ops)) = is_txn.then(|| command.content())? else {
        return None;
    };
    let specs = ops.keys().map(|(verb, _)| verb.spec());
    let bytes = specs.map(|spec| match (spec.rows, spec.target) {
        (Rows::Bare, _) => 0,
        (Rows::Values, Target::Key) => limits::VALUE_BYTES_MAX,
        (Rows::Values, Target::Prefix) => limits::TXN_ROWS_BYTES_MAX,
    });
    Some(bytes.sum::<usize>().min(limits::TXN_ROWS_BYTES_MAX))
}
