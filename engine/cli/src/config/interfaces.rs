//! Lists this machine's IPv4 addresses.
//!
//! Like Consul, a server that binds to 0.0.0.0 advertises the only private address, and refuses to choose
//! among several. Interfaces that are down are ignored.

use std::{ffi::CStr, fs, net::Ipv4Addr, ptr};

/// An address of this machine.
#[derive(Clone, Debug)]
pub(super) struct Address {
    /// Name of its interface.
    pub(super) interface: String,
    pub(super) ip: Ipv4Addr,
    /// Whether the default route leads over that interface.
    pub(super) default: bool,
}

/// The machine's addresses, in the kernel's order.
pub(super) fn all_ipv4() -> Vec<Address> {
    let routes = fs::read_to_string("/proc/net/route").unwrap_or_default();
    let default = default_interface(&routes);
    let found = addresses().into_iter();
    let found = found.map(|(interface, ip)| Address {
        default: Some(&*interface) == default,
        interface,
        ip,
    });
    found.collect()
}

/// The machine's private addresses, each once: first those of the interface of the default route,
/// then in the kernel's order.
pub(super) fn private_ipv4() -> Vec<Ipv4Addr> {
    let mut all = all_ipv4();
    all.sort_by_key(|one| !one.default);
    let mut found: Vec<Ipv4Addr> = Vec::new();
    for Address { ip, .. } in all {
        if ip.is_private() && !found.contains(&ip) {
            found.push(ip);
        }
    }
    found
}

/// The first address of an interface.
pub(super) fn ipv4_of(interface: &str) -> Option<Ipv4Addr> {
    let mut addresses = addresses().into_iter();
    let found = addresses.find(|(name, _)| name == interface);
    found.map(|(_, ip)| ip)
}

/// The interface of the default route with the lowest metric, by the text of `/proc/net/route`.
fn default_interface(routes: &str) -> Option<&str> {
    let defaults = routes.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        match fields[..] {
            // Name, destination, gateway, flags, references, use, metric, mask.
            [name, "00000000", _, _, _, _, metric, "00000000", ..] => {
                Some((metric.parse::<u32>().ok()?, name))
            }
            _ => None,
        }
    });
    let nearest = defaults.min_by_key(|(metric, _)| *metric);
    nearest.map(|(_, name)| name)
}

/// Each address with its interface, of those that are up, in the kernel's order.
fn addresses() -> Vec<(String, Ipv4Addr)> {
    let mut found = Vec::new();
    let mut list: *mut libc::ifaddrs = ptr::null_mut();
    // SAFETY: `list` is a valid place for the kernel's list, freed below exactly once.
    if unsafe { libc::getifaddrs(&mut list) } != 0 {
        return found;
    }
    let mut next = list;
    while !next.is_null() {
        // SAFETY: `next` is an element of the list, which lives until `freeifaddrs`.
        let element = unsafe { &*next };
        next = element.ifa_next;
        let address = element.ifa_addr;
        // SAFETY: not null, so it points to a socket address of the family that it names.
        if address.is_null() || i32::from(unsafe { (*address).sa_family }) != libc::AF_INET {
            continue;
        }
        if element.ifa_flags & libc::IFF_UP as libc::c_uint == 0 {
            continue;
        }
        // SAFETY: the family is AF_INET, so it is a `sockaddr_in`.
        let ip = unsafe { (*address.cast::<libc::sockaddr_in>()).sin_addr.s_addr };
        // SAFETY: each element has a name, which ends with a zero.
        let name = unsafe { CStr::from_ptr(element.ifa_name) };
        let name = name.to_string_lossy().into_owned();
        found.push((name, Ipv4Addr::from(u32::from_be(ip))));
    }
    // SAFETY: the list that `getifaddrs` made, and no pointer into it is used any more.
    unsafe { libc::freeifaddrs(list) };
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `GetPrivateIP` prefers the default route's interface: the kernel's first address may belong to a
    /// bridge that no other server can reach.
    #[test]
    fn the_default_route_with_the_lowest_metric_counts() {
        let routes = "\
Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0
wlan0\t00000000\t0101A8C0\t0003\t0\t0\t600\t00000000\t0\t0\t0
eth0\t00000000\t0100000A\t0003\t0\t0\t100\t00000000\t0\t0\t0
";
        assert_eq!(default_interface(routes), Some("eth0"));
        assert_eq!(default_interface(""), None);
    }
}
