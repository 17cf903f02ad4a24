//! The load of a whole fleet on curia or Consul: the first lookups, a steady phase, and a mass failure.

pub mod backlog;
mod connections;
mod open_loop;
pub mod population;
mod traffic;
mod watchers;

use std::{
    net::SocketAddr,
    thread::{self, ScopedJoinHandle},
    time::{Duration, Instant},
};

use curia_harness::{HTTP_PORT, PATIENCE, acl::ROOT, poll};
use serde_json::{Value, json};

use self::{population::Population, traffic::Traffic, watchers::Watchers};
use crate::{
    Error, Result,
    harness::{
        cluster::{Cluster, client_agent::ClientAgent},
        command::Progress,
        http::Api,
        process,
    },
    measure::{
        load::Outcome,
        start::{Participant, barrier},
    },
};

/// How long late requests and results are waited for after the last one was due.
const GRACE: Duration = Duration::from_secs(10);

/// When a request was due, and its latency or why it failed.
type Sample = (Instant, std::result::Result<Duration, String>);

/// Sends one kind of request.
type Sender = fn(&Traffic, Participant) -> Result<Vec<Sample>>;
const SENDERS: [(&str, Sender); 5] = [
    ("KV write", Traffic::writes),
    ("session renewal", Traffic::renewals),
    ("DNS lookup", Traffic::lookups),
    ("check update", Traffic::checks),
    ("node failures", Traffic::mass_failure),
];

