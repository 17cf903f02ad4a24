//! The rule at every limit that clients share: the client that holds the most gives way.
//!
//! Whatever lasts has a [`Holding`], which costs a row in its executor's table. Nothing is summed until a limit is
//! reached. Its owner then calls [`make_room`], which tallies the rows by client. A newcomer that holds less than the
//! heaviest client is admitted at once, and as much of that client's is *displaced*: its executor ends it soon after.
//!
//! Invariant: a limit is exceeded only by what is displaced and has not ended, which is less than one client held.
//! A tally is reused for a moment, and takes a holding that has ended meanwhile for displaced. The excess is then at most
//! twice what one client held.

mod holding;
mod limit;
mod table;
mod tally;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, Instant},
};

use curia_budget::{Budget, ClientId, Kind};
pub use holding::{GiveWay, Holding, Owner, start};
use limit::Scope;
pub use limit::{Limit, Rank, Use};
use table::Table;
use tally::Tally;

use crate::{
    log_throttle::{LogThrottle, left_out},
    pacing::{self, Account},
};

/// A tally is used for this many times as long as it took, which bounds the time that is spent on tallies.
const TALLY_REUSE_FACTOR: u32 = 20;
/// The longest use of a tally.
const TALLY_AGE_MAX: Duration = Duration::from_millis(200);
/// A client is [light](is_light) with less than this fraction of what the heaviest holds.
const LIGHT_DIVISOR: usize = 4;
/// The time between two lines of the log about one limit.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Connections that are closed for one that lacks descriptors. The kernel gives theirs to whoever comes next.
const DESCRIPTORS_AT_ONCE: usize = 8;

/// The tables that a tally covers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tallied {
    Process,
    /// With the id of its table.
    Executor(u64),
}

struct Registry {
    tables: Vec<Weak<Table>>,
    last_table_id: u64,
    /// With the end of their use.
    tallies: BTreeMap<(Limit, Tallied), (Instant, Tally)>,
    throttles: BTreeMap<Limit, LogThrottle>,
}

fn registry() -> MutexGuard<'static, Registry> {
    static REGISTRY: Mutex<Registry> = Mutex::new(Registry {
        tables: Vec::new(),
        last_table_id: 0,
        tallies: BTreeMap::new(),
        throttles: BTreeMap::new(),
    });
    REGISTRY.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Registry {
    fn add_table(&mut self) -> Arc<Table> {
        self.last_table_id += 1;
        let table = Arc::new(Table::new(self.last_table_id));
        self.tables.retain(|it| it.strong_count() > 0);
        self.tables.push(Arc::downgrade(&table));
        table
    }

    /// Returns whether any is left.
    fn drop_old_tallies(&mut self) -> bool {
        self.tallies.retain(|_, (until, _)| Instant::now() < *until);
        !self.tallies.is_empty()
    }
}

/// Decides at a limit that is reached, and logs its heaviest client.
fn decide<T>(limit: Limit, decision: impl FnOnce(&mut Tally) -> T) -> T {
    let own = (limit.rule().scope == Scope::Executor).then(holding::own_table);
    let tallied = own
        .as_ref()
        .map_or(Tallied::Process, |table| Tallied::Executor(table.id));
    let mut guard = registry();
    let registry = &mut *guard;
    registry.drop_old_tallies();
    let (_, tally) = registry.tallies.entry((limit, tallied)).or_insert_with(|| {
        let begun = Instant::now();
        let all = || registry.tables.iter().filter_map(Weak::upgrade).collect();
        let tally = Tally::of(limit, own.map_or_else(all, |own| vec![own]));
        let age_max = TALLY_AGE_MAX.min(begun.elapsed() * TALLY_REUSE_FACTOR);
        (Instant::now() + age_max, tally)
    });
    let heaviest = tally.heaviest().map(|(account, _)| Arc::clone(account));
    let decided = decision(tally);
    drop(guard);
    if let Some(heaviest) = heaviest {
        log_giving_way(limit, &heaviest);
    }
    decided
}

/// Logs that a client gives way at a limit, unless another line has just named that limit.
pub fn log_giving_way(limit: Limit, client: &Arc<Account>) {
    log_client(limit, || Arc::clone(client));
}

/// As [`log_giving_way`], for a client's id. Its address and token are known if it holds anything in this process.
pub fn log_id_giving_way(limit: Limit, client: ClientId) {
    let find = |table: Arc<Table>| {
        let rows = table.lock();
        let mut accounts = rows.iter().map(|(_, row)| &row.account);
        accounts.find(|it| it.id() == client).cloned()
    };
    log_client(limit, || {
        let tables = registry().tables.clone();
        let found = tables.iter().filter_map(Weak::upgrade).find_map(find);
        found.unwrap_or_default()
    });
}

fn log_client(limit: Limit, client: impl FnOnce() -> Arc<Account>) {
    let new = || LogThrottle::new(LOG_INTERVAL);
    let admitted = (registry().throttles.entry(limit).or_insert_with(new)).admit(Instant::now());
    if let Some(others) = admitted {
        let name = limit.rule().name;
        let client = client();
        log::warn!(
            target: "agent",
            "a shared limit is reached, and a client gives way: limit={name:?} {client}{}",
            left_out(others)
        );
    }
}

/// At a limit that is reached: whether `newcomer` may take `wanted` more, because as much was displaced for it.
#[cold]
pub fn make_room(limit: Limit, newcomer: &Arc<Account>, rank: Rank, wanted: usize) -> bool {
    let has_room = decide(limit, |tally| {
        tally.make_room(newcomer, rank, wanted.max(1))
    });
    if has_room {
        holding::wake_task();
    }
    has_room
}

/// [`make_room`] for one more ordinary request of the running task's client.
pub fn make_room_for_task(limit: Limit) -> bool {
    make_room(limit, &pacing::account(), Rank::Ordinary, 1)
}

/// Displaces what connections have [borrowed](Budget::lend) and the state needs now.
fn return_borrowed_memory() {
    let bytes = Budget::process().take_recalled_bytes();
    if bytes > 0 {
        decide(Limit::ConnectionMemory, |tally| tally.free(bytes));
    }
}

/// At a limit that slows clients and ends nothing: whether this one holds so little that it need not wait.
#[cold]
pub fn is_light(limit: Limit, client: ClientId) -> bool {
    decide(limit, |tally| {
        let most = tally.heaviest().map_or(0, |(_, amount)| amount);
        tally.amount_of(client).max(1) * LIGHT_DIVISOR < most
    })
}

/// Whether the budget has room for a connection of `bytes`, or room was made. It may be opened for a renewal.
pub fn has_memory_for_connection(newcomer: &Arc<Account>, bytes: usize) -> bool {
    Budget::process().has_room(Kind::Connections)
        || make_room(Limit::ConnectionMemory, newcomer, Rank::Session, bytes)
}

/// [`make_room`] for a connection that has one of the last descriptors.
pub fn free_descriptors_for(newcomer: &Arc<Account>) -> bool {
    make_room(
        Limit::Descriptors,
        newcomer,
        Rank::Idle,
        DESCRIPTORS_AT_ONCE,
    )
}
