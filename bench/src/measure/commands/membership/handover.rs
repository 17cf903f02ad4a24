//! Measures the gap in writes when the leader hands leadership over.

use std::{
    fs,
    ops::Range,
    time::{Duration, Instant},
};

use super::{
    KEYS, Run, SERVERS, Target, settle, verify,
    writers::{Timelines, observe, under_load},
};
use crate::{
    Context, Result,
    harness::cluster::{Cluster, operator},
};

/// How long writes are observed before a change, and after it.
const OBSERVED: Duration = Duration::from_secs(1);
const GAP_MS_MAX: f64 = 50.0;

/// Why the leader hands over.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Way {
    Transfer,
    Leave,
    Sigterm,
}

pub fn measure(run: &mut Run<'_>, way: Way) -> Result<()> {
    let mut cluster = run.cluster()?;
    // A server that has left must vote again before the next round.
    cluster.add_argument("-set=autopilot.server_stabilization_time=500ms");
    let mut subject = run.start(cluster, KEYS)?;
    let mut all = Timelines::default();
    let (mut undisturbed, mut changes) = (Vec::new(), Vec::new());
    for _ in 0..run.options.rounds {
        subject.wait_for_idle_disk()?;
        let leader = settle(subject.cluster())?;
        let followers: Vec<usize> = (0..SERVERS).filter(|at| *at != leader).collect();
        let ((), round) = under_load(&mut subject, run.options.clients, &followers, |cluster| {
            undisturbed.push(observe(OBSERVED));
            let start = Instant::now();
            hand_over(cluster, leader, way)?;
            changes.push(start..observe(OBSERVED).end);
            Ok(())
        })?;
        all.native.merge(round.native);
        all.http.merge(round.http);
        restore(subject.cluster(), leader, way)?;
    }
    settle(subject.cluster())?;
    verify(&mut subject)?;
    for (protocol, timeline) in [("native", all.native), ("HTTP", all.http)] {
        let gaps_ms = |intervals: &[Range<Instant>]| {
            let gap_ms = |interval| timeline.longest_gap(interval).as_secs_f64() * 1e3;
            let mut gaps: Vec<f64> = intervals.iter().map(gap_ms).collect();
            gaps.sort_by(f64::total_cmp);
            gaps
        };
        let gaps = gaps_ms(&changes);
        let name = |figure| format!("{protocol}: {figure}");
        run.record(
            name("longest gap, ms"),
            gaps.last().copied(),
            Target::AtMost(GAP_MS_MAX),
        );
        run.record(
            name("longest gap of the median round, ms"),
            gaps[gaps.len() / 2],
            Target::None,
        );
        run.record(
            name("longest gap without a change, ms"),
            gaps_ms(&undisturbed).pop(),
            Target::None,
        );
        run.record_failures(
            &name("failed requests"),
            &timeline.failures,
            Target::AtMost(0.0),
        );
    }
    Ok(())
}

fn hand_over(cluster: &mut Cluster, leader: usize, way: Way) -> Result<()> {
    let node = cluster.nodes()[leader].clone();
    let request = |method, path| operator::request(&node, method, path, operator::ANSWER_MAX);
    match way {
        Way::Transfer => request("POST", "/v1/operator/raft/transfer-leader").map(drop),
        Way::Leave => request("PUT", "/v1/agent/leave").and_then(|_| cluster.wait_exit(leader)),
        Way::Sigterm => cluster.terminate(leader),
    }
}

/// Brings the earlier leader back as a follower.
fn restore(cluster: &mut Cluster, position: usize, way: Way) -> Result<()> {
    if way == Way::Transfer && cluster.wait_ready()? == position {
        return Err(cluster.failure("the leader is the same after a successful transfer"));
    }
    if way == Way::Leave {
        let data = &cluster.nodes()[position].data_dir;
        fs::remove_dir_all(data).context(|| format!("remove {}", data.display()))?;
    }
    cluster.start_server(position)
}
