//! The `curia-bench` binary: parses the command line and runs the subcommand.

use std::process::ExitCode;

use bench::{
    harness::{guard, process, remote},
    measure::floor,
};
use clap::{Parser, Subcommand};

/// The simulator makes millions of allocations a second; libc's allocator would take a tenth of its time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures curia's performance and verifies its guarantees.
#[derive(Parser)]
#[command(name = "curia-bench", version)]
struct Cli {
    #[command(subcommand)]
    mode: Mode,
}

#[derive(Subcommand)]
enum Mode {
    /// Measure: commit latency, cost and fault tolerance for each cluster size.
    CommitLatency(bench::measure::commands::latency::Options),
    /// Measure: commit latency and throughput on your own machines, over ssh.
    Hosts(bench::measure::commands::hosts::Options),
    /// Measure: the lowest commit latency this host allows, with no engine code.
    Floor(bench::measure::commands::floor::Options),
    /// Measure: curia against etcd, Consul, ZooKeeper, NATS or Oxia, alternating under the same load.
    Compare(bench::measure::commands::compare::Options),
    /// Measure: DNS lookups of services, alternating with Consul.
    Dns(bench::measure::commands::dns::Options),
    /// Measure: a whole fleet's watchers, sessions, checks, lookups and writes, and a mass failure.
    Fleet(bench::measure::commands::fleet::Options),
    /// Measure: TTLs, counters, appends, ranges and the partition depth, each beside its target.
    Keys(bench::measure::commands::keys::Options),
    /// Measure: memory use with a million keys, and restart time.
    Memory(bench::measure::commands::memory::Options),
    /// Measure: how long writes are unavailable after the leader is killed or falls silent.
    Failover(bench::measure::commands::failover::Options),
    /// Verify: a rolling upgrade under load, and the way back.
    Membership(bench::measure::commands::membership::Options),
    /// Measure: two builds or two settings of curia, alternating under the same load.
    Pairs(bench::measure::commands::pairs::Options),
    /// Measure: large values, transactions, listings, watchers and renewals, beside etcd, Consul or an earlier build.
    Workloads(bench::measure::commands::workloads::Options),
    /// Measure: CPU time per request and thread with many executors, alternating with a baseline.
    Cores(bench::measure::commands::cores::Options),
    /// Measure: the CPU time of a put with a cluster key, and with all of `curia cluster`, beside plain text.
    Tls(bench::measure::commands::tls::Options),
    /// Measure: listings and gets between servers that are far apart. It needs root.
    Distance(bench::measure::commands::distance::Options),
    /// Measure: the cost of idle client agents, how soon a dead one loses its locks, and a fleet's return from outages.
    Clients(bench::measure::commands::clients::Options),
    /// Draw the stored reports as SVG plots.
    Plot(bench::measure::commands::plot::Options),
    /// Verify: recovery from a simulated power cut at every write boundary.
    Images(bench::verify::commands::images::Options),
    /// Verify: detection of every single-bit flip in a log and in a snapshot.
    Flips(bench::verify::commands::flips::Options),
    /// Verify: recovery when the N-th disk operation fails, for every N.
    NthFault(bench::verify::commands::nth_fault::Options),
    /// Verify: linearizability on real servers under kills, partitions, disk faults and membership changes.
    Nemesis(bench::verify::commands::nemesis::Options),
    /// Verify: that memory, descriptors and disk use stay flat under a long, steady load.
    Soak(bench::verify::commands::soak::Options),
    /// Verify: linearizability of a saved history file.
    Judge(bench::verify::commands::check_history::Options),
    /// Verify: a short run of writes and reads on a real cluster, for CI.
    Smoke(bench::measure::commands::smoke::Options),
    /// Verify: clusters in a deterministic simulator with injected faults, by seed.
    Simulate(bench::verify::commands::simulate::Options),
    /// Verify: that the simulator and the crash images detect every planted fault.
    Mutants(bench::verify::commands::mutants::Options),
    /// Verify: run a program under a seccomp filter that forbids io_uring.
    WithoutIoUring(bench::verify::commands::without_io_uring::Options),
    /// Measure: one server of the floor; started by `floor`.
    #[command(hide = true)]
    FloorServer(floor::ServerOptions),
    /// Measure: starts and observes the processes on one host; started by `hosts`.
    #[command(hide = true)]
    HostHelper(remote::HelperOptions),
    /// Measure: one process of simulated client agents; started by `clients`.
    #[command(hide = true)]
    ClientsGenerator(bench::measure::commands::clients::generator::Options),
}

fn main() -> ExitCode {
    let mode = Cli::parse().mode;
    let runs_another_program = match mode {
        Mode::WithoutIoUring(_) => true,
        Mode::Simulate(_) | Mode::Mutants(_) | Mode::Images(_) => !cfg!(feature = "simulation"),
        _ => false,
    };
    // That program would inherit the blocked signals and the limit.
    if !runs_another_program {
        guard::install();
        process::raise_descriptor_limit();
    }
    let result = match &mode {
        Mode::CommitLatency(options) => bench::measure::commands::latency::run(options),
        Mode::Hosts(options) => bench::measure::commands::hosts::run(options),
        Mode::Floor(options) => bench::measure::commands::floor::run(options),
        Mode::Compare(options) => bench::measure::commands::compare::run(options),
        Mode::Dns(options) => bench::measure::commands::dns::run(options),
        Mode::Fleet(options) => bench::measure::commands::fleet::run(options),
        Mode::Keys(options) => bench::measure::commands::keys::run(options),
        Mode::Memory(options) => bench::measure::commands::memory::run(options),
        Mode::Failover(options) => bench::measure::commands::failover::run(options),
        Mode::Membership(options) => bench::measure::commands::membership::run(options),
        Mode::Workloads(options) => bench::measure::commands::workloads::run(options),
        Mode::Pairs(options) => bench::measure::commands::pairs::run(options),
        Mode::Cores(options) => bench::measure::commands::cores::run(options),
        Mode::Tls(options) => bench::measure::commands::tls::run(options),
        Mode::Distance(options) => bench::measure::commands::distance::run(options),
        Mode::Clients(options) => bench::measure::commands::clients::run(options),
        Mode::Plot(options) => bench::measure::commands::plot::run(options),
        Mode::Images(options) => bench::verify::commands::images::run(options),
        Mode::Flips(options) => bench::verify::commands::flips::run(options),
        Mode::NthFault(options) => bench::verify::commands::nth_fault::run(options),
        Mode::Nemesis(options) => bench::verify::commands::nemesis::run(options),
        Mode::Soak(options) => bench::verify::commands::soak::run(options),
        Mode::Judge(options) => bench::verify::commands::check_history::run(options),
        Mode::Smoke(options) => bench::measure::commands::smoke::run(options),
        Mode::Simulate(options) => bench::verify::commands::simulate::run(options),
        Mode::Mutants(options) => bench::verify::commands::mutants::run(options),
        Mode::WithoutIoUring(options) => bench::verify::commands::without_io_uring::run(options),
        Mode::HostHelper(options) => remote::serve(options),
        Mode::FloorServer(options) => floor::serve(options),
        Mode::ClientsGenerator(options) => {
            bench::measure::commands::clients::generator::run(options)
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("curia-bench: {error}");
            ExitCode::from(error.exit_code())
        }
    }
}
