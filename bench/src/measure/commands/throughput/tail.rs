//! The row `tail`: the longest put of each 100 ms under an open loop, during and outside snapshots.
//!
//! Each build gets half of its own capacity. A window counts as during a snapshot if any server was writing one.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use super::{IN_FLIGHT_DEEP, run::Run, rung, snapshots::SnapshotFiles};
use crate::{
    Result,
    harness::report::spread::Spread,
    measure::{
        load::{Op, Outcome, Until, Watch, quantile_ms},
        runner::Figure,
        subject::Subject,
    },
};

const WINDOW: Duration = Duration::from_millis(100);
const POLL_EVERY: Duration = Duration::from_millis(20);

const FIGURES: [Figure<Sample>; 6] = [
    ("per s", |it| Some(it.outcome.rate())),
    ("longest put in 100 ms outside snapshots, ms", |it| {
        it.longest_ms(false).median()
    }),
    ("the same during a snapshot, ms", |it| {
        it.longest_ms(true).median()
    }),
    ("time with a snapshot on any server, %", |it| {
        Some(100.0 * it.longest_ms(true).count() as f64 / it.windows.longest.len() as f64)
    }),
    ("p99 ms", |it| quantile_ms(&it.outcome.latency, 0.99)),
    ("sent late, p99 ms", |it| {
        quantile_ms(&it.outcome.lateness, 0.99)
    }),
];

/// The longest latency of the requests that were due in each window.
struct Windows {
    start: Instant,
    longest: Vec<Duration>,
}

fn window_of(since_start: Duration) -> usize {
    (since_start.as_nanos() / WINDOW.as_nanos()) as usize
}

impl Watch for Windows {
    fn acknowledged(&mut self, due: Instant, now: Instant) {
        let at = window_of(due - self.start);
        if at >= self.longest.len() {
            self.longest.resize(at + 1, Duration::ZERO);
        }
        self.longest[at] = self.longest[at].max(now - due);
    }
}

struct Sample {
    outcome: Outcome,
    windows: Windows,
    with_snapshot: BTreeSet<usize>,
}

impl Sample {
    fn longest_ms(&self, during_snapshot: bool) -> Spread {
        let windows = self.windows.longest.iter().enumerate();
        let chosen = windows
            .filter(|(at, it)| !it.is_zero() && self.with_snapshot.contains(at) == during_snapshot);
        Spread::of(chosen.map(|(_, it)| it.as_secs_f64() * 1e3))
    }
}

/// `capacity`: the puts per second of each build in a closed loop.
pub(super) fn measure(
    run: &mut Run,
    subjects: [&mut Subject; 2],
    capacity: [f64; 2],
    time: Duration,
) -> Result<()> {
    let slice = |at: usize, subject: &mut Subject| {
        let per_second = (capacity[at] / 2.0).ceil() as u32;
        sample(subject, Until::OpenLoop { per_second, time })
    };
    run.measure(
        run.runner,
        "native put, open loop at half capacity",
        subjects,
        &FIGURES,
        slice,
    )
    .map(drop)
}

fn sample(subject: &mut Subject, until: Until) -> Result<Sample> {
    let servers = SnapshotFiles::of(subject.cluster());
    subject.connect(IN_FLIGHT_DEEP)?;
    let is_over = AtomicBool::new(false);
    let start = Instant::now();
    let mut windows = Windows {
        start,
        longest: Vec::new(),
    };
    thread::scope(|scope| {
        // On a thread of its own, since listing a directory may wait for the file system.
        let observer = scope.spawn(|| {
            let mut with_snapshot = BTreeSet::new();
            while !is_over.load(Ordering::Relaxed) {
                if servers.iter().any(|it| it.written_part().is_some()) {
                    with_snapshot.insert(window_of(start.elapsed()));
                }
                thread::sleep(POLL_EVERY);
            }
            with_snapshot
        });
        let outcome =
            subject.drive_without_failure(&rung(Op::Put, IN_FLIGHT_DEEP, until), &mut windows);
        is_over.store(true, Ordering::Relaxed);
        let with_snapshot = observer.join().expect("the observer does not panic");
        Ok(Sample {
            outcome: outcome?,
            windows,
            with_snapshot,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_counts_in_the_window_in_which_it_was_due() {
        let start = Instant::now();
        let mut windows = Windows {
            start,
            longest: Vec::new(),
        };
        let at = |ms| start + Duration::from_millis(ms);
        for (due, answered) in [(10, 12), (90, 340), (95, 96), (150, 275), (350, 475)] {
            windows.acknowledged(at(due), at(answered));
        }
        let (outcome, with_snapshot) = (Outcome::default(), [0, 2].into());
        let sample = Sample {
            outcome,
            windows,
            with_snapshot,
        };
        let medians = [true, false].map(|during| sample.longest_ms(during).median());
        assert_eq!(medians, [Some(250.0), Some(125.0)]);
    }
}
