//! Admission control: limits the requests and bytes in flight at the server port.
//!
//! Requests and their bytes are counted from the moment they are read until they are answered. A request
//! beyond the limits is refused at once, before it costs anything, so everything after admission is
//! bounded too. Blocking queries only wait and are counted separately: however many wait, other requests
//! are admitted.
//!
//! Each connection also counts its own requests ([`Share`]), so that it cannot use up what all have together.
//! At a limit of all clients, or of a peer that forwards for many, the [heaviest gives way](shares).
//!
//! Executors publish their requests to each other in batches (`SharedCount`), so a limit of all clients is inexact.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use curia_budget::{Budget, Credit, Kind};
use curia_runtime::{
    pacing::{self, Account},
    shares::{self, Holding, Limit, Owner, Rank, Use},
};

use super::shared_count::{SharedCount, Total, Usage};

/// An executor publishes its requests in flight when they have changed by their limit divided by this.
const BATCH_DIVISOR: usize = 256;
/// The memory of a request beside its bytes: its task or call, and its place in the shard.
const REQUEST_BYTES: usize = 768;
/// What a blocking query adds if a task authorizes or forwards it, bytes.
const TASK_BYTES: usize = 4096;

/// The limits for all native clients of a server, and for one connection.
#[derive(Clone, Copy, Debug)]
pub struct AdmissionLimits {
    /// Requests in flight.
    pub requests_max: usize,
    /// Bytes of requests in flight.
    pub bytes_max: usize,
    /// Blocking queries that wait.
    pub waiters_max: usize,
    /// Bytes of blocking queries that wait.
    pub waiter_bytes_max: usize,
}

impl Default for AdmissionLimits {
    fn default() -> Self {
        Self {
            requests_max: 16_384,
            bytes_max: 64 << 20,
            waiters_max: 131_072,
            waiter_bytes_max: 64 << 20,
        }
    }
}

impl AdmissionLimits {
    /// The limits for all clients of a server with this many logs. Each log needs as many requests in flight to fill its
    /// batches as a single one does. Their bytes, and the memory budget, do not grow with the logs.
    pub fn of_server(logs: u16) -> Self {
        let mut limits = Self::default();
        limits.requests_max *= usize::from(logs);
        limits
    }
}

/// The admitted requests of one kind.
#[derive(Debug)]
struct Count {
    requests_max: usize,
    bytes_max: usize,
    /// Those that this executor has admitted.
    own: Cell<Usage>,
    /// For all clients: those of the other executors.
    shared: Option<SharedCount>,
    /// For all clients, or for a peer: the memory of those that this executor has admitted, and its credit.
    memory: Option<RefCell<(usize, Credit)>>,
    /// Whether half of a limit was used when that credit last changed. Only then does a request count for its client.
    is_crowded: Cell<bool>,
}

/// The requests in flight, and those that wait, of the native clients on all executors.
#[derive(Clone, Debug, Default)]
pub struct SharedCounts([Total; 2]);

#[derive(Debug)]
struct Counts {
    passing: Count,
    waiting: Count,
    refused: Cell<u64>,
}

/// Admission control, as one executor uses it.
#[derive(Clone, Debug)]
pub struct Admission(Rc<Counts>);

/// The permit of an admitted request. Dropping it releases the request's share.
#[derive(Debug)]
pub struct Permit {
    counts: Rc<Counts>,
    bytes: usize,
    waits: bool,
    has_task: bool,
    holding: Option<Holding>,
}

impl Count {
    fn used(&self) -> Usage {
        match &self.shared {
            Some(shared) => shared.with_others(self.own.get()),
            None => self.own.get(),
        }
    }

    /// The limit that one more request of `bytes` would exceed.
    fn full(&self, bytes: usize) -> Option<Bound> {
        let used = self.used();
        if used.requests >= self.requests_max {
            Some(Bound::Requests)
        } else if used.bytes + bytes > self.bytes_max {
            Some(Bound::Bytes)
        } else if self.shared.is_none() {
            // A peer has admitted its requests by its own budget.
            None
        } else {
            let (memory, credit) = &*self.memory.as_ref()?.borrow();
            (!credit.allows(memory + memory_of(bytes))).then_some(Bound::Bytes)
        }
    }

