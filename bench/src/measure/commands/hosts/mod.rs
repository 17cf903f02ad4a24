//! `curia-bench hosts`: measures the deployment table on the user's machines.
//!
//! The method is that of [`latency`](super::latency), with one server on each host and the load generator here.
//! Every duration is the difference of two readings of one machine's clock.

mod findings;
mod run;

use std::{fs, path::PathBuf};

use clap::{Args, value_parser};
use serde::Deserialize;

use crate::{
    Context, Error, Result,
    harness::{
        cluster::secured::Credentials,
        command::{CuriaBinary, CuriaFlags, LadderOptions, Progress, ShapeOptions, Sizes},
        machine::{Machine, commit},
        remote::{self, HostOptions, protocol::Request},
        report::Report,
    },
    measure::{
        load::Ledger,
        plot::reports::{self, Stored},
        subject::Protocol,
    },
};

/// The kind of its reports.
pub const KIND: &str = "hosts";
/// The disk space of each shard's log. As much again is needed for the floor and as a reserve.
const LOG_BYTES: u64 = 1 << 30;
/// The further disk space, as a multiple of the state (docs/operating/hardware.md).
const STATE_COPIES: u64 = 7;

/// Options of the subcommand.
#[derive(Args, Debug)]
#[command(mut_arg("flags", |arg| arg.default_value("default")))]
pub struct Options {
    #[command(flatten)]
    remote: HostOptions,
    /// Cluster sizes, such as 1,3 or 1-5; a cluster uses the first hosts [default: 1 to the number of hosts].
    #[arg(long)]
    servers: Option<Sizes>,
    /// Numbers of shards; each is measured at every cluster size.
    #[arg(long, value_delimiter = ',', default_value = "1",
          value_parser = value_parser!(u16).range(1..=wire::limits::SHARDS_MAX as i64))]
    shards: Vec<u16>,
    /// Protocols of the requests; several are measured one after the other on the same cluster.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "native")]
    protocol: Vec<Protocol>,
    #[command(flatten)]
    curia: CuriaBinary,
    #[command(flatten)]
    server: CuriaFlags,
    #[command(flatten)]
    shape: ShapeOptions,
    #[command(flatten)]
    ladder: LadderOptions,
    /// Time limit, in seconds, for writing until the log recycles segments instead of zero-filling new ones.
    #[arg(long, default_value_t = 30.0)]
    condition_seconds: f64,
    /// Where reports are written.
    #[arg(long, default_value = "perf-reports")]
    report_dir: PathBuf,
}

impl Options {
    /// Refuses what cannot be run, and returns the cluster sizes.
    fn check(&self) -> Result<Vec<usize>> {
        self.ladder.check()?;
        Ledger::new(self.shape.shape())?;
        let hosts = self.remote.hosts.len();
        let sizes = self
            .servers
            .clone()
            .map_or_else(|| (1..=hosts).collect(), |sizes| sizes.0);
        if let Some(size) = sizes.iter().find(|size| **size > hosts) {
            return Err(Error::Usage(format!(
                "--servers asks for {size} servers, and each needs a host of its own: name {size} hosts, not {hosts}"
            )));
        }
        let sets_shards = |flag: &String| flag.trim_start_matches('-').starts_with("shards");
        if self.server.flags.0.iter().any(sets_shards) {
            return Err(Error::Usage(
                "--flags sets the shards, so the keys would not be spread over them: pass --shards instead".into(),
            ));
        }
        Ok(sizes)
    }

    /// The disk space that a run needs on each host, besides the programs.
    fn data_bytes(&self) -> u64 {
        let shape = self.shape.shape();
        let row_bytes = shape.key_bytes.saturating_add(shape.value_bytes) as u64;
        let shards = u64::from(self.shards.iter().copied().max().unwrap_or(1));
        let state_bytes = row_bytes.saturating_mul(shape.keys as u64 * STATE_COPIES);
        state_bytes.saturating_add((shards + 1) * LOG_BYTES)
    }

    /// Starts the report, whose command line has no host names.
    fn report(&self) -> Report {
        let machine = Machine {
            commit: commit(),
            ..Machine::hardware("the hosts".into())
        };
        let mut report = Report::new(KIND, machine);
        report.about(
            "That machine ran the load generator. Latencies in milliseconds, from just before the request is sent to \
             its whole answer; closed loop. Histograms: `histograms.hlog` (HdrHistogram interval log, nanoseconds).",
        );
        report.command(std::env::args().map(|argument| {
            let position = self
                .remote
                .hosts
                .iter()
                .position(|host| host.argument == argument);
            position.map_or(argument, findings::host_label)
        }));
        report
    }
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let sizes = options.check()?;
    let product = options.curia.product()?;
    let credentials = Credentials::issue(product.binary()).map_err(|error| {
        Error::Environment(format!(
            "{} issued no certificates: {error}; pass a curia that runs on this machine as --curia",
            product.binary().display()
        ))
    })?;
    let mut progress = Progress::new();
    let prepared = remote::prepare(
        &options.remote,
        product.binary(),
        options.data_bytes(),
        &mut progress,
    );
    let prepared = prepared.inspect_err(|_| progress.clear())?;
    // A report that cannot be written must not be found out after the measurement.
    fs::create_dir_all(&options.report_dir).context(|| {
        format!(
            "create {} (pass another --report-dir)",
            options.report_dir.display()
        )
    })?;
    for (position, host) in prepared.hosts.iter().enumerate() {
        progress.line(format!(
            "{} is {}, at {}",
            findings::host_label(position),
            host.name,
            host.ip
        ));
    }
    let mut run = run::Run {
        options,
        product,
        credentials,
        progress,
        report: options.report(),
        levels: Vec::new(),
    };
    let clusters = Vec::from_iter(
        options
            .shards
            .iter()
            .flat_map(|shards| sizes.iter().map(move |size| (*size, *shards))),
    );
    let measured = clusters
        .iter()
        .enumerate()
        .try_for_each(|(done, &(size, shards))| {
            run.progress
                .line(format!("cluster {} of {}", done + 1, clusters.len()));
            run.measure_cluster(&prepared.hosts[..size], shards)
        });
    run.progress.clear();
    // A lost host also makes requests fail, and is the better explanation.
    let measured = measured.map_err(|error| {
        let pings = remote::in_parallel(&prepared.hosts, |host| host.ask::<()>(&Request::Ping));
        pings
            .err()
            .filter(|_| !matches!(error, Error::Violation(_)))
            .unwrap_or(error)
    });
    if !run.levels.is_empty() {
        let mut report = run.report;
        findings::describe(&prepared, &run.levels, &mut report);
        report.note(format!(
            "{}. {}, {}.",
            options.shape.shape(),
            run.product.version(),
            options.server.flags
        ));
        report.note(match measured {
            Ok(()) => "Every acknowledged key was read back from each cluster.",
            Err(_) => "INCOMPLETE: the run ended with an error after these rows.",
        });
        let stored = Stored::deserialize(report.json()).expect("a report can be read back");
        for (name, chart) in reports::of_hosts(stored) {
            report.plot(name, chart.svg());
        }
        report.write(&options.report_dir)?;
    }
    measured
}
