//! Frees unreferenced tree nodes incrementally.
//!
//! Dropping the last reference to a subtree frees all of its rows at once, which takes tens of
//! milliseconds for the rows that only a view of a large table still holds. A root that may be the last
//! reference is therefore never dropped. It is put in a graveyard and freed a few rows at a time. A
//! graveyard is shared by a tree and all its views, and outlives each of them.
//!
//! There are dozens of graveyards, one per tree, and a shard services all of them in each event loop
//! turn. One counter covers the common case that all are empty.
//!
//! Invariants: no list is borrowed while rows are dropped; [`WAITING`] is the total length of this
//! thread's lists.

use std::{
    cell::{Cell, RefCell, RefMut},
    rc::Rc,
};

use super::{Keyed, node::Link};

thread_local! {
    static WAITING: Cell<usize> = const { Cell::new(0) };
}

/// A queue of nodes waiting to be freed; a handle shared by a tree and its views.
#[derive(Debug)]
pub struct Graveyard<T>(Rc<RefCell<Waiting<T>>>);

#[derive(Debug)]
struct Waiting<T> {
    links: Vec<Link<T>>,
    draining: Vec<usize>,
}

impl<T> Waiting<T> {
    #[inline(never)]
    fn push(&mut self, link: Link<T>) {
        self.links.push(link);
        WAITING.set(WAITING.get() + 1);
    }

    fn pop(&mut self) -> Option<Link<T>> {
        let link = self.links.pop()?;
        WAITING.set(WAITING.get() - 1);
        Some(link)
    }
}

impl<T> Drop for Waiting<T> {
    fn drop(&mut self) {
        WAITING.set(WAITING.get() - self.links.len());
    }
}

impl<T> Clone for Graveyard<T> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<T: Keyed> Default for Graveyard<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: Keyed> Graveyard<T> {
    /// An empty graveyard.
    pub fn new() -> Self {
        Self(Rc::new(RefCell::new(Waiting {
            links: Vec::new(),
            draining: Vec::new(),
        })))
    }

    /// Takes over a reference that may be the last one. O(1).
    pub(super) fn bury(&self, link: Link<T>) {
        if link.is_last() {
            self.0.borrow_mut().push(link);
        }
    }

    /// The addresses of the buried roots whose rows a [`Drain`](super::Drain) still reads.
    pub(super) fn draining(&self) -> RefMut<'_, Vec<usize>> {
        RefMut::map(self.0.borrow_mut(), |it| &mut it.draining)
    }

    /// Whether no node is waiting to be freed.
    pub fn is_empty(&self) -> bool {
        self.0.borrow().links.is_empty()
    }

    /// Whether a tree or a view may still add to it.
    pub fn is_shared(&self) -> bool {
        Rc::strong_count(&self.0) > 1
    }

    /// Frees about `rows` rows (at most one leaf more); true while more remain.
    pub fn release_some(&self, rows: usize) -> bool {
        WAITING.get() > 0 && self.release_waiting(rows)
    }

    #[inline(never)]
    fn release_waiting(&self, rows: usize) -> bool {
        let mut done = 0;
        while done < rows {
            let Some(link) = self.0.borrow_mut().pop() else {
                return false;
            };
            match link {
                Link::Leaf(leaf) => done += Rc::into_inner(leaf).map_or(1, |leaf| leaf.rows.len()),
                Link::Inner(inner) => {
                    done += 1;
                    if let Some(inner) = Rc::into_inner(inner) {
                        let mut waiting = self.0.borrow_mut();
                        inner
                            .children
                            .into_iter()
                            .for_each(|child| waiting.push(child));
                    }
                }
            }
        }
        !self.is_empty()
    }
}