    fn add(&self, bytes: usize) {
        let own = self.own.get();
        self.set_own(Usage {
            requests: own.requests + 1,
            bytes: own.bytes + bytes,
        });
        self.charge(memory_of(bytes) as isize);
    }

    fn remove(&self, bytes: usize) {
        let own = self.own.get();
        self.set_own(Usage {
            requests: own.requests - 1,
            bytes: own.bytes - bytes,
        });
        self.charge(-(memory_of(bytes) as isize));
    }

    #[inline]
    fn charge(&self, more_bytes: isize) {
        let Some(memory) = &self.memory else {
            return;
        };
        let (memory, credit) = &mut *memory.borrow_mut();
        *memory = memory.wrapping_add_signed(more_bytes);
        if credit.follow(*memory) {
            let Usage { requests, bytes } = self.used();
            let budget = credit.budget();
            let is_short =
                budget.room_bytes(Kind::Requests) < budget.used_bytes(Kind::Requests) as isize;
            self.is_crowded
                .set(is_short || requests > self.requests_max / 2 || bytes > self.bytes_max / 2);
        }
    }

    fn set_own(&self, own: Usage) {
        self.own.set(own);
        if let Some(shared) = &self.shared {
            shared.follow(own);
        }
    }
}

fn memory_of(request_bytes: usize) -> usize {
    REQUEST_BYTES + request_bytes
}

enum Bound {
    Requests,
    Bytes,
}

impl Counts {
    fn count(&self, waits: bool) -> &Count {
        match waits {
            true => &self.waiting,
            false => &self.passing,
        }
    }

    /// Whether the running task's client may exceed a limit of all clients. A renewal has the rank of a session.
    #[cold]
    fn make_room(&self, bound: &Bound, bytes: usize, waits: bool, rank: Rank) -> bool {
        let count = self.count(waits);
        // The connection of one client.
        if count.memory.is_none() {
            return false;
        }
        if rank == Rank::Session
            && bytes <= RESERVED_REQUEST_BYTES_MAX
            && count.used().requests < 2 * count.requests_max
        {
            return true;
        }
        let (limit, wanted) = match (waits, bound) {
            (false, Bound::Requests) => (Limit::NativeRequests, 1),
            (false, Bound::Bytes) => (Limit::RequestMemory, memory_of(bytes)),
            (true, Bound::Requests) => (Limit::NativeQueries, 1),
            (true, Bound::Bytes) => (Limit::ConnectionMemory, memory_of(bytes) + TASK_BYTES),
        };
        shares::make_room(limit, &pacing::account(), rank, wanted)
    }

    fn check(
        &self,
        bytes: usize,
        waits: bool,
        rank: impl FnOnce() -> Rank,
    ) -> Result<(), &'static str> {
        let Some(bound) = self.count(waits).full(bytes) else {
            return Ok(());
        };
        if self.make_room(&bound, bytes, waits, rank()) {
            return Ok(());
        }
        self.refused.set(self.refused.get() + 1);
        Err(match (waits, bound) {
            (false, Bound::Requests) => "requests",
            (false, Bound::Bytes) => "request bytes",
            (true, Bound::Requests) => "blocking queries",
            (true, Bound::Bytes) => "bytes of blocking queries",
        })
    }
}

impl Admission {
    /// Admission control with these limits.
    pub fn new(limits: AdmissionLimits) -> Self {
        Self::own(limits, None)
    }

    fn own(limits: AdmissionLimits, budget: Option<&Budget>) -> Self {
        Self::counting(limits, [None, None], budget)
    }

    /// Admission control whose limits hold for all executors that have these `counts`.
    pub fn shared(limits: AdmissionLimits, counts: &SharedCounts) -> Self {
        let [passing, waiting] = counts.0.clone();
        let batch = Usage {
            requests: limits.requests_max / BATCH_DIVISOR,
            bytes: limits.bytes_max / BATCH_DIVISOR,
        };
        // Blocking queries last long, so their count changes seldom and can be exact.
        let shared = [
            SharedCount::new(passing, batch),
            SharedCount::new(waiting, Usage::default()),
        ];
        Self::counting(limits, shared.map(Some), Some(Budget::process()))
    }

