//! Shares the jobs that one step has not completed between the readers of a result.
//!
//! Whichever reader is polled takes the next step. A reader that arrives after a further change queues a job that
//! updates the version before it, so a result that changes faster than it is rendered is still rendered only once.
//!
//! A rendering evicts other results as it grows. The largest may go beyond the cache's share, as far as the whole
//! budget has room, and is then not kept. One that does not fit is given up, and each reader streams its list alone.

use std::{
    cell::{OnceCell, RefCell},
    collections::VecDeque,
    rc::{Rc, Weak},
};

use bytes::Bytes;
use curia_budget::{Budget, Kind};
use curia_state::Tables;

use super::{
    CachedResults,
    changes::Log,
    job::{Job, Rendered},
};
use crate::shared::SharedRows;

/// Receives the rows of a job.
pub(super) type Slot = Rc<OnceCell<SharedRows>>;

/// The unfinished versions of one result.
pub(super) struct Rendering {
    pub(super) key: Bytes,
    /// The version that the first job updates.
    pub(super) old: Option<Rendered>,
    /// Each with the state that it reads. Empty once all are complete or given up.
    pub(super) jobs: VecDeque<(Job, Tables, Slot)>,
    pub(super) log: Rc<Log>,
    /// The number of the log's changes that the last job includes.
    pub(super) seen: u64,
    /// Where the result goes, unless the state was replaced meanwhile.
    pub(super) results: Weak<RefCell<CachedResults>>,
    pub(super) budget: Budget,
}

impl Rendering {
    /// Takes a step of the first job. Returns false if there is none.
    pub(super) fn step(shared: &Rc<RefCell<Self>>) -> bool {
        let this = &mut *shared.borrow_mut();
        let Some((job, tables, slot)) = this.jobs.front_mut() else {
            return false;
        };
        let results = this.results.upgrade();
        // `None` if nothing is to be remembered.
        let rows = match job.step(tables, this.old.as_ref()) {
            Some(result) => {
                slot.get_or_init(|| result.rows.clone());
                this.jobs.pop_front();
                if !this.jobs.is_empty() {
                    this.old = Some(result);
                    return true;
                }
                Some(Some(result))
            }
            None => {
                let (bytes, budget) = (job.count_bytes(), &this.budget);
                results
                    .iter()
                    .for_each(|it| it.borrow_mut().complete.trim());
                let used = budget.used_bytes(Kind::Views);
                let is_largest = 2 * bytes >= used;
                let fits = |all| used + budget.pinned_bytes() <= all;
                if budget.has_room(Kind::Views) || is_largest && budget.bytes().is_none_or(fits) {
                    return true;
                }
                is_largest.then_some(None)
            }
        };
        this.jobs.clear();
        this.old = None;
        if let Some(results) = results {
            let mut results = results.borrow_mut();
            // Any other is of a later state.
            let is_own = |it: &Weak<_>| it.as_ptr() == Rc::as_ptr(shared);
            if results.in_progress.get(&this.key).is_some_and(is_own) {
                results.in_progress.remove(&this.key);
                if let Some(rows) = rows {
                    results.insert(this.key.clone(), rows, Rc::clone(&this.log), this.seen);
                }
            }
        }
        true
    }
}

impl Drop for Rendering {
    fn drop(&mut self) {
        if let Some(results) = self.results.upgrade() {
            let in_progress = &mut results.borrow_mut().in_progress;
            if (in_progress.get(&self.key)).is_some_and(|it| it.strong_count() == 0) {
                in_progress.remove(&self.key);
            }
        }
    }
}
