//! The permits that limit the HTTP requests in flight.
//!
//! Each executor counts the requests in flight and the bytes of their bodies. A request gets its permit before
//! its body is read. Whatever its outcome, it releases its share when its response has been handed to the
//! socket.
//!
//! Bodies and waiting requests also draw on the memory budget, which all executors share.
//!
//! A short body is admitted whatever the others hold, so that a few slow uploads cannot refuse all writes.
//!
//! At each limit the [heaviest client gives way](shares). A short request counts for its client only if it has a long
//! body or many others are in flight, so that an ordinary one costs nothing more.

use std::{
    cell::{Cell, RefCell},
    ops::Deref,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use curia_budget::{Budget, Charge, Credit, Kind};
use curia_config::http_limits::HttpLimits;
use curia_gateway::metrics::{Figure, HttpFigures, Meter};

use curia_runtime::{
    pacing::{self, Watcher},
    shares::{self, Holding, Limit, Owner, Rank, Use},
};

use super::{
    share::{LASTING, SHORT},
    socket::Connection,
};
use crate::error::HttpError;

/// Time between two connections that are read again after a refusal. A refusal takes about a tenth of it.
const REFUSAL_INTERVAL: Duration = Duration::from_micros(100);
/// Longest pause of such a connection: the refusal's `Retry-After`.
const REFUSAL_PAUSE_MAX: Duration = Duration::from_secs(1);

/// A body is in memory this many times: as it was read, and as a command.
const BODY_COPIES: usize = 2;
/// The least memory of a blocking query or a watch, without its connection; bytes.
/// `engine/tests/overload/uncounted.rs` compares it and the next three with what is allocated.
pub(crate) const WAITER_BYTES: usize = 3 * 1024;
/// What a blocking query on records adds, bytes.
pub(crate) const RECORD_QUERY_BYTES: usize = 5 * 1024;
/// What one that has come by a link adds, in place of a connection; bytes.
pub(crate) const LINK_QUERY_BYTES: usize = 4 * 1024;
/// What any blocking query adds on a client agent, bytes.
pub(crate) const FORWARDED_QUERY_BYTES: usize = 8 * 1024;
/// Short requests count for their clients from this fraction of their limit.
const CROWD_DIVISOR: usize = 8;
/// A request with a body of this length always does, bytes.
const LONG_BODY_BYTES_MIN: usize = 8 * 1024;

fn make_room(limit: Limit, rank: Rank, wanted: usize) -> bool {
    shares::make_room(limit, &pacing::account(), rank, wanted)
}

/// What one executor's requests draw on the memory budget.
#[derive(Debug)]
struct Charges {
    bodies: RefCell<Credit>,
    waiters: RefCell<Charge>,
}

impl Default for Charges {
    fn default() -> Self {
        let budget = Budget::process();
        Self {
            bodies: Credit::new(budget, Kind::Requests).into(),
            waiters: budget.charge(Kind::Connections, 0).into(),
        }
    }
}

/// The load of one executor's HTTP service.
#[derive(Debug, Default)]
pub(crate) struct Load {
    charges: Charges,
    /// The memory of the blocking queries and watches.
    waiters_bytes: Cell<usize>,
    figures: Arc<HttpFigures>,
    /// Connections to pass to another executor after their next response.
    pub(crate) connections_to_shed: Cell<usize>,
    /// Whether that executor is a front.
    pub(crate) sheds_to_front: Cell<bool>,
    /// Whether a connection leaves before a [lasting](super::detached::Lasting) request.
    pub(crate) passes_on_lasting: Cell<bool>,
    /// When the next refused connection may be read again.
    next_retry: Cell<Option<Instant>>,
}

impl Deref for Load {
    type Target = HttpFigures;

    fn deref(&self) -> &HttpFigures {
        &self.figures
    }
}

/// The class of a request for admission.
#[derive(Clone, Copy, Debug)]
pub enum Demand {
    /// A short request whose body has at most this many bytes.
    Request(usize),
    /// A read that waits for a change.
    BlockingQuery,
    /// A response that lasts until its client ends it.
    Watch,
    /// The save or restore of a snapshot archive.
    Archive,
}

impl Demand {
    fn limit(self) -> Limit {
        match self {
            Self::Request(_) => Limit::HttpRequests,
            Self::BlockingQuery => Limit::HttpQueries,
            Self::Watch => Limit::Watches,
            Self::Archive => Limit::Archives,
        }
    }

    fn body_bytes(self) -> usize {
        match self {
            Self::Request(body_bytes) => body_bytes,
            Self::BlockingQuery | Self::Watch | Self::Archive => 0,
        }
    }
}

impl Load {
    /// The load of the executor that `meter` belongs to.
    pub(crate) fn of(meter: &Meter) -> Self {
        Self {
            figures: meter.http(),
            ..Self::default()
        }
    }

    fn count_of(&self, demand: Demand) -> &Figure {
        match demand {
            Demand::Request(_) => &self.requests,
            Demand::BlockingQuery => &self.waiters,
            Demand::Watch => &self.watchers,
            Demand::Archive => &self.archives,
        }
    }

    /// How long a connection is not read after a 429. Otherwise clients that retry at once would keep the executor busy
    /// with refusals, and the admitted requests waiting. Only plain requests cause the pause, so HTTP/1.0 and a chunked
    /// body do not.
    pub(crate) fn pause_after_refusal(&self, now: Instant) -> Duration {
        let next = self.next_retry.get().unwrap_or(now);
        let pause = next.saturating_duration_since(now).min(REFUSAL_PAUSE_MAX);
        self.next_retry.set(Some(now + pause + REFUSAL_INTERVAL));
        pause
    }

    /// Counts a body of `bytes`, of which `charged` are counted already.
    fn charge_body(
        &self,
        limits: &HttpLimits,
        charged: usize,
        bytes: usize,
    ) -> Result<(), HttpError> {
        let (total, max) = (
            self.body_bytes.get() - charged + bytes,
            limits.body_bytes_in_flight_max,
        );
        // Short bodies together add at most the limit once more.
        let mut credit = self.charges.bodies.borrow_mut();
        if bytes > max / limits.requests_max.max(1)
            && (total > max || !credit.allows(BODY_COPIES * total))
            && !make_room(
                Limit::RequestMemory,
                Rank::Ordinary,
                BODY_COPIES * (bytes - charged),
            )
        {
            return Err(self.refuse("bytes in flight"));
        }
        credit.follow(BODY_COPIES * total);
        self.body_bytes.set(total);
        Ok(())
    }

    fn set_waiters_bytes(&self, bytes: usize) {
        self.waiters_bytes.set(bytes);
        self.charges.waiters.borrow_mut().follow(bytes);
    }

    /// Refuses one more waiting request while the memory budget has little room. The rest is for short requests.
    pub(crate) fn check_waiter(&self, rank: Rank, bytes: usize) -> Result<(), HttpError> {
        let (budget, kind) = (Budget::process(), Kind::Connections);
        let kept_bytes = budget.used_bytes(kind) / if rank == Rank::Lock { 16 } else { 8 };
        match budget.room_bytes(kind) > kept_bytes as isize
            || make_room(Limit::ConnectionMemory, rank, bytes)
        {
            true => Ok(()),
            false => Err(self.refuse("blocking queries and watches for the memory limit")),
        }
    }

    #[cold]
    fn refuse(&self, what: &str) -> HttpError {
        self.requests_refused.set(self.requests_refused.get() + 1);
        HttpError::busy(format!(
            "Too many {what} on this server, try again later or against a different server"
        ))
    }
}

/// An admitted request's share of the limits. Dropping it releases the share.
#[derive(Debug)]
pub(crate) struct Permit {
    load: Rc<Load>,
    demand: Demand,
    watcher: Option<Watcher>,
    holding: Option<Holding>,
    /// 0 unless it is a blocking query or a watch.
    waiter_bytes: u32,
}

impl Permit {
    /// Admits a request, or refuses it with status 429.
    pub(crate) fn acquire(
        load: &Rc<Load>,
        limits: &HttpLimits,
        demand: Demand,
        rank: Rank,
    ) -> Result<Self, HttpError> {
        let (max, what) = match demand {
            Demand::Request(_) => (limits.requests_max, "requests in flight"),
            Demand::BlockingQuery => (limits.waiters_max, "blocking queries"),
            Demand::Watch => (limits.watchers_max, "watches"),
            Demand::Archive => (limits.archives_max, "snapshot saves or restores"),
        };
        let (count, body_bytes) = (load.count_of(demand), demand.body_bytes());
        if count.get() >= max && !make_room(demand.limit(), rank, 1) {
            return Err(load.refuse(what));
        }
        load.charge_body(limits, 0, body_bytes)?;
        count.set(count.get() + 1);
        let waits = matches!(demand, Demand::BlockingQuery | Demand::Watch);
        Ok(Self {
            load: Rc::clone(load),
            demand,
            watcher: waits.then(Watcher::begin).flatten(),
            holding: None,
            waiter_bytes: 0,
        })
    }

    /// Draws a new blocking query or watch on the memory budget.
    pub(crate) fn charge_waiter(mut self, bytes: usize) -> Self {
        self.waiter_bytes = bytes as u32;
        self.load
            .set_waiters_bytes(self.load.waiters_bytes.get() + bytes);
        self
    }

    /// Whether it must be [counted for its client](Self::count_for_client).
    #[inline]
    pub(crate) fn needs_counting(&self, requests_max: usize) -> bool {
        match self.demand {
            Demand::Request(bytes) => {
                bytes >= LONG_BODY_BYTES_MIN
                    || self.load.requests.get() > requests_max / CROWD_DIVISOR
            }
            Demand::BlockingQuery | Demand::Watch | Demand::Archive => true,
        }
    }

    /// Counts it for the client of its task.
    pub(crate) fn count_for_client(&mut self, rank: Rank, owner: Owner) {
        let (used, bytes) = match self.demand {
            Demand::BlockingQuery => (Use::HttpQuery, self.waiter_bytes as usize),
            Demand::Watch => (Use::Watch, self.waiter_bytes as usize),
            Demand::Archive => (Use::Archive, 0),
            demand => (Use::HttpRequest, BODY_COPIES * demand.body_bytes()),
        };
        match &self.holding {
            Some(holding) => holding.set_size(bytes),
            None => self.holding = Some(Holding::new(pacing::account(), used, rank, bytes, owner)),
        }
    }

    /// The same for the only request of a connection.
    pub(crate) fn count_on_connection(&mut self, rank: Rank, connection: &Rc<Connection>) {
        match self.demand {
            Demand::Request(_) => {
                return self.count_for_client(rank, Owner::new(connection, SHORT));
            }
            // A backup or a restore is never cut short.
            Demand::Archive => return self.count_for_client(rank, Owner::default()),
            Demand::BlockingQuery | Demand::Watch => {}
        }
        // Its token may have been looked up since the request began.
        if connection.account.borrow().is_none() {
            connection.share.set_account(&pacing::account());
        }
        self.count_for_client(rank, Owner::new(connection, LASTING));
    }

    pub(crate) fn is_watch(&self) -> bool {
        matches!(self.demand, Demand::Watch)
    }

    /// Counts a blocking query or watch for the present client of its task, whose token may have been looked up since.
    pub(crate) fn recount_watcher(&mut self, connection: &Connection) {
        if self.watcher.as_ref().is_some_and(|it| !it.is_current()) {
            let account = pacing::account();
            connection.share.set_account(&account);
            if let Some(holding) = &self.holding {
                holding.set_account(account);
            }
            self.watcher = Watcher::begin();
        }
    }

    /// Admits a body that has become longer than was announced, or refuses it with status 429.
    pub(crate) fn grow_to(&mut self, limits: &HttpLimits, bytes: usize) -> Result<(), HttpError> {
        if let Demand::Request(charged) = &mut self.demand
            && bytes > *charged
        {
            self.load.charge_body(limits, *charged, bytes)?;
            *charged = bytes;
        }
        Ok(())
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let (count, body_bytes) = (self.load.count_of(self.demand), &self.load.body_bytes);
        count.set(count.get() - 1);
        body_bytes.set(body_bytes.get() - self.demand.body_bytes());
        let bodies = &self.load.charges.bodies;
        bodies.borrow_mut().follow(BODY_COPIES * body_bytes.get());
        if self.waiter_bytes > 0 {
            let left = self.load.waiters_bytes.get() - self.waiter_bytes as usize;
            self.load.set_waiters_bytes(left);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acquire(load: &Rc<Load>, limits: &HttpLimits, demand: Demand) -> Result<Permit, HttpError> {
        Permit::acquire(load, limits, demand, Rank::Ordinary)
    }

    #[test]
    fn requests_max_and_body_bytes_in_flight_max_are_reached_and_given_back() {
        let load = Rc::new(Load::default());
        let limits = HttpLimits {
            requests_max: 2,
            body_bytes_in_flight_max: 100,
            ..HttpLimits::default()
        };
        let first = acquire(&load, &limits, Demand::Request(60)).unwrap();
        let bytes = acquire(&load, &limits, Demand::Request(51)).unwrap_err();
        assert!(bytes.text.contains("bytes in flight"), "{}", bytes.text);
        let second = acquire(&load, &limits, Demand::Request(50)).unwrap();
        let requests = acquire(&load, &limits, Demand::Request(0)).unwrap_err();
        assert!(
            requests.text.contains("requests in flight"),
            "{}",
            requests.text
        );
        assert_eq!(requests.retry_after_s, Some(1));
        drop((first, second));
        assert_eq!((load.requests.get(), load.body_bytes.get()), (0, 0));
        assert_eq!(load.requests_refused.get(), 2);
    }

    #[test]
    fn refused_connections_resume_at_the_refusal_interval_up_to_refusal_pause_max() {
        let (load, now) = (Load::default(), Instant::now());
        let pauses = Vec::from_iter((0..20_000).map(|_| load.pause_after_refusal(now)));
        assert_eq!(pauses[..3], [0, 1, 2].map(|count| count * REFUSAL_INTERVAL));
        assert_eq!(pauses.last(), Some(&REFUSAL_PAUSE_MAX));
        let later = now + 2 * REFUSAL_PAUSE_MAX;
        assert_eq!(load.pause_after_refusal(later), Duration::ZERO);
    }

    #[test]
    fn archives_max_is_reached_and_given_back() {
        let load = Rc::new(Load::default());
        let limits = HttpLimits {
            archives_max: 1,
            ..HttpLimits::default()
        };
        let first = acquire(&load, &limits, Demand::Archive).unwrap();
        let refused = acquire(&load, &limits, Demand::Archive).unwrap_err();
        assert!(refused.text.contains("snapshot saves"), "{}", refused.text);
        drop(first);
        assert!(acquire(&load, &limits, Demand::Archive).is_ok());
    }

    #[test]
    fn waiters_max_is_reached_beside_requests_max() {
        let load = Rc::new(Load::default());
        let limits = HttpLimits {
            requests_max: 1,
            waiters_max: 2,
            ..HttpLimits::default()
        };
        let waiters = [(); 2].map(|()| acquire(&load, &limits, Demand::BlockingQuery).unwrap());
        let refused = acquire(&load, &limits, Demand::BlockingQuery).unwrap_err();
        assert!(
            refused.text.contains("blocking queries"),
            "{}",
            refused.text
        );
        let other = acquire(&load, &limits, Demand::Request(0)).unwrap();
        drop((waiters, other));
        assert_eq!((load.waiters.get(), load.requests.get()), (0, 0));
    }
}
