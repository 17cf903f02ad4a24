//! The backlog of results after a mass failure, and the wait of a small service's watchers while it lasts.

use std::{
    net::SocketAddr,
    sync::OnceLock,
    thread::{self, Scope, ScopedJoinHandle},
    time::{Duration, Instant},
};

use curia_harness::HTTP_PORT;
use serde::Serialize;
use serde_json::json;

use super::{
    join,
    population::{Population, register, set_check},
    traffic::{TXN_OPS_MAX, connect},
    watchers::{Change, Watcher, Watchers, delivery},
};
use crate::{
    Result,
    harness::{
        cluster::{Cluster, client_agent::ClientAgent},
        http::Api,
    },
};

/// The pause between two changes of the small service.
const CHANGE_PAUSE: Duration = Duration::from_millis(50);
/// The time before a failure, in which the queries of the last one are parked again.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// The figures of one mass failure.
#[derive(Serialize)]
pub struct Backlog {
    /// From the first write of the failure until all watchers have seen all of it.
    pub last_watcher_ms: f64,
    /// The longest time from sending a change of the small service to its watcher at a server.
    pub small_at_server_ms: f64,
    /// The same at a client agent, if there is one.
    pub small_at_agent_ms: Option<f64>,
}

/// A fleet that only watches, and a service with one instance on a further node.
pub(crate) struct WatchingFleet {
    population: Population,
    leader: SocketAddr,
    crowd: Vec<Watchers>,
    /// One for each server, and then for each client agent. Each has a thread, so that it waits for no other result here.
    small: Vec<Watchers>,
    servers: usize,
    failed_nodes: usize,
    small_changes: usize,
}

impl WatchingFleet {
    /// Creates it in a cluster with [`acl_flag`](super::acl_flag).
    pub(crate) fn create(
        cluster: &mut Cluster,
        agents: &[ClientAgent],
        population: Population,
    ) -> Result<Self> {
        let servers = cluster.http_addresses();
        let agents = Vec::from_iter(agents.iter().map(|it| it.node.at(HTTP_PORT)));
        let leader = servers[cluster.wait_ready()?];
        population.register(leader)?;
        let (mut api, service) = (Api::open(leader)?, population.services());
        register(&mut api, population.nodes, [service])?;
        let token = json!({"ServiceIdentities": [{"ServiceName": "small"}]});
        let token = api.secret("PUT", "acl/token", &token)?;
        let crowd = Watchers::of_fleet(population, &servers, &agents, population.tokens(leader)?)?;
        let small = (servers.iter().chain(&agents))
            .map(|at| Watchers::park(*at, vec![Watcher::new(service, token.clone())]));
        Ok(Self {
            population,
            leader,
            crowd,
            small: small.collect::<Result<_>>()?,
            servers: servers.len(),
            failed_nodes: 0,
            small_changes: 0,
        })
    }

    /// Fails the next tenth of the nodes, and changes the small service until the last watcher has seen that.
    pub(crate) fn fail(&mut self) -> Result<Backlog> {
        let population = self.population;
        let nodes = Vec::from_iter((self.failed_nodes..).take(population.failing_nodes()));
        self.failed_nodes += nodes.len();
        let (mut failing_api, mut api) = (connect(self.leader)?, connect(self.leader)?);
        let (failures, changes) = (OnceLock::new(), OnceLock::new());
        let began = thread::scope(|scope| -> Result<Instant> {
            let crowd = follow(scope, &mut self.crowd, &failures);
            let small = follow(scope, &mut self.small, &changes);
            thread::sleep(SETTLE_TIME);
            let began = Instant::now();
            let failing = scope.spawn(|| {
                let fail = |nodes| Change::fail(&mut failing_api, population, nodes);
                publish(nodes.chunks(TXN_OPS_MAX).map(fail), &failures)
            });
            let change = || {
                if crowd.iter().all(ScopedJoinHandle::is_finished) {
                    return None;
                }
                thread::sleep(CHANGE_PAUSE);
                self.small_changes += 1;
                let status = ["passing", "warning"][self.small_changes % 2];
                let op = set_check(population.nodes, Some(population.services()), status);
                Some(Change::write(
                    &mut api,
                    vec![op],
                    vec![population.services()],
                ))
            };
            publish(std::iter::from_fn(change), &changes)?;
            join(failing)?;
            crowd.into_iter().chain(small).try_for_each(join)?;
            Ok(began)
        })?;
        let longest_ms =
            |changes: &OnceLock<Vec<Change>>, groups: &[Watchers], from: Option<Instant>| {
                let times = changes.get().into_iter().flatten().map(|change| {
                    let (sent, time) = delivery(change, groups.iter().flat_map(|it| &it.watchers));
                    sent + time.expect("it was waited for") - from.unwrap_or(sent)
                });
                times.max().unwrap_or_default().as_secs_f64() * 1e3
            };
        let (direct, linked) = self.small.split_at(self.servers);
        Ok(Backlog {
            last_watcher_ms: longest_ms(&failures, &self.crowd, Some(began)),
            small_at_server_ms: longest_ms(&changes, direct, None),
            small_at_agent_ms: (!linked.is_empty()).then(|| longest_ms(&changes, linked, None)),
        })
    }
}

fn follow<'s>(
    scope: &'s Scope<'s, '_>,
    groups: &'s mut [Watchers],
    changes: &'s OnceLock<Vec<Change>>,
) -> Vec<ScopedJoinHandle<'s, Result<()>>> {
    let threads = groups
        .iter_mut()
        .map(|it| scope.spawn(move || it.follow_until_delivered(changes)));
    threads.collect()
}

/// Makes the changes, and tells their watchers. It does that after an error too, so that they end.
fn publish(
    mut changes: impl Iterator<Item = Result<Change>>,
    to: &OnceLock<Vec<Change>>,
) -> Result<()> {
    let mut made = Vec::new();
    let result = changes.try_for_each(|change| change.map(|it| made.push(it)));
    to.get_or_init(|| made);
    result
}
