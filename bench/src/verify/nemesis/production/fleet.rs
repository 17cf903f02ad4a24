//! The client agents and the secondary datacenter of a production run, their configuration, and their faults.
//!
//! One fault of the client agents and one of the secondary are in force at a time. They last for several cycles of
//! the primary's faults, so that a client agent is sometimes silent for long enough to be declared failed.

use std::{net::Ipv4Addr, path::Path};

use curia_harness::{
    Agent,
    acl::{self, ROOT},
    flags,
    network::Cuts,
    pki::merged,
};
use curia_native::ClientTls;
use serde_json::{Value, json};

use crate::{
    Error, Result,
    harness::cluster::pki::Pki,
    verify::nemesis::{
        endpoints::{Endpoint, Endpoints},
        faults::Fault,
        final_checks::EQUAL_MAX,
        http::APPLICATION_TOKEN,
        random::Dice,
        schedule::Done,
        servers::{SMALL_LIMITS, Servers, epoll_if_even},
    },
};

const AGENT_TOKEN: &str = "a1b2c3d4-0000-4000-8000-0000000000a2";
const REPLICATION_TOKEN: &str = "a1b2c3d4-0000-4000-8000-0000000000a3";
/// The policy of the applications.
pub const APPLICATION_POLICY: &str = "application";
/// The policy of the holders and watchers of `curia-client`, which changes during a run.
pub const RUST_CLIENT_POLICY: &str = "rust-client";
/// Its rules between those changes.
pub const RUST_CLIENT_RULES: &str =
    r#"key_prefix "" { policy = "write" } session_prefix "" { policy = "write" }"#;
