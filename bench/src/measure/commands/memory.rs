//! `curia-bench memory`: measures the memory that a million keys take, and the restart time.
//!
//! Writes every key once, reads each server's resident memory, then kills all servers at once (`kill
//! -9`) and restarts them on the same data. The time runs from the first kill to the first acknowledged
//! write. It includes process exit and start, recovery, election and connecting.

use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;

use crate::{
    Result,
    harness::{
        cluster::curia::Flags,
        command::{Common, Measured, ShapeOptions, Sizes},
        process::resident_bytes,
        report::table::{cells, number},
    },
    measure::{
        first_commit::FirstCommit,
        load::{Op, Until, rung},
        run::Run,
        subject::{Protocol, Subject},
    },
};

/// How long a cluster may take after the kill until it acknowledges a write.
const RESTART_MAX: Duration = Duration::from_secs(300);
/// Length of the attempts, between which it is seen whether all servers still run.
const ATTEMPT: Duration = Duration::from_secs(1);
/// Memory is read this long after the last write, when transient buffers are gone.
const SETTLE: Duration = Duration::from_secs(2);

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    measured: Measured,
    #[command(flatten)]
    shape: ShapeOptions,
    /// Keys to load (instead of --keys).
    #[arg(long, default_value_t = 1_000_000)]
    load: usize,
    /// Cluster sizes.
    #[arg(long, default_value = "1,3")]
    servers: Sizes,
    /// Protocol for writing the keys.
    #[arg(long, value_enum, default_value = "native")]
    protocol: Protocol,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let product = options.measured.product()?;
    let flags = Flags::default();
    let mut shape = options.shape.shape();
    shape.keys = options.load;
    let mut run = Run::new(&options.common, "memory")?;
    for &servers in &options.servers.0 {
        let mut subject = run.subject(0, &product, &flags, servers, options.protocol, shape)?;
        run.progress.say(format!("{servers} servers: load"));
        let load_rate = subject.fill(&mut run.progress)?.rate();
        std::thread::sleep(SETTLE);
        let pids = subject.cluster().pids();
        let resident: Vec<u64> = Result::from_iter(pids.into_iter().map(resident_bytes))?;
        run.progress.say("kill and restart");
        let restart_s = restart(&mut subject)?.as_secs_f64();
        run.progress.say("read everything back");
        let leader = subject.aim_at_leader()?;
        let found = subject.verify_own_copy(leader)?;
        let mib = |bytes: &u64| number(*bytes as f64 / f64::from(1 << 20));
        let cells = cells! {
            "product" => subject.label(),
            "servers" => servers,
            "written per s" => load_rate,
            "resident MiB per server" => Vec::from_iter(resident.iter().map(mib)).join(" "),
            "most MiB" => resident.iter().max().map(mib),
            "kill -9 of all to first write s" => restart_s,
            "keys found" => found,
        };
        run.row(&shape.to_string(), cells);
        run.report.raw(&json!({
            "subject": subject.label(), "servers": servers, "keys": shape.keys, "load_rate": load_rate,
            "resident_bytes": resident, "restart_s": restart_s, "found": found,
        }));
    }
    run.finish()
}

/// Kills all servers, starts them, and returns the time until a write was acknowledged.
fn restart(subject: &mut Subject) -> Result<Duration> {
    let all = subject.cluster().running();
    let started = Instant::now();
    for position in &all {
        subject.cluster().kill(*position);
    }
    for position in &all {
        subject.cluster().start_server(*position)?;
    }
    subject.aim(&all);
    let attempt = rung(Op::Put, all.len(), Until::Time(ATTEMPT));
    FirstCommit::new(started, 1, RESTART_MAX).measure(subject, &attempt, "after a restart")
}
