//! A fleet's requests at fixed rates, and its mass failure.
//!
//! Latency counts from when a request was due, so a stall shows in every request that it delays.

use std::{
    net::SocketAddr,
    ops::Range,
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use curia_harness::acl::ROOT;
use serde_json::Value;

use super::{
    Sample, join,
    population::{Population, SESSION_TTL_S, set_check},
    watchers::Change,
};
use crate::{
    Error, Result,
    harness::http::Api,
    measure::{dns, load::Schedule},
};

/// Connections of each kind of request to each server. With few, requests would queue here, as a fleet's do not.
const CONNECTIONS_PER_SERVER: usize = 64;
/// The most operations in a transaction of Consul.
const TXN_OPS_MAX: usize = 64;

pub(super) struct Traffic {
    pub population: Population,
    pub servers: Vec<SocketAddr>,
    /// By node.
    pub sessions: Vec<String>,
    pub time: Range<Instant>,
    pub failure: Instant,
    pub changes: Mutex<Vec<Change>>,
}

impl Traffic {
    /// Each node writes its key every 20 s.
    pub fn writes(&self) -> Result<Vec<Sample>> {
        let value = Value::from("v".repeat(254));
        self.every(20, Api::open, |api, number| {
            let path = format!("kv/fleet/{}", number % self.population.nodes);
            api.call_once("PUT", &path, ROOT, &value).map(drop)
        })
    }

    /// Each session is renewed after half its TTL.
    pub fn renewals(&self) -> Result<Vec<Sample>> {
        self.every(SESSION_TTL_S / 2, Api::open, |api, number| {
            let node = number % self.population.nodes;
            let path = format!("session/renew/{}", self.sessions[node]);
            let status = api.exchange("PUT", &path, ROOT, &Value::Null)?.status;
            let has_failed =
                node < self.population.failing_nodes() && Instant::now() >= self.failure;
            match status {
                200 => Ok(()),
                404 if has_failed => Ok(()),
                _ => Err(Error::Server(format!("status {status}"))),
            }
        })
    }

    /// A check of each node changes every 100 s.
    pub fn checks(&self) -> Result<Vec<Sample>> {
        self.every(100, Api::open, |api, number| {
            let (round, node) = (
                number / self.population.nodes,
                number % self.population.nodes,
            );
            let service = self.population.services_on(node).next();
            let op = set_check(node, service, ["warning", "passing"][round % 2]);
            self.change(api, vec![op], Vec::from_iter(service))
        })
    }

    /// Each node looks a service up every 20 s.
    pub fn lookups(&self) -> Result<Vec<Sample>> {
        self.every(20, Ok, |server, number| {
            dns::look_up(server.ip(), (number % self.population.services()) as u16)
        })
    }

    /// Fails a tenth of the nodes, as fast as one connection can.
    pub fn mass_failure(&self) -> Result<Vec<Sample>> {
        thread::sleep(self.failure - Instant::now());
        let mut api = Api::open(self.servers[0])?;
        let nodes = Vec::from_iter(0..self.population.failing_nodes());
        let fail = |nodes: &[usize]| {
            let ops = nodes.iter().map(|node| set_check(*node, None, "critical"));
            let services = nodes
                .iter()
                .flat_map(|node| self.population.services_on(*node));
            sample(
                self.failure,
                self.change(&mut api, ops.collect(), services.collect()),
            )
        };
        Ok(nodes.chunks(TXN_OPS_MAX).map(fail).collect())
    }

    fn change(&self, api: &mut Api, ops: Vec<Value>, services: Vec<usize>) -> Result<()> {
        let sent = Instant::now();
        let answer = api.call_once("PUT", "txn", ROOT, &ops.into())?;
        let index = answer["Results"][0]["Check"]["ModifyIndex"].as_u64();
        let index = index.ok_or_else(|| Error::Server(format!("no index in {answer}")))?;
        let mut changes = self.changes.lock().expect("no holder panics");
        changes.push(Change {
            sent,
            index,
            services,
        });
        Ok(())
    }

    /// Sends one numbered request for each node and period, evenly spread over time and servers.
    fn every<C>(
        &self,
        period_s: usize,
        connect: fn(SocketAddr) -> Result<C>,
        send: impl Fn(&mut C, usize) -> Result<()> + Sync,
    ) -> Result<Vec<Sample>> {
        let period = Duration::from_secs(period_s as u64);
        let schedule = Schedule::new(self.time.start, self.population.nodes as u64, period);
        let connections = CONNECTIONS_PER_SERVER * self.servers.len();
        let serve = &|first: usize| -> Result<Vec<Sample>> {
            let (server, mut samples) = (self.servers[first % self.servers.len()], Vec::new());
            let mut open = None;
            for number in (first..).step_by(connections) {
                let due = schedule.due(number as u64);
                if due >= self.time.end {
                    break;
                }
                if Instant::now() >= self.time.end + super::GRACE {
                    samples.push((due, Err("not sent by the end of the run".into())));
                    continue;
                }
                thread::sleep(due - Instant::now());
                let mut connection = open.take().map_or_else(|| connect(server), Ok)?;
                let result = send(&mut connection, number);
                open = result.is_ok().then_some(connection);
                samples.push(sample(due, result));
            }
            Ok(samples)
        };
        thread::scope(|scope| {
            let threads = Vec::from_iter((0..connections).map(|at| scope.spawn(move || serve(at))));
            Ok(Result::<Vec<_>>::from_iter(threads.into_iter().map(join))?.concat())
        })
    }
}

fn sample(due: Instant, result: Result<()>) -> Sample {
    (
        due,
        result
            .map(|()| due.elapsed())
            .map_err(|why| why.to_string()),
    )
}
