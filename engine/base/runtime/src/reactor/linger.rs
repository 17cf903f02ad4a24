//! Decides how long an executor sleeps in its ring before it counts as idle.
//!
//! Becoming idle is costly: the executor sleeps in glommio, and a leader sends its followers the commit index. Large
//! batches can arrive several milliseconds apart, and each pause between them would cost that much. So an executor
//! lingers in proportion to its recent work.

use std::time::Duration;

/// The shortest sleep in the ring, which follows a lone request.
pub const LINGER: Duration = Duration::from_millis(1);
/// The longest one, ns. The timers of a busy executor are as late in any case.
const LINGER_NS_MAX: u64 = 10_000_000;
/// An executor that works for this fraction of the time does not become idle.
const BUSY_SHARE_DIVISOR: u64 = 16;

/// The recent work of one executor.
#[derive(Debug, Default)]
pub(super) struct Linger {
    /// When the work so far no longer justifies lingering, ns.
    until_ns: u64,
}

impl Linger {
    /// The length of the sleep after work from `began_ns` until `now_ns`.
    pub(super) fn after_work(&mut self, began_ns: u64, now_ns: u64) -> Duration {
        let earned_ns = (now_ns - began_ns) * BUSY_SHARE_DIVISOR;
        self.until_ns = (self.until_ns.max(began_ns) + earned_ns).min(now_ns + LINGER_NS_MAX);
        Duration::from_nanos(self.until_ns.saturating_sub(now_ns)).max(LINGER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sleep after 100 periods, each of which begins with so much work.
    fn linger_after(work_us: u64, period_us: u64) -> Duration {
        let mut linger = Linger::default();
        let begins_ns = (1..=100).map(|period| period * period_us * 1000);
        let sleeps =
            begins_ns.map(|began_ns| linger.after_work(began_ns, began_ns + work_us * 1000));
        sleeps.fold(Duration::ZERO, |_, last| last)
    }

    #[test]
    fn only_an_executor_with_much_work_lingers_long() {
        let longest = Duration::from_nanos(LINGER_NS_MAX);
        assert_eq!(linger_after(50, 1000), LINGER);
        assert_eq!(linger_after(50, 1_000_000), LINGER);
        assert_eq!(linger_after(500, 5000), longest);
        assert_eq!(linger_after(1_000_000, 2_000_000), longest);
    }
}
