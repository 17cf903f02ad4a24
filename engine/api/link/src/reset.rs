//! Lets the body of a response reset its HTTP/2 stream.
//!
//! hyper does not poll a body whose reader has stalled, so the body cannot fail. Dropping the stream's task resets the
//! stream, and frees what is unsent.

use std::{cell::Cell, future::poll_fn, mem, pin::pin};

use curia_budget::ClientId;
use curia_runtime::{
    notify::Signal,
    pacing::{Paced, Work},
};
use hyper::rt::Executor;

/// The task that is being polled.
#[derive(Default)]
enum Polled {
    /// No stream's task.
    #[default]
    Other,
    /// A stream's task whose response has not asked for a signal.
    Stream,
    /// A stream's task that this signal ends.
    Resettable(Signal),
}

thread_local! {
    static CURRENT: Cell<Polled> = const { Cell::new(Polled::Other) };
}

/// The signal that resets the stream whose response is being polled; `None` in any other task.
pub fn stream_reset() -> Option<Signal> {
    let signal = match CURRENT.take() {
        Polled::Other => return None,
        Polled::Stream => Signal::default(),
        Polled::Resettable(signal) => signal,
    };
    CURRENT.set(Polled::Resettable(signal.clone()));
    Some(signal)
}

/// Spawns the tasks of the streams that a server answers.
#[derive(Clone, Copy)]
pub(super) struct StreamSpawner;

impl<F: Future + 'static> Executor<F> for StreamSpawner {
    fn execute(&self, task: F) {
        let mut task = Box::pin(task);
        let mut own = Polled::Stream;
        let until_reset = poll_fn(move |cx| {
            let outer = CURRENT.replace(mem::take(&mut own));
            let polled = task.as_mut().poll(cx).map(drop);
            own = CURRENT.replace(outer);
            match &own {
                Polled::Resettable(reset) if polled.is_pending() => pin!(reset.notified()).poll(cx),
                _ => polled,
            }
        });
        // A crowd of new streams must not delay the tasks that read and write the links.
        let new_streams = ClientId::new(0, 1, 0);
        let task = Paced::new(Work::Link, until_reset).for_client(new_streams);
        curia_runtime::spawn_local(task).detach();
    }
}
