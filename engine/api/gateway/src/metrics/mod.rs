//! Timers and counters of one server, under Consul's metric names.
//!
//! A request is measured on the server that received it; Consul measures it on the leader to which it was
//! forwarded. Each executor writes to its own block, without a lock and without sharing a cache line, and
//! readers sum the blocks. Every [`INTERVAL`], a task on the first executor closes an interval.
//! `/v1/agent/metrics` reports that interval, as Consul's in-memory sink does. Prometheus gets the totals,
//! and the quantiles of that interval.

mod accounts;
mod activity;
mod histogram;
mod http;
mod status;

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant, SystemTime},
};

use curia_runtime::{reactor::let_others_run, timer::sleep};
use histogram::BUCKETS;

pub use self::http::{Figure, HttpFigures};

/// Length of an interval, as in Consul.
pub const INTERVAL: Duration = Duration::from_secs(10);

/// The timers, apart from those of HTTP routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timed {
    /// A key was written or deleted.
    KvsApply,
    /// A transaction that writes.
    TxnApply,
    /// A transaction that reads.
    TxnRead,
    /// A session was created or destroyed.
    SessionApply,
    /// A session was renewed.
    SessionRenew,
    /// A node, service or check was registered.
    CatalogRegister,
    /// A node, service or check was deregistered.
    CatalogDeregister,
    /// As the leader: an entry, from its proposal until a quorum has it.
    Commit,
    /// As the leader: the time since the last contact with a peer.
    LastContact,
    /// As the leader: a durable write of the log.
    LeaderWrite,
    /// As a follower: a durable write of the log.
    FollowerWrite,
    /// A snapshot was written.
    SnapshotWritten,
    /// The same under Consul's other name: taking a view of the state takes no time.
    SnapshotTaken,
    /// A DNS question about a name in the domain was resolved.
    DnsDomainQuery,
    /// A reverse DNS question was resolved.
    DnsPtrQuery,
    /// A token that was not cached was looked up.
    AclResolveToken,
    /// An ACL object was written or deleted, also by a login or logout.
    AclApply,
}

/// [`Timed`] by its number, with Consul's names.
pub static TIMED: [&str; 17] = [
    "consul.kvs.apply",
    "consul.txn.apply",
    "consul.txn.read",
    "consul.session.apply",
    "consul.session.renew",
    "consul.catalog.register",
    "consul.catalog.deregister",
    "consul.raft.commitTime",
    "consul.raft.leader.lastContact",
    "consul.raft.leader.dispatchLog",
    "consul.raft.rpc.appendEntries.storeLogs",
    "consul.raft.snapshot.persist",
    "consul.raft.snapshot.takeSnapshot",
    "consul.dns.domain_query",
    "consul.dns.ptr_query",
    "consul.acl.ResolveToken",
    "consul.acl.apply",
];

/// The name of the timers of HTTP routes, which differ in their labels.
const REQUESTS: &str = "consul.api.http";

/// Most timers of HTTP routes. Each takes about 1 KiB on every executor.
pub const ROUTE_TIMERS_MAX: usize = 152;

const TIMERS: usize = TIMED.len() + ROUTE_TIMERS_MAX;

/// The counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counted {
    /// A request to the API.
    Request,
    /// A response with a status of 500 or more.
    RequestError,
    /// A query.
    Query,
    /// A connection to the server port.
    Connection,
    /// As the leader: an entry was proposed.
    Proposal,
    /// This server became the leader.
    Leader,
    /// This server became a follower.
    Follower,
    /// This server became a candidate.
    Candidate,
    /// A request exceeded `limits.request_limits`.
    RateExceeded,
    /// As a follower: the leader's heartbeat timed out.
    LeaderSilent,
    /// As the leader: it stepped down, because it lost its quorum or its disk stalled.
    GaveUp,
    /// A DNS lookup was answered by a server that has not heard from its leader for more than 5 s.
    DnsStale,
    /// A snapshot archive was made for a client.
    Archive,
}

