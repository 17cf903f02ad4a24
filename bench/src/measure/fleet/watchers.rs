//! Blocking queries on the health of services, and the time from a change to its last watcher.

use std::{
    net::SocketAddr,
    sync::OnceLock,
    time::{Duration, Instant},
};

use curia_harness::acl::ROOT;
use serde_json::Value;

use super::{
    Sample,
    connections::{Answer, Clients},
    population::{Population, set_check},
};
use crate::{
    Error, Result,
    harness::http::{self, Api, document},
};

/// How long a change is waited for.
const DELIVERY_TIME_MAX: Duration = Duration::from_secs(120);
/// How often its delivery is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// An acknowledged write to the health of some services.
pub(super) struct Change {
    pub sent: Instant,
    pub index: u64,
    pub services: Vec<usize>,
}

impl Change {
    /// Sends a transaction that sets checks of these services.
    pub fn write(api: &mut Api, ops: Vec<Value>, services: Vec<usize>) -> Result<Self> {
        let sent = Instant::now();
        let answer =
            document(&api.exchange("PUT", "txn", ROOT, &ops.into())?).map_err(Error::Server)?;
        let index = answer["Results"][0]["Check"]["ModifyIndex"].as_u64();
        let index = index.ok_or_else(|| Error::Server(format!("no index in {answer}")))?;
        Ok(Self {
            sent,
            index,
            services,
        })
    }

    /// Fails these nodes in one transaction.
    pub fn fail(api: &mut Api, population: Population, nodes: &[usize]) -> Result<Self> {
        let ops = nodes.iter().map(|node| set_check(*node, None, "critical"));
        let services = nodes.iter().flat_map(|node| population.services_on(*node));
        Self::write(api, ops.collect(), services.collect())
    }
}

/// One client's repeated blocking query.
pub(super) struct Watcher {
    service: usize,
    token: String,
    /// The index and arrival of each result.
    results: Vec<(u64, Instant)>,
}

impl Watcher {
    pub fn new(service: usize, token: String) -> Self {
        Self {
            service,
            token,
            results: Vec::new(),
        }
    }

    fn request(&self, server: SocketAddr) -> Vec<u8> {
        let Self { service, token, .. } = self;
        let index = self.results.last().map_or(0, |(index, _)| *index);
        let path = format!("/v1/health/service/svc-{service}?token={token}&index={index}&wait=10m");
        http::get(&path, server)
    }

    fn saw(&self, change: &Change) -> Option<Instant> {
        let first = self
            .results
            .iter()
            .find(|(index, _)| *index >= change.index);
        first.map(|(_, arrival)| *arrival)
    }
}

/// The watchers of one server, each on its own connection.
pub(super) struct Watchers {
    server: SocketAddr,
    clients: Clients,
    pub watchers: Vec<Watcher>,
}

impl Watchers {
    /// Parks a watcher for each node. Half of them go through the client agents, if there are any.
    pub fn of_fleet(
        population: Population,
        servers: &[SocketAddr],
        agents: &[SocketAddr],
        tokens: Vec<String>,
    ) -> Result<Vec<Self>> {
        let mut watchers = (tokens.into_iter().enumerate())
            .map(|(at, token)| Watcher::new(at % population.services(), token));
        let linked = if agents.is_empty() {
            0
        } else {
            population.nodes / 2
        };
        let mut parked = Vec::new();
        for (addresses, count) in [(agents, linked), (servers, population.nodes - linked)] {
            for (at, address) in addresses.iter().enumerate() {
                let share = watchers.by_ref().take((count + at) / addresses.len());
                parked.push(Self::park(*address, share.collect())?);
            }
        }
        Ok(parked)
    }

    /// Reads each watcher's first result, and sends its blocking query.
    pub fn park(server: SocketAddr, watchers: Vec<Watcher>) -> Result<Self> {
        let clients = Clients::new(server)?;
        let mut this = Self {
            server,
            clients,
            watchers,
        };
        for at in 0..this.watchers.len() {
            this.clients.connect()?;
            this.clients.send(at, &this.watchers[at].request(server))?;
            while this.watchers[at].results.is_empty() {
                let answer = this.clients.answer()?;
                if let Some(why) = this.repeat(answer)? {
                    return Err(Error::Server(format!("a first read at {server}: {why}")));
                }
            }
        }
        Ok(this)
    }

    /// Repeats each query that returns before `end`. Returns those that failed.
    pub fn follow(&mut self, end: Instant) -> Result<Vec<Sample>> {
        let mut failed = Vec::new();
        while let Some(answer) = self.clients.answer_before(end)? {
            failed.extend(self.repeat(answer)?.map(|why| (Instant::now(), Err(why))));
        }
        Ok(failed)
    }

    /// Repeats the queries until `changes` is set and all watchers have seen them.
    pub fn follow_until_delivered(&mut self, changes: &OnceLock<Vec<Change>>) -> Result<()> {
        let (server, deadline) = (self.server, Instant::now() + DELIVERY_TIME_MAX);
        let mut current = 0;
        while current < self.watchers.len() {
            if let Some((_, Err(why))) = self.follow(Instant::now() + CHECK_INTERVAL)?.pop() {
                return Err(Error::Server(format!("a watcher at {server}: {why}")));
            }
            if Instant::now() > deadline {
                let why =
                    format!("a watcher at {server} lacks a change after {DELIVERY_TIME_MAX:?}");
                return Err(Error::Server(why));
            }
            let Some(changes) = changes.get() else {
                continue;
            };
            let has_all = |watcher: &&Watcher| {
                (changes.iter())
                    .all(|it| watcher.saw(it).is_some() || !it.services.contains(&watcher.service))
            };
            current += self.watchers[current..].iter().take_while(has_all).count();
        }
        Ok(())
    }

    /// Records an answer, and asks again. Returns why the query failed, if it did.
    fn repeat(&mut self, answer: Answer) -> Result<Option<String>> {
        let (watcher, status) = (&mut self.watchers[answer.client], answer.summary.status);
        if status == 200 {
            watcher.results.push((answer.summary.index, Instant::now()));
        }
        self.clients
            .send(answer.client, &watcher.request(self.server))?;
        Ok((status != 200).then(|| format!("status {status}")))
    }
}

/// The time from a change until all watchers of its services had a result that contains it.
pub(super) fn delivery<'w>(
    change: &Change,
    watchers: impl IntoIterator<Item = &'w Watcher>,
) -> Sample {
    let mut concerned = watchers
        .into_iter()
        .filter(|it| change.services.contains(&it.service));
    let longest = concerned.try_fold(Duration::ZERO, |longest, watcher| {
        Some(longest.max(watcher.saw(change)? - change.sent))
    });
    (
        change.sent,
        longest.ok_or_else(|| "not delivered by the end of the run".into()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_delivered_when_its_last_watcher_has_its_index() {
        let (sent, ms) = (Instant::now(), Duration::from_millis);
        let watcher = |service, results: &[(u64, u64)]| Watcher {
            results: Vec::from_iter(results.iter().map(|(index, at)| (*index, sent + ms(*at)))),
            ..Watcher::new(service, String::new())
        };
        let watchers = [
            watcher(0, &[(4, 1), (6, 7), (9, 30)]),
            watcher(0, &[(5, 2)]),
            watcher(1, &[(9, 50)]),
        ];
        let time = |index| {
            delivery(
                &Change {
                    sent,
                    index,
                    services: vec![0],
                },
                &watchers,
            )
            .1
            .ok()
        };
        assert_eq!([time(5), time(6)], [Some(ms(7)), None]);
    }
}
