//! Upgrades a cluster server by server under load, and verifies every acknowledged write.
//!
//! The run fails if a server loses its vote, the failure tolerance does not return after a restart, or the feature
//! level is not raised.

use std::{
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use super::{KEYS, POLL_EVERY, Run, SERVERS, Target, verify, writers::under_load};
use crate::{
    Error, Result,
    harness::cluster::{Cluster, Product, READY_MAX, operator},
};

/// Load between two restarts.
const BETWEEN_RESTARTS: Duration = Duration::from_secs(2);
/// How long the feature level is awaited after the last restart.
const RAISE_MAX: Duration = Duration::from_secs(20);

pub fn measure(run: &mut Run<'_>, before: &Path) -> Result<()> {
    let mut cluster = run.cluster()?;
    cluster.set_product(Product::Curia(before.into()));
    let mut subject = run.start(cluster, KEYS)?;
    let leader = subject.aim_at_leader()?;
    let ((interval, level), timelines) =
        under_load(&mut subject, run.options.clients, &[], |cluster| {
            let start = Instant::now();
            cluster.set_product(run.product.clone());
            // The leader comes last, so that there is only one election.
            for position in (1..=SERVERS).map(|n| (leader + n) % SERVERS) {
                sleep(BETWEEN_RESTARTS);
                cluster.terminate(position)?;
                cluster.start_server(position)?;
                cluster.wait_ready()?;
                wait_for_tolerance(cluster)?;
            }
            let deadline = Instant::now() + RAISE_MAX;
            let level = || operator::feature_level(&cluster.nodes()[0]).ok();
            while level() < Some(operator::FEATURE_LEVEL) && Instant::now() < deadline {
                sleep(POLL_EVERY);
            }
            let level = level();
            sleep(BETWEEN_RESTARTS);
            super::settle(cluster)?;
            Ok((start..Instant::now(), level))
        })?;
    if level != Some(operator::FEATURE_LEVEL) {
        return Err(Error::Server(format!(
            "the feature level is {level:?}, {RAISE_MAX:?} after the last restart"
        )));
    }
    let keys = verify(&mut subject)?;
    for position in 0..SERVERS {
        subject.verify_own_copy(position)?;
    }
    let timeline = timelines.native;
    let target = Target::AtLeast(operator::FEATURE_LEVEL as f64);
    run.record("feature level", level.map(|level| level as f64), target);
    run.record(
        "acknowledged writes",
        timeline.acknowledged.len() as f64,
        Target::None,
    );
    run.record(
        "keys verified on every server",
        keys as f64,
        Target::AtLeast(1.0),
    );
    run.record(
        "longest gap, ms",
        timeline.longest_gap(&interval).as_secs_f64() * 1e3,
        Target::None,
    );
    run.record_failures("failed requests", &timeline.failures, Target::None);
    Ok(())
}

/// Waits until one server may fail again. All servers must be voters throughout.
fn wait_for_tolerance(cluster: &Cluster) -> Result<()> {
    let (nodes, deadline) = (cluster.nodes(), Instant::now() + READY_MAX);
    loop {
        operator::check_voters(nodes)?;
        match operator::failure_tolerance(&nodes[0]) {
            Ok(tolerance) if tolerance == SERVERS / 2 => return Ok(()),
            found if Instant::now() > deadline => {
                return Err(Error::Server(format!(
                    "the failure tolerance has not returned {READY_MAX:?} after a restart: {found:?}"
                )));
            }
            _ => sleep(POLL_EVERY),
        }
    }
}
