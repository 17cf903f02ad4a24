//! Partitions between test servers, in a network namespace of the test's thread.

use std::{cell::RefCell, net::IpAddr};

use curia_harness::network::{self, Cuts};

use super::must;

/// The network of one test.
pub struct Network(RefCell<Cuts>);

impl Network {
    /// Moves this thread into a network of its own. Without the permission, the test is reported as skipped.
    pub fn enter() -> Option<Self> {
        network::enter()
            .inspect_err(|error| curia_testing::skip(format!("no network namespace: {error}")))
            .ok()?;
        Some(Self(RefCell::default()))
    }

    pub fn cut_one_way(&self, from: IpAddr, to: IpAddr) {
        must(self.0.borrow_mut().cut_one_way(from, to));
    }

    pub fn cut(&self, one: IpAddr, other: IpAddr) {
        must(self.0.borrow_mut().cut(one, other));
    }

    pub fn heal(&self) {
        must(self.0.borrow_mut().heal());
    }
}
