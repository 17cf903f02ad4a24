//! Opens the DNS ports and starts the DNS interface on one executor.
//!
//! A DNS port that cannot be opened is logged and does not fail the start:
//! several agents may share a machine without having chosen ports for DNS.

use std::{
    io::ErrorKind,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use curia_config::{AgentConfig, dns::DNS_PORT};
use curia_datapath::services;
use curia_dns::{DnsService, Listener, Sources};
use curia_http::bind_after_others;

use super::Executor;
use crate::startup::error::{Context, StartError};

const FLAGS: &str = "-client, -dns-port";
/// How long a killed predecessor's UDP port may outlast its TCP port.
const UDP_TIMEOUT: Duration = Duration::from_millis(100);
/// Between two attempts to bind it.
const UDP_PAUSE: Duration = Duration::from_millis(5);

/// Opens the DNS ports, and leaves in `config` the addresses that are served. Call it after the other ports are open.
pub fn listen_for_dns(config: &mut AgentConfig) -> Vec<Listener> {
    let mut listeners = Vec::new();
    config.dns.addresses.retain(|address| {
        let opened = open(*address).map(|listener| listeners.push(listener));
        if let Err(why) = &opened {
            let level = match address.port() {
                DNS_PORT => log::Level::Warn,
                _ => log::Level::Error,
            };
            log::log!(target: "agent.dns", level, "{why}; DNS is not served at this address");
        }
        opened.is_ok()
    });
    listeners
}

fn open(address: SocketAddr) -> Result<Listener, String> {
    let tcp = bind_after_others(address, FLAGS).map_err(|error| error.to_string())?;
    let deadline = Instant::now() + UDP_TIMEOUT;
    loop {
        match Listener::beside(&tcp) {
            Ok(listener) => return Ok(listener),
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                std::thread::sleep(UDP_PAUSE);
            }
            Err(error) => {
                return Err(format!(
                    "{FLAGS}: cannot listen on {address} for UDP: {error}: choose another address with {FLAGS}"
                ));
            }
        }
    }
}

impl Executor {
    /// Serves DNS. Until the catalog can be read, lookups wait as HTTP requests do.
    pub(super) fn start_dns(&self, listeners: Vec<Listener>) -> Result<(), StartError> {
        let config = &self.config;
        let sources = Sources {
            catalog: services::dns_catalog(&self.gateway, &self.service),
            lists: self.service.lists(),
            tokens: Arc::clone(&self.place.tokens),
            datacenter: config.datacenter.clone(),
            meter: self.event_loop.status_cache.meter().clone(),
        };
        let options = &config.dns;
        let service = DnsService::start(listeners, sources, options.clone());
        self.dns.replace(Some(service.context("DNS")?));
        for address in &options.addresses {
            log::info!(target: "agent.dns", "Started DNS server: address={address} network=udp,tcp");
        }
        Ok(())
    }

    /// Applies reloaded settings, if this executor serves DNS.
    pub(super) fn configure_dns(&self, config: &AgentConfig) {
        if let Some(service) = &*self.dns.borrow() {
            service.configure(&config.dns);
        }
    }
}
