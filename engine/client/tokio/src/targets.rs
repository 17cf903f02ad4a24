//! The agents or servers that a client was given, and the order in which it tries the agents' addresses.
//!
//! All connections of a client share that order, so a new one begins where the last one has succeeded.

use std::{
    net::SocketAddr,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use curia_client_core::clusters::name_of;

use crate::{
    Error, Result,
    agent::{Address, Agent},
    config::{SERVER_PORT, split_port},
    name::{Name, Resolver},
};

/// Where one connection attempt goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Server(SocketAddr),
    /// An agent's position in the list, and one of its addresses; `None` for a Unix socket.
    Agent(usize, Option<SocketAddr>),
}

impl Target {
    pub(crate) fn is_agent(self) -> bool {
        matches!(self, Self::Agent(..))
    }

    /// Its name in the choice of a cluster.
    pub(crate) fn name(self) -> String {
        match self {
            Self::Server(address) | Self::Agent(_, Some(address)) => name_of(address),
            Self::Agent(position, None) => position.to_string(),
        }
    }

    pub(crate) fn is_of_agent(self, position: usize) -> bool {
        matches!(self, Self::Agent(own, _) if own == position)
    }
}

pub(crate) struct Targets {
    /// Empty for a client of servers.
    pub(crate) agents: Vec<Agent>,
    /// The name of each agent, or else of each server; `None` for a Unix socket.
    names: Vec<Option<Name>>,
    /// What was given, for messages.
    pub(crate) given: String,
    order: Mutex<Order>,
}

#[derive(Default)]
struct Order {
    /// It comes first, until it fails.
    chosen: Option<Target>,
    /// They come last, in the order of their failures.
    failed: Vec<Target>,
}

impl Targets {
    /// One of the two lists is empty.
    pub(crate) fn new(agents: Vec<Agent>, servers: &[String], resolver: Resolver) -> Result<Self> {
        let of_agent = |agent: &Agent| match &agent.address {
            Address::Tcp { host, port } => Some(Name::new(host, *port, resolver)),
            Address::Unix(_) => None,
        };
        let mut names = Vec::from_iter(agents.iter().map(of_agent));
        for server in servers {
            let (host, port) = split_port(server);
            let Ok(port) = port.map_or(Ok(SERVER_PORT), str::parse) else {
                let why = format!("server {server:?} is not of the form host or host:port");
                return Err(Error::Invalid(why));
            };
            names.push(Some(Name::new(host, port, resolver)));
        }
        if names.is_empty() {
            let why = "no server or agent was given: a client needs at least one";
            return Err(Error::Invalid(why.into()));
        }
        let given = agents.iter().map(Agent::to_string);
        Ok(Self {
            given: Vec::from_iter(given.chain(servers.iter().cloned())).join(", "),
            agents,
            names,
            order: Mutex::default(),
        })
    }

    /// Looks all names up, and waits at most `patience` for that.
    pub(crate) async fn look_up(&self, patience: Duration) {
        self.names.iter().flatten().for_each(Name::look_up);
        for name in self.names.iter().flatten() {
            name.looked_up(patience).await;
        }
    }

    /// What is wrong with the names.
    pub(crate) fn faults(&self) -> Vec<String> {
        self.names
            .iter()
            .flatten()
            .filter_map(Name::fault)
            .collect()
    }

    /// The addresses of the given servers.
    pub(crate) fn seeds(&self) -> Vec<SocketAddr> {
        let names = self.names[self.agents.len()..].iter().flatten();
        names.flat_map(Name::addresses).collect()
    }

    /// The addresses of all agents, the most promising first.
    pub(crate) fn ranked(&self) -> Vec<Target> {
        let mut targets = Vec::new();
        for (position, name) in self.names[..self.agents.len()].iter().enumerate() {
            let at = |address| Target::Agent(position, address);
            match name {
                Some(name) => targets.extend(name.addresses().into_iter().map(Some).map(at)),
                None => targets.push(at(None)),
            }
        }
        let mut order = self.order();
        order.failed.retain(|failed| targets.contains(failed));
        targets.sort_by_key(|target| {
            let failed_as = order.failed.iter().position(|failed| failed == target);
            (order.chosen != Some(*target), failed_as)
        });
        targets
    }

    pub(crate) fn choose(&self, target: Target) {
        self.order().chosen = Some(target);
    }

    /// Moves an agent's address to the end of the order.
    pub(crate) fn demote(&self, target: Target) {
        let mut order = self.order();
        order.chosen.take_if(|chosen| *chosen == target);
        order.failed.retain(|failed| *failed != target);
        order.failed.push(target);
    }

    pub(crate) fn label(&self, target: Target) -> String {
        match target {
            Target::Server(address) => address.to_string(),
            Target::Agent(position, address) => {
                let agent = &self.agents[position];
                match address.map(|address| address.ip().to_string()) {
                    Some(ip) if ip != agent.host() => format!("{agent} ({ip})"),
                    _ => agent.to_string(),
                }
            }
        }
    }

    fn order(&self) -> MutexGuard<'_, Order> {
        self.order.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::system_resolver;

    #[test]
    fn addresses_get_the_server_port() {
        let of = |servers: &[String]| Targets::new(Vec::new(), servers, system_resolver);
        let servers = ["::1", "[::1]:1", "127.0.0.1"].map(String::from);
        let found = of(&servers).unwrap().seeds();
        let found = Vec::from_iter(found.iter().map(ToString::to_string));
        assert_eq!(found, ["[::1]:8300", "[::1]:1", "127.0.0.1:8300"]);
        assert!(matches!(of(&[]), Err(Error::Invalid(_))));
        assert!(matches!(of(&["http://a".into()]), Err(Error::Invalid(_))));
    }
}