/// The figures of one run.
pub struct Measured {
    /// The first DNS lookup of each service at each agent that gets lookups, before both phases.
    pub first_lookups: Outcome,
    /// Each kind of request, before and from the mass failure.
    pub requests: Vec<(&'static str, [Outcome; 2])>,
    /// The rise of the term, from before the fleet was registered.
    pub elections: u64,
    /// The most resident memory of a server under the load, sampled ten times a second.
    pub resident_bytes_max: u64,
    /// The cores that all servers together used under the load.
    pub cores: f64,
    /// The same before the mass failure.
    pub steady_cores: f64,
    /// The cores that all client agents together used, before and from the mass failure.
    pub agent_cores: [f64; 2],
    /// The most resident memory that a client agent has had.
    pub agent_bytes_max: u64,
    /// The client agents that ended without the link that they had when the load began.
    pub lost_links: usize,
}

/// The flag that turns ACLs on, in a spelling that both products accept.
pub fn acl_flag() -> String {
    let tokens = format!(r#"tokens {{ master = "{ROOT}" agent = "{ROOT}" }}"#);
    format!(r#"-hcl=acl {{ enabled = true default_policy = "deny" {tokens} }}"#)
}

/// Creates the fleet in a cluster with [`acl_flag`], and runs both phases, each for `phase`. All DNS lookups
/// and half of the watchers go through the client agents, if there are any.
pub(crate) fn measure(
    cluster: &mut Cluster,
    client_agents: &[ClientAgent],
    population: Population,
    phase: Duration,
    progress: &mut Progress,
) -> Result<Measured> {
    let (servers, name) = (cluster.http_addresses(), cluster.product().name());
    let agents = &Vec::from_iter(client_agents.iter().map(|it| it.node.at(HTTP_PORT)))[..];
    let leader = servers[cluster.wait_ready()?];
    let first_term = poll(PATIENCE, || term(&servers))?;
    progress.say(format!("{name}: register {} nodes", population.nodes));
    population.register(leader)?;
    progress.say(format!("{name}: create tokens"));
    allow_dns(leader)?;
    let tokens = population.tokens(leader)?;
    progress.say(format!("{name}: start the watchers"));
    let mut parked = Watchers::of_fleet(population, &servers, agents, tokens)?;
    progress.say(format!("{name}: the first lookups"));
    let resolvers = match agents {
        [] => servers.clone(),
        agents => agents.to_vec(),
    };
    let first_lookups = outcome_of(traffic::first_lookups(population, &resolvers)?);
    // Last, because nothing renews them before the start.
    progress.say(format!("{name}: create sessions"));
    let sessions = population.sessions(leader)?;

    progress.say(format!("{name}: {phase:?} before and after the failure"));
    let traffic = &Traffic {
        population,
        servers,
        resolvers,
        sessions,
        phase,
        changes: Default::default(),
    };
    let links = || Result::<Vec<_>>::from_iter(client_agents.iter().map(ClientAgent::links));
    let first_links = links()?;
    let mut requests = Vec::new();
    let mut deliveries = Vec::new();
    let (failure, [steady, later]) = thread::scope(|scope| {
        let (barrier, own) = barrier();
        let following = Vec::from_iter(parked.iter_mut().map(|watchers| {
            let participant = own.clone();
            scope.spawn(move || watchers.follow(participant.start_time() + 2 * phase + GRACE))
        }));
        let senders = SENDERS.map(|(kind, send)| {
            let participant = own.clone();
            (kind, scope.spawn(move || send(traffic, participant)))
        });
        let failure = barrier.start(own) + phase;
        let end = failure + phase;
        let usage = usage_until(cluster, client_agents, failure)
            .and_then(|steady| Ok([steady, usage_until(cluster, client_agents, end)?]));
        for (kind, thread) in senders {
            requests.push((kind, by_phase(join(thread)?, failure)));
        }
        for thread in following {
            deliveries.extend(join(thread)?);
        }
        usage.map(|usage| (failure, usage))
    })?;
    let changes = traffic.changes.lock().expect("no holder panics");
    deliveries.extend(
        changes
            .iter()
            .map(|change| watchers::delivery(change, parked.iter().flat_map(|it| &it.watchers))),
    );
    requests.push(("change to last watcher", by_phase(deliveries, failure)));
    let elections = poll(PATIENCE, || term(&traffic.servers))? - first_term;
    let mut agent_bytes_max = 0;
    for agent in client_agents {
        agent_bytes_max = process::peak_resident_bytes(agent.pid())?.max(agent_bytes_max);
    }
    let links = first_links.into_iter().zip(links()?);
    Ok(Measured {
        first_lookups,
        requests,
        elections,
        resident_bytes_max: steady.resident_bytes_max.max(later.resident_bytes_max),
        cores: steady.cores.midpoint(later.cores),
        steady_cores: steady.cores,
        agent_cores: [steady.agent_cores, later.agent_cores],
        agent_bytes_max,
        lost_links: links
            .filter(|(first, last)| first.is_disjoint(last))
            .count(),
    })
}

/// Lets the anonymous token, which DNS uses, read the catalog.
fn allow_dns(server: SocketAddr) -> Result<()> {
    let mut api = Api::open(server)?;
    let rules = r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
    api.call(
        "PUT",
        "acl/policy",
        ROOT,
        &json!({"Name": "dns", "Rules": rules}),
    )?;
    let anonymous = "acl/token/00000000-0000-0000-0000-000000000002";
    api.call(
        "PUT",
        anonymous,
        ROOT,
        &json!({"Policies": [{"Name": "dns"}]}),
    )
    .map(drop)
}

/// The highest term of the servers.
fn term(servers: &[SocketAddr]) -> Result<u64> {
    servers.iter().try_fold(0, |highest, server| {
        let agent = Api::open(*server)?.call("GET", "agent/self", ROOT, &Value::Null)?;
        let term = agent["Stats"]["raft"]["term"].as_str();
        let term = term.and_then(|term| term.parse::<u64>().ok());
        Ok(term
            .ok_or_else(|| Error::Server(format!("{server} reports no term")))?
            .max(highest))
    })
}

/// What the agents use in one phase.
struct Usage {
    /// Of any server.
    resident_bytes_max: u64,
    /// Of all servers.
    cores: f64,
    agent_cores: f64,
}

fn usage_until(cluster: &Cluster, agents: &[ClientAgent], end: Instant) -> Result<Usage> {
    let of_agents = || {
        agents
            .iter()
            .map(|it| process::cpu_ns(it.pid()))
            .sum::<Result<u64>>()
    };
    let (start, before_ns, mut bytes_max) = (Instant::now(), [cluster.cpu_ns()?, of_agents()?], 0);
    while Instant::now() < end {
        for pid in cluster.pids() {
            bytes_max = process::resident_bytes(pid)?.max(bytes_max);
        }
        thread::sleep(Duration::from_millis(100));
    }
    let cores = |ns| Duration::from_nanos(ns).div_duration_f64(start.elapsed());
    Ok(Usage {
        resident_bytes_max: bytes_max,
        cores: cores(cluster.cpu_ns()? - before_ns[0]),
        agent_cores: cores(of_agents()? - before_ns[1]),
    })
}

fn sample(due: Instant, result: Result<()>) -> Sample {
    let latency = result.map(|()| due.elapsed());
    (due, latency.map_err(|why| why.to_string()))
}

fn by_phase(samples: Vec<Sample>, failure: Instant) -> [Outcome; 2] {
    let (steady, later) = samples.into_iter().partition(|(due, _)| *due < failure);
    [outcome_of(steady), outcome_of(later)]
}

fn outcome_of(samples: Vec<Sample>) -> Outcome {
    let mut outcome = Outcome::default();
    for (_, result) in samples {
        match result {
            Ok(latency) => outcome.success(latency),
            Err(why) => outcome.failure(&why),
        }
    }
    outcome
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().expect("the thread returns its errors")
}
