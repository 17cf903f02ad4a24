//! The cluster of one scene: servers with default flags, TLS and ACLs, and a client agent attached to each.

use std::{net::Ipv4Addr, path::Path};

use curia_fault::process;
use curia_harness::{
    Agent, PATIENCE,
    acl::{self, ROOT},
    agent::agreed_leader,
    flags,
    pki::merged,
    poll,
};
use serde_json::{Value, json};

use super::{
    Run,
    probes::{DELETED_ACCESSOR, DELETED_TOKEN, MAX_STALE},
};
use crate::{
    Error, Result,
    harness::cluster::pki::Pki,
    verify::nemesis::{
        disk::Disk, http::APPLICATION_TOKEN, membership, network::Place, servers::Servers,
    },
};

/// Disk space for each shard, and once more for the file system: several log segments of the default size.
const DISK_BYTES_PER_SHARD: usize = 256 << 20;
/// The last octet of the first client agent's address.
const FIRST_CLIENT_HOST: u8 = 51;
/// More than a leader keeps of its log in memory.
const LAG_BYTES: usize = 20_000_000;
const LAG_VALUE_BYTES: usize = 400_000;

/// The running agents.
pub(super) struct Cluster {
    pub(super) servers: Servers,
    /// By the position of the server that each was attached to at first.
    pub(super) clients: Vec<Agent>,
    /// The position of the scene's leader.
    pub(super) leader: usize,
    /// That of its follower.
    pub(super) follower: usize,
}

impl Cluster {
    /// Starts all agents, with their files under `home`.
    pub(super) fn start(run: &Run, place: &mut Place, home: &Path) -> Result<Self> {
        let leader = run.seed as usize % run.size;
        let follower = (leader + 1) % run.size;
        let victims = run.scene.victims(leader, follower);
        let mut positions = 0..run.size;
        let disk = |directory: &Path| {
            let hangs = run.scene.hangs() && positions.next() == Some(victims[0]);
            let bytes = DISK_BYTES_PER_SHARD * (usize::from(run.shards) + 1);
            hangs
                .then(|| Disk::create(directory, bytes, true))
                .transpose()
        };
        let mut servers = Servers::new(run.binary, home, run.network, run.size, false, disk)?;
        let pki = Pki::create(run.binary, home)?;
        let config = |role| {
            let tokens = json!({"initial_management": ROOT, "default": APPLICATION_TOKEN});
            let dns = json!({"dns_config": {"max_stale": format!("{MAX_STALE:?}")}});
            pki.config_flag(role, merged(&dns, acl::config(tokens)))
        };
        servers.limits = &[];
        servers.flags = vec![format!("-shards={}", run.shards), config("server")?];
        servers
            .flags
            .extend(run.executors.map(|it| format!("-executors={it}")));
        servers.env.extend(
            run.plant
                .map(|it| (process::VARIABLE.into(), format!("{it:?}"))),
        );
        (0..run.size).try_for_each(|at| servers.start(at))?;
        membership::settle(&mut servers)?;
        create_tokens(&servers.at(0).agent)?;
        let mut cluster = Self {
            servers,
            clients: Vec::new(),
            leader,
            follower,
        };
        cluster.place_leaders()?;
        cluster.start_clients(&config("client")?, place, home)?;
        Ok(cluster)
    }

    /// Gives all shards to the scene's leader.
    fn place_leaders(&mut self) -> Result<()> {
        let wanted = self.leader;
        self.servers
            .wait("no leadership transfer", PATIENCE, |servers| {
                let is_done = membership::transfer(servers, wanted, Some(wanted));
                let leader = agreed_leader(servers.agents(), |_, agent| agent.leader(PATIENCE))?;
                if is_done && leader == wanted {
                    return Ok(());
                }
                Err(Error::Server(format!(
                    "the server at position {leader} leads"
                )))
            })
    }

    /// A client agent chooses its server at random, so all others refuse it until it is attached.
    fn start_clients(&mut self, config: &str, place: &mut Place, home: &Path) -> Result<()> {
        let nodes = self.servers.nodes();
        for (at, own) in nodes.iter().enumerate() {
            let [a, b, c, _] = own.ip.octets();
            let ip = Ipv4Addr::new(a, b, c, FIRST_CLIENT_HOST + at as u8);
            for other in nodes.iter().filter(|it| it.ip != own.ip) {
                place.refuse(ip, other.ip)?;
            }
            let name = format!("client-{}", at + 1);
            let mut agent = Agent::new(&self.servers.binary, home, &name, ip.into(), Vec::new());
            agent.place(flags::joining([own.ip]).chain([config.to_owned()]));
            agent.env.extend_from_slice(&self.servers.env);
            agent.start()?;
            self.clients.push(agent);
        }
        self.wait_for_sessions()?;
        place.heal()
    }

    /// The servers, and then the client agents.
    pub(super) fn agents(&self) -> impl Iterator<Item = &Agent> {
        self.servers.agents().chain(&self.clients)
    }

    /// Waits until a session can be created at each agent, which needs all shards and that agent's health.
    pub(super) fn wait_for_sessions(&mut self) -> Result<()> {
        self.servers.check_alive()?;
        self.clients.iter_mut().try_for_each(Agent::check_alive)?;
        self.agents().try_for_each(|agent| {
            poll(PATIENCE, || {
                acl::as_root(agent, "PUT", "/v1/session/create", &Value::Null)
            })
            .map(drop)
        })
    }

    /// Kills the follower, and writes so much to `key` that it will need entries from the leader's disk.
    pub(super) fn make_follower_lag(&mut self, key: &str) -> Result<()> {
        self.servers.kill(&[self.follower])?;
        let http = self.servers.at(self.leader).agent.http();
        for number in 0..LAG_BYTES / LAG_VALUE_BYTES {
            http.send("PUT", key, &vec![number as u8; LAG_VALUE_BYTES])?;
        }
        Ok(())
    }

    /// How often any agent has logged a text.
    pub(super) fn count_in_logs(&self, text: &str) -> usize {
        self.agents()
            .map(|it| it.log_text().matches(text).count())
            .sum()
    }

    /// Kills all agents, which ends the requests that wait for them.
    pub(super) fn kill(&mut self) {
        self.clients.clear();
        self.servers
            .kill_after_power_cut(&Vec::from_iter(0..self.servers.count()));
    }
}

fn create_tokens(server: &Agent) -> Result<()> {
    acl::wait_for_root(server)?;
    let rules = ["key", "session", "node", "service"]
        .map(|it| format!(r#"{it}_prefix "" {{ policy = "write" }}"#));
    acl::policy(server, "application", &rules.join("\n"))?;
    let policies = json!([{"Name": "application"}]);
    acl::token(
        server,
        &json!({"SecretID": APPLICATION_TOKEN, "Policies": policies}),
    )?;
    let deleted =
        json!({"AccessorID": DELETED_ACCESSOR, "SecretID": DELETED_TOKEN, "Policies": policies});
    acl::token(server, &deleted).map(drop)
}
