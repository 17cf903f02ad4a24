//! Lets the body of a response reset its HTTP/2 stream.
//!
//! hyper does not poll a body whose reader has stalled, so the body cannot fail. Dropping the stream's task resets the
//! stream, and frees what is unsent.

use std::{cell::Cell, future::poll_fn, pin::pin};

use curia_runtime::{
    notify::Signal,
    pacing::{self, Work},
};
use hyper::rt::Executor;

thread_local! {
    /// Set while a stream's task is polled. Its signal is made on demand.
    static CURRENT: Cell<Option<Option<Signal>>> = const { Cell::new(None) };
}

/// The signal that resets the stream whose response is being polled; `None` in any other task.
pub fn stream_reset() -> Option<Signal> {
    let signal = CURRENT.take()?.unwrap_or_default();
    CURRENT.set(Some(Some(signal.clone())));
    Some(signal)
}

/// Spawns the tasks of the streams that a server answers.
#[derive(Clone, Copy)]
pub(super) struct StreamSpawner;

impl<F: Future + 'static> Executor<F> for StreamSpawner {
    fn execute(&self, task: F) {
        let mut task = Box::pin(task);
        let mut reset = None;
        let until_reset = poll_fn(move |cx| {
            let outer = CURRENT.replace(Some(reset.take()));
            let polled = task.as_mut().poll(cx).map(drop);
            reset = CURRENT.replace(outer).flatten();
            match &reset {
                Some(reset) if polled.is_pending() => pin!(reset.rung()).poll(cx),
                _ => polled,
            }
        });
        pacing::spawn(Work::Link, until_reset);
    }
}
