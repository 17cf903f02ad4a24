//! Token buckets for Consul's `limits.request_limits`: one for reads and one for writes.
//!
//! A bucket is one number, the time at which it is full again. Taking a token advances that time,
//! never further ahead than `BURST_NS` plus any overdraft. No task refills it, and executors share it without a lock.
//!
//! The client that asks most is refused first: one that has asked little may overdraw the bucket, by at most its
//! capacity, and the others wait until that is repaid.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use curia_budget::ClientId;
use curia_config::http_limits::RequestLimits;

/// A bucket's capacity as a time, ns. Consul's buckets hold ten seconds of tokens.
const BURST_NS: u64 = 10_000_000_000;
/// Clients whose demand is told apart. Two in one slot count as one.
const CLIENT_SLOTS: usize = 1024;
/// A client's demand is forgotten this many times more slowly than the bucket refills.
const DEMAND_SLOWDOWN: u64 = 8;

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

#[derive(Debug)]
struct Bucket {
    /// When it is full again, ns.
    full_at: AtomicU64,
    /// The same for each client's requests, granted or not, on a slower clock.
    demands: [AtomicU64; CLIENT_SLOTS],
}

impl Default for Bucket {
    fn default() -> Self {
        Self {
            full_at: AtomicU64::new(0),
            demands: [const { AtomicU64::new(0) }; CLIENT_SLOTS],
        }
    }
}

impl Bucket {
    /// Counts a client's request, and returns its demand before that: at most [`BURST_NS`].
    fn demand_ns(&self, client: ClientId, token_ns: u64, now_ns: u64) -> u64 {
        let slot = &self.demands[client.digest() as usize % CLIENT_SLOTS];
        let now_ns = now_ns / DEMAND_SLOWDOWN;
        let demand_ns = slot.load(Relaxed).saturating_sub(now_ns).min(BURST_NS);
        slot.store(now_ns + BURST_NS.min(demand_ns + token_ns), Relaxed);
        demand_ns
    }
}

/// The buckets of a server.
#[derive(Debug, Default)]
pub struct Buckets {
    reads: Bucket,
    writes: Bucket,
}

impl Buckets {
    /// Takes a token, if there is one.
    pub fn take(
        &self,
        limits: &RequestLimits,
        rated: Rated,
        client: ClientId,
        now_ns: u64,
    ) -> bool {
        let (bucket, rate) = match rated {
            Rated::Read => (&self.reads, limits.read_rate),
            Rated::Write => (&self.writes, limits.write_rate),
        };
        let Some(rate) = rate else { return true };
        let Some(token_ns) = 1_000_000_000_u64.checked_div(rate.into()) else {
            return false;
        };
        let overdraft_ns = BURST_NS - bucket.demand_ns(client, token_ns, now_ns);
        let moved_on = |full_at: u64| {
            let full_at = full_at.max(now_ns) + token_ns;
            (full_at <= now_ns + BURST_NS + overdraft_ns).then_some(full_at)
        };
        bucket
            .full_at
            .fetch_update(Relaxed, Relaxed, moved_on)
            .is_ok()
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
            let tokens =
                (0..100).take_while(|_| buckets.take(&limits, rated, ClientId::default(), now_ns));
            tokens.count()
        };
        let begin = 5 * SECOND_NS;
        assert_eq!(taken(Rated::Read, begin), 20);
        assert_eq!(taken(Rated::Read, begin + SECOND_NS / 2), 1);
        assert_eq!(taken(Rated::Read, begin + 3 * SECOND_NS), 5);
        assert_eq!(taken(Rated::Read, begin + 99 * SECOND_NS), 20);
        assert_eq!(taken(Rated::Write, begin), 0);
        let unlimited = RequestLimits::default();
        assert!((0..100).all(|_| buckets.take(
            &unlimited,
            Rated::Write,
            ClientId::default(),
            begin
        )));
    }

    #[test]
    fn a_quiet_client_overdraws_the_bucket_that_a_noisy_one_has_emptied() {
        let limits = RequestLimits {
            read_rate: Some(5),
            ..RequestLimits::default()
        };
        let buckets = Buckets::default();
        let granted = |address, asked, now_s: u64| {
            let client = ClientId::new(0, address, 0);
            let take = || buckets.take(&limits, Rated::Read, client, now_s * 1_000_000_000);
            (0..asked).filter(|_| take()).count()
        };
        assert_eq!([granted(1, 1000, 100), granted(2, 10, 100)], [50, 10]);
        assert_eq!([granted(1, 1000, 101), granted(1, 1000, 103)], [0, 5]);
    }
}
