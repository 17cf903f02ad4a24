//! Evaluates go-sockaddr templates against this machine's addresses.
//!
//! A template such as `{{ GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address" }}` has
//! a source of addresses, steps that sort or filter them, and a step that formats them. An unknown step
//! is never skipped, because the server would then listen on an unintended address.
//!
//! | part | supported |
//! |---|---|
//! | functions | `GetPrivateIP`, `GetPublicIP`, `GetInterfaceIP`, and their plurals, such as `GetPrivateIPs` |
//! | sources | `GetAllInterfaces`, `GetDefaultInterfaces`, `GetPrivateInterfaces`, `GetPublicInterfaces` |
//! | filters | `include` and `exclude`, by `address`, `flags`, `name`, `network`, `rfc`, `size` or `type` |
//! | other steps | `sort`, `limit`, `offset`, `unique` |
//! | last step | `attr "address"`, `join "address" " "` |
//!
//! A template sees neither interfaces that are down nor link-local IPv6 addresses.

use std::{cmp::Ordering, net::IpAddr};

use curia_collections::ColdSort;
use curia_config::http_rules::Network;
use curia_syntax::go_regex::{LOCAL_BYTES_MAX, Regex};

use super::interfaces::{Address, within};

/// RFC 6890's special-purpose networks, which go-sockaddr calls private.
const SPECIAL: &str = "0.0.0.0/8|10.0.0.0/8|100.64.0.0/10|127.0.0.0/8|169.254.0.0/16|172.16.0.0/12|\
    192.0.0.0/24|192.0.2.0/24|192.88.99.0/24|192.168.0.0/16|198.18.0.0/15|198.51.100.0/24|\
    203.0.113.0/24|240.0.0.0/4|::1/128|64:ff9b::/96|100::/64|2001::/23|2001:db8::/32|2002::/16|\
    fc00::/7|fe80::/10";
/// Those of them that routers do not forward.
const NOT_FORWARDED: &str = "0.0.0.0/8|127.0.0.0/8|169.254.0.0/16|192.0.0.0/24|192.0.2.0/24|\
    198.51.100.0/24|203.0.113.0/24|240.0.0.0/4|::1/128|2001:10::/28|2001:db8::/32|fe80::/10";
const LINK_LOCAL: &str = "169.254.0.0/16|fe80::/10";

/// What a template stands for, of the machine's addresses: an empty text if none is left, and `None` if it
/// is not understood.
pub(super) fn rendered(template: &str, mut found: Vec<Address>) -> Option<String> {
    let steps = steps(template)?;
    let (source, steps) = steps.split_first()?;
    let source = words(source);
    match source[..] {
        ["GetAllInterfaces" | "."] => {}
        ["GetDefaultInterfaces"] => found.retain(|one| one.default),
        ["GetPrivateInterfaces" | "GetPrivateIP" | "GetPrivateIPs"] => {
            found.retain(|one| is_forwardable(one) && within(one.ip, SPECIAL));
            sort(&mut found, "default,type,size")?;
        }
        ["GetPublicInterfaces" | "GetPublicIP" | "GetPublicIPs"] => {
            found.retain(|one| !within(one.ip, SPECIAL));
            sort(&mut found, "default,type,size")?;
        }
        ["GetInterfaceIP" | "GetInterfaceIPs", name] => {
            // The name is a pattern, but `eth1` is not meant to select `eth10` where `eth1` exists.
            match found.iter().any(|one| one.interface == name) {
                true => found.retain(|one| one.interface == name),
                false => found = those(found, "name", name, true)?,
            }
            sort(&mut found, "size")?;
            // go-sockaddr drops what is not forwardable; here it comes last, so that `lo` can be named.
            found.cold_sort_by_key(|one| (one.ip.is_ipv6(), !is_forwardable(one)));
        }
        _ => return None,
    }
    let Some((last, steps)) = steps.split_last() else {
        return match source[0] {
            function if function.ends_with("IP") => Some(first(&found)),
            function if function.ends_with("IPs") => Some(joined(&found, " ")),
            _ => None,
        };
    };
    if source[0].contains("IP") {
        return None;
    }
    for step in steps {
        match words(step)[..] {
            ["include", what, pattern] => found = those(found, what, pattern, true)?,
            ["exclude", what, pattern] => found = those(found, what, pattern, false)?,
            ["sort", order] => sort(&mut found, order)?,
            ["limit", most] => found.truncate(most.parse().ok()?),
            ["offset", count] => {
                // A negative one counts from the end.
                let count: isize = count.parse().ok()?;
                let start = match count {
                    0.. => count.unsigned_abs(),
                    _ => found.len().saturating_add_signed(count),
                };
                found.drain(..start.min(found.len()));
            }
            ["unique", "address"] => found.dedup_by_key(|one| one.ip),
            ["unique", "name"] => found.dedup_by(|one, other| one.interface == other.interface),
            _ => return None,
        }
    }
    let is_address = |attribute: &str| attribute.eq_ignore_ascii_case("address");
    match words(last)[..] {
        ["attr", attribute] if is_address(attribute) => Some(first(&found)),
        ["join", attribute, between] if is_address(attribute) => Some(joined(&found, between)),
        _ => None,
    }
}

