//! Scenes in which the leaders of all shards must gather, while no request may fail.
//!
//! The random schedule cannot check that, because its faults fail requests too. Here clients use only the servers that
//! keep running. The last server has one log, so every transfer to it is followed by a handover in each shard.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use curia_harness::{PATIENCE, agent::agreed_leader};

use super::{
    client::{Clients, Stage},
    endpoints::Endpoints,
    final_checks::{self, Counts},
    membership,
    schedule::wait_for_service,
    servers::Servers,
};
use crate::{Error, Result, harness::cluster::curia, verify::checker::History};

const SERVERS: usize = 3;
/// The position of the server with one log.
const SMALL: usize = SERVERS - 1;
const FLAGS: [&str; 3] = [
    // On a busy host, an election would fail requests.
    "-set=performance.raft_multiplier=3",
    "-set=log.segment_mb=4",
    "-set=autopilot.server_stabilization_time=300ms",
];
/// The log line of a handover that gathers the leaders.
const HANDOVER: &str = ", because it ";
/// Decided calls that show that clients are served.
const SERVED: u64 = 40;

/// What disturbs the leaders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing but the first elections.
    Bootstrap,
    /// The server at this position stops on SIGTERM, and starts again.
    Restart(usize),
    /// An operator transfers all shards to the server with one log.
    TransferToSmall,
    /// The leader of shard 0 is killed, and starts again after the others have elected leaders.
    KillLeader,
}

impl Step {
    /// The steps that follow the bootstrap, and are repeated.
    pub const ROUND: [Self; 5] = [
        Self::TransferToSmall,
        Self::Restart(0),
        Self::Restart(1),
        Self::Restart(2),
        Self::KillLeader,
    ];
}

/// The result of one step.
#[derive(Debug)]
pub struct Outcome {
    /// From the end of the disturbance until the leaders had gathered.
    pub gathered_after: Duration,
    /// The handovers that servers began by themselves.
    pub handovers: usize,
    /// The clients' operations.
    pub counts: Counts,
}

/// The cluster on which the steps are played.
pub struct Cluster {
    /// Its servers.
    pub servers: Servers,
    shards: u16,
    clients: usize,
    seed: u64,
    steps: u64,
}

impl Cluster {
    /// Starts the servers, with their files under `home`. The second one runs the `previous` release, if there is one.
    pub fn start(
        binary: &Path,
        previous: Option<&Path>,
        home: &Path,
        network: [u8; 3],
        load: Load,
    ) -> Result<Self> {
        let Load {
            shards,
            clients,
            seed,
        } = load;
        let mut servers = Servers::new(binary, home, network, SERVERS, false, |_| Ok(None))?;
        servers.limits = &FLAGS;
        if let Some(previous) = previous {
            servers.use_previous(previous, false);
        }
        let mut cluster = Self {
            servers,
            shards,
            clients,
            seed,
            steps: 0,
        };
        (0..SERVERS).try_for_each(|at| cluster.start_server(at))?;
        cluster.wait_for_leaders()?;
        Ok(cluster)
    }

    fn start_server(&mut self, at: usize) -> Result<()> {
        let executors = if at == SMALL { 1 } else { self.shards };
        self.servers.flags = vec![
            format!("-executors={executors}"),
            format!("-shards={}", self.shards),
        ];
        self.servers.start(at)
    }

