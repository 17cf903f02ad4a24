//! Measures how the cluster recovers when the leader's disk is slow or full.
//!
//! Each server's data lies on a loop device of its own, as in a nemesis run.

use std::{
    fs,
    thread::sleep,
    time::{Duration, Instant},
};

use super::{
    KEYS, POLL_EVERY, Run, SERVERS, Target, settle, verify,
    writers::{observe, under_load},
};
use crate::{
    Context, Result,
    harness::{cluster::Cluster, guard::Scratch},
    measure::subject::Subject,
    verify::nemesis::disk::{Disk, Throttle},
};

const DISK_BYTES: usize = 1 << 30;
const THROTTLES: [(&str, Throttle); 2] = [
    ("1 MiB/s", Throttle::BytesPerSecond(1 << 20)),
    ("20 writes/s", Throttle::WritesPerSecond(20)),
];
/// How long the undisturbed rate is measured.
const UNDISTURBED: Duration = Duration::from_secs(3);
/// How long the leader's disk is throttled.
const LEADER_SLOW: Duration = Duration::from_secs(15);
/// How long all disks are throttled.
const ALL_SLOW: Duration = Duration::from_secs(30);
/// How long the leader may take to use up its preallocated segments.
const FULL_MAX: Duration = Duration::from_secs(30);
/// How long writes are observed after that.
const AFTER_FULL: Duration = Duration::from_secs(12);

/// A cluster on disks of its own. The fields are dropped in order: servers, mounts, files.
struct OnDisks {
    subject: Subject,
    disks: Vec<Disk>,
    _home: Scratch,
}

impl OnDisks {
    fn start(run: &Run<'_>, mut cluster: Cluster) -> Result<Self> {
        let home = Scratch::create(run.site.data_dir(), "disks", false)?;
        let mut disks = Vec::new();
        for position in 0..SERVERS {
            let place = home.path().join(position.to_string());
            fs::create_dir(&place).context(|| format!("create {}", place.display()))?;
            disks.push(Disk::create(&place, DISK_BYTES, false)?);
            cluster.set_data_dir(position, place.join("disk/data"));
        }
        Ok(Self {
            subject: run.start(cluster, KEYS)?,
            disks,
            _home: home,
        })
    }
}

/// Throttles the disks of some servers while `during` runs.
fn throttled<T>(
    cluster: &Cluster,
    disks: &mut [Disk],
    positions: &[usize],
    throttle: Throttle,
    during: impl FnOnce() -> T,
) -> Result<T> {
    for &at in positions {
        disks[at].throttle(cluster.pid(at).expect("all servers run"), throttle)?;
    }
    let result = during();
    for &at in positions {
        disks[at].release()?;
    }
    Ok(result)
}

/// How often any server has become the leader.
fn leaderships(cluster: &Cluster) -> usize {
    let count = |at| {
        cluster
            .output(at)
            .matches("cluster leadership acquired")
            .count()
    };
    (0..SERVERS).map(count).sum()
}

pub fn measure_slow(run: &mut Run<'_>) -> Result<()> {
    for (limit, throttle) in THROTTLES {
        // A new cluster, so that a handover under one limit does not delay that under the next.
        let mut on = OnDisks::start(run, run.cluster()?)?;
        let (subject, disks) = (&mut on.subject, &mut on.disks);
        let leader = settle(subject.cluster())?;
        let ((before, slow), timelines) =
            under_load(subject, run.options.clients, &[], |cluster| {
                let before = observe(UNDISTURBED);
                let slow = throttled(cluster, disks, &[leader], throttle, || observe(LEADER_SLOW))?;
                Ok((before, slow))
            })?;
        let timeline = timelines.native;
        let rate = timeline.rate(&before);
        let recovery = timeline
            .time_to_reach(0.8 * rate, &slow)
            .map(|time| time.as_secs_f64());
        let first_second = timeline.rate(&(slow.start..slow.start + Duration::from_secs(1)));
        let name = |figure| format!("leader at {limit}: {figure}");
        run.record(name("rate before, writes/s"), rate, Target::None);
        run.record(
            name("rate in the first second, %"),
            100.0 * first_second / rate,
            Target::None,
        );
        run.record(
            name("until 80 % of the rate, s"),
            recovery,
            Target::AtMost(10.0),
        );
        run.record_failures(&name("failed requests"), &timeline.failures, Target::None);

        settle(subject.cluster())?;
        let (changes, _) = under_load(subject, run.options.clients, &[], |cluster| {
            let before = leaderships(cluster);
            throttled(cluster, disks, &cluster.running(), throttle, || {
                sleep(ALL_SLOW)
            })?;
            Ok(leaderships(cluster) - before)
        })?;
        // The leader may notice its own disk first, so one change is not flapping.
        let name = format!("all at {limit}: leader changes in {} s", ALL_SLOW.as_secs());
        run.record(name, changes as f64, Target::AtMost(1.0));
        verify(subject)?;
    }
    Ok(())
}

pub fn measure_full(run: &mut Run<'_>) -> Result<()> {
    let mut cluster = run.cluster()?;
    // Preallocated segments of the default size would take tens of megabytes after the disk is full.
    cluster.add_argument("-set=log.segment_mb=2");
    let mut on = OnDisks::start(run, cluster)?;
    let leader = settle(on.subject.cluster())?;
    let disk = &on.disks[leader];
    let (full, timelines) = under_load(&mut on.subject, run.options.clients, &[], |cluster| {
        let start = Instant::now();
        // Repeated, because files that the server removes free space.
        let refill = || disk.fill().map(|()| sleep(POLL_EVERY));
        while !cluster
            .output(leader)
            .contains("this server's disk is full")
        {
            if start.elapsed() > FULL_MAX {
                return Err(cluster.failure(&format!(
                    "the leader did not run out of space within {FULL_MAX:?}: raise --clients or --value-bytes"
                )));
            }
            refill()?;
        }
        let noticed = Instant::now();
        while noticed.elapsed() < AFTER_FULL {
            refill()?;
        }
        let full = start..Instant::now();
        disk.make_room()?;
        Ok(full)
    })?;
    verify(&mut on.subject)?;
    let timeline = timelines.native;
    run.record(
        "until writes go on (longest gap), s",
        timeline.longest_gap(&full).as_secs_f64(),
        Target::AtMost(2.0),
    );
    run.record_failures("failed requests", &timeline.failures, Target::None);
    Ok(())
}
