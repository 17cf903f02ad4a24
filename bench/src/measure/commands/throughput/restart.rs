//! The row `restart`: how long a server takes to load its snapshot and to replay the longest log.
//!
//! A log is longest just before the next snapshot is complete, so the server is killed then, under full load. The
//! time runs from the start of its process until it answers a stale read.

use std::time::{Duration, Instant};

use curia_harness::poll;

use super::{IN_FLIGHT, run::Run, rung, snapshots::SnapshotFiles};
use crate::{
    Error, Result,
    harness::{cluster::curia, http},
    measure::{
        load::{Flow, Op, Until, Watch},
        runner::Figure,
        subject::Subject,
    },
};

/// The part of a snapshot after which its server is killed.
const WRITTEN_PART_MIN: f64 = 0.85;
/// How long a snapshot is waited for, and a restart.
const WAIT_MAX: Duration = Duration::from_secs(300);
const REQUEST_MAX: Duration = Duration::from_secs(10);

const FIGURES: [Figure<Sample>; 2] = [
    ("s until it answers", |it| Some(it.time.as_secs_f64())),
    ("live log segments", |it| it.segments),
];

struct Sample {
    time: Duration,
    segments: Option<f64>,
}

/// Kills the first server that has nearly written a snapshot, and ends the load.
struct Killer {
    servers: Vec<(SnapshotFiles, i32)>,
    killed: Option<usize>,
}

impl Watch for Killer {
    fn tick(&mut self, _: u64) -> Flow {
        if self.killed.is_some() {
            return Flow::Stop;
        }
        let is_nearly_done =
            |(files, _): &(SnapshotFiles, i32)| files.written_part() >= Some(WRITTEN_PART_MIN);
        self.killed = self.servers.iter().position(is_nearly_done);
        let Some(position) = self.killed else {
            return Flow::Continue;
        };
        // SAFETY: kill takes no pointer. The process is a child that has not been waited for, so the id is still its own.
        unsafe { libc::kill(self.servers[position].1, libc::SIGKILL) };
        Flow::Stop
    }
}

pub(super) fn measure(run: &mut Run, subjects: [&mut Subject; 2]) -> Result<()> {
    run.measure(
        run.runner,
        "restart with the longest log",
        subjects,
        &FIGURES,
        |_, it| sample(it),
    )
    .map(drop)
}

fn sample(subject: &mut Subject) -> Result<Sample> {
    let position = kill_with_longest_log(subject)?;
    let mut key = Vec::new();
    subject.ledger().key(0, &mut key);
    let cluster = subject.cluster();
    cluster.kill(position);
    // The other servers would take a part of the cores.
    cluster.wait_idle()?;
    let host = cluster.http_addresses()[position];
    let request = http::get(
        &format!("/v1/kv/{}?stale", String::from_utf8_lossy(&key)),
        host,
    );
    let start = Instant::now();
    cluster.start_server(position)?;
    let answered = poll(WAIT_MAX, || {
        match http::fetch(host, &request, REQUEST_MAX)?.status {
            200 => Ok(start.elapsed()),
            status => Err(Error::Server(format!("status {status}"))),
        }
    });
    let time =
        answered.map_err(|why| cluster.failure(&format!("no answer after a restart: {why}")))?;
    let segments = poll(REQUEST_MAX, || {
        let live = curia::metrics_at(host, REQUEST_MAX)?.get("curia.log.segments_live");
        live.ok_or_else(|| Error::Server("no metrics yet".into()))
    });
    cluster.wait_ready()?;
    Ok(Sample {
        time,
        segments: segments.ok(),
    })
}

/// Returns the position of the killed server.
fn kill_with_longest_log(subject: &mut Subject) -> Result<usize> {
    subject.cluster().wait_idle()?;
    subject.aim_at_leader()?;
    let cluster = subject.cluster();
    let servers = SnapshotFiles::of(cluster)
        .into_iter()
        .zip(cluster.pids())
        .collect();
    let mut killer = Killer {
        servers,
        killed: None,
    };
    subject.drive(
        &rung(Op::Put, IN_FLIGHT, Until::Time(WAIT_MAX)),
        &mut killer,
    )?;
    let none = || {
        subject
            .cluster()
            .failure(&format!("no snapshot was seen within {WAIT_MAX:?}"))
    };
    killer.killed.ok_or_else(none)
}
