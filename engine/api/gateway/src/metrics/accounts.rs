//! The accounts of each executor's clients, and the list of the heaviest.
//!
//! A table holds the accounts that a connection or request uses, and at most [`IDLE_ACCOUNTS_MAX`] others.

mod rates;

use std::{
    collections::VecDeque,
    mem,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use ahash::{AHashMap, RandomState};
use curia_budget::ClientId;
use curia_membership::survey::{ClientLoad, TOP_CLIENTS_MAX};
use curia_runtime::pacing::{Account, Totals};

use super::{Meter, Meters};

/// Most accounts of one executor that nothing uses. Beyond that, the lighter half is forgotten.
const IDLE_ACCOUNTS_MAX: usize = 2048;
/// The [intervals](super::INTERVAL) that the list covers, the current one included.
const INTERVALS: usize = 6;

/// Equal on all executors, so that a shard sees one client.
const HASHER: RandomState = RandomState::with_seeds(1, 2, 3, 4);

type Requests = Vec<(&'static str, u64)>;

#[derive(Debug)]
struct Entry {
    account: Arc<Account>,
    /// For each closed interval, oldest first: the totals at its end, and its requests.
    intervals: VecDeque<(Totals, Requests)>,
    /// The totals before the first of them.
    before: Totals,
}

impl Entry {
    fn work_ns(&self) -> u64 {
        self.account.totals().work_ns - self.before.work_ns
    }

    fn is_idle(&self) -> bool {
        Arc::strong_count(&self.account) == 1
    }

    fn close_interval(&mut self) {
        if self.intervals.len() + 1 == INTERVALS {
            self.before = self.intervals.pop_front().unwrap_or_default().0;
        }
        let requests = self.account.with_requests(mem::take);
        self.intervals.push_back((self.account.totals(), requests));
    }

    fn load(&self, address: Option<IpAddr>) -> ClientLoad {
        let mut routes = AHashMap::<&str, u64>::new();
        let current = self.account.with_requests(|it| it.clone());
        for (route, count) in self.intervals.iter().flat_map(|it| &it.1).chain(&current) {
            *routes.entry(route).or_default() += count;
        }
        let most_used = routes
            .iter()
            .max_by_key(|(route, count)| (**count, **route));
        let totals = self.account.totals();
        let requests: u64 = routes.values().sum();
        let writes = requests.min(totals.writes - self.before.writes);
        ClientLoad {
            accessor_id: self.account.accessor().to_owned(),
            address: address.map_or_else(|| "unix".to_owned(), |ip| ip.to_string()),
            work_ms: self.work_ns() as f64 / 1e6,
            requests,
            reads: requests - writes,
            writes,
            received_bytes: totals.received_bytes - self.before.received_bytes,
            description: String::new(),
            sent_bytes: totals.bytes - self.before.bytes,
            watchers: self.account.watchers(),
            route: most_used.map_or("", |(route, _)| route).to_owned(),
        }
    }
}

/// The accounts of one executor.
#[derive(Debug, Default)]
pub(super) struct Accounts(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    /// By the digest of the accessor, the address and the application.
    entries: AHashMap<(u64, Option<IpAddr>, u8), Entry>,
    /// Accounts that were opened since the last sweep.
    opened: usize,
    /// The end of the last interval.
    closed: Option<Instant>,
}

impl Table {
    /// Forgets the idle accounts but for the heaviest.
    fn sweep(&mut self) {
        let idle = self.entries.iter().filter(|(_, entry)| entry.is_idle());
        let mut idle = Vec::from_iter(idle.map(|(key, entry)| (entry.work_ns(), *key)));
        idle.sort_unstable();
        for (_, key) in idle.iter().rev().skip(IDLE_ACCOUNTS_MAX / 2) {
            self.entries.remove(key);
        }
        self.opened = 0;
    }
}

impl Accounts {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn close_interval(&self) {
        let mut table = self.table();
        table.closed = Some(Instant::now());
        table.entries.retain(|_, entry| {
            entry.close_interval();
            entry.work_ns() > 0 || !entry.is_idle()
        });
    }

    fn heaviest(&self) -> Vec<ClientLoad> {
        let table = self.table();
        let all = table.entries.iter();
        let mut all = Vec::from_iter(all.map(|(key, entry)| (entry.work_ns(), key.1, entry)));
        if all.len() > TOP_CLIENTS_MAX {
            all.select_nth_unstable_by_key(TOP_CLIENTS_MAX, |(work_ns, ..)| {
                std::cmp::Reverse(*work_ns)
            });
        }
        let heaviest = all.into_iter().take(TOP_CLIENTS_MAX);
        heaviest
            .map(|(_, address, entry)| entry.load(address))
            .collect()
    }
}

impl Meter {
    /// The account of a client on this executor. `accessor` is empty without a valid token.
    pub fn account(&self, accessor: &str, address: Option<IpAddr>) -> Arc<Account> {
        self.account_of_application(accessor, address, 0)
    }

    /// The same for one of the [applications](ClientId::new) behind a client agent.
    pub fn account_of_application(
        &self,
        accessor: &str,
        address: Option<IpAddr>,
        application: u8,
    ) -> Arc<Account> {
        let (mut table, token) = (self.block().accounts.table(), HASHER.hash_one(accessor));
        if let Some(entry) = table.entries.get(&(token, address, application)) {
            return Arc::clone(&entry.account);
        }
        table.opened += 1;
        if table.opened == IDLE_ACCOUNTS_MAX / 2 {
            table.sweep();
        }
        let id = ClientId::new(token as u32, HASHER.hash_one(address) as u32, application);
        let account = Account::new(id, accessor, address);
        let entry = Entry {
            account: Arc::clone(&account),
            intervals: VecDeque::new(),
            before: Totals::default(),
        };
        table.entries.insert((token, address, application), entry);
        account
    }
}

impl Meters {
    /// The clients that have caused the most work in the last minute, on all executors.
    pub fn heaviest_clients(&self) -> Vec<ClientLoad> {
        ClientLoad::heaviest(
            self.blocks
                .iter()
                .flat_map(|block| block.accounts.heaviest()),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn ip(number: usize) -> Option<IpAddr> {
        Some(Ipv4Addr::from(number as u32).into())
    }

    #[test]
    fn beyond_idle_accounts_max_only_accounts_in_use_stay() {
        let meter = Meter::default();
        let held = meter.account("a", ip(0));
        (1..10 * IDLE_ACCOUNTS_MAX).for_each(|number| drop(meter.account("", ip(number))));
        assert!(meter.block().accounts.table().entries.len() <= IDLE_ACCOUNTS_MAX + 1);
        assert!(Arc::ptr_eq(&held, &meter.account("a", ip(0))));
    }

    #[test]
    fn the_list_sums_the_executors_and_covers_a_minute() {
        let meters = Meters::new(2);
        let accounts = [0, 1].map(|executor| meters.of(executor).account("a", ip(1)));
        accounts[0].with_requests(|it| it.extend([("/v1/kv/", 5), ("/v1/txn", 2)]));
        accounts[1].with_requests(|it| it.push(("/v1/kv/", 1)));
        for _ in 0..INTERVALS {
            let [load] = &meters.heaviest_clients()[..] else {
                panic!("not one client");
            };
            assert_eq!(
                (load.requests, &*load.route, &*load.address),
                (8, "/v1/kv/", "0.0.0.1")
            );
            meters
                .blocks
                .iter()
                .for_each(|block| block.accounts.close_interval());
        }
        assert_eq!(meters.heaviest_clients(), []);
    }
}
