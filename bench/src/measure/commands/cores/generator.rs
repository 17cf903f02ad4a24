//! Runs `curia benchmark`, which reaches a server at its HTTP address as the Go and Rust clients do.

use std::process::Command;

use serde::Deserialize;

use super::Setup;
use crate::{
    Error, Result,
    harness::cluster::{Node, curia},
};

/// What is needed of its result.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Benchmarked {
    keys: u32,
    succeeded: u64,
    pub(super) rate: f64,
}

impl Benchmarked {
    /// Its requests, with the first write of each key.
    pub(super) fn requests(&self) -> f64 {
        f64::from(self.keys) + self.succeeded as f64
    }
}

/// Runs one slice with these `flags`, which spaces separate. Fails if any request does.
pub(super) fn benchmark(setup: &Setup<'_>, at: &Node, flags: &str) -> Result<Benchmarked> {
    let mut command = Command::new(setup.curia.binary());
    // A token or an address in the environment is meant for another cluster.
    command.env_clear();
    // With more threads, the number of connections would depend on the machine.
    command.args(["benchmark", "-format=json", "-warm-up=0", "-threads=1"]);
    command.arg(format!("-http-addr={}", at.at(curia::HTTP_PORT)));
    command.arg(format!("-duration={}us", setup.slice_time.as_micros()));
    let failure = |why: String| Error::Server(format!("curia benchmark {flags}: {why}"));
    let output = curia_harness::output(command.args(flags.split(' ')));
    let output = output.map_err(|why| failure(why.to_string()))?;
    serde_json::from_str(&output).map_err(|why| failure(why.to_string()))
}