fn first(found: &[Address]) -> String {
    let first = found.first().map(|one| one.ip.to_string());
    first.unwrap_or_default()
}

fn joined(found: &[Address], between: &str) -> String {
    let texts: Vec<String> = found.iter().map(|one| one.ip.to_string()).collect();
    texts.join(between)
}

/// The functions of a template, each with its arguments: texts in quotes, and numbers.
fn steps(template: &str) -> Option<Vec<Vec<String>>> {
    let mut steps = vec![Vec::new()];
    let mut rest = template.trim_start();
    while let Some(first) = rest.chars().next() {
        let step: &mut Vec<String> = steps.last_mut()?;
        rest = match first {
            '|' => {
                steps.push(Vec::new());
                &rest[1..]
            }
            '"' | '`' => {
                let (text, after) = rest[1..].split_once(first)?;
                step.push(match first {
                    '"' => text.replace("\\\\", "\\"),
                    _ => text.to_owned(),
                });
                after
            }
            _ => {
                let end = rest.find(|c: char| c.is_whitespace() || c == '|');
                let (word, after) = rest.split_at(end.unwrap_or(rest.len()));
                if !step.is_empty() && word.parse::<i32>().is_err() {
                    return None;
                }
                step.push(word.to_owned());
                after
            }
        };
        rest = rest.trim_start();
    }
    Some(steps)
}

fn words(step: &[String]) -> Vec<&str> {
    step.iter().map(String::as_str).collect()
}

/// Those that fit, or those that do not.
fn those(found: Vec<Address>, what: &str, pattern: &str, fitting: bool) -> Option<Vec<Address>> {
    let what = what.to_ascii_lowercase();
    let mut left = Vec::new();
    for one in found {
        if fits(&one, &what, pattern)? == fitting {
            left.push(one);
        }
    }
    Some(left)
}

