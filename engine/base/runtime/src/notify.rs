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

    /// Waits for the next.
    pub async fn next(&self) {
        let (sender, receiver) = oneshot::channel();
        self.0.borrow_mut().retain(|other| !other.is_canceled());
        self.0.borrow_mut().push(sender);
        // The sender is dropped only after it has sent.
        let _ = receiver.await;
    }
}