/// [`Counted`] by its number, with Consul's names where it has them.
pub const COUNTED: [&str; 13] = [
    "consul.rpc.request",
    "consul.rpc.request_error",
    "consul.rpc.query",
    "consul.rpc.accept_conn",
    "consul.raft.apply",
    "consul.raft.state.leader",
    "consul.raft.state.follower",
    "consul.raft.state.candidate",
    "consul.rpc.rate_limit.exceeded",
    "consul.raft.transition.heartbeat_timeout",
    "consul.raft.transition.leader_lease_timeout",
    "consul.dns.stale_queries",
    "curia.backup.archives",
];

/// The statistics of one timer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Times {
    /// Number of samples.
    pub count: u64,
    /// Their sum, µs.
    pub sum_us: u64,
    /// The sum of their squares, µs²; may wrap.
    pub squares_us2: u64,
    /// The shortest, µs; 0 without any.
    pub min_us: u64,
    /// The longest, µs.
    pub max_us: u64,
    /// How many are in each bucket; may wrap.
    spread: [u32; BUCKETS],
}

impl Default for Times {
    fn default() -> Self {
        Self {
            count: 0,
            sum_us: 0,
            squares_us2: 0,
            min_us: 0,
            max_us: 0,
            spread: [0; BUCKETS],
        }
    }
}

impl Times {
    /// Subtracts an earlier reading. Minimum and maximum are those of the current interval.
    fn less(&mut self, before: &Self) {
        self.count -= before.count;
        self.sum_us -= before.sum_us;
        self.squares_us2 = self.squares_us2.wrapping_sub(before.squares_us2);
        for (now, before) in self.spread.iter_mut().zip(&before.spread) {
            *now = now.wrapping_sub(*before);
        }
    }

    /// Mean, ms.
    pub fn mean_ms(&self) -> f64 {
        match self.count {
            0 => 0.0,
            count => self.sum_us as f64 / count as f64 / 1e3,
        }
    }

    /// Standard deviation of a sample, ms.
    pub fn deviation_ms(&self) -> f64 {
        if self.count < 2 {
            return 0.0;
        }
        let (count, sum) = (self.count as f64, self.sum_us as f64);
        let squares = self.squares_us2 as f64 - sum * sum / count;
        (squares.max(0.0) / (count - 1.0)).sqrt() / 1e3
    }

    /// The quantile `part`, ms; `None` without samples.
    pub fn quantile_ms(&self, part: f64) -> Option<f64> {
        let us = histogram::quantile(&self.spread, part)?;
        Some(us.clamp(self.min_us, self.max_us.max(self.min_us)) as f64 / 1e3)
    }
}

/// A timer's name and labels.
#[derive(Clone, Copy, Debug)]
pub struct Timer {
    /// Consul's name.
    pub name: &'static str,
    /// Consul's labels `method` and `path`, of a request.
    pub route: Option<(&'static str, &'static str)>,
}

/// The timers in the order of [`Figures::times`], given the labels `method` and `path` of those of HTTP routes.
pub fn timers(routes: &'static [(&'static str, String)]) -> impl Iterator<Item = Timer> {
    let fixed = TIMED.iter().map(|name| Timer { name, route: None });
    let routes = routes.iter().map(|(method, path)| Timer {
        name: REQUESTS,
        route: Some((*method, &**path)),
    });
    fixed.chain(routes)
}

/// All timers and counters over some period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Figures {
    /// By [`timers`].
    pub times: Vec<Times>,
    /// By [`Counted`].
    pub counts: [u64; COUNTED.len()],
}

impl Default for Figures {
    fn default() -> Self {
        Self {
            times: (0..TIMERS).map(|_| Times::default()).collect(),
            counts: [0; COUNTED.len()],
        }
    }
}

impl Figures {
    fn less(&mut self, before: &Self) {
        for (now, before) in self.times.iter_mut().zip(&before.times) {
            now.less(before);
        }
        for (now, before) in self.counts.iter_mut().zip(&before.counts) {
            *now -= before;
        }
    }
}

/// The last whole interval.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interval {
    /// When it began.
    pub begun: SystemTime,
    /// The interval's timers and counters.
    pub figures: Figures,
}

/// One executor's timers and counters.
#[derive(Debug)]
struct Block {
    /// By [`timers`].
    times: Box<[Cells]>,
    counts: Counts,
    status: status::Counters,
    http: Arc<HttpFigures>,
    accounts: accounts::Accounts,
}

