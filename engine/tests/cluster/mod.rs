//! The process tests' view of `curia-harness`: its operations panic on a failure, and wait for their effect.
//!
//! Every test has its own loopback addresses and its own directory on the real disk, so tests can run in
//! parallel. Servers are `curia` processes, started as a user starts them; the checks use no engine code
//! except the frame format. A failing test prints the ends of its servers' logs and leaves their data
//! directories in place.
//!
//! Invariant: processes are started by the test's own thread (they die with it) and are killed only by
//! their own IDs.

// Each test binary uses a part of this.
#![allow(dead_code, unused_imports)]

pub mod acl;
pub mod dig;
pub mod dns;
pub mod frames;
pub mod group;
pub mod load;
pub mod membership;
pub mod mounts;
pub mod network;
pub mod pki;
pub mod requests;
pub mod server;

use std::{
    thread,
    time::{Duration, Instant},
};

pub use curia_harness::{PATIENCE, http};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// The executable under test.
pub const CURIA: &str = env!("CARGO_BIN_EXE_curia");
const POLL_PAUSE_MAX: Duration = Duration::from_millis(200);

/// Polls until `check` gives something; panics with its last word when patience is over.
pub fn wait_for<T>(what: &str, mut check: impl FnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    let polled = curia_harness::poll(PATIENCE, || {
        // A long wait polls less often, because a check may start a program.
        check().inspect_err(|_| thread::sleep((began.elapsed() / 50).min(POLL_PAUSE_MAX)))
    });
    polled.unwrap_or_else(|why| panic!("{what}: not within {PATIENCE:?}: {why}"))
}

/// The value of an operation that must succeed.
#[track_caller]
pub fn must<T>(result: curia_harness::Result<T>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

/// The value of an operation on `what`, which a container may deny even to root. The test is then reported as skipped.
fn or_skip<T>(result: std::io::Result<T>, what: &str) -> Option<T> {
    if let Err(error) = &result {
        eprintln!("{what}: {error}");
        curia_testing::skip(format!("needs a host or container that allows {what}"));
    }
    result.ok()
}

/// A directory for Unix sockets. Their paths have at most 107 bytes, which one in the target folder can exceed.
pub fn socket_dir() -> tempfile::TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

/// Confines this thread, and the agents that it starts, to at most two processors.
///
/// An agent without `-executors` has one for each processor. On a large machine, their rings would use up the locked
/// memory that all tests of a user share.
pub fn use_two_processors() {
    let mut allowed = sched_getaffinity(None).expect("a thread has an affinity");
    let processors = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|it| allowed.is_set(*it)));
    for processor in processors.into_iter().skip(2) {
        allowed.unset(processor);
    }
    sched_setaffinity(None, &allowed).expect("a thread may give up processors");
}

/// Turns a condition into what [`wait_for`] takes.
pub fn check(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise()) }
}
