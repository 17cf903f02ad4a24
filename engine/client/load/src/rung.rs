//! A run of load: its settings, its observer and its outcome.
//!
//! Each of `in_flight` slots has one request outstanding and sends the next when the reply arrives. A
//! *rung* is a run at one concurrency level. It starts with every slot idle and ends with the last
//! reply, so that counters read before and after cover exactly its requests. Every request sent is
//! recorded, including those answered after the time ran out: omitting the slow ones at the end would
//! understate tail latency.
//!
//! A closed loop hides queueing that an open loop would show, because no new requests arrive while the
//! servers stall. The maximum latency is printed for that reason. With [`Until::OpenLoop`] requests follow a
//! [`Schedule`](crate::Schedule), and their latency counts from when they were due.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use clap::ValueEnum;
use hdrhistogram::Histogram;
use serde::Serialize;

use crate::{Keys, Result};

/// Longest latency the histograms hold, nanoseconds; longer ones are recorded as this.
pub const LATENCY_NS_MAX: u64 = 120_000_000_000;

/// Answers later than this after the end of a rung count as outcome unknown.
pub const DRAIN_MAX: Duration = Duration::from_secs(15);

/// Most reasons of failure that one rung tells apart. An answer may name its key or a time.
const REASONS_MAX: usize = 32;

/// An empty latency histogram: nanoseconds, 3 significant digits.
pub fn new_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3).expect("constant bounds are valid")
}

/// A quantile of a histogram of nanoseconds, in milliseconds; `None` if it is empty.
pub fn quantile_ms(histogram: &Histogram<u64>, quantile: f64) -> Option<f64> {
    (!histogram.is_empty()).then(|| histogram.value_at_quantile(quantile) as f64 / 1e6)
}

pub(crate) fn record(histogram: &mut Histogram<u64>, latency: Duration) {
    let ns = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
    histogram.saturating_record(ns.max(1));
}

/// What a request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Op {
    /// Write a new value.
    Put,
    /// Read one key.
    Get,
}

/// The consistency mode of a read, as in Consul.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Consistency {
    /// From the leader under its lease.
    #[default]
    Default,
    /// Confirmed by a quorum round.
    Consistent,
    /// From any server, at once.
    Stale,
}

/// When a rung stops sending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// After this long.
    Time(Duration),
    /// After this many requests.
    Requests(u64),
    /// After all requests that were due within `time`. One that finds no free slot is sent late.
    OpenLoop {
        /// Requests that are due in each second, however fast they are answered.
        per_second: u32,
        /// For how long.
        time: Duration,
    },
}

/// One step of the ladder.
#[derive(Clone, Copy, Debug)]
pub struct Rung {
    /// What each request does.
    pub op: Op,
    /// For reads.
    pub consistency: Consistency,
    /// Requests outstanding at any time.
    pub in_flight: usize,
    /// When to stop sending.
    pub until: Until,
}

/// What came of a rung.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Latency of every request that succeeded, nanoseconds.
    pub latency: Histogram<u64>,
    /// Latency of every request that a limit refused, nanoseconds. These count as failed too.
    pub refusals: Histogram<u64>,
    /// In an open loop, how long after it was due each request was sent, nanoseconds. Its latency includes this.
    pub lateness: Histogram<u64>,
    /// From the first request sent to the last answer.
    pub elapsed: Duration,
    /// What failed, by reason, and how often.
    pub errors: BTreeMap<String, u64>,
}

impl Default for Outcome {
    fn default() -> Self {
        Self {
            latency: new_histogram(),
            refusals: new_histogram(),
            lateness: new_histogram(),
            elapsed: Duration::ZERO,
            errors: BTreeMap::new(),
        }
    }
}

impl Outcome {
    /// Requests that succeeded.
    pub fn succeeded(&self) -> u64 {
        self.latency.len()
    }

    /// Requests that failed.
    pub fn failed(&self) -> u64 {
        self.errors.values().sum()
    }

    /// Successes per second.
    pub fn rate(&self) -> f64 {
        self.succeeded() as f64 / self.elapsed.as_secs_f64().max(1e-9)
    }

    /// Records one success.
    pub fn success(&mut self, latency: Duration) {
        record(&mut self.latency, latency);
    }