    fn counting(
        limits: AdmissionLimits,
        [passing, waiting]: [Option<SharedCount>; 2],
        budget: Option<&Budget>,
    ) -> Self {
        let count = |requests_max, bytes_max, shared, kind| Count {
            requests_max,
            bytes_max,
            is_crowded: Cell::new(false),
            memory: budget.map(|budget| (0, Credit::new(budget, kind)).into()),
            own: Cell::default(),
            shared,
        };
        Self(Rc::new(Counts {
            passing: count(
                limits.requests_max,
                limits.bytes_max,
                passing,
                Kind::Requests,
            ),
            waiting: count(
                limits.waiters_max,
                limits.waiter_bytes_max,
                waiting,
                Kind::Connections,
            ),
            refused: Cell::new(0),
        }))
    }

    /// Admits a request of `bytes`, or names the limit that it would exceed.
    pub fn enter(&self, bytes: usize) -> Result<Permit, &'static str> {
        self.enter_as(bytes, || Rank::Ordinary)
    }

    fn enter_as(&self, bytes: usize, rank: impl FnOnce() -> Rank) -> Result<Permit, &'static str> {
        self.0.check(bytes, false, rank)?;
        self.0.passing.add(bytes);
        Ok(Permit {
            counts: Rc::clone(&self.0),
            bytes,
            waits: false,
            has_task: false,
            holding: None,
        })
    }

    /// Requests in flight, without those that wait for a change.
    pub fn requests(&self) -> usize {
        self.0.passing.used().requests
    }

    /// Blocking queries.
    pub fn waiters(&self) -> usize {
        self.0.waiting.used().requests
    }

    /// Requests refused since the start.
    pub fn refused(&self) -> u64 {
        self.0.refused.get()
    }
}

impl Permit {
    fn hold(&mut self, account: Arc<Account>, used: Use, rank: Rank, owner: Owner) {
        self.holding = Some(Holding::new(
            account,
            used,
            rank,
            memory_of(self.bytes),
            owner,
        ));
    }

    /// Counts an admitted request as a blocking query instead, or names the limit that it would exceed.
    pub fn waits(mut self, rank: Rank) -> Result<Self, &'static str> {
        self.counts.check(self.bytes, true, || rank)?;
        self.counts.passing.remove(self.bytes);
        self.counts.waiting.add(self.bytes);
        self.waits = true;
        Ok(self)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.counts.count(self.waits).remove(self.bytes);
        if self.has_task {
            self.counts.waiting.charge(-(TASK_BYTES as isize));
        }
    }
}

/// Requests, blocking or not, that each client may have regardless of other clients.
const RESERVED_REQUESTS_MAX: usize = 4;
/// Longest such request, bytes.
const RESERVED_REQUEST_BYTES_MAX: usize = 4096;

/// The requests of one connection.
#[derive(Debug)]
pub struct Share(Admission);

/// A request's permits, of its connection and of all clients together.
#[derive(Debug)]
pub struct Permits {
    own: Permit,
    shared: Option<Permit>,
}

impl Share {
    /// A connection without requests.
    pub fn new(limits: AdmissionLimits) -> Self {
        Self(Admission::new(limits))
    }

    /// The same for a peer, whose requests no other [`Admission`] charges to the budget.
    pub fn of_peer(limits: AdmissionLimits, budget: &Budget) -> Self {
        Self(Admission::own(limits, Some(budget)))
    }

