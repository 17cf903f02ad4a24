//! Runs one benchmark in a child process under callgrind, and turns its counts into figures.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::{
    baseline::{Figures, INSTRUCTIONS, figure},
    counters::{Counter, Measured, TOGGLES},
    instrumentation,
};

/// Keeps glibc's `memcpy` and `memset` in their vector loops at every size. Above thresholds that differ
/// between versions they would use `rep movsb` and `rep stosb`, which count as one instruction per byte.
const TUNABLES: &str = "glibc.cpu.x86_rep_movsb_threshold=0x40000000\
    :glibc.cpu.x86_rep_stosb_threshold=0x40000000\
    :glibc.cpu.x86_non_temporal_threshold=0x40000000\
    :glibc.cpu.x86_memset_non_temporal_threshold=0x40000000";

/// Callgrind, in an environment that is the same on every host.
pub fn command() -> Command {
    let mut command = Command::new("valgrind");
    command
        .env_clear()
        .envs(env::var_os("PATH").map(|path| ("PATH", path)))
        .env("GLIBC_TUNABLES", TUNABLES)
        .args(["--tool=callgrind", "--quiet", "--vgdb=no"]);
    command
}

/// The message for a failure to start [`command`].
pub fn not_started(error: io::Error) -> String {
    format!("valgrind does not start: {error}; install valgrind")
}

/// Where the profile of a benchmark stays: beside this program.
pub fn profile_path(program: &Path, name: &str) -> PathBuf {
    program.with_file_name(format!("{}.callgrind", name.replace('/', "-")))
}

/// The figures of a benchmark.
pub fn run(name: &str) -> Result<Figures, String> {
    let program = env::current_exe().map_err(|error| format!("this program's path: {error}"))?;
    let profile = profile_path(&program, name);
    let output = command()
        .arg("--collect-atstart=no")
        .args(instrumentation::DEFERRED)
        .args(TOGGLES.map(|symbol| format!("--toggle-collect={symbol}")))
        .arg(format!("--callgrind-out-file={}", profile.display()))
        .arg(&program)
        .args(["--run", name])
        .stderr(Stdio::inherit())
        .output()
        .map_err(not_started)?;
    let measured = serde_json::from_slice(&output.stdout).ok();
    let measured = measured
        .filter(|_| output.status.success())
        .ok_or_else(|| {
            let (status, program) = (output.status, program.display());
            format!("{name} failed ({status}); `{program} --run {name}` runs it without valgrind")
        })?;
    Ok(figures(read_instructions(&profile)?, measured))
}

/// The instructions that the profile in this file counts.
pub fn read_instructions(profile: &Path) -> Result<u64, String> {
    let path = profile.display();
    let text = fs::read_to_string(profile).map_err(|error| format!("{path}: {error}"))?;
    instructions(&text).ok_or_else(|| {
        format!("{path} counts no instructions; the program must not be stripped of its symbols")
    })
}

/// The total of a profile; `None` if nothing was collected.
fn instructions(profile: &str) -> Option<u64> {
    let total = profile.lines().find_map(|l| l.strip_prefix("totals:"))?;
    total.trim().parse().ok().filter(|total| *total > 0)
}

/// The counts per operation. I/O that a benchmark does not have is left out.
fn figures(instructions: u64, (operations, counts): Measured) -> Figures {
    let counted = Counter::ALL.into_iter().zip(counts);
    counted
        .filter(|(counter, total)| *total > 0 || !counter.is_io())
        .map(|(counter, total)| (counter.name(), total))
        .chain([(INSTRUCTIONS, instructions)])
        .map(|(name, total)| figure(name, total as f64 / operations as f64))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_without_instructions_has_no_total() {
        assert_eq!(instructions("events: Ir\n\ntotals: 1234\n"), Some(1234));
        assert_eq!(instructions("events: Ir\n\ntotals: 0\n"), None);
        assert_eq!(instructions("events: Ir\n"), None);
    }

    #[test]
    fn figures_are_per_operation_and_keep_zeros_except_of_io() {
        let found = figures(1_000_000, (3, [0, 0, 6, 1, 0, 0]));
        let expected = [
            ("allocated_bytes", 0.0),
            ("allocations", 0.0),
            ("copied_bytes", 2.0),
            ("flushes", 0.33333),
            ("instructions", 333_330.0),
        ];
        assert_eq!(found, expected.map(|(name, n)| (name.into(), n)).into());
    }
}
