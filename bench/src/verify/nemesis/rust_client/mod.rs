//! Lock holders and watchers of `curia-client`, which run through the faults of a round.
//!
//! | module | checks that |
//! |---|---|
//! | `holders` | tokens only rise, a resource accepts no former holder, and a cut-off holder is told in time |
//! | `watchers` | no change is missed or repeated |
//!
//! In the production set-up they go through the client agents, and `policy` changes what their token may do.

mod holders;
mod policy;
mod watchers;

use std::{net::Ipv4Addr, time::Duration};

use curia_client::{Client, Config};
use curia_harness::HTTP_PORT;
use tokio::{runtime::Runtime, sync::watch, task::JoinHandle, time::timeout};

use super::{
    client::prefix_per_shard,
    final_checks::EQUAL_MAX,
    http::NODE,
    production::fleet::{Fleet, RUST_CLIENT_TOKEN},
    random::Dice,
    servers::Servers,
};
use crate::{Context, Error, Result, harness::report::table::Table};

/// What the servers need for the holders' short TTL.
pub const SERVER_FLAG: &str = "-set=session_ttl_min=1s";
const HOLDERS_PER_LOCK: u8 = 3;
/// Shards that get a lock and watchers.
const SHARDS_MAX: usize = 8;
/// The last octet of the first holder's address, above those of the servers.
const FIRST_HOST: u8 = 200;
/// More than servers hold a request in these runs.
const TIMEOUT: Duration = Duration::from_secs(3);

/// What the checkers have had to read.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct Checked {
    /// Acquisitions of locks.
    pub holds: u64,
    /// Attempts that were cancelled.
    pub cancelled: u64,
    /// Holders that were cut off from all servers, and whose late write met a successor's token.
    pub fenced: u64,
    /// Single changes that watchers got.
    pub changes: u64,
    /// Times that a watcher started again from a full state.
    pub restarts: u64,
    /// Times that their policy was narrowed.
    pub policy_changes: u64,
}

impl Checked {
    /// `Err` if a checker had nothing to read.
    pub fn check_coverage(&self) -> Result<()> {
        match [self.holds, self.fenced, self.changes].contains(&0) {
            false => Ok(()),
            true => Err(Error::Environment(format!(
                "a checker of curia-client had nothing to read, so run longer: {self:?}"
            ))),
        }
    }
}

/// The table of a report, from each cluster's size and counts.
pub fn table(rows: impl Iterator<Item = (usize, Checked)>) -> Table {
    let heads = [
        "servers",
        "holds",
        "cancelled attempts",
        "fenced holders",
        "changes",
        "restarts of watches",
        "policy changes",
    ];
    let mut table = Table::new("curia-client: what the checkers read", &heads);
    for (servers, it) in rows {
        let cells = [
            servers as u64,
            it.holds,
            it.cancelled,
            it.fenced,
            it.changes,
            it.restarts,
            it.policy_changes,
        ];
        table.row(cells.map(|cell| cell.to_string()).to_vec());
    }
    table
}

/// Becomes true at the end of the round.
type Stop = watch::Receiver<bool>;

/// Ends the round when it is dropped.
struct Stopper(watch::Sender<bool>);

impl Drop for Stopper {
    fn drop(&mut self) {
        self.0.send_replace(true);
    }
}

/// The tasks of one round.
pub struct Workload {
    /// Before the runtime, which waits for its blocking tasks when it is dropped.
    stop: Stopper,
    runtime: Runtime,
    locks: Vec<Vec<JoinHandle<Result<holders::Record>>>>,
    counters: Vec<JoinHandle<Result<(u64, u64)>>>,
    policy: Option<JoinHandle<Result<u64>>>,
}