impl Default for Block {
    fn default() -> Self {
        Self {
            times: (0..TIMERS).map(|_| Cells::default()).collect(),
            counts: Counts::default(),
            status: Default::default(),
            http: Arc::default(),
            accounts: Default::default(),
        }
    }
}

/// On cache lines of their own.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Counts([AtomicU64; COUNTED.len()]);

/// On cache lines of their own.
#[derive(Debug)]
#[repr(align(128))]
struct Cells {
    count: AtomicU64,
    sum_us: AtomicU64,
    squares_us2: AtomicU64,
    /// Of this interval; `u64::MAX - min`, so that 0 stands for none.
    min_left_us: AtomicU64,
    max_us: AtomicU64,
    spread: [AtomicU32; BUCKETS],
}

impl Default for Cells {
    fn default() -> Self {
        Self {
            count: AtomicU64::default(),
            sum_us: AtomicU64::default(),
            squares_us2: AtomicU64::default(),
            min_left_us: AtomicU64::default(),
            max_us: AtomicU64::default(),
            spread: [const { AtomicU32::new(0) }; BUCKETS],
        }
    }
}

/// Adds without an atomic read-modify-write, because each cell has one writer.
fn add(cell: &AtomicU64, more: u64) {
    cell.store(cell.load(Relaxed).wrapping_add(more), Relaxed);
}

/// One executor's handle for recording. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Meter {
    meters: Arc<Meters>,
    executor: usize,
}

impl Default for Meter {
    fn default() -> Self {
        Meters::new(1).of(0)
    }
}

impl Meter {
    /// Records the time since `begun`.
    pub fn time(&self, what: Timed, begun: Instant) {
        self.add(what as usize, begun.elapsed(), 1);
    }

    /// Records `count` samples of the same duration.
    pub fn took(&self, what: Timed, each: Duration, count: u32) {
        self.add(what as usize, each, count);
    }

    /// Records a request for the timer with this index in the labels of [`timers`].
    pub fn answered(&self, route: usize, took: Duration) {
        self.add(TIMED.len() + route, took, 1);
    }

    fn add(&self, timer: usize, took: Duration, count: u32) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let cells = &self.block().times[timer];
        let many = u64::from(count);
        add(&cells.count, many);
        add(&cells.sum_us, us.wrapping_mul(many));
        add(&cells.squares_us2, us.wrapping_mul(us).wrapping_mul(many));
        cells.min_left_us.fetch_max(u64::MAX - us, Relaxed);
        cells.max_us.fetch_max(us, Relaxed);
        let bucket = &cells.spread[histogram::bucket(us)];
        bucket.store(bucket.load(Relaxed).wrapping_add(count), Relaxed);
    }

    /// Starts a timer, which records when it is dropped.
    pub fn begin(&self, what: Timed) -> Doing<'_> {
        Doing {
            meter: self,
            what,
            begun: Instant::now(),
        }
    }

    /// Increments a counter.
    pub fn count(&self, what: Counted) {
        self.count_many(what, 1);
    }

    /// Adds `count` to a counter.
    pub fn count_many(&self, what: Counted, count: u64) {
        add(&self.block().counts.0[what as usize], count);
    }

    /// This executor's figures of the HTTP API.
    pub fn http(&self) -> Arc<HttpFigures> {
        Arc::clone(&self.block().http)
    }

    /// The meters of all executors.
    pub fn meters(&self) -> &Arc<Meters> {
        &self.meters
    }

    fn block(&self) -> &Block {
        &self.meters.blocks[self.executor]
    }
}

/// A running timer, which records when it is dropped.
#[must_use]
pub struct Doing<'m> {
    meter: &'m Meter,
    what: Timed,
    begun: Instant,
}

impl Drop for Doing<'_> {
    fn drop(&mut self) {
        self.meter.time(self.what, self.begun);
    }
}

/// The timers and counters of all executors.
#[derive(Debug)]
pub struct Meters {
    blocks: Box<[Block]>,
    last: Mutex<Interval>,
    activity: Mutex<activity::Points>,
    created_ns: u64,
}

impl Meters {
    /// Meters for `executors` executors.
    pub fn new(executors: u16) -> Arc<Self> {
        Arc::new(Self {
            blocks: (0..executors.max(1)).map(|_| Block::default()).collect(),
            last: Mutex::new(Interval {
                begun: SystemTime::now(),
                figures: Figures::default(),
            }),
            activity: Mutex::default(),
            created_ns: curia_runtime::clock::boottime_ns(),
        })
    }

