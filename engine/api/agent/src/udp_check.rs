//! Runs a UDP health check once.
//!
//! A run sends empty datagrams. Many UDP services never answer, so silence until the timeout passes, as Consul
//! documents it. Only an error fails the check, usually the host's report that nothing listens on the port, or
//! the report of a router or of this kernel that the host is unreachable.
//!
//! Linux sends another machine only one such report per second, for all its ports together. So after a refusal, the
//! checks of that host take turns, and silence passes only if it has also lasted for a whole turn. The wait for a turn
//! does not count towards the timeout, and leaves the check's status as it is.

use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    os::fd::{AsRawFd, OwnedFd},
    rc::Rc,
    time::{Duration, Instant},
};

use curia_registry::{local::Status, target::split_host_port};
use curia_runtime::{stream::Stream, sync::Semaphore, timer};
use futures_lite::AsyncReadExt;

use crate::check_runner::{CheckResult, Reach, cause_of};

/// The time between two datagrams while the host has refused none.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two datagrams of a turn.
const TURN_INTERVAL: Duration = Duration::from_millis(250);
/// The datagrams of a turn, which span more than the second between two reports.
const TURN_DATAGRAMS: usize = 6;
/// How long after a refusal the checks of a host take turns. It is longer than a turn.
const RATE_LIMITED_FOR: Duration = Duration::from_secs(2);

/// The hosts that are being checked, or have just refused a datagram.
#[derive(Default)]
pub(crate) struct UdpHosts(RefCell<HashMap<IpAddr, Rc<Host>>>);

impl UdpHosts {
    fn get(&self, address: IpAddr) -> Rc<Host> {
        let mut hosts = self.0.borrow_mut();
        hosts.retain(|_, host| Rc::strong_count(host) > 1 || host.is_rate_limited());
        Rc::clone(hosts.entry(address).or_default())
    }
}

struct Host {
    refused_at: Cell<Option<Instant>>,
    turn: Semaphore,
}

impl Default for Host {
    fn default() -> Self {
        Self {
            refused_at: Cell::new(None),
            turn: Semaphore::new(1),
        }
    }
}

impl Host {
    fn is_rate_limited(&self) -> bool {
        self.refused_at
            .get()
            .is_some_and(|at| at.elapsed() < RATE_LIMITED_FOR)
    }

    /// Tries one port. `ask` sends a datagram, and returns `None` after the given time without an answer or an error.
    async fn probe(
        &self,
        timeout: Duration,
        mut ask: impl AsyncFnMut(Duration) -> Option<io::Result<()>>,
    ) -> io::Result<()> {
        let note_refusal = |_: &io::Error| self.refused_at.set(Some(Instant::now()));
        let mut left = timeout;
        let mut has_had_turn = false;
        loop {
            if self.is_rate_limited() && !has_had_turn {
                let _turn = self.turn.acquire_permit(1).await;
                for _ in 0..TURN_DATAGRAMS {
                    if let Some(result) = ask(TURN_INTERVAL).await {
                        return result.inspect_err(note_refusal);
                    }
                    left = left.saturating_sub(TURN_INTERVAL);
                }
                has_had_turn = true;
            } else {
                let wait = left.min(RESEND_INTERVAL);
                if let Some(result) = ask(wait).await {
                    return result.inspect_err(note_refusal);
                }
                left -= wait;
            }
            // A turn alone is shorter than the 3 s in which the kernel gives up on a neighbour.
            if left.is_zero() && (has_had_turn || !self.is_rate_limited()) {
                return Ok(());
            }
        }
    }
}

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
        match probe(
            &reach.udp_hosts,
            target,
            timeout.saturating_sub(started.elapsed()),
        )
        .await
        {
            Ok(()) => return Ok(()),
            Err(why) => first_error = first_error.or(Some(why)),
        }
    }
    Err(first_error.unwrap_or_else(|| format!("dial udp: lookup {host}: no such host")))
}

