//! Partitions between test servers, in a network namespace of the test's thread.

use std::{cell::RefCell, net::IpAddr};

use curia_harness::network::{self, Cuts};
use curia_testing::{Tool, lacks, lacks_root};

use super::{must, or_skip};

/// The network of one test.
pub struct Network(RefCell<Cuts>);

impl Network {
    /// Moves this thread into a network of its own. Without the permission, the test is reported as skipped.
    pub fn enter() -> Option<Self> {
        if lacks_root("network namespaces") || lacks(Tool::Ip) {
            return None;
        }
        or_skip(network::enter(), "network namespaces")?;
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
