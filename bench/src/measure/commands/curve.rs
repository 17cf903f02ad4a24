//! `curia-bench curve`: the rate of HTTP requests by the number of cores that each server has.
//!
//! Every server is confined to cores of its own and runs with default flags. As many cores again run one
//! load generator each, because a single generator is slower than a server with many.

use std::{io, mem, time::Duration};

use clap::{Args, value_parser};
use serde_json::json;

use crate::{
    Context, Error, Result,
    harness::{
        cluster::{
            Cluster, Product,
            curia::{Flags, KvDialect},
        },
        command::{Common, CuriaBinary, Progress, ShapeOptions, Site},
        report::table::{Table, number},
    },
    measure::load::{Consistency, Http, Ledger, Load, Mux, Op, Outcome, Rung, Until, Unwatched},
};

/// Connections of each load generator.
const CONNECTIONS: usize = 256;
const WARM_UP: Duration = Duration::from_secs(1);

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    curia: CuriaBinary,
    #[command(flatten)]
    shape: ShapeOptions,
    /// Servers.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u16).range(1..=9))]
    servers: u16,
    /// Cores of each server. A number needs that many for each server and for the load generators.
    #[arg(long, value_delimiter = ',', default_value = "1,2,4,8,16,32", value_parser = value_parser!(u16).range(1..))]
    cores: Vec<u16>,
    /// Seconds of load for each figure.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u64).range(1..=3600))]
    seconds: u64,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let (product, site) = (options.curia.product()?, options.common.site()?);
    let mut report = options.common.report("curve", &site);
    report
        .about("Each server and each load generator has cores of its own; servers share the disk.");
    let (own, servers) = (own_cores()?, usize::from(options.servers));
    let columns = [
        "cores per server",
        "put per s",
        "get per s",
        "put ÷ first",
        "get ÷ first",
    ];
    let mut table = Table::new(format!("HTTP at the leader of {servers} servers"), &columns);
    let (mut progress, mut first) = (Progress::new(), None);
    for cores in options.cores.iter().map(|cores| usize::from(*cores)) {
        let (needed, present) = (cores * (servers + 1), own.len());
        if needed > present {
            report.note(format!(
                "NOT MEASURED with {cores} per server: that needs {needed} cores, and this machine has {present}."
            ));
            continue;
        }
        progress.say(format!("{cores} cores per server"));
        let rates = rates(options, &product, &site, &own[..needed]);
        confine(&own)?;
        let [put, get] = rates?;
        let [first_put, first_get] = *first.get_or_insert([put, get]);
        let mut cells = vec![cores.to_string()];
        cells.extend([put, get, put / first_put, get / first_get].map(number));
        table.row(cells);
        report.raw(&json!({"cores": cores, "put_per_s": put, "get_per_s": get}));
    }
    progress.clear();
    if table.is_empty() {
        println!(
            "This machine has too few cores for the curve. `curia-bench cores` gives a bound."
        );
        return Ok(());
    }
    report.table(table);
    report.note("A core is a logical processor: two may be threads of one physical core.");
    options.common.finish(&report)
}

/// Puts and gets per second, with `cores` divided evenly among the servers and the load generators.
fn rates(options: &Options, product: &Product, site: &Site, cores: &[usize]) -> Result<[f64; 2]> {
    let servers = usize::from(options.servers);
    let shares: Vec<&[usize]> = cores.chunks(cores.len() / (servers + 1)).collect();
    let (network, dir) = (site.network(), site.data_dir());
    let mut cluster = Cluster::new(product.clone(), servers, network, dir, site.keep_data)?;
    cluster.set_flags(&Flags(Vec::new()));
    for (position, share) in shares[..servers].iter().enumerate() {
        // A child inherits the affinity of the thread that starts it.
        confine(share)?;
        cluster.start_server(position)?;
    }
    confine(shares[servers])?;
    let leader = cluster.wait_ready()?;
    let leader = cluster.http_addresses()[leader];
    let generator = |_| {
        let load = Mux::new(Http(KvDialect), vec![leader])?;
        Ok((load, Ledger::new(options.shape.shape())?))
    };
    let mut generators = shares[servers]
        .iter()
        .map(generator)
        .collect::<Result<Vec<_>>>()?;
    let mut rate = |op| {
        drive(&mut generators, op, WARM_UP)?;
        drive(&mut generators, op, Duration::from_secs(options.seconds))
    };
    Ok([rate(Op::Put)?, rate(Op::Get)?])
}

/// Runs each generator on a thread, and returns the sum of their rates.
fn drive(generators: &mut [(impl Load + Send, Ledger)], op: Op, time: Duration) -> Result<f64> {
    let rung = &Rung {
        op,
        consistency: Consistency::Default,
        in_flight: CONNECTIONS,
        until: Until::Time(time),
    };
    let rate = |outcome: Outcome| match outcome.failed() {
        0 => Ok(outcome.rate()),
        _ => Err(Error::Server(format!(
            "requests failed: {:?}",
            outcome.errors
        ))),
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (generators.iter_mut())
            .map(|(load, ledger)| scope.spawn(move || load.run(rung, ledger, &mut Unwatched)))
            .collect();
        (threads.into_iter())
            .map(|thread| rate(thread.join().expect("a generator does not panic")?))
            .sum()
    })
}

/// The processors that this thread may run on.
fn own_cores() -> Result<Vec<usize>> {
    // SAFETY: zeros are an empty set, which the kernel fills; every index is below its capacity.
    unsafe {
        let mut set: libc::cpu_set_t = mem::zeroed();
        if libc::sched_getaffinity(0, mem::size_of_val(&set), &raw mut set) != 0 {
            return Err(io::Error::last_os_error()).context(|| "read the CPU affinity".into());
        }
        let all = 0..libc::CPU_SETSIZE as usize;
        Ok(all.filter(|core| libc::CPU_ISSET(*core, &set)).collect())
    }
}

/// Lets this thread run only on `cores`, which come from [`own_cores`].
fn confine(cores: &[usize]) -> Result<()> {
    // SAFETY: zeros are an empty set, every index is below its capacity, and the kernel only reads it.
    let status = unsafe {
        let mut set: libc::cpu_set_t = mem::zeroed();
        cores.iter().for_each(|core| libc::CPU_SET(*core, &mut set));
        libc::sched_setaffinity(0, mem::size_of_val(&set), &raw const set)
    };
    match status {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()).context(|| format!("run on the cores {cores:?}")),
    }
}
