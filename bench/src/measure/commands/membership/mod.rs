//! `curia-bench membership`: verifies a rolling upgrade, and measures what it costs the clients.
//!
//! Its figures are printed beside their targets. A missed target is reported; a lost write fails the run.

mod timeline;
mod upgrade;
mod writers;

use std::{
    path::PathBuf,
    thread::sleep,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use serde_json::json;

use crate::{
    Error, Result,
    harness::{
        cluster::{Cluster, Product, READY_MAX, operator},
        command::{Common, CuriaBinary},
        report::{table::cells, target::Target},
    },
    measure::{
        load::{Ledger, Shape},
        run::Run,
        subject::{Protocol, Subject},
    },
};

const SERVERS: usize = 3;
const KEYS: usize = 16_384;
/// Pause between two looks at the cluster.
const POLL_EVERY: Duration = Duration::from_millis(50);

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Scenario {
    /// A rolling upgrade from the executable of --before, which is taken back and repeated.
    Upgrade,
}

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    curia: CuriaBinary,
    /// The scenario.
    #[arg(long, value_enum, default_value = "upgrade")]
    only: Scenario,
    /// The older curia executable that the upgrade begins with.
    #[arg(long, value_name = "BINARY")]
    before: PathBuf,
    /// Native clients, each with one write in flight.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=256))]
    clients: u16,
    /// Length of the keys.
    #[arg(long, default_value_t = 64)]
    key_bytes: usize,
    /// Length of the values.
    #[arg(long, default_value_t = 256)]
    value_bytes: usize,
}

/// The settings and the results of a run.
struct Membership<'a> {
    run: Run<'a>,
    options: &'a Options,
    product: Product,
    /// The name of the current scenario.
    scenario: String,
}

impl Membership<'_> {
    /// Starts the servers, and waits for a leader.
    fn start(&self, mut cluster: Cluster, keys: usize) -> Result<Subject> {
        let ledger = Ledger::new(Shape {
            key_bytes: self.options.key_bytes,
            value_bytes: self.options.value_bytes,
            keys,
        })?;
        (0..SERVERS).try_for_each(|position| cluster.start_server(position))?;
        Subject::of(cluster, Protocol::Native, ledger, &self.run.site.place())
    }

    /// Adds a row. `name` says what was measured, with its unit.
    fn record(&mut self, name: &str, value: f64, target: Target) {
        let cells = cells! {
            "scenario" => self.scenario,
            "figure" => name,
            "measured" => value,
            "target" => target.to_string(),
            "met" => target.verdict(Some(value)),
        };
        self.run
            .row("Changes of leader and membership under load", cells);
        let raw =
            json!({"scenario": self.scenario, "name": name, "value": value, "target": target});
        self.run.report.raw(&raw);
    }

    /// Records the number of failed requests, and notes their reasons.
    fn record_failures(&mut self, name: &str, failures: &timeline::Failures, target: Target) {
        self.record(name, failures.values().sum::<u64>() as f64, target);
        if !failures.is_empty() {
            self.run
                .note(format!("{}, {name}: {failures:?}", self.scenario));
        }
    }
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let before = &options.before;
    if !before.is_file() {
        return Err(Error::Usage(format!(
            "--before {} is not a file: pass the executable of an older curia",
            before.display()
        )));
    }
    let product = options.curia.product()?;
    let mut run = Run::new(&options.common, "membership")?;
    run.report
        .about("Three servers and their clients share these cores.");
    let mut membership = Membership {
        run,
        options,
        product,
        scenario: String::new(),
    };
    let result = match options.only {
        Scenario::Upgrade => upgrade::measure(&mut membership, before),
    };
    membership.run.finish_after(result)
}

/// Waits until all servers are healthy voters, and returns the leader's position.
fn settle(cluster: &mut Cluster) -> Result<usize> {
    let deadline = Instant::now() + READY_MAX;
    while let Err(error) = operator::check_settled(cluster.nodes()) {
        cluster.check_alive()?;
        if Instant::now() > deadline {
            return Err(cluster.failure(&format!("not settled after {READY_MAX:?}: {error}")));
        }
        sleep(POLL_EVERY);
    }
    cluster.wait_ready()
}
