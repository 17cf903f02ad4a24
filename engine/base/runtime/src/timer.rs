//! Timers on the [executor](crate::executor) of this thread, whichever kind it is.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use crate::executor::fallback;

/// Waits for `duration`, counted from the first poll. A zero duration does not wait at all.
#[inline]
pub fn sleep(duration: Duration) -> Sleep {
    Sleep(State::New(duration))
}

/// The future of [`sleep`].
#[must_use = "a future does nothing until it is polled"]
pub struct Sleep(State);

enum State {
    New(Duration),
    Glommio(glommio::timer::Timer),
    Fallback(fallback::Timer),
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            self.0 = match &mut self.0 {
                State::New(duration) if fallback::is_running() => {
                    State::Fallback(fallback::Timer::after(*duration))
                }
                State::New(duration) => State::Glommio(glommio::timer::Timer::new(*duration)),
                State::Glommio(timer) => return Pin::new(timer).poll(cx).map(drop),
                State::Fallback(timer) => return timer.poll(cx),
            };
        }
    }
}
