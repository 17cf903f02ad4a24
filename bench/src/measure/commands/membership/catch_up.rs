//! Measures how fast a new server catches up, and how much of an offered load is served meanwhile.
//!
//! The load is an open loop at a third of the cluster's maximum rate.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use super::{POLL_EVERY, Run, Target, WARM_UP, settle, timeline::Timeline, writers::StopOnDrop};
use crate::{
    Result,
    harness::cluster::{Cluster, curia},
    measure::load::{Consistency, Flow, Frames, Load, Mux, Op, Rung, Until, Unwatched, Watch},
};

/// The load that measures the maximum rate. Under the open loop, requests beyond its slots wait.
const SATURATION: Rung = Rung {
    op: Op::Put,
    consistency: Consistency::Default,
    in_flight: 1024,
    until: Until::Time(Duration::from_secs(3)),
};
/// How long the new server is awaited.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);
const PROBE_MAX: Duration = Duration::from_secs(2);

/// Notes when writes are acknowledged, until it is told to stop.
struct Acknowledgements<'a> {
    stop: &'a AtomicBool,
    acknowledged: Vec<Instant>,
}

impl Watch for Acknowledgements<'_> {
    fn tick(&mut self, _: u64) -> Flow {
        match self.stop.load(Ordering::Relaxed) {
            true => Flow::Stop,
            false => Flow::Continue,
        }
    }

    fn acknowledged(&mut self, _: Instant, now: Instant) {
        self.acknowledged.push(now);
    }
}

pub fn measure(run: &mut Run<'_>) -> Result<()> {
    let mut subject = run.start(run.cluster()?, run.options.keys)?;
    subject.fill(&mut Unwatched)?;
    let rate = subject.drive(&SATURATION, &mut Unwatched)?.rate() / 3.0;
    let leader = settle(subject.cluster())?;
    let (cluster, ledger) = subject.cluster_and_ledger();
    let address = cluster.nodes()[leader].at(curia::SERVER_PORT);
    let mut generator = Mux::new(Frames, vec![address])?;
    generator.connect(SATURATION.in_flight)?;
    let stop = &AtomicBool::new(false);
    let (interval, caught_up, timeline) = thread::scope(|scope| -> Result<_> {
        let running = StopOnDrop(stop);
        let load = scope.spawn(move || -> Result<Timeline> {
            let rung = Rung {
                until: Until::OpenLoop {
                    per_second: rate.ceil().max(1.0) as u32,
                    time: 10 * CATCH_UP_MAX,
                },
                ..SATURATION
            };
            let mut watch = Acknowledgements {
                stop,
                acknowledged: Vec::new(),
            };
            let outcome = generator.run(&rung, ledger, &mut watch)?;
            Ok(Timeline {
                acknowledged: watch.acknowledged,
                failures: outcome.errors,
            })
        });
        thread::sleep(2 * WARM_UP);
        let start = Instant::now();
        let caught_up = add_server(cluster, leader)?;
        let interval = start..Instant::now();
        drop(running);
        Ok((
            interval,
            caught_up,
            load.join().expect("the load does not panic")?,
        ))
    })?;
    let seconds = caught_up.then(|| (interval.end - interval.start).as_secs_f64());
    run.record("keys", run.options.keys as f64, Target::None);
    run.record("from start to caught up, s", seconds, Target::AtMost(10.0));
    run.record("offered load, writes/s", rate, Target::None);
    run.record(
        "served, %",
        100.0 * timeline.rate(&interval) / rate,
        Target::AtLeast(95.0),
    );
    run.record_failures("failed requests", &timeline.failures, Target::AtMost(0.0));
    Ok(())
}

/// Starts a new server, and returns whether it caught up in time: it has applied what the leader had
/// committed one poll earlier.
fn add_server(cluster: &mut Cluster, leader: usize) -> Result<bool> {
    let deadline = Instant::now() + CATCH_UP_MAX;
    let new = cluster.add_server()?;
    while Instant::now() < deadline {
        cluster.check_alive()?;
        let gauge = |at: usize, name| {
            curia::metrics(&cluster.nodes()[at], PROBE_MAX)
                .ok()?
                .get(name)
        };
        let committed = gauge(leader, "curia.raft.commit_index");
        thread::sleep(POLL_EVERY);
        if committed.is_some() && gauge(new, "curia.raft.applied_index") >= committed {
            return Ok(true);
        }
    }
    Ok(false)
}