/// The token that has it.
pub const RUST_CLIENT_TOKEN: &str = "a1b2c3d4-0000-4000-8000-0000000000a4";
/// Each policy's name and rules, and the token that has it.
const POLICIES: [(&str, &str, &str); 4] = [
    (RUST_CLIENT_POLICY, RUST_CLIENT_RULES, RUST_CLIENT_TOKEN),
    (
        APPLICATION_POLICY,
        r#"key_prefix "" { policy = "write" } session_prefix "" { policy = "write" }
           service_prefix "" { policy = "write" } node_prefix "" { policy = "read" }
           node "nemesis" { policy = "write" }"#,
        APPLICATION_TOKEN,
    ),
    (
        "agent",
        r#"node_prefix "" { policy = "write" } service_prefix "" { policy = "read" }"#,
        AGENT_TOKEN,
    ),
    ("replication", r#"acl = "write""#, REPLICATION_TOKEN),
];
/// Names, in the order of their addresses. The last client of the primary runs the previous release, if any.
const NAMES: [&str; 7] = [
    "secondary-1",
    "secondary-2",
    "secondary-3",
    "secondary-client",
    "client-1",
    "client-2",
    "client-3",
];
const SECONDARY_SERVERS: usize = 3;
/// The last octet of the first address, beyond those of the primary's servers.
const FIRST_HOST: u8 = 51;
/// Most cycles that a fault lasts.
const CYCLES_MAX: usize = 3;

/// The agents other than the primary's servers.
pub struct Fleet {
    /// What native clients connect with.
    pub tls: ClientTls,
    members: Vec<(Endpoint, Agent)>,
    endpoints: Endpoints,
    dice: Dice,
    cuts: Cuts,
    /// The faults of the client agents and those of the secondary, each taken in turn.
    faults: [Vec<Fault>; 2],
    /// For how many more cycles the present faults last.
    cycles_left: usize,
}

impl Fleet {
    /// Writes the configuration of all agents, and gives `servers` theirs. Nothing is started.
    pub fn new(servers: &mut Servers, faults: &[Fault], seed: u64, home: &Path) -> Result<Self> {
        let pki = Pki::create(&servers.binary, home)?;
        let [a, b, c, _] = servers.ip(0).octets();
        let ip = |at: usize| Ipv4Addr::new(a, b, c, FIRST_HOST + at as u8);
        let (primary, secondary) = (servers.all_addresses(), (0..SECONDARY_SERVERS).map(ip));
        let config = |datacenter: &str, tokens: Value| {
            let own = json!({"datacenter": datacenter, "primary_datacenter": "dc1", "session_ttl_min": "1s"});
            merged(&own, acl::config(tokens))
        };
        let mut members = Vec::new();
        for (at, name) in NAMES.into_iter().enumerate() {
            let endpoint = Endpoint {
                name: name.into(),
                ip: ip(at),
                starts: 0,
                is_client: at >= SECONDARY_SERVERS,
                is_secondary: at <= SECONDARY_SERVERS,
            };
            let previous = servers.previous().filter(|_| at == NAMES.len() - 1);
            let binary = previous.unwrap_or(&servers.binary);
            let mut agent = Agent::new(binary, home, name, ip(at).into(), Vec::new());
            agent.env.extend_from_slice(&servers.env);
            agent.env.extend(epoll_if_even(at as u64));
            let file = if endpoint.is_client {
                let (datacenter, seeds) = match endpoint.is_secondary {
                    true => ("dc2", secondary.clone().collect()),
                    false => ("dc1", primary.clone()),
                };
                agent.place(flags::joining(seeds));
                agent
                    .flags
                    .push("-set=performance.rpc_hold_timeout=1s".into());
                pki.config_flag("client", config(datacenter, json!({"agent": AGENT_TOKEN})))?
            } else {
                agent.place(flags::server(SECONDARY_SERVERS, secondary.clone()));
                agent.flags.extend(SMALL_LIMITS.map(String::from));
                agent.flags.extend_from_slice(&servers.flags);
                let tokens = json!({"agent": AGENT_TOKEN, "replication": REPLICATION_TOKEN});
                let wan = json!({"retry_join_wan": primary, "retry_interval_wan": "2s"});
                pki.config_flag("server", merged(&config("dc2", tokens), wan))?
            };
            agent.flags.push(file);
            members.push((endpoint, agent));
        }
        let tokens = json!({"agent": AGENT_TOKEN, "initial_management": ROOT});
        (servers.flags).push(pki.config_flag("server", config("dc1", tokens))?);

        let own = pki.authority.issue("-cli")?;
        let tls = ClientTls::with_certificate(
            &pki.authority.file,
            "server.dc1.consul",
            own.cert,
            own.key,
        );
        let mut dice = Dice::new(seed, 2);
        let kinds = [
            [Fault::ClientKill, Fault::ClientPause, Fault::ClientCut],
            [Fault::SecondaryKill, Fault::SecondaryPause, Fault::WanCut],
        ];
        let faults = kinds.map(|mut kinds| {
            kinds.rotate_left(dice.below(3));
            Vec::from_iter(kinds.into_iter().filter(|kind| faults.contains(kind)))
        });
        Ok(Self {
            tls: tls.map_err(|error| Error::Server(error.to_string()))?,
            members,
            endpoints: servers.endpoints(),
            dice,
            cuts: Cuts::default(),
            faults,
            cycles_left: 0,
        })
    }

    /// Creates the policies and tokens in the primary, and starts the agents.
    pub fn start(&mut self, servers: &mut Servers) -> Result<()> {
        for (name, rules, secret) in POLICIES {
            // An earlier attempt may have had its effect without an answer.
            servers.wait("a token was not created", EQUAL_MAX, |servers| {
                let server = servers.agents().next().expect("there are servers");
                let (policy, own) = (format!("/v1/acl/policy/name/{name}"), "/v1/acl/token/self");
                acl::as_root(server, "GET", &policy, &Value::Null)
                    .or_else(|_| acl::policy(server, name, rules))?;
                let token = json!({"SecretID": secret, "Policies": [{"Name": name}]});
                (server
                    .http()
                    .document("GET", &acl::with(own, secret), &Value::Null))
                .or_else(|_| acl::token(server, &token))
            })?;
        }
        self.heal()
    }

    /// The agents.
    pub fn members(&self) -> &[(Endpoint, Agent)] {
        &self.members
    }

    /// The address of any server of the secondary.
    pub fn secondary_server(&mut self) -> Ipv4Addr {
        self.members[self.dice.below(SECONDARY_SERVERS)].0.ip
    }

    /// Begins the next faults, if the present ones have lasted long enough.
    pub fn step(&mut self, servers: &Servers, done: &mut Done) -> Result<()> {
        if self.cycles_left == 0 {
            self.heal()?;
            self.cycles_left = 1 + self.dice.below(CYCLES_MAX);
            for group in 0..self.faults.len() {
                if let Some(&fault) = self.faults[group].first() {
                    self.faults[group].rotate_left(1);
                    self.begin(fault, servers)?;
                    done.count(fault);
                }
            }
        }
        self.cycles_left -= 1;
        Ok(())
    }

    fn begin(&mut self, fault: Fault, servers: &Servers) -> Result<()> {
        use Fault::*;
        let (secondary, clients) = self.members.split_at_mut(SECONDARY_SERVERS);
        let mut others = Vec::from_iter(servers.all_addresses().into_iter().map(Into::into));
        let group = match fault {
            ClientKill | ClientPause | ClientCut => {
                others.extend(secondary.iter().map(|(_, agent)| agent.ip));
                clients
            }
            _ => secondary,
        };
        let victims = match fault {
            ClientCut | WanCut if self.dice.once_in(2) => (0..group.len()).collect(),
            _ => self.dice.some_servers(group.len()),
        };
        for at in victims {
            let agent = &mut group[at].1;
            match fault {
                ClientKill | SecondaryKill => drop(agent.kill()),
                ClientPause | SecondaryPause => agent.pause(),
                _ => (others.iter()).try_for_each(|other| self.cuts.cut(agent.ip, *other))?,
            }
        }
        // A client agent that is back at once keeps its sessions.
        if fault == ClientKill && self.dice.once_in(2) {
            self.start_all()?;
        }
        Ok(())
    }

    /// Ends the faults, and starts the agents that do not run.
    pub fn heal(&mut self) -> Result<()> {
        self.check_alive()?;
        self.cycles_left = 0;
        self.cuts.heal()?;
        self.members
            .iter_mut()
            .for_each(|(_, agent)| agent.resume());
        self.start_all()
    }

    fn start_all(&mut self) -> Result<()> {
        for (endpoint, agent) in &mut self.members {
            endpoint.starts += u64::from(!agent.is_running());
        }
        let endpoints = self.members.iter().map(|(endpoint, _)| endpoint.clone());
        self.endpoints.set_others(endpoints.collect());
        self.members
            .iter_mut()
            .try_for_each(|(_, agent)| agent.start())
    }

    /// `Err` with the end of its log if an agent has ended by itself.
    pub fn check_alive(&mut self) -> Result<()> {
        self.members
            .iter_mut()
            .try_for_each(|(_, agent)| agent.check_alive())
    }
}
