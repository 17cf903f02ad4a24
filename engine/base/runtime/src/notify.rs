//! Notifications between the tasks of one executor.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    task::{Poll, Waker},
};

use futures_channel::oneshot;
use futures_lite::future::poll_fn;

/// Wakes the one task that waits. A notification without a waiter is kept for the next wait.
#[derive(Clone, Default)]
pub struct Signal(Rc<(Cell<bool>, RefCell<Option<Waker>>)>);

impl Signal {
    /// Notifies the waiting task.
    pub fn notify(&self) {
        self.0.0.set(true);
        self.0.1.take().into_iter().for_each(Waker::wake);
    }

    /// Waits for a notification.
    pub async fn notified(&self) {
        poll_fn(|cx| match self.0.0.replace(false) {
            true => Poll::Ready(()),
            false => {
                *self.0.1.borrow_mut() = Some(cx.waker().clone());
                Poll::Pending
            }
        })
        .await;
    }
}

/// Wakes all waiting tasks at the next notification.
#[derive(Default)]
pub struct Notifier(RefCell<Vec<oneshot::Sender<()>>>);

impl Notifier {
    /// Wakes the tasks that wait now.
    pub fn notify_all(&self) {
        for waiting in self.0.take() {
            // The waiter may have been dropped.
            let _ = waiting.send(());
        }
    }

    fn add(&self, sender: oneshot::Sender<()>) {
        let mut waiting = self.0.borrow_mut();
        if waiting.len() == waiting.capacity() {
            // Drops the waiters that have gone. The reserve keeps these sweeps rare.
            waiting.retain(|other| !other.is_canceled());
            let live = waiting.len();
            waiting.reserve(live);
        }
        waiting.push(sender);
    }

    /// Waits for the next.
    pub async fn next(&self) {
        let (sender, receiver) = oneshot::channel();
        self.add(sender);
        // The sender is dropped only after it has sent.
        let _ = receiver.await;
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once};

    use super::*;

    #[test]
    fn waiters_that_have_gone_are_forgotten_and_the_others_are_woken() {
        let notifier = Notifier::default();
        let mut stays = Box::pin(notifier.next());
        assert_eq!(block_on(poll_once(&mut stays)), None);
        for _ in 0..1000 {
            assert_eq!(block_on(poll_once(notifier.next())), None);
        }
        assert!(notifier.0.borrow().len() <= 8);
        notifier.notify_all();
        assert_eq!(block_on(poll_once(stays)), Some(()));
    }
}
