//! Resolves the host names of checks on worker threads.
//!
//! The system's resolver blocks: it reads files, and may wait many seconds for a name server. It runs on
//! [`LANES`] threads, chosen by the name, so a silent name server delays only the checks of its own names
//! and a few others, and never the executor. A caller that has gone (its check timed out) is not waited
//! for. IP addresses need no resolver.

use std::{
    hash::{BuildHasher, RandomState},
    io,
    net::{SocketAddr, ToSocketAddrs},
    rc::Rc,
};

use curia_runtime::worker_thread::WorkerThread;

/// Threads that look up names.
const LANES: usize = 4;

/// The way to the resolver.
pub(crate) struct Resolver {
    lanes: [Rc<WorkerThread>; LANES],
    hasher: RandomState,
}

impl Resolver {
    /// Threads start with the first name that each looks up.
    pub(crate) fn new() -> Self {
        Self {
            lanes: std::array::from_fn(|_| WorkerThread::new("curia-names")),
            hasher: RandomState::new(),
        }
    }

    /// Addresses of a `host:port`. The error is said as Go does.
    pub(crate) async fn resolve(&self, address: &str) -> Result<Vec<SocketAddr>, String> {
        if let Ok(address) = address.parse::<SocketAddr>() {
            return Ok(vec![address]);
        }
        let name = address.to_owned();
        let lane = self.hasher.hash_one(&name) as usize % LANES;
        let look_up = move || name.to_socket_addrs().map(Iterator::collect::<Vec<_>>);
        let found: io::Result<Vec<SocketAddr>> = self.lanes[lane].run(look_up).await.flatten();
        found.map_err(|error| format!("dial tcp: lookup {address}: {error}"))
    }
}
