//! The agents that clients may send to, as the fault schedule publishes them.

use std::{
    net::Ipv4Addr,
    sync::{Arc, Mutex, PoisonError},
};

use curia_harness::HTTP_PORT;

use super::http::Http;

/// One agent, whether it runs or not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Its node name.
    pub name: String,
    /// Its address.
    pub ip: Ipv4Addr,
    /// How often it was started. A start is published before its process exists.
    pub starts: u64,
    /// Whether it is a client agent.
    pub is_client: bool,
    /// Whether it is in the secondary datacenter.
    pub is_secondary: bool,
}

impl Endpoint {
    /// A connection for requests to its own datacenter.
    pub fn local(&self) -> Http {
        Http::new((self.ip, HTTP_PORT).into())
    }

    /// A connection for requests to the primary datacenter.
    pub fn primary(&self) -> Http {
        let mut http = self.local();
        http.datacenter = self.is_secondary.then_some("dc1");
        http
    }
}

/// A shared list: the servers of the primary datacenter, and then all other agents.
#[derive(Clone, Debug, Default)]
pub struct Endpoints(Arc<Mutex<[Vec<Endpoint>; 2]>>);

impl Endpoints {
    /// The list now.
    pub fn get(&self) -> Vec<Endpoint> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .concat()
    }

    /// Replaces the servers of the primary datacenter.
    pub fn set_servers(&self, servers: Vec<Endpoint>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)[0] = servers;
    }

    /// Replaces the other agents.
    pub fn set_others(&self, others: Vec<Endpoint>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)[1] = others;
    }
}
