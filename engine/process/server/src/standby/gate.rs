//! Lets tasks wait for the state of the standby, and keeps the renewals of one session or check in order.

use std::{
    cell::{Cell, Ref, RefCell},
    collections::BTreeSet,
    time::{Duration, Instant},
};

use curia_migration::standby::{Kind, Record, Route, Standby};
use curia_runtime::latch::Latch;

pub(super) struct Gate {
    standby: RefCell<Standby>,
    started_at: Instant,
    /// Set once Consul's client has answered, or is no longer waited for.
    pub(super) consul_is_up: Latch,
    /// Set and replaced when a route changes.
    rerouted: RefCell<Latch>,
    drained: RefCell<Latch>,
    /// The subject and the number of each [`Place`].
    places: RefCell<BTreeSet<(String, u64)>>,
    next_place: Cell<u64>,
    place_left: RefCell<Latch>,
}

/// A write that Consul has not answered yet.
pub(super) struct SentWrite<'g>(&'g Gate);

impl Drop for SentWrite<'_> {
    fn drop(&mut self) {
        self.0.change(Standby::write_ended);
    }
}

/// A renewal's place among those of its session or check.
pub(super) struct Place<'g>(&'g Gate, (String, u64));

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.0.places.borrow_mut().remove(&self.1);
        self.0.place_left.take().set();
    }
}

async fn until(changed: &RefCell<Latch>, is_done: impl Fn() -> bool) {
    while !is_done() {
        let next = changed.borrow().wait();
        next.await;
    }
}

impl Gate {
    pub(super) fn new(record: Record) -> Self {
        Self {
            standby: RefCell::new(Standby::new(record)),
            started_at: Instant::now(),
            consul_is_up: Latch::default(),
            rerouted: RefCell::default(),
            drained: RefCell::default(),
            places: RefCell::default(),
            next_place: Cell::default(),
            place_left: RefCell::default(),
        }
    }

    pub(super) fn standby(&self) -> Ref<'_, Standby> {
        self.standby.borrow()
    }

    /// The time of the standby's rules.
    pub(super) fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    pub(super) fn route(&self, kind: Kind) -> Option<Route> {
        self.standby().route(kind, self.now())
    }

    /// Changes the state, and wakes the tasks that it concerns.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Standby) -> T) -> T {
        let (now, kinds) = (self.now(), [Kind::Write, Kind::Renewal, Kind::StaleRead]);
        let view = || {
            let standby = self.standby();
            (
                standby.is_starting(),
                kinds.map(|it| standby.route(it, now)),
            )
        };
        let before = view();
        let result = change(&mut self.standby.borrow_mut());
        if view() != before {
            self.rerouted.take().set();
        }
        if self.standby().is_drained() {
            self.drained.take().set();
        }
        result
    }

    /// Waits until requests of this kind have another route than `route`. It misses the end of a confirmation.
    pub(super) async fn other_route(&self, kind: Kind, route: Option<Route>) {
        until(&self.rerouted, || self.route(kind) != route).await;
    }

    /// Waits until curia has answered, or is no longer waited for.
    pub(super) async fn started(&self) {
        until(&self.rerouted, || !self.standby().is_starting()).await;
    }

    pub(super) async fn holding(&self) {
        until(&self.rerouted, || self.standby().holds()).await;
    }

    /// Waits until no request goes to Consul any more.
    pub(super) async fn consul_is_left(&self) {
        (self.other_route(Kind::StaleRead, Some(Route::Consul))).await;
    }

    pub(super) fn send_write(&self) -> SentWrite<'_> {
        self.change(Standby::write_sent);
        SentWrite(self)
    }

    pub(super) async fn drained(&self) {
        until(&self.drained, || self.standby().is_drained()).await;
    }

    /// The number of the first place of a subject.
    fn first_place(&self, subject: &str) -> Option<u64> {
        let places = self.places.borrow();
        let first = places.range((subject.to_owned(), 0)..).next()?;
        (first.0 == subject).then_some(first.1)
    }

    /// Whether a renewal needs a [`Place`]. Otherwise it goes to Consul at once, as any write.
    pub(super) fn needs_place(&self, subject: &str) -> bool {
        self.route(Kind::Write) != Some(Route::Consul)
            || !self.consul_is_up.is_set()
            || self.first_place(subject).is_some()
    }

    /// Waits until the earlier renewals of a subject have ended.
    pub(super) async fn wait_until_first(&self, subject: &str) -> Place<'_> {
        let number = self.next_place.replace(self.next_place.get() + 1);
        let place = Place(self, (subject.to_owned(), number));
        self.places.borrow_mut().insert(place.1.clone());
        until(&self.place_left, || {
            self.first_place(subject) == Some(number)
        })
        .await;
        place
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_lite::future::{block_on, poll_once};

    use super::*;

    #[test]
    fn the_renewals_of_one_check_keep_their_order_also_after_the_hold() {
        let gate = Gate::new(Record::default());
        let first = block_on(gate.wait_until_first("a"));
        let (mut second, mut third) = (
            pin!(gate.wait_until_first("a")),
            pin!(gate.wait_until_first("a")),
        );
        assert!(block_on(poll_once(&mut second)).is_none());
        assert!(block_on(poll_once(&mut third)).is_none());
        assert!(block_on(poll_once(gate.wait_until_first("b"))).is_some());

        gate.change(Standby::start_alone);
        gate.consul_is_up.set();
        assert!(gate.needs_place("a") && !gate.needs_place("b"));
        drop(first);
        assert!(block_on(poll_once(&mut third)).is_none());
        drop(block_on(second));
        drop(block_on(third));
        assert!(!gate.needs_place("a"));
    }
}
