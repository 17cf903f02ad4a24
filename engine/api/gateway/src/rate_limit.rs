//! Token buckets for Consul's `limits.request_limits`: one for reads and one for writes.
//!
//! A bucket is one number, the time at which it is full again. Taking a token advances that time,
//! never further ahead than `BURST_NS`. No task refills it, and executors share it without a lock.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use curia_config::http_limits::RequestLimits;

/// A bucket's capacity as a time, ns. Consul's buckets hold ten seconds of tokens.
const BURST_NS: u64 = 10_000_000_000;

/// The class of a request for the rate limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rated {
    /// Counts against `read_rate`.
    Read,
    /// Counts against `write_rate`.
    Write,
}

impl Rated {
    /// The class of a transaction.
    pub fn of_txn(reads_only: bool) -> Self {
        match reads_only {
            true => Self::Read,
            false => Self::Write,
        }
    }
}

/// The buckets of a server, by the moment at which each is full again, ns.
#[derive(Debug, Default)]
pub struct Buckets {
    reads: AtomicU64,
    writes: AtomicU64,
}

impl Buckets {
    /// Takes a token, if there is one.
    pub fn take(&self, limits: &RequestLimits, rated: Rated, now_ns: u64) -> bool {
        let (full_at, rate) = match rated {
            Rated::Read => (&self.reads, limits.read_rate),
            Rated::Write => (&self.writes, limits.write_rate),
        };
        let Some(rate) = rate else { return true };
        let Some(token_ns) = 1_000_000_000_u64.checked_div(rate.into()) else {
            return false;
        };
        let moved_on = |full_at: u64| {
            let full_at = full_at.max(now_ns) + token_ns;
            (full_at <= now_ns + BURST_NS).then_some(full_at)
        };
        full_at.fetch_update(Relaxed, Relaxed, moved_on).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use curia_config::http_limits::RateMode;

    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;

    /// `limits.request_limits` is enforced: requests beyond the rate get no token.
    #[test]
    fn a_bucket_holds_ten_seconds_and_fills_at_its_rate() {
        let buckets = Buckets::default();
        let limits = RequestLimits {
            mode: RateMode::Enforcing,
            read_rate: Some(2),
            write_rate: Some(0),
        };
        let taken = |rated, now_ns| {
            let tokens = (0..100).take_while(|_| buckets.take(&limits, rated, now_ns));
            tokens.count()
        };
        let begin = 5 * SECOND_NS;
        assert_eq!(taken(Rated::Read, begin), 20);
        assert_eq!(taken(Rated::Read, begin + SECOND_NS / 2), 1);
        assert_eq!(taken(Rated::Read, begin + 3 * SECOND_NS), 5);
        assert_eq!(taken(Rated::Read, begin + 99 * SECOND_NS), 20);
        assert_eq!(taken(Rated::Write, begin), 0);
        let unlimited = RequestLimits::default();
        assert!((0..100).all(|_| buckets.take(&unlimited, Rated::Write, begin)));
    }
}
