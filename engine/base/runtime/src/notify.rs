//! Notifications between the tasks of one executor.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    task::{Poll, Waker},
};

use futures_channel::oneshot;
use futures_lite::future::poll_fn;

/// Wakes the one task that waits; rung before, it is remembered once.
#[derive(Clone, Default)]
pub struct Signal(Rc<(Cell<bool>, RefCell<Option<Waker>>)>);

impl Signal {
    /// There is something to do.
    pub fn ring(&self) {
        self.0.0.set(true);
        self.0.1.take().into_iter().for_each(Waker::wake);
    }

    /// Waits until there is.
    pub async fn rung(&self) {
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

/// Wakes all who wait for the next news.
#[derive(Default)]
pub struct News(RefCell<Vec<oneshot::Sender<()>>>);

impl News {
    /// There are some.
    pub fn tell(&self) {
        for waiting in self.0.take() {
            // It may have gone.
            let _ = waiting.send(());
        }
    }

    /// Waits for the next.
    pub async fn next(&self) {
        let (tell, told) = oneshot::channel();
        self.0.borrow_mut().retain(|other| !other.is_canceled());
        self.0.borrow_mut().push(tell);
        // The sender lives here until it has told.
        let _ = told.await;
    }
}