    /// As [`Admission::enter`]. `clients` is absent for a peer, which has admitted its requests itself.
    /// `rank` is called only at a limit.
    pub fn enter(
        &self,
        clients: Option<&Admission>,
        bytes: usize,
        rank: impl FnOnce() -> Rank,
    ) -> Result<Permits, &'static str> {
        let (mut own, shared) = match clients {
            Some(clients) => (self.0.enter(bytes)?, Some(clients.enter_as(bytes, rank))),
            None => (self.0.enter_as(bytes, rank)?, None),
        };
        if clients.unwrap_or(&self.0).0.passing.is_crowded.get() {
            own.hold(
                pacing::account(),
                Use::NativeRequest,
                Rank::Ordinary,
                Owner::default(),
            );
        }
        Permits::new(own, shared)
    }

    /// Whether a peer is so near a limit that the running task must work for the client of each request.
    pub fn is_crowded(&self) -> bool {
        self.0.0.passing.is_crowded.get() || self.0.0.waiting.is_crowded.get()
    }

    /// Whether the connection has half of the requests or bytes in flight that the limits allow.
    pub fn is_used_up(&self) -> bool {
        let count = &self.0.0.passing;
        count.used().requests >= count.requests_max / 2 || count.used().bytes >= count.bytes_max / 2
    }
}

