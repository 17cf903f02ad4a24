//! Verifies the "quorum" and "may fail" columns of the deployment table by killing servers.
//!
//! With as many servers killed as may fail, the leader among them, writes must still be acknowledged.
//! With one more killed, no server may acknowledge a write for a stated time. When the servers return,
//! writes must succeed again, and every write that was ever acknowledged must be readable, both through
//! the leader and from each server's own replica.

use std::time::{Duration, Instant};

use clap::Args;
use serde::Serialize;

use crate::{
    Error, Result,
    harness::{
        command::Progress,
        quorum::{quorum, tolerance},
        report::table::{Cells, cells},
    },
    measure::{
        first_commit::FirstCommit,
        load::{Op, Outcome, Until, Unwatched, rung},
        subject::Subject,
    },
};

/// Writes acknowledged in each phase in which they must be.
const WRITES: u64 = 200;
/// Requests in flight in those phases.
const IN_FLIGHT: usize = 8;
/// Length of the attempts, between which it is seen whether all servers still run.
const ATTEMPT: Duration = Duration::from_secs(2);
/// How long a cluster that must commit may take until it does.
const COMMIT_MAX: Duration = Duration::from_secs(30);

/// Options of the fault tolerance check.
#[derive(Args, Debug, Clone)]
pub struct ProofOptions {
    /// Seconds for which nothing may be acknowledged without a quorum.
    #[arg(long, default_value_t = 3.0)]
    pub silent_seconds: f64,
}

/// What was shown for one cluster size.
#[derive(Clone, Debug, Serialize)]
pub struct Proof {
    /// Cluster size.
    pub servers: usize,
    /// From the last of the tolerated kills to the first acknowledged write, ms; `None` where no
    /// failure is tolerated.
    pub tolerated_first_commit_ms: Option<f64>,
    /// How long nothing was acknowledged with one more server killed, s.
    pub silent_s: f64,
    /// Writes tried meanwhile.
    pub silent_attempts: u64,
    /// Writes acknowledged meanwhile; anything but 0 ends the run with an error.
    pub silent_acknowledged: u64,
    /// From the restart of the killed servers to the first acknowledged write, ms.
    pub recovered_first_commit_ms: f64,
    /// Acknowledged keys found at the end, through the leader and on every server.
    pub found: u64,
}

/// Kills, restarts and checks. The cluster runs whole again afterwards.
pub fn prove(
    subject: &mut Subject,
    options: &ProofOptions,
    progress: &mut Progress,
) -> Result<Proof> {
    let servers = subject.cluster().nodes().len();
    let may_fail = tolerance(servers);
    progress.say(format!("{servers} servers: prove, all alive"));
    let leader = subject.aim_at_leader()?;
    commits(subject, "with all servers alive")?;
    // The leader dies first: a follower's death would prove less.
    let order: Vec<usize> = (0..servers).map(|i| (leader + i) % servers).collect();

    let mut tolerated_first_commit_ms = None;
    if may_fail > 0 {
        progress.say(format!("{servers} servers: prove, {may_fail} killed"));
        for &victim in &order[..may_fail] {
            subject.cluster().kill(victim);
        }
        subject.aim(&order[may_fail..]);
        let what = format!(
            "with {may_fail} of {servers} killed, which a quorum of {} survives",
            quorum(servers)
        );
        tolerated_first_commit_ms = Some(commits(subject, &what)?);
    }

    progress.say(format!("{servers} servers: prove, {} killed", may_fail + 1));
    subject.cluster().kill(order[may_fail]);
    let alive = &order[may_fail + 1..];
    let (silent_s, silent) = silence(subject, alive, options)?;

    progress.say(format!("{servers} servers: prove, all back"));
    for &victim in &order[..=may_fail] {
        subject.cluster().start_server(victim)?;
    }
    subject.aim(&order);
    let recovered_first_commit_ms = commits(subject, "after every killed server returned")?;
    let found = subject.verify_everywhere()?;
    progress.line(format!(
        "{servers} servers: proved; all {found} acknowledged keys found on every server"
    ));
    Ok(Proof {
        servers,
        tolerated_first_commit_ms,
        silent_s,
        silent_attempts: silent.succeeded() + silent.failed(),
        silent_acknowledged: silent.succeeded(),
        recovered_first_commit_ms,
        found,
    })
}

/// Writes until enough are acknowledged; returns milliseconds until the first was.
fn commits(subject: &mut Subject, when: &str) -> Result<f64> {
    let attempt = rung(Op::Put, IN_FLIGHT, Until::Time(ATTEMPT));
    let wanted = FirstCommit::new(Instant::now(), WRITES, COMMIT_MAX);
    Ok(wanted.measure(subject, &attempt, when)?.as_secs_f64() * 1e3)
}

/// Writes through every living server for the stated time: not one may be acknowledged.
fn silence(
    subject: &mut Subject,
    alive: &[usize],
    options: &ProofOptions,
) -> Result<(f64, Outcome)> {
    let limit = Duration::from_secs_f64(options.silent_seconds.clamp(0.1, 3600.0));
    let started = Instant::now();
    if alive.is_empty() {
        // Every server is dead; there is nobody who could acknowledge.
        return Ok((0.0, Outcome::default()));
    }
    subject.aim(alive);
    let rung = rung(Op::Put, IN_FLIGHT.max(alive.len()), Until::Time(limit));
    let mut sum = Outcome::default();
    while started.elapsed() < limit {
        let outcome = subject.drive(&rung, &mut Unwatched)?;
        sum.merge(&outcome);
        if outcome.succeeded() > 0 {
            return Err(Error::Violation(format!(
                "{} writes were acknowledged by {} of {} servers, fewer than a quorum",
                outcome.succeeded(),
                alive.len(),
                subject.cluster().nodes().len()
            )));
        }
    }
    Ok((started.elapsed().as_secs_f64(), sum))
}

impl Proof {
    /// Its row in a report.
    pub fn cells(&self) -> Cells {
        cells! {
            "servers" => self.servers,
            "quorum" => quorum(self.servers),
            "killed" => tolerance(self.servers),
            "first commit ms" => self.tolerated_first_commit_ms,
            "one more killed: commits" => self.silent_acknowledged,
            "for s" => self.silent_s,
            "attempts" => self.silent_attempts,
            "all back: first commit ms" => self.recovered_first_commit_ms,
            "acknowledged keys found on every server" => format!("all {}", self.found),
        }
    }
}
