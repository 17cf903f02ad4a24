//! Lets tasks wait for the state of the standby.

use std::cell::{Ref, RefCell};

use curia_migration::standby::{Kind, Record, Route, Standby};
use curia_runtime::latch::Latch;

pub(super) struct Gate {
    standby: RefCell<Standby>,
    /// Set and replaced when a route changes.
    rerouted: RefCell<Latch>,
    drained: RefCell<Latch>,
}

/// A write that Consul has not answered yet.
pub(super) struct SentWrite<'g>(&'g Gate);

impl Drop for SentWrite<'_> {
    fn drop(&mut self) {
        self.0.change(Standby::write_ended);
    }
}

impl Gate {
    pub(super) fn new(record: Record) -> Self {
        Self {
            standby: RefCell::new(Standby::new(record)),
            rerouted: RefCell::default(),
            drained: RefCell::default(),
        }
    }

    pub(super) fn standby(&self) -> Ref<'_, Standby> {
        self.standby.borrow()
    }

    /// Changes the state, and wakes the tasks that it concerns.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Standby) -> T) -> T {
        let before = self.standby().route(Kind::Write);
        let result = change(&mut self.standby.borrow_mut());
        if self.standby().route(Kind::Write) != before {
            self.rerouted.take().set();
        }
        if self.standby().is_drained() {
            self.drained.take().set();
        }
        result
    }

    /// Waits until requests of this kind have another route than `route`, and returns it.
    pub(super) async fn other_route(&self, kind: Kind, route: Option<Route>) -> Option<Route> {
        while self.standby().route(kind) == route {
            let changed = self.rerouted.borrow().wait();
            changed.await;
        }
        self.standby().route(kind)
    }

    pub(super) fn send_write(&self) -> SentWrite<'_> {
        self.change(Standby::write_sent);
        SentWrite(self)
    }

    pub(super) async fn drained(&self) {
        while !self.standby().is_drained() {
            let changed = self.drained.borrow().wait();
            changed.await;
        }
    }
}
