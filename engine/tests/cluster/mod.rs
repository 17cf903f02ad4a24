//! The harness that starts real servers, injects faults and checks the servers from outside.
//!
//! Every test has its own loopback addresses and its own directory on the real disk, so tests can run in
//! parallel. Servers are `curia` processes, started as a user starts them; the checks use no engine code
//! except the frame format. A failing test prints the ends of its servers' logs and leaves their data
//! directories in place.
//!
//! Invariant: processes are started by the test's own thread (they die with it) and are killed only by
//! their own IDs.

// Each test binary uses a part of this.
#![allow(dead_code)]

pub mod acl;
pub mod dig;
pub mod frames;
pub mod group;
pub mod http;
pub mod load;
pub mod membership;
pub mod mounts;
pub mod network;
pub mod pki;
pub mod server;

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

/// How long a loaded machine may take for what an idle one does at once.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Polls until `check` gives something; panics with its last word when patience is over.
pub fn wait_for<T>(what: &str, mut check: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match check() {
            Ok(found) => return found,
            Err(why) if Instant::now() > deadline => {
                panic!("{what}: not within {PATIENCE:?}: {why}")
            }
            Err(_) => sleep(Duration::from_millis(20)),
        }
    }
}

/// Turns a condition into what [`wait_for`] takes.
pub fn check(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise()) }
}
