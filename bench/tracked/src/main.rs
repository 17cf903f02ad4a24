//! Counts what fixed workloads cost the sans-io core and a real server, and compares the counts with a baseline.
//!
//! Wall time varies too much between runs to fail a build on; these counts repeat. `scripts/track` builds
//! and starts this program, and its first lines describe the figures.

mod baseline;
mod callgrind;
mod compare;
#[expect(dead_code, reason = "the preloaded library uses the rest")]
mod control;
mod counters;
mod disk;
mod instrumentation;
mod seeds;
mod server;
mod workloads;

use std::{collections::BTreeMap, env, path::PathBuf, process::ExitCode};

use baseline::{Figures, Run};
use compare::Comparison;
use counters::Counter;

const USAGE: &str = "usage: scripts/track [--update | --print PREFIX]

Compares the tracked figures with perf-reports/baseline.json; --update replaces that file.
--print only prints those of the benchmarks with this prefix, as JSON. With it, $CURIA may name another executable.
Exit status: 0 passed, 1 a figure is worse or missing, 2 error, 3 another compiler or target.";

/// Runs the benchmarks with this prefix. Without `curia`, those of a real server use the one beside this program.
fn measure(prefix: &str, curia: Option<PathBuf>) -> Result<BTreeMap<String, Figures>, String> {
    let mut benchmarks = BTreeMap::new();
    for (name, _) in workloads::ALL {
        if name.starts_with(prefix) {
            eprintln!("{name}");
            benchmarks.insert((*name).to_owned(), callgrind::run(name)?);
        }
    }
    for (name, benchmark) in workloads::AMPLIFICATION {
        if name.starts_with(prefix) {
            eprintln!("{name}");
            let figure = baseline::figure(Counter::DiskBytes.name(), benchmark());
            benchmarks.insert((*name).to_owned(), [figure].into());
        }
    }
    for (name, instructions) in server::run(prefix, curia.as_deref())? {
        let figure = baseline::figure(baseline::INSTRUCTIONS, instructions);
        benchmarks.insert(name, [figure].into());
    }
    Ok(benchmarks)
}

fn run_all() -> Result<Run, String> {
    Ok(Run {
        compiler: env!("TRACKED_COMPILER").to_owned(),
        target: env!("TRACKED_TARGET").to_owned(),
        benchmarks: measure("", None)?,
    })
}

fn print(prefix: &str) -> Result<ExitCode, String> {
    let benchmarks = measure(prefix, env::var_os("CURIA").map(PathBuf::from))?;
    if benchmarks.is_empty() {
        let path = baseline::PATH;
        return Err(format!(
            "no benchmark begins with {prefix}; {path} has their names"
        ));
    }
    let text = serde_json::to_string_pretty(&benchmarks).expect("plain data");
    println!("{text}");
    Ok(ExitCode::SUCCESS)
}

fn check() -> Result<ExitCode, String> {
    let comparison = Comparison::new(&baseline::read()?, &run_all()?);
    print!("{comparison}");
    Ok(ExitCode::from(comparison.verdict() as u8))
}

fn update() -> Result<ExitCode, String> {
    let run = run_all()?;
    // An update also replaces a file that is missing or has merge conflicts.
    if let Ok(before) = baseline::read() {
        println!("{}", Comparison::new(&before, &run).table());
    }
    baseline::write(&run)?;
    let path = baseline::PATH;
    println!("Wrote {path}. If a figure is worse, say why in the commit.");
    Ok(ExitCode::SUCCESS)
}

/// Runs one benchmark in this process and prints its counts, for [`callgrind::run`].
fn run_one(name: &str) -> Result<ExitCode, String> {
    let found = workloads::ALL.iter().find(|(known, _)| *known == name);
    let (_, benchmark) = found.ok_or(format!("{name} is no benchmark of the sans-io core"))?;
    let counts = serde_json::to_string(&benchmark()).expect("numbers");
    println!("{counts}");
    Ok(ExitCode::SUCCESS)
}

fn main() -> ExitCode {
    seeds::fix();
    let arguments: Vec<String> = env::args().skip(1).collect();
    let result = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => check(),
        ["--update"] => update(),
        ["--print", prefix] => print(prefix),
        ["--run", name] => run_one(name),
        ["--help" | "-h"] => {
            println!("{USAGE}");
            Ok(ExitCode::SUCCESS)
        }
        _ => Err(format!("unknown arguments {arguments:?}\n{USAGE}")),
    };
    result.unwrap_or_else(|error| {
        eprintln!("scripts/track: {error}");
        ExitCode::from(2)
    })
}
