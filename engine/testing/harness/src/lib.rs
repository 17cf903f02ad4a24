//! Starts real agents for the process tests, the benchmarks and nemesis, and observes them from outside.
//!
//! It contains no code of the engine, so it runs any release. Each agent has a loopback address of its own and the
//! default ports, so nothing guesses a free port.
//!
//! Internal to curia: this API may change in any release.

pub mod acl;
pub mod agent;
mod error;
pub mod flags;
pub mod guard;
pub mod http;
pub mod large_machine;
pub mod network;
pub mod pki;
pub mod seccomp;
pub mod socket;

use std::{
    io,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

pub use agent::Agent;
pub use error::{Context, Error, Result};

/// Port of the HTTP API.
pub const HTTP_PORT: u16 = 8500;
/// Port of Raft, links and the native protocol.
pub const SERVER_PORT: u16 = 8300;
/// How long a loaded machine may take for what an idle one does at once.
pub const PATIENCE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Repeats `attempt` until it succeeds. After `patience`, returns its last error.
pub fn poll<T, E>(
    patience: Duration,
    mut attempt: impl FnMut() -> std::result::Result<T, E>,
) -> std::result::Result<T, E> {
    let deadline = Instant::now() + patience;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(POLL_INTERVAL),
            result => return result,
        }
    }
}

/// Runs a command to its end, and returns what it printed. Any exit status but 0 is an error.
pub fn output(command: &mut Command) -> io::Result<String> {
    let output = command.stdin(Stdio::null()).output()?;
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(io::Error::other(format!(
            "{command:?}: {}",
            text(&output.stderr)
        ))),
    }
}

/// The same for a program on the `PATH`.
pub fn tool(program: &str, arguments: &[&str]) -> io::Result<String> {
    output(Command::new(program).args(arguments))
}
