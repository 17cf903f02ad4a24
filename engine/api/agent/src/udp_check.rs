//! Runs a UDP health check once.
//!
//! A run sends an empty datagram. Many UDP services never answer, so silence until the timeout passes, as Consul
//! documents it. Only an error fails the check, usually the host's report that nothing listens on the port.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    os::fd::OwnedFd,
    time::{Duration, Instant},
};

use curia_registry::{local::Status, target::split_host_port};
use curia_runtime::{stream::Stream, timer};
use futures_lite::AsyncReadExt;

use crate::check_runner::{CheckResult, Reach, cause_of};

/// Passing unless the name is unknown or each of its addresses gives an error. The output matches Consul's.
pub(crate) async fn run(reach: &Reach, address: &str, timeout: Duration) -> CheckResult {
    match probe_any(reach, address, timeout).await {
        Ok(()) => (Status::Passing, format!("UDP connect {address}: Success")),
        Err(why) => (Status::Critical, why),
    }
}

async fn probe_any(reach: &Reach, address: &str, timeout: Duration) -> Result<(), String> {
    let started = Instant::now();
    let (host, port) = split_host_port(address);
    let resolved = timer::timeout(timeout, reach.names.resolve("udp", host, port)).await;
    let targets = resolved.ok_or_else(|| format!("dial udp: lookup {host}: i/o timeout"))??;
    let mut first_error = None;
    for target in targets {
        match probe(target, timeout.saturating_sub(started.elapsed())).await {
            Ok(()) => return Ok(()),
            Err(why) => first_error = first_error.or(Some(why)),
        }
    }
    Err(first_error.unwrap_or_else(|| format!("dial udp: lookup {host}: no such host")))
}

async fn probe(target: SocketAddr, timeout: Duration) -> Result<(), String> {
    let (source, mut stream) =
        send(target).map_err(|error| format!("dial udp {target}: {}", cause_of(&error)))?;
    match timer::timeout(timeout, stream.read(&mut [0])).await {
        Some(Err(error)) => Err(format!(
            "read udp {source}->{target}: read: {}",
            cause_of(&error)
        )),
        Some(Ok(_)) | None => Ok(()),
    }
}

/// Sends the datagram from a new socket, which is connected so that it receives ICMP errors.
fn send(target: SocketAddr) -> io::Result<(SocketAddr, Stream)> {
    let socket = match target {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
    };
    socket.set_nonblocking(true)?;
    socket.connect(target)?;
    socket.send(&[])?;
    let source = socket.local_addr()?;
    Ok((source, Stream::new(OwnedFd::from(socket).into())?))
}
