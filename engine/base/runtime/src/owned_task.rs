//! A task that ends when its owner drops it.
//!
//! Use it instead of dropping or cancelling a [`Task`](crate::task::Task). glommio 0.9 counts one reference too many for a task
//! that is cancelled while it waits, and so never frees it.

use futures_lite::FutureExt;

use crate::{notify::Signal, spawn_local};

/// The handle of a task. After it is dropped, the task's future is not polled again.
#[must_use = "the task ends when this is dropped"]
pub struct OwnedTask {
    stop: Signal,
}

impl OwnedTask {
    /// Starts a task on this executor. As with [`spawn_local`], it runs at once up to its first wait.
    pub fn spawn(work: impl Future<Output = ()> + 'static) -> Self {
        let stop = Signal::default();
        let signal = stop.clone();
        let stopped = async move { signal.notified().await };
        spawn_local(stopped.or(work)).detach();
        Self { stop }
    }
}

impl Drop for OwnedTask {
    fn drop(&mut self) {
        self.stop.notify();
    }
}
