//! Upgrades a cluster server by server under load, and verifies every acknowledged write.
//!
//! The run fails if a server loses its vote, the failure tolerance does not return after a restart, or the feature
//! level is not raised. The cluster takes the whole [`round_trip`].

mod holder;
mod round_trip;

use std::{
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use super::{KEYS, Membership, POLL_EVERY, SERVERS, Target, settle, writers::under_load};
use crate::{
    Error, Result,
    harness::cluster::{Cluster, Product, READY_MAX, operator},
    measure::subject::Subject,
};

/// Load between two restarts.
const BETWEEN_RESTARTS: Duration = Duration::from_secs(2);
/// How long the feature level is awaited once nothing holds it.
const RAISE_MAX: Duration = Duration::from_secs(20);

pub fn measure(membership: &mut Membership<'_>, before: &Path) -> Result<()> {
    let old = Product::Curia(before.into());
    let version = old.version();
    membership
        .run
        .note(format!("The upgrade began with {version}."));
    [1, 4]
        .into_iter()
        .try_for_each(|shards| round_trip::measure(membership, &old, shards))
}

/// Runs `action` under load. Then the cluster must be at `level`, and every server must have every acknowledged write.
fn phase(
    membership: &mut Membership<'_>,
    subject: &mut Subject,
    level: u64,
    action: impl FnOnce(&mut Cluster) -> Result<()>,
) -> Result<()> {
    let (interval, timeline) = under_load(subject, membership.options.clients, |cluster| {
        let start = Instant::now();
        action(cluster)?;
        sleep(BETWEEN_RESTARTS);
        settle(cluster)?;
        Ok(start..Instant::now())
    })?;
    let found = operator::feature_level(&subject.cluster().nodes()[0])?;
    if found != level {
        return Err(Error::Violation(format!(
            "{}: the feature level is {found}, not {level}",
            membership.scenario
        )));
    }
    let keys = subject.verify_everywhere()?;
    membership.record("feature level", found as f64, Target::AtLeast(level as f64));
    membership.record(
        "acknowledged writes",
        timeline.acknowledged.len() as f64,
        Target::None,
    );
    membership.record(
        "keys verified on every server",
        keys as f64,
        Target::AtLeast(1.0),
    );
    membership.record(
        "longest gap, ms",
        timeline.longest_gap(&interval).as_secs_f64() * 1e3,
        Target::None,
    );
    membership.record_failures("failed requests", &timeline.failures, Target::None);
    Ok(())
}

/// Restarts the servers one at a time with `product`, and calls `check` after each.
fn roll(
    cluster: &mut Cluster,
    product: &Product,
    mut check: impl FnMut() -> Result<()>,
) -> Result<()> {
    let leader = cluster.wait_ready()?;
    cluster.set_product(product.clone());
    // The leader comes last, so that there is only one election.
    for position in (1..=SERVERS).map(|n| (leader + n) % SERVERS) {
        sleep(BETWEEN_RESTARTS);
        cluster.terminate(position)?;
        cluster.start_server(position)?;
        cluster.wait_ready()?;
        wait_for_tolerance(cluster)?;
        check()?;
    }
    Ok(())
}

fn wait_for_raise(cluster: &Cluster) -> Result<()> {
    curia_harness::poll(RAISE_MAX, || {
        match operator::feature_level(&cluster.nodes()[0])? {
            operator::FEATURE_LEVEL => Ok(()),
            level => Err(Error::Server(format!(
                "the feature level is still {level} after {RAISE_MAX:?}"
            ))),
        }
    })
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
