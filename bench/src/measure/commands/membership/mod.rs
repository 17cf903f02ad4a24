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
use serde::Serialize;

use crate::{
    Error, Result,
    harness::{
        cluster::{Cluster, Product, READY_MAX, operator},
        command::{Common, CuriaBinary, Site},
        report::{
            table::{Table, optional},
            target::Target,
        },
    },
    measure::{
        load::{Ledger, Shape},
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

/// One row of the report.
#[derive(Debug, Serialize)]
struct Figure {
    scenario: String,
    /// What was measured, with its unit.
    name: String,
    /// `None` if the awaited event did not occur.
    value: Option<f64>,
    target: Target,
}

impl Figure {
    fn cells(&self) -> Vec<String> {
        vec![
            self.scenario.clone(),
            self.name.clone(),
            optional(self.value),
            self.target.to_string(),
            self.target.verdict(self.value).into(),
        ]
    }
}

/// The settings and the results of a run.
struct Run<'a> {
    options: &'a Options,
    product: Product,
    site: &'a Site,
    /// The name of the current scenario.
    scenario: String,
    figures: Vec<Figure>,
    notes: Vec<String>,
}

impl Run<'_> {
    /// A cluster whose servers have not been started.
    fn cluster(&self) -> Result<Cluster> {
        let place = self.site.place();
        let product = self.product.clone();
        Cluster::new(
            product,
            SERVERS,
            place.network,
            place.data_dir,
            place.keep_data,
        )
    }

    /// Starts the servers, and waits for a leader.
    fn start(&self, mut cluster: Cluster, keys: usize) -> Result<Subject> {
        let ledger = Ledger::new(Shape {
            key_bytes: self.options.key_bytes,
            value_bytes: self.options.value_bytes,
            keys,
        })?;
        (0..SERVERS).try_for_each(|position| cluster.start_server(position))?;
        Subject::of(cluster, Protocol::Native, ledger, &self.site.place())
    }

    fn record(&mut self, name: impl Into<String>, value: impl Into<Option<f64>>, target: Target) {
        self.figures.push(Figure {
            scenario: self.scenario.clone(),
            name: name.into(),
            value: value.into(),
            target,
        });
    }

    /// Records the number of failed requests, and notes their reasons.
    fn record_failures(&mut self, name: &str, failures: &timeline::Failures, target: Target) {
        self.record(name, failures.values().sum::<u64>() as f64, target);
        if !failures.is_empty() {
            self.notes
                .push(format!("{}, {name}: {failures:?}", self.scenario));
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
    let site = options.common.site()?;
    let mut report = options.common.report("membership", &site);
    report.about("Three servers and their clients share these cores.");
    let mut run = Run {
        options,
        product,
        site: &site,
        scenario: String::new(),
        figures: Vec::new(),
        notes: Vec::new(),
    };
    let result = match options.only {
        Scenario::Upgrade => upgrade::measure(&mut run, before),
    };
    let mut table = Table::new(
        "Changes of leader and membership under load",
        &["scenario", "figure", "measured", "target", "met"],
    );
    for figure in &run.figures {
        table.row(figure.cells());
        report.raw(figure);
    }
    report.table(table);
    for note in run.notes {
        report.note(note);
    }
    // The figures of the scenarios before a failure are printed, but not written as a report.
    result?;
    options.common.finish(&report)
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

/// Reads every acknowledged write back, and returns the number of keys.
fn verify(subject: &mut Subject) -> Result<u64> {
    let leader = subject.aim_at_leader()?;
    subject.verify(leader)
}
