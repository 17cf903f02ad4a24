//! Shares the jobs that one step has not completed between the readers of a result.
//!
//! Whichever reader is polled takes the next step. A reader that arrives after a further change queues a job that
//! updates the version before it, so a result that changes faster than it is rendered is still rendered only once.
//! If the rows outgrow their limits, each reader streams its list alone.

use std::{
    cell::{OnceCell, RefCell},
    collections::VecDeque,
    rc::{Rc, Weak},
};

use bytes::Bytes;
use curia_state::Tables;

use super::{
    entries::{Entries, Entry},
    job::{Job, Rendered},
};
use crate::shared::{Memory, RESULT_BYTES_MAX, SharedRows};

/// Receives the rows of a job.
pub(super) type Slot = Rc<OnceCell<SharedRows>>;

/// The unfinished versions of one result.
pub(super) struct Rendering {
    pub(super) key: Bytes,
    /// The version that the first job updates.
    pub(super) old: Option<Rendered>,
    /// Each with the state that it reads. Empty once all are complete or given up.
    pub(super) jobs: VecDeque<(Job, Tables, Slot)>,
    /// The number of changes that the last job includes.
    pub(super) seen: u64,
    /// Where the result goes, unless the state was replaced meanwhile.
    pub(super) entries: Weak<RefCell<Entries>>,
    pub(super) memory: Memory,
    pub(super) rows_bytes_max: usize,
}

impl Rendering {
    /// Takes a step of the first job. Returns false if there is none.
    pub(super) fn step(shared: &Rc<RefCell<Self>>) -> bool {
        let this = &mut *shared.borrow_mut();
        let Some((job, tables, slot)) = this.jobs.front_mut() else {
            return false;
        };
        let entry = match job.step(tables, this.old.as_ref()) {
            Some(result) => {
                slot.get_or_init(|| result.rows.clone());
                this.jobs.pop_front();
                if !this.jobs.is_empty() {
                    this.old = Some(result);
                    return true;
                }
                Some(Entry::Complete(result, this.seen))
            }
            None if job.count_bytes() > RESULT_BYTES_MAX => Some(Entry::TooLong(this.seen)),
            None if this.memory.bytes() > this.rows_bytes_max => None,
            None => return true,
        };
        this.jobs.clear();
        this.old = None;
        if let Some(entries) = this.entries.upgrade() {
            let mut entries = entries.borrow_mut();
            // Any other entry is from a later state.
            let other = entries.take(&this.key).filter(|(_, entry)| {
                !matches!(entry, Entry::InProgress(it) if it.as_ptr() == Rc::as_ptr(shared))
            });
            if let Some(entry) = other.map(|(_, other)| other).or(entry) {
                entries.put(this.key.clone(), entry);
            }
        }
        true
    }
}
