//! `curia-bench scale`: measures the cost of an operation and the memory per key at several numbers of keys.
//!
//! One cluster per size runs for the whole measurement, and the clusters receive load in alternating
//! slices. A slice ends when its servers are idle again, so a snapshot that it starts counts towards its
//! CPU time and does not disturb the next slice.

use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::{
    Error, Result,
    harness::{
        command::{Common, CuriaBinary, CuriaFlags, Progress, ShapeOptions},
        process::resident_bytes,
        report::table::{Table, number},
    },
    measure::{
        load::{Consistency, Op, Rung, Shape, Until},
        runner::Runner,
        slice::{Figures, Slice},
        subject::{Protocol, Subject},
    },
};

/// Writes in flight while the keys are loaded.
const LOAD_IN_FLIGHT: usize = 1024;
/// Memory is read this long after the servers fall idle, when transient buffers are gone.
const SETTLE: Duration = Duration::from_secs(2);

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    curia: CuriaBinary,
    #[command(flatten)]
    server: CuriaFlags,
    #[command(flatten)]
    shape: ShapeOptions,
    /// Numbers of keys to load (instead of --keys), each into its own cluster. Ratios are to the first.
    #[arg(long, value_delimiter = ',', default_value = "1000000,10000000")]
    load: Vec<usize>,
    /// Servers of each cluster.
    #[arg(long, default_value_t = 1)]
    servers: usize,
    /// Protocol of the requests.
    #[arg(long, value_enum, default_value = "native")]
    protocol: Protocol,
    /// Requests in flight.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    in_flight: u16,
    /// Seconds to measure each operation on each cluster.
    #[arg(long, default_value_t = 4.0)]
    seconds: f64,
    /// Slices per operation and cluster.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

struct Row {
    keys: usize,
    /// Of the server that has most, after the load.
    resident_bytes: u64,
    /// The slices of each operation, by its name.
    operations: Vec<(&'static str, Vec<Slice>)>,
}

impl Row {
    fn bytes_per_key(&self) -> f64 {
        self.resident_bytes as f64 / self.keys as f64
    }
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    if !(options.seconds > 0.0 && options.seconds <= 86_400.0) {
        return Err(Error::Usage(
            "--seconds must be above 0 and at most a day".into(),
        ));
    }
    let product = options.curia.product()?;
    let site = options.common.site()?;
    let mut report = options.common.report("scale", &site);
    report.about("Servers and load generator share these cores; closed loop.");
    let mut progress = Progress::new();
    let mut subjects = Vec::new();
    let mut rows = Vec::new();
    for &keys in &options.load {
        progress.say(format!("load {keys} keys"));
        let mut subject = Subject::start_with(
            product.clone(),
            &options.server.flags,
            options.protocol,
            options.servers,
            Shape {
                keys,
                ..options.shape.shape()
            },
            &site.place().beside(subjects.len()),
        )?;
        let load = subject.measure_until_idle(LOAD_IN_FLIGHT, |it| {
            it.fill_with(LOAD_IN_FLIGHT, &mut progress)
        })?;
        std::thread::sleep(SETTLE);
        let mut resident = 0;
        for pid in subject.cluster().pids() {
            resident = resident_bytes(pid)?.max(resident);
        }
        rows.push(Row {
            keys,
            resident_bytes: resident,
            operations: vec![("load", vec![load])],
        });
        subjects.push(subject);
    }
    for (name, op) in [("get", Op::Get), ("put", Op::Put)] {
        let measured = measure(options, op, &mut subjects, &mut progress)?;
        for (row, slices) in rows.iter_mut().zip(measured) {
            row.operations.push((name, slices));
        }
    }
    for row in &rows {
        let mut raw = json!({"keys": row.keys, "servers": options.servers, "resident_bytes": row.resident_bytes});
        for (name, slices) in &row.operations {
            raw[*name] = json!(Figures::of(slices));
        }
        report.raw(&raw);
    }
    progress.clear();
    for table in tables(options, &rows) {
        report.table(table);
    }
    report.setting("curia", &options.server.flags);
    report.note(format!(
        "`load` writes every key once, in order, with {LOAD_IN_FLIGHT} in flight; the clusters are loaded \
         one after the other. `get` and `put` pick existing keys at random, in alternating slices. CPU \
         time runs until the servers are idle, so its mean includes all snapshots that the requests started."
    ));
    report.note(Figures::NOTE);
    options.common.finish(&report)
}

fn measure(
    options: &Options,
    op: Op,
    subjects: &mut [Subject],
    progress: &mut Progress,
) -> Result<Vec<Vec<Slice>>> {
    let rung = Rung {
        op,
        consistency: Consistency::Default,
        in_flight: options.in_flight.into(),
        until: Until::Time(Duration::from_secs_f64(options.seconds) / options.rounds),
    };
    Runner::new(options.rounds as usize).run(subjects.len(), |step| {
        progress.say(format!(
            "{op:?}, {step}: {} keys",
            options.load[step.subject]
        ));
        subjects[step.subject].measure_until_idle(rung.in_flight, |it| {
            it.drive_without_failure(&rung, progress)
        })
    })
}

fn tables(options: &Options, rows: &[Row]) -> [Table; 3] {
    let first = &rows[0];
    let title = format!(
        "{} servers, {}, {} in flight",
        options.servers,
        options.protocol.name(),
        options.in_flight
    );
    let mut figures = Table::new(title, &[&["keys", "op"], Figures::COLUMNS].concat());
    let title = format!("Ratios to {} keys", number(first.keys as f64));
    let mut ratios = Table::new(title, &[&["keys", "op"], Figures::RATIO_COLUMNS].concat());
    let columns = ["keys", "MiB", "bytes per key", "ratio per key"];
    let mut memory = Table::new("Resident memory of a server after the load", &columns);
    for (at, row) in rows.iter().enumerate() {
        let keys = number(row.keys as f64);
        for ((op, own), (_, base)) in row.operations.iter().zip(&first.operations) {
            let names = [keys.clone(), (*op).into()];
            figures.row([&names[..], &Figures::of(own).cells()].concat());
            if at > 0 {
                ratios.row([&names[..], &Figures::ratio_cells(own, base)].concat());
            }
        }
        memory.row(vec![
            keys,
            number(row.resident_bytes as f64 / f64::from(1 << 20)),
            number(row.bytes_per_key()),
            number(row.bytes_per_key() / first.bytes_per_key()),
        ]);
    }
    [figures, ratios, memory]
}
