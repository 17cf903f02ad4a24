//! Loopback addresses, reserved ports, a private network namespace, and partitions within it.
//!
//! The calling thread moves into the namespace, and every process and thread that it starts inherits it. Routing
//! rules there drop all packets from one address to another; the machine's loopback is not affected.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use socket2::{Domain, Socket, Type};

use crate::{Context, Result, tool};

/// The address block 127.a.b.0/24 of this process, so that runs side by side do not meet.
pub fn own_network() -> [u8; 3] {
    let pid = std::process::id();
    [127, 16 + (pid % 200) as u8, 1 + (pid / 200 % 250) as u8]
}

/// A TCP port of 127.0.0.1 that belongs to this process until it exits.
///
/// A test that binds port 0 and closes the socket can lose that port to another process. Here the socket stays
/// bound, and does not listen. So the kernel gives the port to nobody else, connections to it are refused, and a
/// listener with `SO_REUSEADDR`, as those of curia, Rust and Go are, can take and release it any number of times.
pub fn reserve_port() -> SocketAddr {
    reserve_port_at(Ipv4Addr::LOCALHOST.into())
}

/// [`reserve_port`] for another address of this machine.
pub fn reserve_port_at(ip: IpAddr) -> SocketAddr {
    let any = SocketAddr::new(ip, 0);
    let reserve = || -> io::Result<Option<SocketAddr>> {
        let socket = Socket::new(Domain::for_address(any), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&any.into())?;
        let address = socket.local_addr()?.as_socket();
        std::mem::forget(socket);
        Ok(address)
    };
    let reserved =
        reserve().unwrap_or_else(|error| panic!("cannot reserve a port of {ip}: {error}"));
    reserved.expect("an IP address")
}

/// Moves this thread into new namespaces of the kinds in `flags`, as `unshare(2)`.
pub fn unshare(flags: i32) -> io::Result<()> {
    // SAFETY: takes no pointers; only this thread, and what it starts, sees other namespaces.
    match unsafe { libc::unshare(flags) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Moves this thread into a network of its own. That needs `ip`, and the permission to create namespaces.
pub fn enter() -> io::Result<()> {
    // Without `ip` the loopback of a new namespace would stay down.
    ip("-V")?;
    unshare(libc::CLONE_NEWNET)?;
    ip("link set lo up")?;
    // Local addresses are looked up first by default; the cuts must come before that.
    ip("rule add pref 100 lookup local")?;
    ip("rule del pref 0")
}

/// The partitions in force. Use it only after [`enter`].
#[derive(Debug, Default)]
pub struct Cuts(Vec<(IpAddr, IpAddr)>);

impl Cuts {
    /// Drops what goes from one to the other; what comes back passes.
    pub fn cut_one_way(&mut self, from: IpAddr, to: IpAddr) -> Result<()> {
        if !self.0.contains(&(from, to)) {
            rule("add", from, to)?;
            self.0.push((from, to));
        }
        Ok(())
    }

    /// Drops what goes between them.
    pub fn cut(&mut self, one: IpAddr, other: IpAddr) -> Result<()> {
        self.cut_one_way(one, other)?;
        self.cut_one_way(other, one)
    }

    /// Ends these partitions.
    pub fn heal(&mut self) -> Result<()> {
        (self.0.drain(..)).try_for_each(|(from, to)| rule("del", from, to))
    }
}

fn rule(verb: &str, from: IpAddr, to: IpAddr) -> Result<()> {
    ip(&format!(
        "rule {verb} pref 50 from {from} to {to} blackhole"
    ))
    .context(|| format!("change the route from {from} to {to}"))
}

fn ip(line: &str) -> io::Result<()> {
    tool("ip", &Vec::from_iter(line.split(' '))).map(drop)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_reserved_port_stays_bound_and_refuses_connections_between_its_listeners() {
        let address = reserve_port();
        for _ in 0..2 {
            let refused = TcpStream::connect(address).unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
            let other = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            let taken = other.bind(&address.into()).unwrap_err();
            assert_eq!(taken.kind(), io::ErrorKind::AddrInUse);

            let _listener = TcpListener::bind(address).unwrap();
            TcpStream::connect(address).unwrap();
        }
    }
}
