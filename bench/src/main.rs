//! `curia-bench`: a table of modes.

use std::process::ExitCode;

use bench::{harness::guard, measure::floor};
use clap::{Parser, Subcommand};

/// The simulator allocates some million times a second, and spends a tenth of its time on that with libc's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures curia: what a commit costs, how long it takes, and whether it is still there.
#[derive(Parser)]
#[command(name = "curia-bench", version)]
struct Cli {
    #[command(subcommand)]
    mode: Mode,
}

#[derive(Subcommand)]
enum Mode {
    /// The deployment table: latency, cost and proof for each cluster size.
    CommitLatency(bench::measure::commands::latency::Options),
    /// The physical limit of this host, with no engine code.
    Floor(bench::measure::commands::floor::Options),
    /// curia and a peer in turns on the same ladder.
    Compare(bench::measure::commands::compare::Options),
    /// Memory of a million keys, and the time of a restart.
    Memory(bench::measure::commands::memory::Options),
    /// Time without writes after the leader is killed.
    Failover(bench::measure::commands::failover::Options),
    /// Two builds of curia in turns on the same load.
    Pairs(bench::measure::commands::pairs::Options),
    /// What blocking queries cost while they wait.
    Waiters(bench::measure::commands::waiters::Options),
    /// How long a start and a stop take.
    Starts(bench::measure::commands::starts::Options),
    /// Proof of storage: power cuts at every write boundary.
    Images(bench::verify::commands::images::Options),
    /// Proof of storage: every bit of a log and of an image flipped.
    Flips(bench::verify::commands::flips::Options),
    /// Proof of storage: the N-th operation fails, for every N.
    NthFault(bench::verify::commands::nth_fault::Options),
    /// Real servers killed, cut off, slowed and damaged; histories judged.
    Nemesis(bench::verify::commands::nemesis::Options),
    /// Judges a history that was kept.
    Judge(bench::verify::commands::check_history::Options),
    /// A short run that checks correctness, for CI.
    Smoke(bench::measure::commands::smoke::Options),
    /// Whole clusters in virtual time, under faults of every kind, by seed.
    Simulate(bench::verify::commands::simulate::Options),
    /// Whether the simulator finds the faults that are planted for it.
    Mutants(bench::verify::commands::mutants::Options),
    /// One server of the floor; started by `floor`.
    #[command(hide = true)]
    FloorServer(floor::ServerOptions),
}

fn main() -> ExitCode {
    let mode = Cli::parse().mode;
    guard::install();
    let result = match &mode {
        Mode::CommitLatency(options) => bench::measure::commands::latency::run(options),
        Mode::Floor(options) => bench::measure::commands::floor::run(options),
        Mode::Compare(options) => bench::measure::commands::compare::run(options),
        Mode::Memory(options) => bench::measure::commands::memory::run(options),
        Mode::Failover(options) => bench::measure::commands::failover::run(options),
        Mode::Pairs(options) => bench::measure::commands::pairs::run(options),
        Mode::Waiters(options) => bench::measure::commands::waiters::run(options),
        Mode::Starts(options) => bench::measure::commands::starts::run(options),
        Mode::Images(options) => bench::verify::commands::images::run(options),
        Mode::Flips(options) => bench::verify::commands::flips::run(options),
        Mode::NthFault(options) => bench::verify::commands::nth_fault::run(options),
        Mode::Nemesis(options) => bench::verify::commands::nemesis::run(options),
        Mode::Judge(options) => bench::verify::commands::check_history::run(options),
        Mode::Smoke(options) => bench::measure::commands::smoke::run(options),
        Mode::Simulate(options) => bench::verify::commands::simulate::run(options),
        Mode::Mutants(options) => bench::verify::commands::mutants::run(options),
        Mode::FloorServer(options) => floor::serve(options),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("curia-bench: {error}");
            ExitCode::from(error.exit_code())
        }
    }
}