async fn probe(hosts: &UdpHosts, target: SocketAddr, timeout: Duration) -> Result<(), String> {
    let (source, mut stream) =
        connect(target).map_err(|error| format!("dial udp {target}: {}", cause_of(&error)))?;
    // Reports within this machine have no limit.
    let is_local = target.ip().is_loopback() || target.ip() == source.ip();
    let host = if is_local {
        Rc::default()
    } else {
        hosts.get(target.ip())
    };
    let ask = async move |wait: Duration| {
        // This also returns an error that has arrived since the last read.
        // A datagram that a full queue has dropped says nothing about the service.
        if let Err(error) = stream.socket().send(&[])
            && error.raw_os_error() != Some(libc::ENOBUFS)
        {
            return Some(Err(error));
        }
        let read = timer::timeout(wait, stream.read(&mut [0])).await?;
        Some(read.map(drop))
    };
    let probed = Host::probe(&host, timeout, ask).await;
    probed.map_err(|error| format!("read udp {source}->{target}: read: {}", cause_of(&error)))
}

/// A new socket, which is connected so that it receives ICMP errors.
fn connect(target: SocketAddr) -> io::Result<(SocketAddr, Stream)> {
    let socket = match target {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
    };
    // Otherwise Linux hides that a host or a network is unreachable. An IPv6 socket can also reach a mapped IPv4 address.
    enable(&socket, libc::IPPROTO_IP, libc::IP_RECVERR)?;
    if target.is_ipv6() {
        enable(&socket, libc::IPPROTO_IPV6, libc::IPV6_RECVERR)?;
    }
    socket.set_nonblocking(true)?;
    socket.connect(target)?;
    let source = socket.local_addr()?;
    Ok((source, Stream::new(OwnedFd::from(socket).into())?))
}

/// Switches an option on, unless the kernel lacks it, as a sandbox may.
fn enable(socket: &UdpSocket, level: libc::c_int, option: libc::c_int) -> io::Result<()> {
    let on = libc::c_int::from(true);
    let bytes = size_of_val(&on) as libc::socklen_t;
    let value = (&raw const on).cast();
    // SAFETY: the pointer and the length describe the local integer.
    if unsafe { libc::setsockopt(socket.as_raw_fd(), level, option, value, bytes) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        Some(libc::ENOPROTOOPT) => Ok(()),
        _ => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use curia_runtime::{executor::spawn_thread, spawn_local};

    use super::*;

    #[test]
    fn a_host_stays_unreachable_although_its_report_takes_longer_than_a_turn() {
        let executor = spawn_thread(|| async {
            let host = Host::default();
            let mut passes = Vec::new();
            for _ in 0..2 {
                let mut waited = Duration::ZERO;
                let ask = async |wait: Duration| {
                    waited += wait;
                    let is_reported = waited >= Duration::from_secs(3);
                    is_reported.then(|| Err(io::ErrorKind::HostUnreachable.into()))
                };
                passes.push(host.probe(Duration::from_secs(10), ask).await.is_ok());
            }
            passes
        });
        assert_eq!(executor.join().unwrap(), [false, false]);
    }

    #[test]
    fn closed_ports_fail_although_their_host_reports_one_per_second() {
        let executor = spawn_thread(|| async {
            let hosts = Rc::new(UdpHosts::default());
            let next_report_at = Rc::new(Cell::new(Instant::now()));
            let runs = [true, true, false, true, true].map(|is_closed| {
                let hosts = Rc::clone(&hosts);
                let next_report_at = Rc::clone(&next_report_at);
                let ask = async move |wait: Duration| {
                    let now = Instant::now();
                    if is_closed && now >= next_report_at.get() {
                        next_report_at.set(now + Duration::from_secs(1));
                        return Some(Err(io::Error::from(io::ErrorKind::ConnectionRefused)));
                    }
                    timer::sleep(wait).await;
                    None
                };
                spawn_local(async move {
                    let host = hosts.get(Ipv4Addr::LOCALHOST.into());
                    host.probe(Duration::from_millis(100), ask).await.is_ok()
                })
            });
            let mut passes = Vec::new();
            for run in runs {
                passes.push(run.await);
            }
            passes
        });
        assert_eq!(executor.join().unwrap(), [false, false, true, false, false]);
    }
}
