//! The account of a client, to which a paced task charges its time and its traffic.

use std::{
    fmt,
    net::IpAddr,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use curia_budget::ClientId;

use super::{PACER, current};

/// What one client has caused on one executor. Only that executor writes to it.
#[derive(Debug, Default)]
pub struct Account {
    id: ClientId,
    /// Empty for the requests of an address whose token is missing or not known yet.
    accessor: Box<str>,
    /// For the log of a client agent: the accessor of a token that it forwards without resolving it.
    forwarded_accessor: OnceLock<String>,
    has_lookup: AtomicBool,
    /// `None` on a Unix socket, and for the client of another server.
    address: Option<IpAddr>,
    work_ns: AtomicU64,
    bytes: AtomicU64,
    received_bytes: AtomicU64,
    writes: AtomicU64,
    watchers: AtomicU64,
    /// The number of requests for each route that was used.
    requests: Mutex<Vec<(&'static str, u64)>>,
}

/// The sums of an [`Account`] since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The time of its tasks.
    pub work_ns: u64,
    /// The bytes of the bodies that it was sent.
    pub bytes: u64,
    /// The bytes of the bodies of its requests.
    pub received_bytes: u64,
    /// Those of its requests that write.
    pub writes: u64,
}

/// Adds without an atomic read-modify-write.
fn add(cell: &AtomicU64, more: u64) {
    cell.store(cell.load(Relaxed) + more, Relaxed);
}

impl Account {
    /// An empty account.
    pub fn new(id: ClientId, accessor: &str, address: Option<IpAddr>) -> Arc<Self> {
        Arc::new(Self {
            id,
            accessor: accessor.into(),
            address,
            ..Self::default()
        })
    }

    /// The accessor ID of its token; empty without a valid one.
    pub fn accessor(&self) -> &str {
        &self.accessor
    }

    /// Whether the caller is the first to look up its [forwarded accessor](Self::set_forwarded_accessor).
    pub fn begins_lookup(&self) -> bool {
        !self.has_lookup.load(Relaxed) && !self.has_lookup.swap(true, Relaxed)
    }

    /// Names its token in the log. It stays the same client.
    pub fn set_forwarded_accessor(&self, accessor: String) {
        self.forwarded_accessor.get_or_init(|| accessor);
    }

    /// Its client.
    pub fn id(&self) -> ClientId {
        self.id
    }

    pub(super) fn charge(&self, took_ns: u64) {
        add(&self.work_ns, took_ns);
    }

    /// Counts bytes that are sent to its client, from any task of its executor.
    pub fn count_sent(&self, bytes: usize) {
        add(&self.bytes, bytes as u64);
    }

    /// Its sums.
    pub fn totals(&self) -> Totals {
        Totals {
            work_ns: self.work_ns.load(Relaxed),
            bytes: self.bytes.load(Relaxed),
            received_bytes: self.received_bytes.load(Relaxed),
            writes: self.writes.load(Relaxed),
        }
    }

    /// The number of its blocking queries and watches.
    pub fn watchers(&self) -> u64 {
        self.watchers.load(Relaxed)
    }

    /// Reads or takes the counts of its requests, by route.
    pub fn with_requests<T>(&self, act: impl FnOnce(&mut Vec<(&'static str, u64)>) -> T) -> T {
        act(&mut self.requests.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl fmt::Display for Account {
    /// Its fields in a line of the log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = self
            .address
            .map_or_else(|| "unknown".to_owned(), |it| it.to_string());
        let accessor = self
            .forwarded_accessor
            .get()
            .map_or(&*self.accessor, String::as_str);
        write!(f, "address={address} accessor={accessor:?}")
    }
}

/// Counts one blocking query or watch of the running task's client, until it is dropped.
#[derive(Debug)]
pub struct Watcher(Arc<Account>);

impl Watcher {
    /// `None` if the task has no account.
    pub fn begin() -> Option<Self> {
        let account = with_account(Arc::clone)?;
        account.watchers.fetch_add(1, Relaxed);
        Some(Self(account))
    }

    /// Whether the running task still has its account.
    pub fn is_current(&self) -> bool {
        with_account(|account| Arc::ptr_eq(account, &self.0)) == Some(true)
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.0.watchers.fetch_sub(1, Relaxed);
    }
}

pub(super) fn with_account<T>(act: impl FnOnce(&Arc<Account>) -> T) -> Option<T> {
    PACER.with(|pacer| pacer.account.borrow().as_ref().map(act))
}

/// Changes the account of the running task, if it is paced, and returns the former one. Tasks that it spawns inherit it.
pub fn set_account(account: Option<Arc<Account>>) -> Option<Arc<Account>> {
    current().and_then(|_| PACER.with(|pacer| pacer.account.replace(account)))
}

/// Changes the running task's account if it has no token, to that which `find` gives for its address.
pub fn identify(find: impl FnOnce(Option<IpAddr>) -> Arc<Account>) {
    if let Some((true, address)) = with_account(|it| (it.accessor.is_empty(), it.address)) {
        set_account(Some(find(address)));
    }
}

/// The account of the running task, or an empty one for the agent's own work.
pub fn account() -> Arc<Account> {
    with_account(Arc::clone).unwrap_or_default()
}

/// The client for which the running task works.
pub fn client() -> ClientId {
    with_account(|account| account.id).unwrap_or_default()
}

/// Whether the account of the running task has a token.
pub fn is_identified() -> bool {
    with_account(|account| !account.accessor.is_empty()) == Some(true)
}

/// A request that is counted when this is dropped, for the client that the task has by then.
#[derive(Debug)]
pub struct Uncounted {
    /// The pattern of its route.
    pub route: &'static str,
    /// Whether it writes.
    pub is_write: bool,
    /// What was received with it.
    pub bytes: usize,
}

impl Uncounted {
    /// Counts the request now, unless its token or its kind is still unknown. Boxed, because that is rare.
    #[inline]
    pub fn defer_if(self, is_unknown: bool) -> Option<Box<Self>> {
        is_unknown.then(|| Box::new(self))
    }
}

impl Drop for Uncounted {
    fn drop(&mut self) {
        count_request(self.route, self.is_write, self.bytes);
    }
}

/// Counts a request of the running task's client, and the bytes that were received with it.
pub fn count_request(route: &'static str, is_write: bool, bytes: usize) {
    with_account(|account| {
        add(&account.writes, is_write.into());
        add(&account.received_bytes, bytes as u64);
        account.with_requests(|counts| {
            match counts.iter_mut().find(|it| std::ptr::eq(it.0, route)) {
                Some((_, count)) => *count += 1,
                None => counts.push((route, 1)),
            }
        });
    });
}

/// Counts bytes that were received from the running task's client.
#[inline]
pub fn count_received(bytes: usize) {
    if bytes > 0 {
        with_account(|account| add(&account.received_bytes, bytes as u64));
    }
}

/// Counts bytes that are sent to the running task's client.
pub fn count_sent(bytes: usize) {
    with_account(|account| account.count_sent(bytes));
}
