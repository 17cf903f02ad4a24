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
pub mod server;

pub use curia_harness::{PATIENCE, http};

/// The executable under test.
pub const CURIA: &str = env!("CARGO_BIN_EXE_curia");

/// Polls until `check` gives something; panics with its last word when patience is over.
pub fn wait_for<T>(what: &str, check: impl FnMut() -> Result<T, String>) -> T {
    curia_harness::poll(PATIENCE, check)
        .unwrap_or_else(|why| panic!("{what}: not within {PATIENCE:?}: {why}"))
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

/// Turns a condition into what [`wait_for`] takes.
pub fn check(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise()) }
}
