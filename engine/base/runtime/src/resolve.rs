//! Resolves host names with the system's resolver.
//!
//! Every function blocks, so none is for an executor. The standard library does not tell a name that does not exist from
//! a name server that does not answer; here only the former is an error of the kind `NotFound`.

use std::{
    ffi::{CStr, CString},
    io::{self, ErrorKind},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    ptr,
};

/// The addresses of `HOST:PORT`, whose host may be an IP address.
pub fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    let (host, port) = address.rsplit_once(':').ok_or_else(malformed)?;
    resolve_host(host, port.parse().map_err(|_| malformed())?)
}

/// The IP addresses of a host.
pub fn resolve_ips(host: &str) -> Result<Vec<IpAddr>, String> {
    let found = resolve_host(host, 0).map_err(|error| error.to_string())?;
    Ok(found.iter().map(SocketAddr::ip).collect())
}

fn malformed() -> io::Error {
    io::Error::new(ErrorKind::NotFound, "it is not host:port")
}

/// The addresses of a host, each with `port`.
pub fn resolve_host(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let host = CString::new(host).map_err(|_| malformed())?;
    let hints = libc::addrinfo {
        ai_flags: 0,
        ai_family: libc::AF_UNSPEC,
        // Each address once.
        ai_socktype: libc::SOCK_STREAM,
        ai_protocol: 0,
        ai_addrlen: 0,
        ai_addr: ptr::null_mut(),
        ai_canonname: ptr::null_mut(),
        ai_next: ptr::null_mut(),
    };
    let mut list: *mut libc::addrinfo = ptr::null_mut();
    // SAFETY: the name ends with a zero, the hints are whole, and `list` is a valid place for the resolver's list,
    // freed below exactly once.
    let code = unsafe { libc::getaddrinfo(host.as_ptr(), ptr::null(), &hints, &mut list) };
    if code != 0 {
        return Err(unresolved(code));
    }
    let mut addresses: Vec<SocketAddr> = Vec::new();
    let mut next = list;
    while !next.is_null() {
        // SAFETY: `next` is an element of the list, which lives until `freeaddrinfo`.
        let element = unsafe { &*next };
        next = element.ai_next;
        match element.ai_family {
            libc::AF_INET => {
                // SAFETY: the family is AF_INET, so it is a `sockaddr_in`.
                let ip = unsafe {
                    (*element.ai_addr.cast::<libc::sockaddr_in>())
                        .sin_addr
                        .s_addr
                };
                addresses.push((Ipv4Addr::from(u32::from_be(ip)), port).into());
            }
            libc::AF_INET6 => {
                // SAFETY: the family is AF_INET6, so it is a `sockaddr_in6`.
                let address = unsafe { *element.ai_addr.cast::<libc::sockaddr_in6>() };
                let ip = Ipv6Addr::from(address.sin6_addr.s6_addr);
                addresses.push(SocketAddrV6::new(ip, port, 0, address.sin6_scope_id).into());
            }
            _ => {}
        }
    }
    // SAFETY: the list that `getaddrinfo` made, and no pointer into it is used any more.
    unsafe { libc::freeaddrinfo(list) };
    Ok(addresses)
}

/// The error for a code of `getaddrinfo`. It reads `errno`, so no other call may come between.
fn unresolved(code: libc::c_int) -> io::Error {
    if code == libc::EAI_SYSTEM {
        // Not the system error's own kind: `NotFound` for a missing file would pass for an unknown name.
        return io::Error::other(io::Error::last_os_error());
    }
    let kind = match code {
        libc::EAI_NONAME | libc::EAI_NODATA => ErrorKind::NotFound,
        _ => ErrorKind::Other,
    };
    // SAFETY: the resolver has a text for every code, which ends with a zero and stays.
    let why = unsafe { CStr::from_ptr(libc::gai_strerror(code)) };
    io::Error::new(kind, why.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unknown_name_is_not_found() {
        for (seed, found) in [
            ("127.0.0.1:8300", "127.0.0.1:8300"),
            ("::1:8300", "[::1]:8300"),
        ] {
            assert_eq!(
                resolve(seed).unwrap(),
                [found.parse::<SocketAddr>().unwrap()]
            );
        }
        // No name server is asked for it.
        for unknown in ["no..such..name:8300", "a"] {
            assert_eq!(resolve(unknown).unwrap_err().kind(), ErrorKind::NotFound);
        }
        let away = unresolved(libc::EAI_AGAIN);
        assert_ne!(away.kind(), ErrorKind::NotFound, "{away}");
    }
}