impl Workload {
    /// Starts a lock and a counter in each shard, beside the client agents of `fleet` if there is one. No fault may be
    /// in force.
    pub fn start(
        servers: &Servers,
        fleet: Option<&Fleet>,
        shards: u16,
        round: u64,
        seed: u64,
    ) -> Result<Self> {
        let runtime = Runtime::new().context(|| "start a tokio runtime".into())?;
        let addresses = servers.all_addresses();
        let members = fleet.iter().flat_map(|fleet| fleet.members());
        let agents = members.filter(|(it, _)| it.is_client && !it.is_secondary);
        let agents = Vec::from_iter(agents.map(|(it, _)| it.ip));
        let expected = Expected {
            denials: fleet.is_some(),
        };
        let connect = |bind: Option<Ipv4Addr>, number: usize| {
            let mut config = Config::new(&addresses);
            if fleet.is_some() {
                let agent = format!("{}:{HTTP_PORT}", agents[number % agents.len()]);
                config = Config::agent(&agent).map_err(|error| failed("connect", &error))?;
                config.token = RUST_CLIENT_TOKEN.into();
            }
            (config.timeout, config.bind) = (TIMEOUT, bind.map(Into::into));
            let connect = || runtime.block_on(Client::connect(config.clone()));
            curia_harness::poll(EQUAL_MAX, connect).map_err(|error| failed("connect", &error))
        };
        let (stop, stopped) = watch::channel(false);
        let (mut locks, mut counters) = (Vec::new(), Vec::new());
        // Folders of their own keep these keys out of the other clients' listings.
        let prefixes = prefix_per_shard(&format!("r{round}"), shards);
        for (prefix, at) in prefixes.iter().take(SHARDS_MAX).cloned().zip(0..) {
            let (resource, mut holders) = (holders::Resource::default(), Vec::new());
            for number in 0..HOLDERS_PER_LOCK {
                let [a, b, c, _] = addresses[0].octets();
                let host = FIRST_HOST + at * HOLDERS_PER_LOCK + number;
                let ip = Ipv4Addr::new(a, b, c, host);
                let holder = holders::Holder {
                    // Ordered waiters and others must exclude each other.
                    client: match connect(Some(ip), number.into())? {
                        client if number == 0 => client,
                        client => client.with_ordered_waiters(),
                    },
                    node: fleet.is_none().then(|| NODE.into()),
                    expected,
                    key: format!("{prefix}lock"),
                    ip,
                    agents: [&addresses[..], &agents].concat(),
                    resource: resource.clone(),
                    dice: Dice::new(seed ^ round << 32, host.into()),
                };
                holders.push(runtime.spawn(holder.run(stopped.clone())));
            }
            locks.push(holders);
            let client = connect(None, usize::from(at) + round as usize)?;
            counters.push(runtime.spawn(watchers::run(client, prefix, expected, stopped.clone())));
        }
        let endpoints = servers.endpoints();
        let hidden = format!("{}hidden", prefixes[0]);
        let change = move || policy::change(&endpoints, &hidden, Dice::new(seed, round), &stopped);
        let policy = fleet.map(|_| runtime.spawn_blocking(change));
        Ok(Self {
            runtime,
            stop: Stopper(stop),
            locks,
            counters,
            policy,
        })
    }

    /// Stops the tasks, and runs the checkers. No fault may be in force.
    pub fn finish(self, checked: &mut Checked) -> Result<()> {
        drop(self.stop);
        self.runtime.block_on(async {
            if let Some(policy) = self.policy {
                checked.policy_changes += join(policy).await?;
            }
            for holders in self.locks {
                let mut holds = Vec::new();
                for holder in holders {
                    let record = join(holder).await?;
                    checked.cancelled += record.cancelled;
                    checked.fenced += record.fenced;
                    holds.extend(record.holds);
                }
                checked.holds += holds.len() as u64;
                holders::verify(holds)?;
            }
            for counter in self.counters {
                let (changes, restarts) = join(counter).await?;
                checked.changes += changes;
                checked.restarts += restarts;
            }
            Ok(())
        })
    }
}

async fn join<T>(task: JoinHandle<Result<T>>) -> Result<T> {
    let late = |_| {
        Error::Violation(format!(
            "a holder or watcher is stuck {EQUAL_MAX:?} after the faults"
        ))
    };
    timeout(EQUAL_MAX, task)
        .await
        .map_err(late)?
        .expect("a task does not panic")
}

fn failed(what: &str, error: &curia_client::Error) -> Error {
    Error::Violation(format!("curia-client could not {what}: {error}"))
}

/// The errors that faults explain.
#[derive(Clone, Copy)]
struct Expected {
    /// Whether the token's policy changes.
    denials: bool,
}

impl Expected {
    fn has(self, error: &curia_client::Error) -> bool {
        use curia_client::{Error, FailureKind};
        let is_denial =
            |text: &str| self.denials && text.starts_with(wire::texts::PERMISSION_DENIED);
        match error {
            Error::OutcomeUnknown(_) | Error::Unavailable(_) => true,
            Error::Refused(failure) => {
                failure.kind == FailureKind::DiskFull || is_denial(&failure.message)
            }
            Error::Aborted(errors) => errors.iter().all(|it| is_denial(&it.what)),
            _ => false,
        }
    }
}
