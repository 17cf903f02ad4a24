//! A flag that is set once, and for which any number of tasks may wait.
//!
//! Each blocking query on a link waits for the link's end, so a wait must start and stop in time that does
//! not grow with the number of other waiters.

use std::{
    cell::{Cell, RefCell},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker},
};

use ahash::AHashMap;

/// The flag. Clones share it.
#[derive(Clone, Default)]
pub struct Latch(Rc<State>);

#[derive(Default)]
struct State {
    is_set: Cell<bool>,
    next_id: Cell<u64>,
    wakers: RefCell<AHashMap<u64, Waker>>,
}

impl Latch {
    /// Sets the flag and wakes all waiters.
    pub fn set(&self) {
        self.0.is_set.set(true);
        self.0.wakers.take().into_values().for_each(Waker::wake);
    }

    /// Whether the flag is set.
    pub fn is_set(&self) -> bool {
        self.0.is_set.get()
    }

    /// Waits until the flag is set.
    pub fn wait(&self) -> LatchWait {
        let id = self.0.next_id.get();
        self.0.next_id.set(id + 1);
        let latch = self.clone();
        LatchWait {
            latch,
            id,
            waker: None,
        }
    }
}

/// The future of [`Latch::wait`]. It may be polled again after it is ready.
pub struct LatchWait {
    latch: Latch,
    id: u64,
    /// A copy of the registered waker, which saves a lookup on each poll.
    waker: Option<Waker>,
}

impl Future for LatchWait {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.latch.is_set() {
            return Poll::Ready(());
        }
        if !(self.waker.as_ref()).is_some_and(|waker| waker.will_wake(cx.waker())) {
            self.waker = Some(cx.waker().clone());
            let mut wakers = self.latch.0.wakers.borrow_mut();
            wakers.insert(self.id, cx.waker().clone());
        }
        Poll::Pending
    }
}

impl Drop for LatchWait {
    fn drop(&mut self) {
        self.latch.0.wakers.borrow_mut().remove(&self.id);
    }
}
