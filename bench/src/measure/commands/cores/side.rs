//! One side of a comparison: a cluster, the path by which load reaches it, and its samples.

use std::{net::Ipv4Addr, time::Duration};

use serde::Serialize;

use crate::{
    Result,
    harness::{
        cluster::{client_agent::ClientAgent, curia},
        guard::Scratch,
        process::own_cpu_ns,
    },
    measure::{
        load::{Dialect, Http, Mux, Outcome, Rung, Unwatched},
        subject::Subject,
        threads::Threads,
    },
};

/// Timeout of a request that is not part of the load.
pub(super) const REQUEST_MAX: Duration = Duration::from_secs(10);
/// Servers publish their metrics a few times a second.
const METRICS_SETTLE: Duration = Duration::from_millis(250);
/// Threads below this share of the busiest one's time are left out of the raw figures.
const LISTED_SHARE_MIN: f64 = 0.01;

/// The result of one slice of load, or of several merged.
#[derive(Default)]
pub(super) struct Sample {
    pub(super) outcome: Outcome,
    pub(super) servers: Threads,
    pub(super) agents: Threads,
    pub(super) generator_ns: u64,
}

/// The figures of a [`Sample`]. Times are microseconds of CPU time per successful request.
#[derive(Clone, Serialize)]
pub(super) struct Figures {
    pub(super) rate: f64,
    pub(super) p50_ms: f64,
    /// The servers' threads, the busiest first.
    pub(super) threads_us: Vec<(String, f64)>,
    pub(super) busiest_us: f64,
    pub(super) servers_us: f64,
    pub(super) agents_us: Option<f64>,
    pub(super) generator_us: f64,
}

impl Sample {
    pub(super) fn merge(&mut self, other: Self) {
        self.outcome.merge(&other.outcome);
        self.servers.merge(other.servers);
        self.agents.merge(other.agents);
        self.generator_ns += other.generator_ns;
    }

    pub(super) fn figures(&self) -> Figures {
        let us = |ns: u64| ns as f64 / 1e3 / self.outcome.succeeded().max(1) as f64;
        let ranked = self.servers.ranked();
        let busiest_us = ranked.first().map_or(0.0, |(_, ns)| us(*ns));
        let threads = ranked.iter().map(|&(label, ns)| (label.into(), us(ns)));
        Figures {
            rate: self.outcome.rate(),
            p50_ms: self.outcome.latency.value_at_quantile(0.5) as f64 / 1e6,
            threads_us: threads
                .filter(|(_, us)| *us >= LISTED_SHARE_MIN * busiest_us)
                .collect(),
            busiest_us,
            servers_us: us(self.servers.total_ns),
            agents_us: (self.agents.total_ns > 0).then(|| us(self.agents.total_ns)),
            generator_us: us(self.generator_ns),
        }
    }
}

/// Something that takes load.
pub(super) trait Sampled {
    /// Runs one slice.
    fn sample(&mut self, rung: &Rung) -> Result<Sample>;
}

/// A running cluster, and the client agents in front of it if any.
pub(crate) struct Side {
    pub(super) name: String,
    pub(crate) subject: Subject,
    agents: Vec<ClientAgent>,
    /// Files of the client agents, removed after they have ended.
    pub(super) home: Scratch,
}

impl Side {
    pub(super) fn new(name: String, subject: Subject, home: Scratch) -> Self {
        Self {
            name,
            subject,
            agents: Vec::new(),
            home,
        }
    }

    /// Sends the load to the followers.
    pub(super) fn aim_at_followers(&mut self) -> Result<()> {
        let leader = self.subject.aim_at_leader()?;
        let mut followers = self.subject.cluster().running();
        followers.retain(|position| *position != leader);
        self.subject.aim(&followers);
        Ok(())
    }

    /// Starts `count` client agents of the servers' build, attached to the servers in turn. The first one's server
    /// is `skip` positions after the leader.
    pub(super) fn start_agents(
        &mut self,
        count: usize,
        skip: usize,
        flags: &[String],
    ) -> Result<()> {
        let cluster = self.subject.cluster();
        let first = cluster.wait_ready()? + skip;
        let (binary, servers) = (cluster.product().binary(), cluster.nodes());
        for number in 0..count {
            let ip = Ipv4Addr::from_bits(servers[0].ip.to_bits() + (servers.len() + number) as u32);
            let (name, server) = (
                format!("agent-{number}"),
                &servers[(first + number) % servers.len()],
            );
            let mut agent = ClientAgent::start(binary, &name, ip, server, self.home.path(), flags)?;
            agent.attach_to(server)?;
            self.agents.push(agent);
        }
        Ok(())
    }

    /// Sends the load to the client agents.
    pub(super) fn aim_at_agents(&mut self, dialect: impl Dialect + Copy + 'static) -> Result<()> {
        let address = |agent: &ClientAgent| agent.node.at(curia::HTTP_PORT);
        let load = Mux::new(Http(dialect), self.agents.iter().map(address).collect())?;
        self.subject.set_load(Box::new(load))?;
        self.subject.aim(&Vec::from_iter(0..self.agents.len()));
        Ok(())
    }

    /// The calls and the batches that have crossed between executors, on all servers. `None` if a server
    /// does not say.
    pub(super) fn crossings(&mut self) -> Option<[f64; 2]> {
        std::thread::sleep(METRICS_SETTLE);
        let mut nodes = self.subject.cluster().nodes().iter();
        nodes.try_fold([0.0; 2], |[calls, batches], node| {
            let metrics = curia::metrics(node, REQUEST_MAX).ok()?;
            Some([
                calls + metrics.get("curia.crossing.calls")?,
                batches + metrics.get("curia.crossing.batches")?,
            ])
        })
    }
}

impl Sampled for Side {
    fn sample(&mut self, rung: &Rung) -> Result<Sample> {
        let cluster = self.subject.cluster();
        let leader = cluster.wait_ready()?;
        let role = |(position, pid)| match position == leader {
            true => ("leader".to_owned(), pid),
            false => (format!("follower-{}", position + 1), pid),
        };
        let servers: Vec<_> = cluster.pids().into_iter().enumerate().map(role).collect();
        let agents = || Threads::of(self.agents.iter().map(|it| (it.name.clone(), it.pid())));
        let (servers_before, agents_before) = (Threads::of(servers.clone())?, agents()?);
        let generator_before = own_cpu_ns();
        let outcome = self.subject.drive(rung, &mut Unwatched)?;
        let generator_ns = own_cpu_ns() - generator_before;
        self.subject.cluster().check_alive()?;
        Ok(Sample {
            outcome,
            generator_ns,
            servers: Threads::of(servers)?.since(&servers_before),
            agents: agents()?.since(&agents_before),
        })
    }
}
