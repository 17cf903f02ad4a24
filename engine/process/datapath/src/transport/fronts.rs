//! Decides which executor serves a connection.
//!
//! A request costs more when it crosses to its shard's executor, and each sleeping front costs that executor a
//! system call per turn. So with default flags and one log, HTTP connections stay with the shard until it is busy,
//! move to as few fronts as carry the load, and return when the load is gone. With several logs, or an explicit number
//! of executors, they go to the fronts in turn. Connections to the server port cannot move, and are placed once.

use std::sync::{
    Arc,
    atomic::{AtomicU32, AtomicUsize, Ordering::Relaxed},
};

use curia_runtime::cpu_usage::Usage;

use super::log_count::LogCount;

/// Executors for each log from which those with a log are left to their shards.
const EXECUTORS_PER_LOG_MIN: u16 = 4;
/// Fronts for each log that take connections to the server port, with default flags: so many saturate a shard.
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

    /// The executor that serves DNS: the front that gets other connections last.
    pub fn for_dns(&self) -> u16 {
        match self.first() {
            0 => 0,
            _ => self.executors() - 1,
        }
    }

    /// The executor for a new HTTP connection.
    pub fn for_http(&self) -> u16 {
        let takes = |load: &Load| !load.is_shedding() && load.connections() < CONNECTIONS_KEPT_MAX;
        match self.loads.iter().position(takes) {
            Some(executor) if self.is_adaptive() => executor as u16,
            _ => self.round_robin(&self.http_placed, u16::MAX),
        }
    }

    /// Counts an HTTP connection of `executor`.
    pub fn seat(&self, executor: u16) -> Seat {
        Arc::clone(&self.loads[usize::from(executor)].seats)
    }

    /// Whether [`Self::balance`] needs the machine's idle time, which is slow to read.
    pub fn is_busy(&self, executor: u16, usage: Usage) -> bool {
        match executor < self.first() {
            true => usage.thread >= SHARD_BUSY,
            false => usage.thread >= SATURATED,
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