fn fits(one: &Address, what: &str, pattern: &str) -> Option<bool> {
    let choices = pattern.to_ascii_lowercase();
    let any = |fits: &dyn Fn(&str) -> Option<bool>| {
        let mut choices = choices.split('|');
        choices.try_fold(false, |found, choice| Some(fits(choice)? || found))
    };
    match what {
        "name" => Some(
            Regex::new(pattern, LOCAL_BYTES_MAX)
                .ok()?
                .is_match(&one.interface),
        ),
        "address" => {
            let pattern = Regex::new(pattern, LOCAL_BYTES_MAX).ok()?;
            let with_size = format!("{}/{}", one.ip, one.prefix_bits);
            Some(pattern.is_match(&one.ip.to_string()) || pattern.is_match(&with_size))
        }
        "network" => any(&|network| match network.parse::<IpAddr>() {
            Ok(ip) => Some(ip == one.ip),
            Err(_) => Some(Network::parse(network)?.contains(one.ip)),
        }),
        "size" => Some(one.prefix_bits == pattern.parse::<u32>().ok()?),
        "type" => any(&|kind| match kind {
            "ip" => Some(true),
            "ipv4" => Some(one.ip.is_ipv4()),
            "ipv6" => Some(one.ip.is_ipv6()),
            "unix" => Some(false),
            _ => None,
        }),
        "rfc" | "rfcs" => any(&|number| Some(within(one.ip, networks_of_rfc(number)?))),
        "flag" | "flags" => has_flags(one, &choices),
        _ => None,
    }
}

fn networks_of_rfc(number: &str) -> Option<&'static str> {
    Some(match number {
        "1918" => "10.0.0.0/8|172.16.0.0/12|192.168.0.0/16",
        "3849" => "2001:db8::/32",
        "3927" => "169.254.0.0/16",
        "4193" => "fc00::/7",
        "5737" => "192.0.2.0/24|198.51.100.0/24|203.0.113.0/24",
        "6598" => "100.64.0.0/10",
        "6890" => SPECIAL,
        _ => return None,
    })
}

fn is_forwardable(one: &Address) -> bool {
    !within(one.ip, NOT_FORWARDED)
}

/// As in go-sockaddr: the interface has all of the interface flags, or the address has one of the others.
fn has_flags(one: &Address, flags: &str) -> Option<bool> {
    let (mut wanted, mut address_fits) = (0, false);
    for flag in flags.split('|') {
        match flag {
            "up" => wanted |= libc::IFF_UP,
            "broadcast" => wanted |= libc::IFF_BROADCAST,
            "loopback" => wanted |= libc::IFF_LOOPBACK,
            "multicast" => wanted |= libc::IFF_MULTICAST,
            "point-to-point" => wanted |= libc::IFF_POINTOPOINT,
            "forwardable" => address_fits |= is_forwardable(one),
            "global unicast" => {
                address_fits |= !one.ip.is_loopback() && !within(one.ip, LINK_LOCAL);
            }
            "link-local unicast" => address_fits |= within(one.ip, LINK_LOCAL),
            _ => return None,
        }
    }
    Some(address_fits || (wanted != 0 && one.flags & wanted == wanted))
}

