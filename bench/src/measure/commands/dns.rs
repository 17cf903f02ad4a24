//! `curia-bench dns`: measures DNS lookups of services over UDP, beside Consul.
//!
//! Both clusters hold the same catalog and have the default DNS settings. Each scenario runs in slices that
//! alternate between them, in an order that reverses from round to round.

use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};
use serde::Serialize;

use crate::{
    Error, Result,
    harness::{
        command::{BesideConsul, Common},
        report::table::{cells, optional},
    },
    measure::{
        dns::{INSTANCES, NameServer, Scenario},
        run::{Run, chosen},
        runner::Runner,
        slice::Figures,
    },
};

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    products: BesideConsul,
    /// Scenarios to run [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Scenario>,
    /// Servers of each cluster. All lookups go to the leader.
    #[arg(long, default_value_t = 1)]
    servers: usize,
    /// Services in the catalog, of 10 instances each.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u16).range(1..=10_000))]
    services: u16,
    /// Concurrent lookups; each number is measured.
    #[arg(long, value_delimiter = ',', default_value = "1,8,64", value_parser = value_parser!(u16).range(1..=64))]
    in_flight: Vec<u16>,
    /// Seconds to measure each scenario on each cluster.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Slices per scenario and cluster, after one to warm up.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..=1000))]
    rounds: u32,
}

#[derive(Serialize)]
struct Row {
    scenario: Scenario,
    subject: &'static str,
    servers: usize,
    in_flight: u16,
    #[serde(flatten)]
    figures: Figures,
}

const NOTES: [&str; 3] = [
    Figures::NOTE,
    "`a` and `srv` ask for one service; `many` asks for the A records of all services in turn. curia \
     reads the catalog once for equal questions that arrive together, which does not help in `many` \
     while there are more services than lookups in flight.",
    "Requests carry EDNS, so each response has all instances. The id, the code and the number of \
     answers of every response are checked, and one response is parsed before each slice.",
];

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    if !(options.seconds > 0.0 && options.seconds <= 86_400.0) {
        return Err(Error::Usage(
            "--seconds must be above 0 and at most a day".into(),
        ));
    }
    let mut products = vec![options.products.curia()?];
    products.extend(options.products.consul()?);
    let flags = &options.products.flags;
    let services = options.services;
    let mut run = Run::new(&options.common, "dns")?;
    let mut subjects = Vec::new();
    for (at, product) in products.iter().enumerate() {
        let cluster = run.cluster(at, product, flags, options.servers)?;
        subjects.push(NameServer::load(cluster, services)?);
        run.note(format!("{}: {}.", product.name(), product.version()));
    }
    let title = format!("DNS lookups over UDP of a service of {INSTANCES} instances");
    let runner = Runner::new(options.rounds as usize).with_warm_up();
    let time = Duration::from_secs_f64(options.seconds / f64::from(options.rounds));
    for &scenario in chosen(&options.only, Scenario::value_variants()) {
        for &in_flight in &options.in_flight {
            let name = format!("{}-{in_flight}", scenario.name());
            let measured = run.alternate(&name, runner, &mut subjects, |subject| {
                subject.measure(scenario, in_flight, time)
            })?;
            let label = cells! { "scenario" => scenario.name(), "in flight" => in_flight };
            for (product, slices) in products.iter().zip(&measured) {
                let subject = product.name();
                let figures = Figures::of(slices);
                let tag = format!("{subject}-{name}");
                run.progress
                    .line(format!("{tag}: {}/s", optional(figures.rate)));
                run.report.latencies(tag, slices);
                run.report.raw(&Row {
                    scenario,
                    subject,
                    servers: options.servers,
                    in_flight,
                    figures,
                });
                let subject = cells! { "subject" => subject };
                run.row(&title, [label.clone(), subject, figures.cells()].concat());
            }
            if let [curia, consul] = &measured[..] {
                let cells = [label, Figures::ratio_cells(curia, consul)].concat();
                run.row("curia ÷ consul: above 1 more, below 1 less", cells);
            }
        }
    }
    run.note(format!(
        "curia ran with {flags}. The catalog has {services} services."
    ));
    NOTES.into_iter().for_each(|note| run.note(note));
    run.finish()
}
