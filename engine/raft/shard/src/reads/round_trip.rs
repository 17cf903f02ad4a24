//! Estimates a follower's round trip to its leader from its requests for a read index.
//!
//! The estimate is the shortest of the last samples, so that it shows the distance rather than a pause or a queue.

use super::overlap::DISTANT_ROUND_TRIP_NS_MIN;

/// The highest estimate, ns. It bounds how long a follower keeps a read that it could forward.
const ROUND_TRIP_NS_MAX: u64 = 250_000_000;
const SAMPLES: usize = 4;

#[derive(Clone, Copy, Debug)]
struct TimedRequest {
    number: u64,
    sent_ns: u64,
}

/// Times one request at a time, as TCP does.
#[derive(Debug, Default)]
pub(super) struct RoundTripEstimator {
    timed: Option<TimedRequest>,
    /// Newest first.
    samples_ns: [u64; SAMPLES],
}

impl RoundTripEstimator {
    /// The round trip to a distant leader, ns; 0 for a near one.
    pub(super) fn distance_ns(&self) -> u64 {
        let shortest_ns = self
            .samples_ns
            .into_iter()
            .fold(ROUND_TRIP_NS_MAX, u64::min);
        if shortest_ns < DISTANT_ROUND_TRIP_NS_MIN {
            return 0;
        }
        shortest_ns
    }

    /// Records a request that a leader with a lease answers at once.
    pub(super) fn note_request(&mut self, now_ns: u64, number: u64) {
        self.timed.get_or_insert(TimedRequest {
            number,
            sent_ns: now_ns,
        });
    }

    /// Records an answer. One to a later request shows that the timed one was lost or replaced.
    pub(super) fn note_answer(&mut self, now_ns: u64, number: u64) {
        let timed = self.timed.take_if(|timed| timed.number <= number);
        if let Some(timed) = timed.filter(|timed| timed.number == number) {
            self.samples_ns.rotate_right(1);
            self.samples_ns[0] = now_ns.saturating_sub(timed.sent_ns);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn distance_ms(samples_ms: &[u64]) -> u64 {
        let mut estimator = RoundTripEstimator::default();
        for (number, sample_ms) in (1..).zip(samples_ms) {
            estimator.note_request(0, number);
            estimator.note_answer(sample_ms * MS, number);
        }
        estimator.distance_ns().div_ceil(MS)
    }

    #[test]
    fn the_estimate_follows_the_distance_up_to_its_limit_and_ignores_a_pause() {
        assert_eq!(distance_ms(&[3; 20]), 0);
        assert_eq!(distance_ms(&[30; 20]), 30);
        assert_eq!(distance_ms(&[5000; 40]), ROUND_TRIP_NS_MAX / MS);
        assert_eq!(distance_ms(&[1, 5000, 5000]), 0);
    }

    #[test]
    fn a_lost_request_gives_no_sample() {
        let mut estimator = RoundTripEstimator::default();
        for lost in [1, 4, 7, 10] {
            estimator.note_request(0, lost);
            estimator.note_request(100 * MS, lost + 1);
            estimator.note_answer(110 * MS, lost + 1);
            estimator.note_request(200 * MS, lost + 2);
            estimator.note_answer(240 * MS, lost + 2);
        }
        assert_eq!(estimator.distance_ns(), 40 * MS);
    }
}
