//! Timers on the [executor](crate::executor) of this thread, whichever kind it is.

use std::{
    pin::Pin,
    sync::LazyLock,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use pin_project_lite::pin_project;

use crate::{clock::boottime_ns, executor::fallback};

/// Waits for `duration`, counted from the first poll. A zero duration does not wait at all.
#[inline]
pub fn sleep(duration: Duration) -> Sleep {
    Sleep(State::New(duration))
}

/// Waits until the next multiple of `period` on a clock of the whole process, which may be soon.
///
/// Use it in loops that run on an idle agent. Their wake-ups then coincide, and a wake-up costs more than such a loop's work.
pub fn sleep_aligned(period: Duration) -> Sleep {
    let now_ns = boottime_ns();
    sleep(period - Duration::from_nanos(now_ns - aligned_ns(now_ns, period)))
}

/// The last moment up to `now_ns` at which a [`sleep_aligned`] of `period` would end, on the clock of [`boottime_ns`].
pub fn aligned_ns(now_ns: u64, period: Duration) -> u64 {
    // Not the clock's own zero, or the servers of one host would time out together in elections.
    static ORIGIN_NS: LazyLock<u64> = LazyLock::new(boottime_ns);
    let past_ns = now_ns.saturating_sub(*ORIGIN_NS) % period.as_nanos() as u64;
    now_ns - past_ns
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

/// The result of `work`; `None` if it takes longer than `duration`, counted from the first poll.
///
/// `work` is polled first: its result counts if both are ready, and no timer is set if it is ready at once.
#[inline]
pub fn timeout<F: Future>(duration: Duration, work: F) -> Timeout<F> {
    let sleep = sleep(duration);
    Timeout { work, sleep }
}

/// [`timeout`] with the time that is left until `deadline` at this call. `work` is polled once even after it.
pub fn timeout_at<F: Future>(deadline: Instant, work: F) -> Timeout<F> {
    timeout(deadline.saturating_duration_since(Instant::now()), work)
}

pin_project! {
    /// The future of [`timeout`]. An `async fn` would store `work` twice.
    #[must_use = "a future does nothing until it is polled"]
    pub struct Timeout<F> {
        #[pin]
        work: F,
        sleep: Sleep,
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Option<F::Output>;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        match this.work.poll(cx) {
            Poll::Ready(result) => Poll::Ready(Some(result)),
            Poll::Pending => Pin::new(this.sleep).poll(cx).map(|()| None),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;
    use crate::executor::block_on;

    const SHORT: Duration = Duration::from_millis(2);

    #[test]
    fn work_that_takes_too_long_is_given_up() {
        block_on(async {
            let begun = Instant::now();
            assert_eq!(timeout(SHORT, pending::<()>()).await, None);
            assert!(begun.elapsed() >= SHORT);
            assert_eq!(timeout_at(begun, pending::<()>()).await, None);
            let long = Duration::from_secs(3600);
            assert_eq!(timeout(long, sleep(SHORT)).await, Some(()));
        });
    }

    #[test]
    fn aligned_sleeps_end_in_the_next_period_and_share_their_moments() {
        block_on(async {
            sleep_aligned(SHORT).await;
            let before_ns = aligned_ns(boottime_ns(), SHORT);
            sleep_aligned(SHORT).await;
            assert!(aligned_ns(boottime_ns(), SHORT) > before_ns);
            let long_ns = aligned_ns(boottime_ns(), 10 * SHORT);
            assert_eq!(aligned_ns(long_ns, SHORT), long_ns);
        });
    }

    #[test]
    fn work_that_is_ready_wins_after_the_deadline() {
        block_on(async {
            assert_eq!(timeout(Duration::ZERO, ready(1)).await, Some(1));
            assert_eq!(timeout_at(Instant::now(), ready(2)).await, Some(2));
        });
    }
}
