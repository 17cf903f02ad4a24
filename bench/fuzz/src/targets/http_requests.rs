//! Fuzzes the server's own HTTP/1.1 loop against hyper.
//!
//! The input is all that a client sends on one connection. It goes over loopback to two servers on a fake store.

use std::sync::{LazyLock, Mutex, PoisonError};

use curia_testing::differential::Pair;

static SERVERS: LazyLock<Mutex<Pair>> = LazyLock::new(|| Mutex::new(Pair::start()));

/// Sends the input to both servers.
pub fn run(data: &[u8]) {
    let servers = SERVERS.lock().unwrap_or_else(PoisonError::into_inner);
    servers.compare(data);
}
