//! Lets an executor render one slice of a long result in each round of its tasks.
//!
//! A request takes several rounds. If each of fifty long results only yielded between its slices, the request
//! would wait for fifty slices in each.

use std::{
    cell::RefCell,
    rc::{Rc, Weak},
};

use curia_budget::FairQueue;
use futures_channel::oneshot;

use crate::reactor::let_others_run;

type Waiting = RefCell<FairQueue<oneshot::Sender<()>>>;

thread_local! {
    /// Owned by the task that serves it, which ends when it is empty.
    static WAITING: RefCell<Weak<Waiting>> = const { RefCell::new(Weak::new()) };
}

/// Waits until the caller may render its next slice. Clients alternate, and other tasks run between them.
pub async fn wait_for_slice() {
    // The sender is dropped only with the executor.
    let _ = join_queue().await;
}

fn join_queue() -> oneshot::Receiver<()> {
    super::note_long();
    let (sender, receiver) = oneshot::channel();
    let served = WAITING.with_borrow(Weak::upgrade);
    let waiting = served.clone().unwrap_or_default();
    waiting.borrow_mut().push(super::client(), sender);
    if served.is_none() {
        WAITING.set(Rc::downgrade(&waiting));
        // A task of its own, so that a caller that is no longer polled holds up no other.
        crate::spawn_local(serve(Rc::clone(&waiting))).detach();
    }
    receiver
}

async fn serve(waiting: Rc<Waiting>) {
    loop {
        let_others_run().await;
        let Some(next) = waiting.borrow_mut().pop() else {
            return;
        };
        // The caller may have gone.
        let _ = next.send(());
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_lite::future::poll_once;

    use super::*;

    #[test]
    fn other_tasks_run_after_each_slice_however_many_results_are_rendered() {
        crate::executor::block_on(async {
            let mut forgotten = Box::pin(wait_for_slice());
            assert!(poll_once(&mut forgotten).await.is_none());
            let slices = Rc::new(Cell::new(0));
            for _ in 0..50 {
                let slices = Rc::clone(&slices);
                let render = async move {
                    for _ in 0..4 {
                        wait_for_slice().await;
                        slices.set(slices.get() + 1);
                    }
                };
                crate::spawn_local(render).detach();
            }
            while slices.get() < 200 {
                let before = slices.get();
                let_others_run().await;
                assert!(slices.get() - before <= 2);
            }
        });
    }
}