    /// Plays one step under load. A failed request, or leaders that do not gather, are a violation.
    pub fn play(&mut self, step: Step) -> Result<Outcome> {
        let handovers_before = self.count_handovers();
        let victim = match step {
            Step::Restart(at) => Some(at),
            Step::KillLeader => {
                // Requests that a killed leader has taken fail, so the clients start after the elections.
                let leader = self.servers.wait_agreed(PATIENCE)?;
                self.servers.kill(&[leader])?;
                self.wait_for_leaders()?;
                Some(leader)
            }
            Step::Bootstrap | Step::TransferToSmall => None,
        };
        let mut used = self.servers.endpoints().get();
        used.retain(|endpoint| Some(endpoint.ip) != victim.map(|at| self.servers.ip(at)));
        let endpoints = Endpoints::default();
        endpoints.set_servers(used);
        self.steps += 1;
        let stage = Stage::new(self.steps, self.shards, endpoints, None);
        let lock_index = super::membership::lock_index_rule(&self.servers);
        let clients = Clients::start(&stage, self.clients, self.seed.wrapping_add(self.steps));
        let gathered = self.disturb(step, victim, &stage);
        let history = History {
            operations: clients.finish(),
            lock_index,
        };
        let gathered_after = gathered?;
        if let Some(failure) = stage.first_failure() {
            return Err(Error::Violation(format!("a request has failed: {failure}")));
        }
        let mut counts = Counts::of(&history);
        final_checks::verify(&history, self.shards, &mut counts)?;
        Ok(Outcome {
            gathered_after,
            handovers: self.count_handovers() - handovers_before,
            counts,
        })
    }

    /// Carries out the part of `step` that clients must not notice, and returns how long the leaders took to gather.
    fn disturb(&mut self, step: Step, victim: Option<usize>, stage: &Stage) -> Result<Duration> {
        wait_for_service(|| stage.decided(), SERVED, PATIENCE, &mut self.servers)?;
        match step {
            Step::Restart(at) => self.servers.stop(at)?,
            Step::TransferToSmall => self.servers.wait("no transfer", PATIENCE, |servers| {
                let is_done = membership::transfer(servers, 0, Some(SMALL));
                is_done
                    .then_some(())
                    .ok_or_else(|| Error::Server("it has failed".into()))
            })?,
            Step::Bootstrap | Step::KillLeader => {}
        }
        if let Some(at) = victim {
            self.start_server(at)?;
        }
        let began = Instant::now();
        membership::settle(&mut self.servers)?;
        let shards = self.shards;
        self.servers
            .wait("the leaders did not gather", PATIENCE, |servers| {
                check_gathered(servers, shards)
            })?;
        let gathered_after = began.elapsed();
        wait_for_service(|| stage.decided(), SERVED, PATIENCE, &mut self.servers)?;
        Ok(gathered_after)
    }

    fn wait_for_leaders(&mut self) -> Result<()> {
        let shards = self.shards;
        self.servers.wait_agreed(PATIENCE)?;
        self.servers
            .wait("not all shards have a leader", PATIENCE, |servers| {
                shards_led(servers, shards).map(drop)
            })
    }

    fn count_handovers(&self) -> usize {
        let lines = |log: String| {
            let is_handover =
                |line: &&str| line.contains("transferring leadership") && line.contains(HANDOVER);
            log.lines().filter(is_handover).count()
        };
        self.servers
            .agents()
            .map(|agent| lines(agent.log_text()))
            .sum()
    }
}

/// The shape of the clients' work.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// Shards of the cluster.
    pub shards: u16,
    /// Concurrent clients.
    pub clients: usize,
    /// Seed of their choices.
    pub seed: u64,
}

/// How many shards the server at each position leads. Fails unless those are all `shards`.
fn shards_led(servers: &Servers, shards: u16) -> Result<Vec<u16>> {
    let mut led = vec![0; servers.count()];
    for at in (0..servers.count()).filter(|at| servers.pid(*at).is_some()) {
        let metrics = curia::metrics(&servers.nodes()[at], PATIENCE)?;
        led[at] = metrics.get("curia.raft.shards_led").unwrap_or_default() as u16;
    }
    if led.iter().sum::<u16>() != shards {
        return Err(Error::Server(format!("the servers lead {led:?} shards")));
    }
    Ok(led)
}

/// Fails while a handover is due.
fn check_gathered(servers: &Servers, shards: u16) -> Result<()> {
    let leader = agreed_leader(servers.agents(), |_, agent| agent.leader(PATIENCE))?;
    let led = shards_led(servers, shards)?;
    let is_done = |at: usize| at == leader || led[at] == 0;
    if leader != SMALL && (0..SERVERS).all(is_done) {
        return Ok(());
    }
    Err(Error::Server(format!(
        "the servers lead {led:?} shards, and the one at position {leader} leads shard 0"
    )))
}
