//! Remembers the servers of other clusters of this datacenter that a server has met.
//!
//! A cluster that works after it has met another one was not replaced by it. That tells a mistaken recovery from a real
//! one, even when the cluster loses its quorum later.

use curia_collections::ColdSort;

use crate::{Greeting, clients::Incarnation};

/// Most servers that are remembered.
const SERVERS_MAX: usize = 32;
/// How long a server counts as running after its last greeting, ns. It is greeted every few seconds.
const RUNNING_NS: u64 = 10_000_000_000;

#[derive(Clone, Debug)]
struct Met {
    name: String,
    address: String,
    incarnation: Incarnation,
    first_ns: u64,
    last_ns: u64,
}

/// The servers of other clusters, the one that was met last at the end.
#[derive(Clone, Debug, Default)]
pub(crate) struct OtherClusters(Vec<Met>);

impl OtherClusters {
    /// Records the greeting of a server of another cluster.
    pub(crate) fn note(&mut self, greeting: &Greeting, now_ns: u64) {
        let hello = &greeting.hello;
        let incarnation = greeting.incarnation();
        let same_cluster = self.0.iter().find(|met| met.incarnation == incarnation);
        let first_ns = same_cluster.map_or(now_ns, |met| met.first_ns);
        self.0.retain(|met| met.address != hello.address);
        if self.0.len() == SERVERS_MAX {
            self.0.remove(0);
        }
        self.0.push(Met {
            name: hello.name.clone(),
            address: hello.address.clone(),
            incarnation,
            first_ns,
            last_ns: now_ns,
        });
    }

    /// Those that run, each as `NAME at ADDRESS`.
    pub(crate) fn running(&self, now_ns: u64) -> Vec<String> {
        let running = self
            .0
            .iter()
            .filter(|met| now_ns < met.last_ns + RUNNING_NS);
        let mut servers =
            Vec::from_iter(running.map(|met| format!("{} at {}", met.name, met.address)));
        servers.cold_sort();
        servers
    }

    /// The clusters that were first met before `at_ns`.
    pub(crate) fn met_before(&self, at_ns: u64) -> impl Iterator<Item = Incarnation> {
        let earlier = self.0.iter().filter(move |met| met.first_ns < at_ns);
        earlier.map(|met| met.incarnation)
    }
}
