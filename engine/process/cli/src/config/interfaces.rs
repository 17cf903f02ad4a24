//! Lists this machine's addresses.
//!
//! Like Consul, a server that binds to 0.0.0.0 advertises the only private address, and refuses to choose
//! among several. Interfaces that are down are ignored, and so are link-local IPv6 addresses, which cannot
//! be bound without a scope.

use std::{
    ffi::CStr,
    fs,
    net::{IpAddr, Ipv4Addr},
    ptr,
};

use curia_config::http_rules::Network;

/// The networks beyond RFC 1918 from which Consul takes an address to advertise.
const ALSO_PRIVATE: &str = "100.64.0.0/10|192.0.0.0/24|192.0.2.0/24|198.18.0.0/15";

/// An address of this machine.
#[derive(Clone, Debug)]
pub(crate) struct Address {
    /// Name of its interface.
    pub(super) interface: String,
    pub(crate) ip: IpAddr,
    /// Length of its network's prefix.
    pub(super) prefix_bits: u32,
    /// The `IFF_` flags of its interface.
    pub(super) flags: libc::c_int,
    /// Whether the default route leads over that interface.
    pub(super) default: bool,
}

/// Whether an address is in one of some networks, which `|` separates.
pub(super) fn within(ip: IpAddr, networks: &str) -> bool {
    let mut networks = networks.split('|').filter_map(Network::parse);
    networks.any(|network| network.contains(ip))
}

/// The addresses that a server could advertise, each once: those of RFC 1918 if there are any, so that a
/// VPN's address beside them forces no choice.
pub(super) fn private_ipv4(all: &[Address]) -> Vec<Ipv4Addr> {
    let mut found: Vec<Ipv4Addr> = Vec::new();
    for one in all {
        if let IpAddr::V4(ip) = one.ip
            && (ip.is_private() || within(one.ip, ALSO_PRIVATE))
            && !found.contains(&ip)
        {
            found.push(ip);
        }
    }
    if found.iter().any(Ipv4Addr::is_private) {
        found.retain(Ipv4Addr::is_private);
    }
    found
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

/// The machine's addresses in the kernel's order, which has IPv4 first.
pub(crate) fn addresses() -> Vec<Address> {
    let routes = fs::read_to_string("/proc/net/route").unwrap_or_default();
    let default = default_interface(&routes);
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
        // SAFETY: both are null or point to socket addresses in the list.
        let (ip, mask) = unsafe { (ip_at(element.ifa_addr), ip_at(element.ifa_netmask)) };
        let flags = element.ifa_flags as libc::c_int;
        let Some(ip) = ip.filter(|ip| flags & libc::IFF_UP != 0 && !within(*ip, "fe80::/10"))
        else {
            continue;
        };
        // SAFETY: each element has a name, which ends with a zero.
        let name = unsafe { CStr::from_ptr(element.ifa_name) };
        let interface = name.to_string_lossy().into_owned();
        found.push(Address {
            default: Some(&*interface) == default,
            interface,
            ip,
            prefix_bits: match mask {
                Some(IpAddr::V4(mask)) => mask.to_bits().count_ones(),
                Some(IpAddr::V6(mask)) => mask.to_bits().count_ones(),
                None => 0,
            },
            flags,
        });
    }
    // SAFETY: the list that `getifaddrs` made, and no pointer into it is used any more.
    unsafe { libc::freeifaddrs(list) };
    found
}

/// The IP address in a socket address, if it has one.
///
/// # Safety
/// `address` is null, or points to a socket address of the family that it names.
unsafe fn ip_at(address: *const libc::sockaddr) -> Option<IpAddr> {
    // SAFETY: the caller's promise; each cast is to the type of the family.
    unsafe {
        match i32::from(address.as_ref()?.sa_family) {
            libc::AF_INET => {
                let ip = (*address.cast::<libc::sockaddr_in>()).sin_addr.s_addr;
                Some(IpAddr::from(ip.to_ne_bytes()))
            }
            libc::AF_INET6 => {
                let ip = (*address.cast::<libc::sockaddr_in6>()).sin6_addr.s6_addr;
                Some(IpAddr::from(ip))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_rfc_1918_are_advertised_before_other_private_ones() {
        let all = addresses();
        let loopback = all
            .iter()
            .find(|one| one.ip == Ipv4Addr::LOCALHOST)
            .unwrap();
        assert_eq!(loopback.prefix_bits, 8);
        let private = |ips: &[&str]| -> Vec<String> {
            let with = |ip: &&str| Address {
                ip: ip.parse().unwrap(),
                ..loopback.clone()
            };
            let all: Vec<Address> = ips.iter().map(with).collect();
            private_ipv4(&all).iter().map(ToString::to_string).collect()
        };
        assert_eq!(private(&["100.64.0.1", "10.0.0.1"]), ["10.0.0.1"]);
        assert_eq!(private(&["127.0.0.1", "100.64.0.1"]), ["100.64.0.1"]);
        assert!(private(&["1.2.3.4", "fd00::1"]).is_empty());
    }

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