    /// Records one refusal.
    pub fn refusal(&mut self, latency: Duration) {
        record(&mut self.refusals, latency);
        self.failure("refused at a limit");
    }

    /// Records one failure.
    pub fn failure(&mut self, reason: &str) {
        let has_room = self.errors.len() < REASONS_MAX || self.errors.contains_key(reason);
        let reason = if has_room { reason } else { "other reasons" };
        match self.errors.get_mut(reason) {
            Some(n) => *n += 1,
            None => {
                self.errors.insert(reason.to_owned(), 1);
            }
        }
    }

    /// Adds another slice of the same rung.
    pub fn merge(&mut self, other: &Outcome) {
        (self.latency.add(&other.latency))
            .and_then(|()| self.refusals.add(&other.refusals))
            .and_then(|()| self.lateness.add(&other.lateness))
            .expect("all histograms have the same bounds");
        self.elapsed += other.elapsed;
        for (reason, n) in &other.errors {
            *self.errors.entry(reason.clone()).or_default() += n;
        }
    }
}

/// What a watcher wants to happen next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// Go on.
    Continue,
    /// Send no more; the rung ends when the last answer is there.
    Stop,
    /// Go on with one request more in flight, as long as there are slots in reserve.
    AddSlot,
}

/// Somebody who follows a rung while it runs.
pub trait Watch {
    /// Slots beyond the rung's own that [`Flow::AddSlot`] may bring in. They are for rungs in
    /// which servers die: requests that a dying server swallowed occupy their slots until they
    /// time out, and the moment at which service resumes would go unseen.
    fn reserve(&self) -> usize {
        0
    }
    /// Called every few milliseconds with the number of requests done.
    fn tick(&mut self, done: u64) -> Flow {
        let _ = done;
        Flow::Continue
    }
    /// A request sent at `sent`, or in an open loop due then, was acknowledged at `now`.
    fn acknowledged(&mut self, sent: Instant, now: Instant) {
        let _ = (sent, now);
    }
}

/// Nobody watches.
pub struct Unwatched;
impl Watch for Unwatched {}

/// A load generator over one protocol.
pub trait Load {
    /// Opens the connections for `slots` requests in flight. [`Self::run`] does so before it starts its own clock;
    /// this is for a caller that has another.
    fn connect(&mut self, slots: usize) -> Result<()>;

    /// Runs one rung to its end. What was acknowledged is reported to `keys`, what failed is in the
    /// outcome; `Err` only when no load can be generated at all (nobody accepts connections).
    fn run(&mut self, rung: &Rung, keys: &mut dyn Keys, watch: &mut dyn Watch) -> Result<Outcome>;

    /// Servers (by position) to send to from now on.
    fn aim(&mut self, targets: &[usize]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_slices_is_the_same_as_recording_all_in_one() {
        let (mut a, mut b, mut whole) =
            (Outcome::default(), Outcome::default(), Outcome::default());
        for i in 1..=1000u64 {
            let latency = Duration::from_micros(i * i);
            whole.success(latency);
            if i % 3 == 0 { &mut a } else { &mut b }.success(latency);
        }
        a.failure("503");
        b.failure("503");
        b.failure("reset");
        a.merge(&b);
        for q in [0.5, 0.9, 0.99, 0.999, 1.0] {
            assert_eq!(
                a.latency.value_at_quantile(q),
                whole.latency.value_at_quantile(q)
            );
        }
        assert_eq!(a.succeeded(), 1000);
        assert_eq!((a.failed(), a.errors["503"]), (3, 2));
    }

    #[test]
    fn failures_beyond_reasons_max_are_counted_together() {
        let mut outcome = Outcome::default();
        for reason in (0..REASONS_MAX + 5).chain([0]) {
            outcome.failure(&reason.to_string());
        }
        assert_eq!(outcome.errors["other reasons"], 5);
        assert_eq!(outcome.errors["0"], 2);
    }

    #[test]
    fn a_latency_over_the_bound_is_kept_as_the_bound() {
        let mut outcome = Outcome::default();
        outcome.success(Duration::from_secs(100_000));
        outcome.success(Duration::ZERO);
        assert_eq!(outcome.succeeded(), 2);
        assert!(outcome.latency.max() >= LATENCY_NS_MAX);
    }
}
