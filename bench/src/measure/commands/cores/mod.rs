//! `curia-bench cores`: how well a build uses many cores, against a baseline, on a machine with few.
//!
//! Rates on a shared machine are noisy, so the measure is CPU time per request and thread. The sides of a row
//! run at the same time and take load in turns.

mod connections;
mod empty;
mod overload;
pub(super) mod production;
mod responder;
mod run;
mod scaling;
pub(super) mod shards;
pub(super) mod side;

use std::path::PathBuf;

use clap::{Args, ValueEnum, value_parser};

use self::run::{Run, Shared};
use crate::{
    Error, Result,
    harness::{
        cluster::{
            Product,
            curia::{Flags, KvDialect},
        },
        command::curia_at,
    },
    measure::{load::Op, subject::Protocol},
};

const SERVERS: usize = 3;
const CONNECTIONS: usize = 256;
const CLIENT_AGENTS: usize = 8;

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Row {
    /// HTTP put at the leader.
    Put,
    /// HTTP get at the leader.
    Get,
    /// HTTP put through eight client agents.
    Agents,
    /// HTTP get in the default mode through the followers; the baseline's at the leader.
    Followers,
    /// Resident memory of an empty server, and the time to its first write, by executors.
    Empty,
    /// More requests in flight than the limits admit, with default flags.
    Overload,
    /// HTTP put on one server with default flags: 2,000 connections against the best rate with fewer.
    Connections,
    /// HTTP get with default flags, against a responder that does nothing.
    Responder,
    /// Put, get and a health query through a client agent of the leader, with TLS, ACLs and default flags.
    Production,
    /// The same through a client agent of a follower.
    ProductionFollower,
    /// Native put on one server: two shards against one.
    TwoShards,
    /// Native put on three servers: eight shards against one.
    EightShards,
    /// HTTP put on three servers: eight shards against the baseline with one.
    ShardsHttp,
    /// `curia benchmark` at the leader of three servers with eight executors: eight shards against one, also after
    /// restarts.
    Scaling,
    /// CPU time of three servers with 64 shards and no requests.
    IdleShards,
}

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    shared: Shared,
    /// The baseline curia executable. In the first four rows it has one executor [default: the build under test].
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// Only these rows [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Row>,
    /// Executors of the build under test, in the first four rows.
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u16).range(1..))]
    executors: u16,
    /// Its limits on a batch of calls between executors, each measured as a side; 0 sets none.
    #[arg(long, value_delimiter = ',', default_value = "8")]
    batch: Vec<u16>,
    /// Numbers of executors for the row `empty`.
    #[arg(long, value_delimiter = ',', default_value = "1,8,32,64,128")]
    empty_executors: Vec<u16>,
    /// Numbers of executors for the row `idle-shards`.
    #[arg(long, value_delimiter = ',', default_value = "2,8,64")]
    idle_executors: Vec<u16>,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let given = options.baseline.as_ref();
    let given = given.map(|path| curia_at("--baseline", path)).transpose()?;
    let mut run = Run::new(&options.shared)?;
    let baseline = given.clone().unwrap_or_else(|| run.curia.clone());
    run.report.setting("baseline", baseline.version());
    let curia = run.curia.clone();
    let rows = match &options.only[..] {
        [] => Row::value_variants(),
        some => some,
    };
    let mut measure = |row: &Row| match row {
        Row::Put | Row::Get | Row::Agents | Row::Followers => {
            many_executors(&mut run, options, &baseline, *row)
        }
        Row::Empty => empty::measure(&mut run, &baseline, &options.empty_executors),
        Row::Overload => overload::measure(&mut run, &baseline),
        Row::Connections => connections::measure(&mut run, given.as_ref()),
        Row::Responder => responder::measure(&mut run, &baseline),
        Row::Production => production::measure(&mut run, &baseline, false),
        Row::ProductionFollower => production::measure(&mut run, &baseline, true),
        Row::TwoShards => shards::writes(&mut run, ("new", &curia), 2, 1, Protocol::Native),
        Row::EightShards => shards::writes(&mut run, ("new", &curia), 8, SERVERS, Protocol::Native),
        Row::ShardsHttp => shards::writes(
            &mut run,
            ("baseline", &baseline),
            8,
            SERVERS,
            Protocol::Http,
        ),
        Row::Scaling => scaling::measure(&mut run, given.as_ref()),
        Row::IdleShards => shards::idle(&mut run, &options.idle_executors),
    };
    // A row that fails does not cost the others their run.
    let results: Vec<_> = rows.iter().map(|row| (row, measure(row))).collect();
    let mut failures = Vec::new();
    for (row, result) in results {
        match result {
            Ok(()) => {}
            Err(violation @ Error::Violation(_)) => return run.finish(Err(violation)),
            Err(error) => failures.push(format!("row {row:?}: {error}")),
        }
    }
    run.finish(match failures.is_empty() {
        true => Ok(()),
        false => Err(Error::Server(failures.join("\n"))),
    })
}

fn many_executors(
    run: &mut Run<'_>,
    options: &Options,
    baseline: &Product,
    row: Row,
) -> Result<()> {
    let (curia, executors) = (run.curia.clone(), options.executors);
    let mut builds = vec![(("baseline", baseline), Flags::ONE_EXECUTOR.to_owned())];
    builds.extend(options.batch.iter().map(|batch| {
        let flags = match batch {
            0 => format!("-executors={executors}"),
            _ => format!("-executors={executors} -crossing-batch-max={batch}"),
        };
        (("new", &curia), flags)
    }));
    let mut sides = Vec::new();
    for (nth, (build, flags)) in builds.into_iter().enumerate() {
        let mut side = run.start(nth, build, &flags, SERVERS, Protocol::Http)?;
        side.subject.fill(&mut run.progress)?;
        if row == Row::Agents {
            side.start_agents(CLIENT_AGENTS, 0, &[])?;
            side.aim_at_agents(KvDialect)?;
        } else if row == Row::Followers && nth > 0 {
            side.aim_at_followers()?;
        }
        sides.push(side);
    }
    let (name, op) = match row {
        Row::Get => ("get", Op::Get),
        Row::Followers => ("get, followers", Op::Get),
        Row::Agents => ("put, client agents", Op::Put),
        _ => ("put", Op::Put),
    };
    run.compare(name, &mut sides, &run.rung(op, CONNECTIONS))
}
