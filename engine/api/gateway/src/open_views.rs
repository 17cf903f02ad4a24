//! The views of the state that an executor's readers hold, so that the oldest can be closed.
//!
//! A view keeps every row that is replaced while its listing is read. Without a limit, a few slow readers would take
//! the memory that writes need. A reader whose view is closed gets an error in place of its next piece.

use std::{
    cell::{RefCell, RefMut},
    rc::{Rc, Weak},
    time::{Duration, Instant},
};

use wire::{Failure, FailureKind};

/// A younger view is never closed: its reader is not slow.
const AGE_MIN: Duration = Duration::from_millis(250);

trait Close {
    fn close(&self);
}

impl<T> Close for RefCell<Option<T>> {
    fn close(&self) {
        self.take();
    }
}

thread_local! {
    /// Oldest first.
    static OPEN: RefCell<Vec<(Instant, Weak<dyn Close>)>> = RefCell::default();
}

/// A cursor over the state, unless it was closed.
pub struct OpenView<T>(Rc<RefCell<Option<T>>>);

impl<T: 'static> OpenView<T> {
    /// Takes a cursor that was opened just now.
    pub fn new(cursor: T) -> Self {
        let cursor = Rc::new(RefCell::new(Some(cursor)));
        let weak = Rc::downgrade(&cursor);
        OPEN.with_borrow_mut(|open| {
            if open.len() == open.capacity() {
                open.retain(|(_, it)| it.strong_count() > 0);
                open.reserve(open.len());
            }
            open.push((Instant::now(), weak));
        });
        Self(cursor)
    }

    /// The cursor. The result must not be held across an `await`.
    pub fn get(&self) -> Result<RefMut<'_, T>, Failure> {
        RefMut::filter_map(self.0.borrow_mut(), Option::as_mut).map_err(|_| {
            let why = "this listing was read so slowly that it held too many replaced rows in the server's memory; \
                       read it faster, or in pages";
            Failure::new(FailureKind::Busy, why)
        })
    }
}

/// Closes the older half of this executor's views that are old enough. Returns their number.
pub fn close_oldest(now: Instant) -> usize {
    let closed: Vec<_> = OPEN.with_borrow_mut(|open| {
        open.retain(|(_, it)| it.strong_count() > 0);
        let old = open.partition_point(|(opened, _)| *opened + AGE_MIN <= now);
        open.drain(..old.div_ceil(2)).collect()
    });
    let views = closed.iter().filter_map(|(_, it)| it.upgrade());
    views.for_each(|it| it.close());
    closed.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_views_are_closed_first_and_young_ones_never() {
        let views: Vec<_> = (0..3).map(OpenView::new).collect();
        drop(OpenView::new(3));
        let open = || Vec::from_iter(views.iter().filter_map(|it| Some(*it.get().ok()?)));
        assert_eq!(close_oldest(Instant::now() - AGE_MIN), 0);
        assert_eq!(close_oldest(Instant::now() + AGE_MIN), 2);
        assert_eq!(open(), [2]);
        assert_eq!(views[0].get().unwrap_err().kind, FailureKind::Busy);
    }
}
