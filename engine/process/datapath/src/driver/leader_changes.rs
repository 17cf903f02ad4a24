//! Counts an executor's changes of leader, and wakes the requests that wait for one.

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    task::{Poll, Waker},
};

/// Most tasks that a change of leader wakes at once. Further ones find out after their next pause.
const LEADER_WAITERS_MAX: usize = 4096;

/// The changes of leader in this server's shards, as one executor has learned of them.
#[derive(Default)]
pub struct LeaderChanges {
    count: Cell<u64>,
    waiters: RefCell<Vec<Waker>>,
    /// The task in [`Self::observe`].
    observer: RefCell<Option<Waker>>,
}

impl LeaderChanges {
    /// A number that rises with every change.
    pub fn count(&self) -> u64 {
        self.count.get()
    }

    /// Records a change.
    pub fn record(&self) {
        self.count.set(self.count.get() + 1);
        let wakers = self.observer.take().into_iter().chain(self.waiters.take());
        wakers.for_each(Waker::wake);
    }

    /// Whether there have been more waits since the last change than the next one ends.
    pub fn has_crowd(&self) -> bool {
        self.waiters.borrow().len() == LEADER_WAITERS_MAX
    }

    /// Waits until [`Self::count`] is no longer `seen`. The caller must also have a timeout.
    pub async fn after(&self, seen: u64) {
        poll_fn(|cx| {
            if self.count.get() != seen {
                return Poll::Ready(());
            }
            let mut waiters = self.waiters.borrow_mut();
            if waiters.len() < LEADER_WAITERS_MAX {
                waiters.push(cx.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }

    /// As [`Self::after`], for the executor's one task that has no timeout. It is woken however many requests wait.
    pub(super) async fn observe(&self, seen: u64) {
        poll_fn(|cx| {
            if self.count.get() != seen {
                return Poll::Ready(());
            }
            self.observer.replace(Some(cx.waker().clone()));
            Poll::Pending
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
        task::{Context, Wake},
    };

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_change_wakes_leader_waiters_max_tasks_and_the_others_see_it_too() {
        let (changes, wakes) = (LeaderChanges::default(), Arc::<Wakes>::default());
        let waker = Waker::from(Arc::clone(&wakes));
        let mut cx = Context::from_waker(&waker);
        let tasks = (0..=LEADER_WAITERS_MAX).map(|_| Box::pin(changes.after(0)));
        let mut tasks: Vec<_> = tasks.collect();
        assert!(
            tasks
                .iter_mut()
                .all(|it| it.as_mut().poll(&mut cx).is_pending())
        );
        assert!(changes.has_crowd());
        changes.record();
        assert!(!changes.has_crowd());
        assert_eq!(wakes.0.load(Ordering::Relaxed), LEADER_WAITERS_MAX);
        assert!(
            tasks
                .iter_mut()
                .all(|it| it.as_mut().poll(&mut cx).is_ready())
        );
    }
}
