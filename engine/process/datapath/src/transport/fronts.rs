//! Decides which executor serves a connection.
//!
//! A request costs more when it crosses to its shard's executor, and each sleeping front costs that executor a
//! system call per turn. So with default flags and one log, HTTP connections stay with the shard until it is busy,
//! move to as few fronts as carry the load, and return when the load is gone. With several logs, or an explicit number
//! of executors, they go to the fronts in turn.
//!
//! Watches, upgraded connections and connections to the server port cannot move, and a blocking query causes its work in
//! bursts that no average shows. So where there are executors without a log, those serve them from the start.

use std::{
    iter,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicUsize, Ordering::Relaxed},
    },
};

use curia_runtime::cpu_usage::Usage;

use super::log_count::LogCount;

/// Executors for each log from which those with a log are left to their shards.
const EXECUTORS_PER_LOG_MIN: u16 = 4;
/// Fronts for each log that take connections which cannot move, with default flags: so many saturate a shard.
const PORT_FRONTS_PER_LOG_MAX: u16 = 12;
/// HTTP connections of an executor from which further ones go to the next. The limits on waiting requests are
/// per executor.
const CONNECTIONS_KEPT_MAX: usize = 512;
/// Share of a processor from which an executor gives up connections.
const SATURATED: f64 = 0.85;
/// The same for a shard's executor that can be left to its shard.
const SHARD_BUSY: f64 = 0.6;
/// Share of a processor below which an executor takes the connections of a saturated one.
const HAS_ROOM: f64 = 0.5;
/// Share of a processor below which the connections of two executors move to one.
const QUIET: f64 = 0.3;
/// Idle processors from which another executor would not just take time from this machine's other work.
const SPARE: f64 = 0.75;

/// One HTTP connection of an executor; it counts until it is dropped.
pub type Seat = Arc<()>;

#[derive(Debug, Default)]
struct Load {
    seats: Seat,
    /// Thousandths of a processor; [`u32::MAX`] while it gives up connections.
    usage: AtomicU32,
    /// The connections so far that have named this executor as their lane.
    lane_placed: AtomicUsize,
}

impl Load {
    fn connections(&self) -> usize {
        Arc::strong_count(&self.seats) - 1
    }

    fn usage(&self) -> f64 {
        f64::from(self.usage.load(Relaxed)) / 1000.0
    }

    fn is_shedding(&self) -> bool {
        self.usage.load(Relaxed) == u32::MAX
    }
}

/// The executors of a server, and their loads.
#[derive(Debug)]
pub struct Fronts {
    loads: Box<[Load]>,
    logs: LogCount,
    is_count_chosen: bool,
    http_placed: AtomicUsize,
    port_placed: AtomicUsize,
}

impl Fronts {
    /// For `executors`, of which the first `logs` have shards. `is_count_chosen`: `-executors` was given.
    pub fn new(executors: u16, logs: impl Into<LogCount>, is_count_chosen: bool) -> Self {
        Self {
            loads: (0..executors).map(|_| Load::default()).collect(),
            logs: logs.into(),
            is_count_chosen,
            http_placed: AtomicUsize::new(0),
            port_placed: AtomicUsize::new(0),
        }
    }

    fn executors(&self) -> u16 {
        self.loads.len() as u16
    }

    /// The first executor that is a front; all later ones are.
    fn first(&self) -> u16 {
        if self.executors() >= EXECUTORS_PER_LOG_MIN * self.logs.get() {
            self.logs.get()
        } else {
            0
        }
    }

    /// Whether `executor` is a front. Otherwise it is left to its shards when they are busy.
    pub fn is_front(&self, executor: u16) -> bool {
        executor >= self.first()
    }

    /// Whether HTTP connections move with the load.
    pub fn is_adaptive(&self) -> bool {
        !self.is_count_chosen && self.logs.get() == 1
    }

    fn round_robin(&self, placed: &AtomicUsize, fronts_max: u16) -> u16 {
        let fronts = (self.executors() - self.first()).min(fronts_max);
        self.first() + (placed.fetch_add(1, Relaxed) % usize::from(fronts)) as u16
    }

    /// The executor for a native client, a link, or the requests that a peer forwards.
    pub fn for_server_port(&self) -> u16 {
        match self.is_count_chosen {
            true => self.round_robin(&self.port_placed, u16::MAX),
            false if self.is_adaptive() && self.first() == 0 => 0,
            false => self.round_robin(&self.port_placed, PORT_FRONTS_PER_LOG_MAX * self.logs.get()),
        }
    }

    /// The executor with the shards that another server has on its executor `lane`, if both have as many logs.
    pub fn for_lane(&self, lane: u16) -> u16 {
        lane % self.logs.get()
    }

