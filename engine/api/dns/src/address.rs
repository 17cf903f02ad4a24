//! Parses the IP addresses of the catalog, which stores them as they were written.

use std::net::{IpAddr, Ipv4Addr};

/// As in Go, an IPv4-mapped IPv6 address is an IPv4 address.
pub(crate) fn parse_ip(text: &str) -> Option<IpAddr> {
    Some(text.parse::<IpAddr>().ok()?.to_canonical())
}

/// A regular expression that matches every spelling of `ip`.
///
/// It ignores where the groups of zeros are, so what it selects must still be parsed and compared.
pub(crate) fn spellings(ip: IpAddr) -> String {
    let mapped = match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    let groups = |groups: &[u16]| -> String {
        let written = groups.iter().filter(|group| **group != 0);
        written.map(|group| format!("{group:x}[0:]*")).collect()
    };
    let all = mapped.segments();
    let (head, tail) = (groups(&all[..6]), groups(&all[6..]));
    let dotted = Ipv4Addr::from_bits(mapped.to_bits() as u32).to_string();
    let dotted = dotted.replace('.', "[.]");
    let plain = if ip.is_ipv4() {
        format!("|{dotted}")
    } else {
        String::new()
    };
    // The empty text, which most instances have, must not match `::`.
    let zeros = if head.is_empty() { "[0:]+" } else { "[0:]*" };
    format!("(?i)^(?:{zeros}{head}(?:{tail}|{dotted}){plain})$")
}
