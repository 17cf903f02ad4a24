//! Passes the changes of a run of entries to those that follow the state: the caller's callback, and a staged restore.
//!
//! The undo log keeps every row that a transaction has replaced. It is therefore forgotten whenever its changes have
//! been passed on and can no longer be rolled back: between entries, and within an entry that releases many locks
//! or starts many TTLs.

use curia_state::Txn;
use wire::Index;

use crate::{
    Watch,
    restore::piecewise::{self, Staged},
};

/// Changes after which the undo log is forgotten. Freeing its rows takes twice as long once they have left the CPU caches.
pub(crate) const CHANGES_KEPT_MAX: usize = 64;

/// What a command calls between changes, once nothing can roll it back. It may forget the undo log.
pub(crate) type Flush<'a> = &'a mut dyn FnMut(&mut Txn<'_>);

/// The changes that the caller's callback needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Watched {
    All,
    /// Those that a query can show, which excludes the restart and the start of a TTL.
    Visible,
}

/// The observers of one run.
pub(crate) struct Observers<'a, 'w> {
    pub staged: &'a mut Option<Staged>,
    watch: Option<Watch<'w>>,
    watched: Watched,
    /// The log index of the entry that is being applied, or of the last one.
    index: Index,
    /// If a restore was staged when that entry began: its client index then.
    restoring_at: Option<Index>,
    /// The number of changes in the undo log that the staged restore has followed.
    followed: usize,
    /// The same for `watch`.
    reported: usize,
}

impl<'a, 'w> Observers<'a, 'w> {
    pub fn new(
        staged: &'a mut Option<Staged>,
        watch: Option<Watch<'w>>,
        watched: Watched,
        applied: Index,
    ) -> Self {
        Self {
            staged,
            watch,
            watched,
            index: applied,
            restoring_at: None,
            followed: 0,
            reported: 0,
        }
    }

    /// Notes the start of the entry at this log index.
    #[inline]
    pub fn begin(&mut self, txn: &mut Txn<'_>, index: Index) {
        txn.set_amends_in_place(self.watched == Watched::Visible && self.staged.is_none());
        self.index = index;
        self.restoring_at = (self.staged.is_some()).then(|| self.client_index(txn));
        self.followed = txn.changes().len();
    }

    #[inline]
    fn client_index(&self, txn: &Txn<'_>) -> Index {
        Index(self.index.0 + txn.index_offset())
    }

    /// Passes on the entry's changes so far.
    #[inline]
    pub fn notify(&mut self, txn: &mut Txn<'_>) {
        match self.restoring_at {
            // The switch has emptied the undo log.
            Some(index) if txn.switch_index() >= index => self.reported = 0,
            Some(_) => piecewise::follow(txn, self.staged, self.followed),
            None => {}
        }
        self.report(txn);
    }

    #[inline]
    fn report(&mut self, txn: &Txn<'_>) {
        let index = self.client_index(txn);
        if let Some(watch) = &mut self.watch
            && txn.changes().len() > self.reported
        {
            watch(index, &txn.changes()[self.reported..]);
            self.reported = txn.changes().len();
        }
    }

    /// The [`Flush`] of an entry.
    pub fn flush(&mut self, txn: &mut Txn<'_>) {
        if txn.changes().len() >= CHANGES_KEPT_MAX {
            self.notify(txn);
            txn.forget_changes();
            (self.followed, self.reported) = (0, 0);
        }
    }

    /// Commits whole entries, the last of which has the log index `applied`.
    pub fn commit(&mut self, mut txn: Txn<'_>, applied: Index) {
        self.index = applied;
        // A blocking query on a service waits for the service's row in the index table.
        txn.settle();
        self.report(&txn);
        txn.commit();
        self.reported = 0;
    }
}
