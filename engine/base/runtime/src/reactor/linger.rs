//! Decides how long an executor sleeps in its ring before it counts as idle.
//!
//! Becoming idle is costly: the executor sleeps in glommio, and a leader sends its followers the commit index. Large
//! batches of writes can arrive several milliseconds apart, and each pause between them would cost that much. So an
//! executor lingers in proportion to its recent batches. Lone writes and other work do not count, because lingering
//! delays the executor's timers and the watchers at the followers.

use std::{cell::Cell, time::Duration};

/// The shortest sleep in the ring, which follows a lone request.
pub const LINGER: Duration = Duration::from_millis(1);
/// The longest one, ns. The timers of a busy executor are as late in any case.
const LINGER_NS_MAX: u64 = 10_000_000;
/// What each entry of a batch but the first adds, ns.
const LINGER_NS_PER_ENTRY: u64 = 500_000;

thread_local! {
    /// When this executor's batches so far no longer justify lingering, ns.
    static UNTIL_NS: Cell<u64> = const { Cell::new(0) };
}

/// Records that this executor has appended so many entries in the turn at `now_ns`.
pub fn note_batch(now_ns: u64, entries: u64) {
    let added_ns = (entries.saturating_sub(1)).saturating_mul(LINGER_NS_PER_ENTRY);
    let left_ns = UNTIL_NS.get().saturating_sub(now_ns);
    UNTIL_NS.set(now_ns + left_ns.saturating_add(added_ns).min(LINGER_NS_MAX));
}

/// The length of a sleep that begins at `now_ns`.
pub(super) fn timeout(now_ns: u64) -> Duration {
    Duration::from_nanos(UNTIL_NS.get().saturating_sub(now_ns)).max(LINGER)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sleep after 100 batches of so many entries, one in each period.
    fn linger_after(entries: u64, period_us: u64) -> Duration {
        UNTIL_NS.set(0);
        (1..=100).for_each(|period| note_batch(period * period_us * 1000, entries));
        timeout(100 * period_us * 1000)
    }

    #[test]
    fn only_large_or_frequent_batches_make_an_executor_linger_long() {
        let longest = Duration::from_nanos(LINGER_NS_MAX);
        assert_eq!(linger_after(0, 100), LINGER);
        assert_eq!(linger_after(1, 100), LINGER);
        assert_eq!(linger_after(3, 5000), LINGER);
        assert_eq!(linger_after(3, 500), longest);
        assert_eq!(linger_after(u64::MAX, 1_000_000), longest);
        assert_eq!(timeout(101 * 1_000_000_000), LINGER);
    }
}
