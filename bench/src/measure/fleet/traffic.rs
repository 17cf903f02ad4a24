//! A fleet's requests at fixed rates, and its mass failure.

use std::{
    net::SocketAddr,
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use curia_harness::acl::ROOT;
use serde_json::Value;

use super::{
    Sample,
    open_loop::OpenLoop,
    population::{NODES_PER_SERVICE, Population, SESSION_TTL_S, set_check},
    sample,
    watchers::Change,
};
use crate::{
    Error, Result,
    harness::http::{Api, document},
    measure::{
        dns,
        start::{Participant, barrier, sleep_until},
    },
};

/// Seconds between two lookups of a node.
const LOOKUP_PERIOD_S: usize = 20;
/// How long before the mass failure its connection is opened. A phase may outlast an idle connection.
const CONNECT_AHEAD: Duration = Duration::from_secs(30);
/// The most operations in a transaction of Consul.
pub(super) const TXN_OPS_MAX: usize = 64;

pub(super) struct Traffic {
    pub population: Population,
    pub servers: Vec<SocketAddr>,
    /// The agents that get the DNS lookups.
    pub resolvers: Vec<SocketAddr>,
    /// By node.
    pub sessions: Vec<String>,
    /// The time before the mass failure, and again after it.
    pub phase: Duration,
    pub changes: Mutex<Vec<Change>>,
}

impl Traffic {
    /// Each node writes its key every 20 s.
    pub fn writes(&self, participant: Participant) -> Result<Vec<Sample>> {
        let value = Value::from("v".repeat(254));
        self.every(20).run(participant, connect, |api, number, _| {
            let path = format!("kv/fleet/{}", number % self.population.nodes);
            put(api, &path, &value).map(drop)
        })
    }

    /// Each session is renewed after half its TTL.
    pub fn renewals(&self, participant: Participant) -> Result<Vec<Sample>> {
        self.every(SESSION_TTL_S / 2)
            .run(participant, connect, |api, number, start| {
                let node = number % self.population.nodes;
                let path = format!("session/renew/{}", self.sessions[node]);
                let status = api.exchange("PUT", &path, ROOT, &Value::Null)?.status;
                let has_failed =
                    node < self.population.failing_nodes() && Instant::now() >= start + self.phase;
                match status {
                    200 => Ok(()),
                    404 if has_failed => Ok(()),
                    _ => Err(Error::Server(format!("status {status}"))),
                }
            })
    }

    /// A check of each node changes every 100 s.
    pub fn checks(&self, participant: Participant) -> Result<Vec<Sample>> {
        self.every(100).run(participant, connect, |api, number, _| {
            let (round, node) = (
                number / self.population.nodes,
                number % self.population.nodes,
            );
            let service = self.population.services_on(node).next();
            let op = set_check(node, service, ["warning", "passing"][round % 2]);
            self.record(Change::write(api, vec![op], Vec::from_iter(service)))
        })
    }

    /// Each node looks a service up every 20 s.
    pub fn lookups(&self, participant: Participant) -> Result<Vec<Sample>> {
        let load = OpenLoop {
            servers: &self.resolvers,
            ..self.every(LOOKUP_PERIOD_S)
        };
        load.run(participant, Ok, |resolver, number, _| {
            dns::look_up(resolver.ip(), (number % self.population.services()) as u16)
        })
    }

    /// Fails a tenth of the nodes, as fast as one connection can.
    pub fn mass_failure(&self, participant: Participant) -> Result<Vec<Sample>> {
        let failure = participant.start_time() + self.phase;
        sleep_until(failure - CONNECT_AHEAD);
        let mut api = connect(self.servers[0])?;
        sleep_until(failure);
        let nodes = Vec::from_iter(0..self.population.failing_nodes());
        let fail = |nodes| {
            sample(
                failure,
                self.record(Change::fail(&mut api, self.population, nodes)),
            )
        };
        Ok(nodes.chunks(TXN_OPS_MAX).map(fail).collect())
    }

    fn record(&self, change: Result<Change>) -> Result<()> {
        self.changes.lock().expect("no holder panics").push(change?);
        Ok(())
    }

    /// One request for each node and period, during both phases.
    fn every(&self, period_s: usize) -> OpenLoop<'_> {
        OpenLoop {
            servers: &self.servers,
            count: self.population.nodes,
            period: Duration::from_secs(period_s as u64),
            time: 2 * self.phase,
        }
    }
}

/// Looks each service up once at each resolver, at the rate of [`Traffic::lookups`].
pub(super) fn first_lookups(
    population: Population,
    resolvers: &[SocketAddr],
) -> Result<Vec<Sample>> {
    let period = Duration::from_secs(LOOKUP_PERIOD_S as u64) / NODES_PER_SERVICE as u32;
    let load = OpenLoop {
        servers: resolvers,
        count: population.services(),
        period,
        time: period * resolvers.len() as u32,
    };
    let (barrier, own) = barrier();
    let participant = own.clone();
    thread::scope(|scope| {
        scope.spawn(|| barrier.start(own));
        load.run(participant, Ok, |resolver, number, _| {
            dns::look_up(resolver.ip(), (number / resolvers.len()) as u16)
        })
    })
}

/// Opens a connection and uses it once, so that the server has accepted it and keeps it while it is idle.
pub(super) fn connect(server: SocketAddr) -> Result<Api> {
    let mut api = Api::open(server)?;
    api.exchange("GET", "status/leader", ROOT, &Value::Null)?;
    Ok(api)
}

/// An error does not name the path, because failures are counted by their text.
fn put(api: &mut Api, path: &str, body: &Value) -> Result<Value> {
    document(&api.exchange("PUT", path, ROOT, body)?).map_err(Error::Server)
}