impl Permits {
    fn new(
        own: Permit,
        shared: Option<Result<Permit, &'static str>>,
    ) -> Result<Self, &'static str> {
        let requests = own.counts.passing.used().requests + own.counts.waiting.used().requests;
        let is_reserved =
            requests <= RESERVED_REQUESTS_MAX && own.bytes <= RESERVED_REQUEST_BYTES_MAX;
        let shared = match shared {
            Some(Err(_)) if is_reserved => None,
            shared => shared.transpose()?,
        };
        Ok(Self { own, shared })
    }

    /// As [`Permit::waits`].
    pub fn waits(self, rank: Rank) -> Result<Self, &'static str> {
        Self::new(self.own.waits(rank)?, self.shared.map(|it| it.waits(rank)))
    }

    /// Counts the task of a blocking query.
    pub fn add_task(&mut self) {
        if let Some(holding) = &self.own.holding {
            holding.set_size(memory_of(self.own.bytes) + TASK_BYTES);
        }
        let permit = self.shared.as_mut().unwrap_or(&mut self.own);
        permit.has_task = true;
        permit.counts.waiting.charge(TASK_BYTES as isize);
    }

    /// Counts a blocking query for its client. `owner` ends it if it has to give way.
    pub fn hold(&mut self, account: Arc<Account>, rank: Rank, owner: Owner) {
        self.own.hold(account, Use::NativeQuery, rank, owner);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarded_requests_take_room_from_clients_and_are_not_refused_for_it() {
        let budget = Budget::new(1 << 20);
        let peer = Share::of_peer(AdmissionLimits::default(), &budget);
        let held =
            Vec::from_iter((0..4).map(|_| peer.enter(None, 1 << 20, || Rank::Ordinary).unwrap()));
        assert!(budget.used_bytes(Kind::Requests) >= 4 << 20);
        drop(held);
        assert_eq!(budget.used_bytes(Kind::Requests), 0);
    }

    #[test]
    fn a_connection_has_half_of_the_limits_and_leaves_others_a_reserve() {
        let limits = AdmissionLimits {
            requests_max: 16,
            ..AdmissionLimits::default()
        };
        let clients = Admission::new(limits);
        let [first, second, modest, peer] = [(); 4].map(|()| Share::new(limits));
        let mut held = Vec::new();
        for greedy in [&first, &second] {
            while !greedy.is_used_up() {
                held.push(greedy.enter(Some(&clients), 1, || Rank::Ordinary).unwrap());
            }
        }
        assert_eq!(held.len(), limits.requests_max);
        assert_eq!(
            first
                .enter(Some(&clients), 1, || Rank::Ordinary)
                .unwrap_err(),
            "requests"
        );
        let enter = |bytes| modest.enter(Some(&clients), bytes, || Rank::Ordinary);
        assert!(enter(RESERVED_REQUEST_BYTES_MAX + 1).is_err());
        held.extend((0..RESERVED_REQUESTS_MAX).map(|_| enter(RESERVED_REQUEST_BYTES_MAX).unwrap()));
        assert!(enter(1).is_err());
        held.push(
            peer.enter(None, limits.bytes_max / 2, || Rank::Ordinary)
                .unwrap(),
        );
        assert!(peer.is_used_up());
        drop(held);
        assert!(clients.requests() == 0 && !first.is_used_up());
    }

    #[test]
    fn a_server_admits_requests_for_each_log_within_its_memory_budget() {
        let admitted = |budget_bytes| {
            let budget = Budget::new(budget_bytes);
            let shared = SharedCount::new(Total::default(), Usage::default());
            let limits = AdmissionLimits::of_server(8);
            let admission = Admission::counting(limits, [Some(shared), None], Some(&budget));
            let held = Vec::from_iter(std::iter::from_fn(|| admission.enter(1).ok()));
            assert!(budget.used_bytes(Kind::Requests) >= held.len() * REQUEST_BYTES);
            held.len()
        };
        assert_eq!(
            admitted(4 << 30),
            8 * AdmissionLimits::default().requests_max
        );
        assert!(admitted(16 << 20) * REQUEST_BYTES <= 16 << 20);
    }

    #[test]
    fn executors_share_the_limits_of_their_clients() {
        let limits = AdmissionLimits {
            requests_max: 2,
            ..AdmissionLimits::default()
        };
        let counts = SharedCounts::default();
        let [first, second] = [(); 2].map(|()| Admission::shared(limits, &counts));
        let held = [first.enter(1).unwrap(), second.enter(1).unwrap()];
        assert_eq!(first.enter(1).unwrap_err(), "requests");
        let renewals = [(); 3].map(|()| first.enter_as(1, || Rank::Session));
        assert_eq!(renewals.map(|it| it.is_ok()), [true, true, false]);
        drop(held);
        assert_eq!(second.requests(), 0);
    }

    #[test]
    fn an_executor_is_off_by_less_than_a_batch_for_each_other_one() {
        let limits = AdmissionLimits::default();
        let batch = limits.requests_max / BATCH_DIVISOR;
        let counts = SharedCounts::default();
        let [first, second] = [(); 2].map(|()| Admission::shared(limits, &counts));
        let unseen = Vec::from_iter((1..batch).map(|_| first.enter(1).unwrap()));
        let mut admitted = Vec::from_iter(std::iter::from_fn(|| second.enter(1).ok()));
        assert_eq!(admitted.len(), limits.requests_max);
        drop(unseen);
        while admitted.pop().is_some() {
            assert!(first.requests().abs_diff(admitted.len()) < batch);
        }
        assert_eq!(first.requests(), 0);
    }

    #[test]
    fn both_bounds_refuse_and_make_room_again() {
        let admission = Admission::new(AdmissionLimits {
            requests_max: 2,
            bytes_max: 100,
            ..AdmissionLimits::default()
        });
        let first = admission.enter(60).unwrap();
        assert_eq!(admission.enter(41).unwrap_err(), "request bytes");
        let second = admission.enter(40).unwrap();
        assert_eq!(admission.enter(0).unwrap_err(), "requests");
        drop(first);
        let third = admission.enter(60).unwrap();
        assert_eq!(admission.refused(), 2);
        drop((second, third));
        assert_eq!(admission.requests(), 0);
    }

    #[test]
    fn waiters_max_and_waiter_bytes_max_leave_other_requests_alone() {
        let admission = Admission::new(AdmissionLimits {
            requests_max: 1,
            bytes_max: 100,
            waiters_max: 2,
            waiter_bytes_max: 100,
        });
        let first = admission.enter(60).unwrap().waits(Rank::Ordinary).unwrap();
        let refused = admission
            .enter(41)
            .unwrap()
            .waits(Rank::Ordinary)
            .unwrap_err();
        assert_eq!(refused, "bytes of blocking queries");
        let second = admission.enter(40).unwrap().waits(Rank::Ordinary).unwrap();
        let refused = admission
            .enter(0)
            .unwrap()
            .waits(Rank::Ordinary)
            .unwrap_err();
        assert_eq!(refused, "blocking queries");
        assert_eq!(
            (
                admission.requests(),
                admission.waiters(),
                admission.refused()
            ),
            (0, 2, 2)
        );
        let passing = admission.enter(100).unwrap();
        assert_eq!(admission.enter(0).unwrap_err(), "requests");
        drop((first, second, passing));
        assert_eq!((admission.requests(), admission.waiters()), (0, 0));
    }
}
