//! Waits for the ports of Consul's client, so that a standby can start first and take them once that client is killed.

use std::{
    io,
    net::SocketAddr,
    os::{fd::OwnedFd, unix::net::UnixStream},
    time::Duration,
};

use curia_collections::ColdSort;
use curia_config::{AgentConfig, HttpAddress};
use curia_http::{ListenError, bind_exclusive};
use curia_io::event::is_readable_within;
use socket2::{Domain, Socket, Type};

use super::TARGET;
use crate::startup::{error::StartError, systemd};

/// Between two looks at a TCP port. A connection that comes between its two owners is refused.
const TCP_POLL: Duration = Duration::from_millis(1);
/// Between two looks at a Unix socket, each of which is a connection to Consul's client.
const UNIX_POLL: Duration = Duration::from_millis(10);

/// Fails if the agent could not open one of its ports even after Consul's client has freed it.
pub(crate) fn check_ports(config: &AgentConfig) -> Result<(), StartError> {
    let http = config.http_addresses.iter().filter_map(|it| match it {
        HttpAddress::Tcp(address) => Some((address, "-client, -http-port")),
        HttpAddress::Unix(_) => None,
    });
    let https = (config.security.https_addresses.iter()).map(|it| (it, "ports.https"));
    let dns = (config.dns.addresses.iter()).map(|it| (it, "-client, -dns-port"));
    let all = http.chain(https).chain(dns);
    // The kernel reports a missing permission or address before a port that is in use.
    for (address, flags) in all.filter(|(it, _)| try_bind(**it).is_err()) {
        match bind_exclusive(*address, flags) {
            Ok(_) | Err(ListenError::InUse { .. }) => {}
            Err(error @ ListenError::Denied { .. }) => {
                return Err(super::cannot(error).remedy(
                    "under systemd, add AmbientCapabilities=CAP_NET_BIND_SERVICE to the unit",
                ));
            }
            Err(error) => return Err(super::cannot(error)),
        }
    }
    Ok(())
}

/// Fails unless every `wanted` DNS address is served. Another agent only logs that, but a standby replaces a DNS server
/// that the machine uses.
pub(crate) fn require_dns(wanted: &[SocketAddr], served: &[SocketAddr]) -> Result<(), StartError> {
    match wanted.iter().find(|it| !served.contains(it)) {
        None => Ok(()),
        Some(address) => Err(super::cannot(format!("the DNS port {address} cannot be opened"))
            .remedy("move Consul's client, or whatever else listens there, to another port, or set ports.dns = -1")),
    }
}

/// Blocks until no other process serves HTTP or HTTPS at the agent's addresses. Returns false if the agent is told
/// to stop before.
pub(crate) fn await_ports(config: &AgentConfig, stop: &OwnedFd) -> bool {
    let https = config.security.https_addresses.iter();
    let mut addresses = Vec::from_iter(https.copied().map(HttpAddress::Tcp));
    addresses.extend(config.http_addresses.iter().cloned());
    addresses.cold_sort_by_key(|address| matches!(address, HttpAddress::Unix(_)));
    let mut is_first = true;
    while let Some(address) = addresses.iter().find(|it| is_in_use(it)) {
        if std::mem::take(&mut is_first) {
            log::info!(
                target: TARGET,
                "waiting for {address}, which is in use; kill Consul's client, and start it on its new ports"
            );
            systemd::report_started();
        }
        let pause = match address {
            HttpAddress::Tcp(_) => TCP_POLL,
            HttpAddress::Unix(_) => UNIX_POLL,
        };
        if is_readable_within(stop, pause) {
            return false;
        }
    }
    true
}

/// Any other error is left to the real bind, which words it.
fn is_in_use(address: &HttpAddress) -> bool {
    match address {
        HttpAddress::Tcp(address) => {
            try_bind(*address).is_err_and(|it| it.kind() == io::ErrorKind::AddrInUse)
        }
        HttpAddress::Unix(path) => UnixStream::connect(path).is_ok(),
    }
}

/// It does not listen, because closing the socket would reset the connections that it had taken.
fn try_bind(address: SocketAddr) -> io::Result<()> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())
}