    /// The executor for a client's requests to the shards of executor `lane`. Each lane has fronts of its own, so that
    /// batches stay large and a shard wakes few executors.
    pub fn for_client_lane(&self, lane: u16) -> u16 {
        let lane = self.for_lane(lane);
        if self.is_front(lane) {
            return lane;
        }
        let logs = self.logs.get();
        let mut fronts = (self.executors() - 1 - lane) / logs;
        if !self.is_count_chosen {
            fronts = fronts.min(PORT_FRONTS_PER_LOG_MAX);
        }
        let placed = self.loads[usize::from(lane)]
            .lane_placed
            .fetch_add(1, Relaxed);
        lane + logs * (1 + (placed % usize::from(fronts)) as u16)
    }

    /// The executor that serves DNS: the front that gets other connections last.
    pub fn for_dns(&self) -> u16 {
        match self.first() {
            0 => 0,
            _ => self.executors() - 1,
        }
    }

    /// The executor for a new HTTP connection.
    pub fn for_http(&self) -> u16 {
        self.first_with_room(0..self.executors())
    }

    /// The front for a connection that leaves its shard's executor with a blocking query. The queries of a front share
    /// their results, so few fronts are used until they are saturated.
    pub fn for_blocking_query(&self) -> u16 {
        self.first_with_room(self.first()..self.executors())
    }

    /// The same with a watch or an upgrade. It cannot leave a saturated front, so the fronts take turns.
    pub fn for_stream(&self) -> u16 {
        self.first_with_room(iter::once(self.for_server_port()))
    }

    /// The first of `executors` that takes another HTTP connection, or else each front in turn.
    fn first_with_room(&self, mut executors: impl Iterator<Item = u16>) -> u16 {
        let takes = |load: &Load| !load.is_shedding() && load.connections() < CONNECTIONS_KEPT_MAX;
        match executors.find(|executor| takes(&self.loads[usize::from(*executor)])) {
            Some(executor) if self.is_adaptive() => executor,
            _ => self.round_robin(&self.http_placed, u16::MAX),
        }
    }

    /// Counts an HTTP connection of `executor`.
    pub fn seat(&self, executor: u16) -> Seat {
        Arc::clone(&self.loads[usize::from(executor)].seats)
    }

    /// Whether [`Self::balance`] needs the machine's idle time, which is slow to read.
    pub fn is_busy(&self, executor: u16, usage: Usage) -> bool {
        if self.is_front(executor) {
            usage.thread >= SATURATED
        } else {
            usage.thread >= SHARD_BUSY
        }
    }

