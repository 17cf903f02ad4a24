//! Load on several threads against one agent, for `curia benchmark`.
//!
//! Nothing public here is generic, so the event loop is compiled with this crate and not with the command line, which
//! is optimised for size.

mod agent;
mod key_set;
mod worker;

use std::{
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

pub use agent::{Agent, Protocol};
use key_set::Chooser;
pub use key_set::KeySet;
pub use worker::Control;
use worker::Worker;

use crate::{Consistency, Error, Op, Outcome, Result};

/// The requests of a benchmark.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    /// How they are sent.
    pub protocol: Protocol,
    /// What each does.
    pub op: Op,
    /// For reads.
    pub consistency: Consistency,
    /// Requests in flight; with a rate, their limit.
    pub concurrency: u32,
    /// Requests that are due in each second. Without it, each answer is followed by the next request.
    pub rate: Option<u32>,
    /// At least 1, and at most `concurrency` and `rate`.
    pub threads: u32,
}

impl Workload {
    /// The part of one thread.
    fn share(self, thread: u32) -> Self {
        let share = |total: u32| (total - thread).div_ceil(self.threads);
        Self {
            concurrency: share(self.concurrency),
            rate: self.rate.map(share),
            threads: 1,
            ..self
        }
    }
}

/// What all threads have achieved together.
#[derive(Debug, Default)]
pub struct Measurement {
    /// Their requests, in the time of the slowest thread.
    pub outcome: Outcome,
    /// The share of its time in which the busiest thread ran, or waited for a processor.
    pub busy: f64,
}

/// The connections of a benchmark, which last through its phases.
pub struct Benchmark<'a> {
    workers: Vec<Worker<'a>>,
    /// Between the starts of two threads, so that their requests are due in turn.
    stagger: Duration,
}

impl<'a> Benchmark<'a> {
    /// Opens the connections.
    pub fn connect(
        agent: &Arc<Agent>,
        workload: Workload,
        keys: &KeySet,
        control: &'a Control,
    ) -> Result<Self> {
        let mut workers = Vec::new();
        for thread in 0..workload.threads {
            let keys = Chooser::new(keys.clone(), thread, workload.threads);
            let workload = workload.share(thread);
            let mut load = agent.load(workload.protocol)?;
            load.connect(workload.concurrency as usize)?;
            workers.push(Worker {
                load,
                keys,
                workload,
                control,
            });
        }
        let stagger = workload
            .rate
            .map_or(Duration::ZERO, |rate| Duration::from_secs(1) / rate);
        Ok(Self { workers, stagger })
    }

    /// Writes each key once, no faster than the workload's rate. This is the first phase.
    pub fn fill(&mut self) -> Result<()> {
        self.on_each_thread(Worker::fill).map(drop)
    }

    /// Runs the workload for `time`, and leaves out the requests that are overdue by then.
    pub fn warm_up(&mut self, time: Duration) -> Result<()> {
        self.on_each_thread(|worker| worker.warm_up(time)).map(drop)
    }

    /// Runs the workload for `time`, and waits for its answers.
    pub fn measure(&mut self, time: Duration) -> Result<Measurement> {
        let mut total = Measurement::default();
        for (outcome, busy) in self.on_each_thread(|worker| worker.measure(time))? {
            let elapsed = total.outcome.elapsed.max(outcome.elapsed);
            total.outcome.merge(&outcome);
            total.outcome.elapsed = elapsed;
            total.busy = total.busy.max(busy);
        }
        Ok(total)
    }

    fn on_each_thread<T: Send>(
        &mut self,
        work: impl Fn(&mut Worker<'a>) -> Result<T> + Sync,
    ) -> Result<Vec<T>> {
        let mut start = Instant::now();
        let work = &work;
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for worker in &mut self.workers {
                let control = worker.control;
                let spawned = thread::Builder::new().spawn_scoped(scope, move || {
                    thread::sleep(start.saturating_duration_since(Instant::now()));
                    work(worker).inspect_err(|_| control.stop())
                });
                let spawned = spawned.inspect_err(|_| control.stop());
                threads.push(spawned.map_err(Error::io("start a thread"))?);
                start += self.stagger;
            }
            threads
                .into_iter()
                .map(|it| it.join().expect("a worker does not panic"))
                .collect()
        })
    }
}
