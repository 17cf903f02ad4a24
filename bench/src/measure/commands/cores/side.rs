//! One side of a comparison: a cluster, the path by which load reaches it, and its samples.

use std::{net::Ipv4Addr, time::Duration};

use serde::Serialize;

use crate::{
    Result,
    harness::{
        cluster::{client_agent::ClientAgent, curia},
        guard::Scratch,
    },
    measure::{
        counters::Meter,
        load::{Dialect, Http, Mux, Rung, Unwatched},
        runner::median,
        slice::Slice,
        subject::Subject,
    },
};

/// Timeout of a request that is not part of the load.
pub(super) const REQUEST_MAX: Duration = Duration::from_secs(10);
/// Servers publish their metrics a few times a second.
pub(super) const METRICS_SETTLE: Duration = Duration::from_millis(250);
/// Threads below this share of the busiest one's time are left out of the raw figures.
const LISTED_SHARE_MIN: f64 = 0.01;

/// The medians of a side's slices. Times are microseconds of CPU time per successful request.
#[derive(Clone, Serialize)]
pub(super) struct Figures {
    pub(super) rate: Option<f64>,
    pub(super) p50_ms: Option<f64>,
    /// The means of the servers' threads, the busiest first.
    pub(super) threads_us: Vec<(String, f64)>,
    pub(super) busiest_us: Option<f64>,
    pub(super) servers_us: Option<f64>,
    pub(super) agents_us: Option<f64>,
    pub(super) generator_us: Option<f64>,
}

impl Figures {
    pub(super) fn of(slices: &[Slice]) -> Self {
        let total = Slice::total(slices);
        let listed_us_min = LISTED_SHARE_MIN * total.busiest_thread_us().unwrap_or_default();
        let threads = total.cost.threads.ranked().into_iter();
        Self {
            rate: median(slices, Slice::rate),
            p50_ms: median(slices, Slice::p50_ms),
            threads_us: threads
                .filter_map(|(label, ns)| Some((label.to_owned(), total.us_per_success(ns)?)))
                .filter(|(_, us)| *us >= listed_us_min)
                .collect(),
            busiest_us: median(slices, Slice::busiest_thread_us),
            servers_us: median(slices, Slice::cpu_us),
            agents_us: median(slices, |it| it.us_per_success(it.cost.agents_cpu_ns?)),
            generator_us: median(slices, Slice::generator_cpu_us),
        }
    }
}

/// Something that takes load.
pub(super) trait Sampled {
    /// Runs one slice.
    fn sample(&mut self, rung: &Rung) -> Result<Slice>;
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
    fn sample(&mut self, rung: &Rung) -> Result<Slice> {
        self.subject.wait_for_idle_disk()?;
        let cluster = self.subject.cluster();
        let leader = cluster.wait_ready()?;
        let role = |position| match position == leader {
            true => "leader".to_owned(),
            false => format!("follower-{}", position + 1),
        };
        let agents = self.agents.iter().map(ClientAgent::pid).collect();
        let meter = Meter::of(cluster.pids())
            .with_threads(role)
            .with_agents(agents);
        self.subject.measure_with(&meter, rung, &mut Unwatched)
    }
}