    /// Publishes an executor's usage in the last interval. Returns where to move how many of its active connections.
    pub fn balance(&self, executor: u16, usage: Usage) -> Option<(u16, usize)> {
        let own = &self.loads[usize::from(executor)];
        let sheds = self.is_busy(executor, usage) && usage.idle.is_some_and(|idle| idle >= SPARE);
        let thousandths = (usage.thread * 1000.0) as u32;
        (own.usage).store(if sheds { u32::MAX } else { thousandths }, Relaxed);
        let loads = || (0..).zip(&self.loads);
        let mut earlier = loads().take(usize::from(executor));
        if sheds {
            // Fronts that shed in the same interval choose different ones.
            let rank = earlier.skip(1).filter(|(_, it)| it.is_shedding()).count();
            let with_room = || loads().skip(1).filter(|(_, it)| it.usage() < HAS_ROOM);
            let (to, _) = with_room().nth(rank).or_else(|| with_room().next())?;
            let part = if self.first() == 0 { 4 } else { 2 };
            return Some((to, own.connections() / part));
        }
        let room = |it: &Load| CONNECTIONS_KEPT_MAX.saturating_sub(it.connections());
        let (to, load) =
            earlier.find(|(_, it)| it.usage() + usage.thread < QUIET && room(it) > 0)?;
        Some((to, own.connections().min(room(load))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(thread: f64, idle: f64) -> Usage {
        let idle = Some(idle);
        Usage { thread, idle }
    }

    fn seats(fronts: &Fronts, executor: u16, count: usize) -> Vec<Seat> {
        (0..count).map(|_| fronts.seat(executor)).collect()
    }

    #[test]
    fn a_chosen_number_of_executors_takes_connections_in_turn() {
        let taken = |executors, logs| {
            let fronts = Fronts::new(executors, logs, true);
            let http = [(); 5].map(|()| fronts.for_http());
            assert_eq!(http, [(); 5].map(|()| fronts.for_server_port()));
            (http, fronts.for_dns())
        };
        assert_eq!(taken(1, 1), ([0; 5], 0));
        assert_eq!(taken(3, 1), ([0, 1, 2, 0, 1], 0));
        assert_eq!(taken(4, 1), ([1, 2, 3, 1, 2], 3));
        assert_eq!(taken(4, 4), ([0, 1, 2, 3, 0], 0));
    }

    #[test]
    fn with_default_flags_the_server_port_uses_few_fronts_and_none_on_a_small_machine() {
        let large = Fronts::new(128, 1, false);
        let used: Vec<_> = (0..100).map(|_| large.for_server_port()).collect();
        assert_eq!(used.iter().min(), Some(&1));
        assert_eq!(used.iter().max(), Some(&PORT_FRONTS_PER_LOG_MAX));
        let small = Fronts::new(EXECUTORS_PER_LOG_MIN - 1, 1, false);
        assert!((0..5).all(|_| small.for_server_port() == 0));
    }

    #[test]
    fn streams_take_few_fronts_in_turn_until_those_have_many() {
        let fronts = Fronts::new(32, 1, false);
        let mut held = Vec::new();
        let mut last_used_by = |streams: usize| {
            let placed = (0..streams).map(|_| fronts.for_stream());
            let placed = placed.inspect(|front| held.push(fronts.seat(*front)));
            placed.max().unwrap()
        };
        assert_eq!(last_used_by(3), 3);
        let kept = usize::from(PORT_FRONTS_PER_LOG_MAX) * CONNECTIONS_KEPT_MAX;
        assert_eq!(last_used_by(kept - 3), PORT_FRONTS_PER_LOG_MAX);
        assert_eq!(last_used_by(31), 31);
        assert_eq!(fronts.loads[0].connections(), 0);
    }

    #[test]
    fn blocking_queries_fill_one_front_after_another() {
        let fronts = Fronts::new(8, 1, false);
        assert_eq!([(); 2].map(|()| fronts.for_blocking_query()), [1, 1]);
        let _held = seats(&fronts, 1, CONNECTIONS_KEPT_MAX);
        assert_eq!(fronts.for_blocking_query(), 2);
    }

    #[test]
    fn a_lane_has_fronts_of_its_own_or_else_the_executor_of_its_shards() {
        let taken = |executors| {
            let fronts = Fronts::new(executors, 2, false);
            [(); 5].map(|()| [0, 1].map(|lane| fronts.for_client_lane(lane)))
        };
        assert_eq!(taken(7), [[0, 1]; 5]);
        assert_eq!(taken(9), [[2, 3], [4, 5], [6, 7], [8, 3], [2, 5]]);
    }

    #[test]
    fn new_connections_stay_with_the_shard_until_it_is_busy_or_has_many() {
        let fronts = Fronts::new(8, 1, false);
        let mut held = seats(&fronts, 0, CONNECTIONS_KEPT_MAX - 1);
        assert_eq!(fronts.for_http(), 0);
        held.push(fronts.seat(0));
        assert_eq!(fronts.for_http(), 1);
        held.truncate(100);
        assert_eq!(fronts.balance(0, usage(SHARD_BUSY, 5.0)), Some((1, 50)));
        assert_eq!(fronts.for_http(), 1);
        assert_eq!(fronts.balance(0, usage(SHARD_BUSY - 0.01, 5.0)), None);
        assert_eq!(fronts.for_http(), 0);
    }

    #[test]
    fn connections_move_only_from_a_saturated_executor_to_a_spare_processor() {
        let fronts = Fronts::new(2, 1, false);
        let _held = seats(&fronts, 0, 100);
        assert_eq!(fronts.balance(0, usage(SATURATED, SPARE)), Some((1, 25)));
        assert_eq!(fronts.balance(0, usage(SATURATED - 0.01, 1.0)), None);
        assert_eq!(fronts.balance(0, usage(1.0, SPARE - 0.01)), None);
    }

    #[test]
    fn saturated_fronts_spread_and_quiet_ones_return_their_connections() {
        let fronts = Fronts::new(8, 1, false);
        let _held = [seats(&fronts, 1, 40), seats(&fronts, 2, 40)];
        fronts.balance(0, usage(0.4, 4.0));
        fronts.balance(2, usage(HAS_ROOM, 4.0));
        assert_eq!(fronts.balance(1, usage(1.0, 4.0)), Some((3, 20)));
        assert_eq!(fronts.balance(2, usage(1.0, 4.0)), Some((4, 20)));
        assert_eq!(fronts.balance(1, usage(0.1, 7.0)), None);
        assert_eq!(fronts.balance(2, usage(0.1, 7.0)), Some((1, 40)));
        fronts.balance(0, usage(0.1, 7.0));
        assert_eq!(fronts.balance(1, usage(0.1, 7.0)), Some((0, 40)));
    }
}
