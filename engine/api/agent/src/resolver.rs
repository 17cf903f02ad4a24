//! Resolves the host names of checks on worker threads.
//!
//! The system's resolver blocks: it reads files, and may wait many seconds for a name server. It runs on
//! [`LANES`] threads, chosen by the name, so a silent name server delays only the checks of its own names
//! and a few others, and never the executor. A caller that has gone (its check timed out) is not waited
//! for. IP addresses need no resolver.

use std::{
    hash::{BuildHasher, RandomState},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    rc::Rc,
};

use curia_runtime::{resolve::resolve_host, worker_thread::WorkerThread};

/// Threads that look up names.
const LANES: usize = 4;

/// Ports that are known without `/etc/services`, which containers often lack.
const COMMON_SERVICES: &str = "ftp 21/tcp\nssh 22/tcp\nsmtp 25/tcp\nhttp 80/tcp\nhttps 443/tcp";

/// The way to the resolver.
pub(crate) struct Resolver {
    lanes: [Rc<WorkerThread>; LANES],
    hasher: RandomState,
}

impl Resolver {
    /// Threads start with the first name that each looks up.
    pub(crate) fn new() -> Self {
        Self {
            lanes: std::array::from_fn(|_| WorkerThread::new("curia-names")),
            hasher: RandomState::new(),
        }
    }

    /// Addresses of a host, which is this machine if empty. The port is a number or a name.
    pub(crate) async fn resolve(&self, host: &str, port: &str) -> Result<Vec<SocketAddr>, String> {
        let port = match port.parse() {
            Ok(port) => port,
            Err(_) => self.port(port).await?,
        };
        if host.is_empty() {
            return Ok(vec![(Ipv4Addr::LOCALHOST, port).into()]);
        }
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(vec![(ip, port).into()]);
        }
        let name = host.to_owned();
        let look_up = move || resolve_host(&name, port);
        let found = self.lane(host).run(look_up).await.flatten();
        found.map_err(|error| format!("dial tcp: lookup {host}: {error}"))
    }

    async fn port(&self, name: &str) -> Result<u16, String> {
        let read = || std::fs::read_to_string("/etc/services");
        let services = self.lane(name).run(read).await.flatten();
        port_named(&services.unwrap_or_default(), name)
            .or_else(|| port_named(COMMON_SERVICES, name))
            .ok_or_else(|| format!("dial tcp: lookup tcp/{name}: unknown port"))
    }

    fn lane(&self, name: &str) -> &Rc<WorkerThread> {
        &self.lanes[self.hasher.hash_one(name) as usize % LANES]
    }
}

/// The TCP port of a name or alias in a text of the format services(5).
fn port_named(services: &str, name: &str) -> Option<u16> {
    services.lines().find_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let official = words.next()?;
        let port = words.next()?.strip_suffix("/tcp")?.parse().ok()?;
        let named = words
            .chain([official])
            .any(|word| word.eq_ignore_ascii_case(name));
        named.then_some(port)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_found_by_name_or_alias() {
        let services = "# ports\nntp 123/udp\nhttp\t80/tcp www # web\n";
        assert_eq!(port_named(services, "HTTP"), Some(80));
        assert_eq!(port_named(services, "www"), Some(80));
        assert_eq!(port_named(services, "ntp"), None);
        assert_eq!(port_named(services, "web"), None);
        assert_eq!(port_named(COMMON_SERVICES, "ssh"), Some(22));
    }
}