/// By the first key of `order`, and where that says nothing by the next; `-` reverses a key.
fn sort(found: &mut [Address], order: &str) -> Option<()> {
    for key in order.to_ascii_lowercase().rsplit(',').map(str::trim) {
        let ascending: fn(&Address, &Address) -> Ordering = match key.trim_start_matches(['+', '-'])
        {
            "address" => |a, b| a.ip.cmp(&b.ip),
            "default" => |a, b| b.default.cmp(&a.default),
            "name" => |a, b| a.interface.cmp(&b.interface),
            "private" => |a, b| within(b.ip, SPECIAL).cmp(&within(a.ip, SPECIAL)),
            "size" => |a, b| a.prefix_bits.cmp(&b.prefix_bits),
            "type" => |a, b| a.ip.is_ipv6().cmp(&b.ip.is_ipv6()),
            _ => return None,
        };
        if key.starts_with('-') {
            found.cold_sort_by(|a, b| ascending(b, a));
        } else {
            found.cold_sort_by(ascending);
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine() -> Vec<Address> {
        let address = |interface: &str, ip: &str, prefix_bits| Address {
            interface: interface.into(),
            ip: ip.parse().unwrap(),
            prefix_bits,
            flags: match interface {
                "lo" => libc::IFF_UP | libc::IFF_LOOPBACK,
                _ => libc::IFF_UP | libc::IFF_BROADCAST,
            },
            default: interface == "eth0",
        };
        vec![
            address("lo", "127.0.0.1", 8),
            address("docker0", "172.17.0.1", 16),
            address("eth0", "1.2.3.4", 24),
            address("eth1", "10.1.2.3", 8),
            address("eth10", "100.64.0.5", 32),
            address("lo", "::1", 128),
            address("eth0", "2a00::7", 64),
        ]
    }

    #[test]
    fn addresses_are_chosen_as_by_consul() {
        for (template, text) in [
            ("GetPrivateIP", "10.1.2.3"),
            ("GetPrivateIPs", "10.1.2.3 172.17.0.1 100.64.0.5"),
            ("GetPublicIP", "1.2.3.4"),
            ("GetPublicIPs", "1.2.3.4 2a00::7"),
            (r#"GetInterfaceIP "^dock""#, "172.17.0.1"),
            (r#"GetInterfaceIP "lo""#, "127.0.0.1"),
            (r#"GetInterfaceIP "wlan0""#, ""),
            (r#"GetInterfaceIPs "eth0""#, "1.2.3.4 2a00::7"),
            (r#"GetInterfaceIPs "eth1""#, "10.1.2.3"),
            (
                r#"GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address""#,
                "10.1.2.3",
            ),
            (
                r#"GetAllInterfaces | include "network" "10.0.0.0/8|127.0.0.1" | join "address" " ""#,
                "127.0.0.1 10.1.2.3",
            ),
            (
                r#"GetAllInterfaces|include "name" "^eth\\d$"|exclude "type" "IPv6"|limit 1|attr "address""#,
                "1.2.3.4",
            ),
            (
                r#"GetAllInterfaces | include "name" "^eth" | include "flags" "forwardable|up" | attr "address""#,
                "1.2.3.4",
            ),
            (
                r#"GetAllInterfaces | include "flags" "loopback" | join "address" " ""#,
                "127.0.0.1 ::1",
            ),
            (
                r#"GetPublicInterfaces | include "type" "IPv6" | attr "address""#,
                "2a00::7",
            ),
            (
                "GetDefaultInterfaces\n\t| sort \"-type,address\"\n\t| attr \"address\"",
                "2a00::7",
            ),
            (
                r#". | include "RFC" "1918|6598" | sort "-size" | offset 1 | attr "address""#,
                "172.17.0.1",
            ),
            (
                r#"GetAllInterfaces | include "size" "8" | offset -1 | attr "address""#,
                "10.1.2.3",
            ),
            (
                r#"GetDefaultInterfaces | unique "name" | join "address" " ""#,
                "1.2.3.4",
            ),
            (
                "GetAllInterfaces | include `name` `wlan` | attr `address`",
                "",
            ),
        ] {
            assert_eq!(
                rendered(template, machine()).as_deref(),
                Some(text),
                "{template}"
            );
        }
    }

    #[test]
    fn a_step_that_is_not_known_is_never_passed_over() {
        for template in [
            "",
            "GetAllInterfaces",
            r#"GetPrivateIP | attr "address""#,
            r#"GetAllInterfaces | attr "name""#,
            r#"GetAllInterfaces | include "colour" "red" | attr "address""#,
            r#"GetAllInterfaces | include "flags" "up|sideways" | attr "address""#,
            r#"GetAllInterfaces | include "name" "(" | attr "address""#,
            r#"GetAllInterfaces | include name "eth0" | attr "address""#,
            r#"GetAllInterfaces | sort "colour" | attr "address""#,
            r#"GetAllInterfaces | attr "address" | limit 1"#,
            r#"GetAllInterfaces | attr "address"#,
        ] {
            assert_eq!(rendered(template, machine()), None, "{template}");
        }
    }

    #[test]
    fn the_tables_hold_networks() {
        for network in [SPECIAL, NOT_FORWARDED, LINK_LOCAL].join("|").split('|') {
            assert!(Network::parse(network).is_some(), "{network}");
        }
    }
}