    /// The time since they were created, which is the uptime of their agent.
    pub fn uptime(&self) -> Duration {
        Duration::from_nanos(curia_runtime::clock::boottime_ns().saturating_sub(self.created_ns))
    }

    /// The meter of one executor.
    pub fn of(self: &Arc<Self>, executor: u16) -> Meter {
        Meter {
            meters: Arc::clone(self),
            executor: usize::from(executor).min(self.blocks.len() - 1),
        }
    }

    /// The totals since the start. Minimum and maximum are those of the current interval.
    pub fn totals(&self) -> Figures {
        self.sum(|cell| cell.load(Relaxed))
    }

    /// The last whole interval.
    pub fn last(&self) -> Interval {
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        last.clone()
    }

    fn sum(&self, bound: impl Fn(&AtomicU64) -> u64) -> Figures {
        let mut figures = Figures::default();
        for block in &self.blocks {
            for (times, cells) in figures.times.iter_mut().zip(&block.times) {
                times.count += cells.count.load(Relaxed);
                times.sum_us += cells.sum_us.load(Relaxed);
                times.squares_us2 =
                    (times.squares_us2).wrapping_add(cells.squares_us2.load(Relaxed));
                // The minimum stays in the cells' inverted form until all are summed.
                times.min_us = times.min_us.max(bound(&cells.min_left_us));
                times.max_us = times.max_us.max(bound(&cells.max_us));
                for (count, cell) in times.spread.iter_mut().zip(&cells.spread) {
                    *count = count.wrapping_add(cell.load(Relaxed));
                }
            }
            for (count, cell) in figures.counts.iter_mut().zip(&block.counts.0) {
                *count += cell.load(Relaxed);
            }
        }
        for times in &mut figures.times {
            times.min_us = match times.min_us {
                0 => 0,
                left => u64::MAX - left,
            };
        }
        figures
    }

    /// Closes the interval that began at `begun` with the totals `before`. Returns the current totals.
    fn close(&self, begun: SystemTime, before: &Figures) -> Figures {
        let now = self.sum(|cell| cell.swap(0, Relaxed));
        let mut figures = now.clone();
        figures.less(before);
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = Interval { begun, figures };
        now
    }

    /// Closes intervals for ever.
    pub async fn run(self: Arc<Self>) {
        let mut before = Figures::default();
        loop {
            let begun = SystemTime::now();
            sleep(INTERVAL).await;
            before = self.close(begun, &before);
            for block in &self.blocks {
                block.accounts.close_interval();
                let_others_run().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ago(us: u64) -> Instant {
        Instant::now() - Duration::from_micros(us)
    }

    #[test]
    fn an_interval_holds_what_came_in_it_from_all_executors() {
        let meters = Meters::new(2);
        let (first, second) = (meters.of(0), meters.of(1));
        first.time(Timed::KvsApply, ago(1_000));
        second.time(Timed::KvsApply, ago(3_000));
        second.count(Counted::Request);
        let epoch = SystemTime::UNIX_EPOCH;
        let before = meters.close(epoch, &Figures::default());
        let times = meters.last().figures.times[Timed::KvsApply as usize].clone();
        assert_eq!(times.count, 2);
        assert!((1_000..3_000).contains(&times.min_us), "{times:?}");
        assert!(times.max_us >= 3_000 && times.mean_ms() >= 2.0, "{times:?}");
        assert!(times.deviation_ms() > 0.0);
        assert_eq!(meters.last().figures.counts[..2], [1, 0]);
        let median = times.quantile_ms(0.5).unwrap();
        assert!((0.9..1.5).contains(&median), "{median}");
        assert!(times.quantile_ms(0.99).unwrap() >= 2.8);
        first.time(Timed::KvsApply, ago(9_000));
        let now = meters.close(epoch, &before);
        let times = meters.last().figures.times[Timed::KvsApply as usize].clone();
        assert_eq!(times.count, 1);
        assert!(times.min_us >= 9_000, "the shortest of before is gone");
        assert_eq!(now.times[Timed::KvsApply as usize].count, 3);
        meters.close(epoch, &now);
        assert_eq!(meters.last().figures, Figures::default());
    }
}
