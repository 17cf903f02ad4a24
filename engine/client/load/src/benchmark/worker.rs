//! One thread's part of each phase of a benchmark.

use std::{
    fs,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use rustix::time::{ClockId, clock_gettime};

use super::{Workload, key_set::Chooser};
use crate::{Error, Flow, Load, Op, Outcome, Result, Rung, Until, Watch};

/// Before keys whose write has failed are written again.
const FILL_PAUSE: Duration = Duration::from_secs(1);

/// Lets another thread follow a benchmark, and stop it.
#[derive(Debug, Default)]
pub struct Control {
    succeeded: AtomicU64,
    failed: AtomicU64,
    is_stopped: AtomicBool,
}

impl Control {
    /// The requests of all phases that have succeeded.
    pub fn succeeded(&self) -> u64 {
        self.succeeded.load(Relaxed)
    }

    /// The requests of all phases that have failed.
    pub fn failed(&self) -> u64 {
        self.failed.load(Relaxed)
    }

    /// Ends the present phase once its requests are answered. Later phases send nothing.
    pub fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
    }

    /// Whether [`Self::stop`] was called, or a thread has failed.
    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Relaxed)
    }
}

/// Updates the shared counters once per tick, so that the threads share no cache line for each request.
struct Reporter<'a> {
    control: &'a Control,
    deadline: Option<Instant>,
    reported: u64,
    new_successes: u64,
}

impl Watch for Reporter<'_> {
    fn tick(&mut self, done: u64) -> Flow {
        let successes = std::mem::take(&mut self.new_successes);
        self.control.succeeded.fetch_add(successes, Relaxed);
        self.control
            .failed
            .fetch_add(done - self.reported - successes, Relaxed);
        self.reported = done;
        match self.control.is_stopped() || self.deadline.is_some_and(|it| it <= Instant::now()) {
            true => Flow::Stop,
            false => Flow::Continue,
        }
    }

    fn acknowledged(&mut self, _: Instant, _: Instant) {
        self.new_successes += 1;
    }
}

pub(super) struct Worker<'a> {
    pub(super) load: Box<dyn Load + Send>,
    pub(super) keys: Chooser,
    pub(super) workload: Workload,
    pub(super) control: &'a Control,
}

impl Worker<'_> {
    /// Passes over the unwritten keys for as long as any write of any thread succeeds, which outlasts a rate limit.
    pub(super) fn fill(&mut self) -> Result<()> {
        let mut unwritten = self.keys.begin_pass();
        while unwritten > 0 && !self.control.is_stopped() {
            let succeeded = self.control.succeeded();
            let time = self.workload.rate.map_or(Duration::MAX, |rate| {
                Duration::from_secs(unwritten.into()) / rate
            });
            let outcome = self.run(Op::Put, time, None)?;
            unwritten = self.keys.begin_pass();
            if outcome.failed() > 0 {
                thread::sleep(FILL_PAUSE);
                if self.control.succeeded() == succeeded {
                    return Err(Error::Fill(
                        Vec::from_iter(outcome.errors.into_keys()).join("; "),
                    ));
                }
            }
        }
        Ok(())
    }

    pub(super) fn warm_up(&mut self, time: Duration) -> Result<Outcome> {
        self.run(self.workload.op, time, Some(Instant::now() + time))
    }

    /// Also returns the share of the time in which this thread was runnable.
    pub(super) fn measure(&mut self, time: Duration) -> Result<(Outcome, f64)> {
        let before = runnable_time();
        let mut outcome = self.run(self.workload.op, time, None)?;
        if !self.control.is_stopped() {
            // The last request of an open loop is due one interval before the end.
            outcome.elapsed = outcome.elapsed.max(time);
        }
        let busy = runnable_time()
            .saturating_sub(before)
            .div_duration_f64(outcome.elapsed);
        Ok((outcome, busy.min(1.0)))
    }

    fn run(&mut self, op: Op, time: Duration, deadline: Option<Instant>) -> Result<Outcome> {
        if self.control.is_stopped() {
            return Ok(Outcome::default());
        }
        let rung = Rung {
            op,
            consistency: self.workload.consistency,
            in_flight: self.workload.concurrency as usize,
            until: match self.workload.rate {
                Some(per_second) => Until::OpenLoop { per_second, time },
                None => Until::Time(time),
            },
        };
        let mut reporter = Reporter {
            control: self.control,
            deadline,
            reported: 0,
            new_successes: 0,
        };
        let outcome = self.load.run(&rung, &mut self.keys, &mut reporter)?;
        reporter.tick(outcome.succeeded() + outcome.failed());
        Ok(outcome)
    }
}

/// This thread's CPU time, plus its time in the run queue if the kernel reports that.
fn runnable_time() -> Duration {
    let cpu = clock_gettime(ClockId::ThreadCPUTime);
    let schedstat = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let queued_ns = schedstat.split(' ').nth(1).and_then(|it| it.parse().ok());
    Duration::new(cpu.tv_sec as u64, cpu.tv_nsec as u32)
        + Duration::from_nanos(queued_ns.unwrap_or(0))
}
