//! Evaluates Consul's address templates against this machine's addresses.
//!
//! A template such as `{{ GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address" }}` has
//! a source of addresses, steps that sort or filter them, and a step that formats them. An unknown step
//! is never skipped, because the server would then listen on an unintended address.

use curia_config::http_rules::Network;
use regex::Regex;

use super::interfaces::Address;

/// What a template stands for, of the machine's addresses: an empty text if none is left, and `None` if it
/// is not understood.
pub(super) fn rendered(template: &str, mut found: Vec<Address>) -> Option<String> {
    let steps = steps(template)?;
    let [first, steps @ .., last] = &steps[..] else {
        return None;
    };
    match words(first)[..] {
        ["GetAllInterfaces"] => {}
        ["GetDefaultInterfaces"] => found.retain(|one| one.default),
        ["GetPrivateInterfaces"] => {
            found.retain(|one| one.ip.is_private());
            found.sort_by_key(|one| !one.default);
        }
        _ => return None,
    }
    for step in steps {
        match words(step)[..] {
            ["include", what, pattern] => found = those(found, what, pattern, true)?,
            ["exclude", what, pattern] => found = those(found, what, pattern, false)?,
            ["sort", order] => sort(&mut found, order)?,
            ["limit", most] => found.truncate(most.parse().ok()?),
            _ => return None,
        }
    }
    let texts: Vec<String> = found.iter().map(|one| one.ip.to_string()).collect();
    match words(last)[..] {
        ["attr", "address"] => Some(texts.into_iter().next().unwrap_or_default()),
        ["join", "address", between] => Some(texts.join(between)),
        _ => None,
    }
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
                let (word, after) = rest.split_at(rest.find([' ', '|']).unwrap_or(rest.len()));
                if !step.is_empty() && word.parse::<u32>().is_err() {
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
    let mut left = Vec::new();
    for one in found {
        if fits(&one, what, pattern)? == fitting {
            left.push(one);
        }
    }
    Some(left)
}

fn fits(one: &Address, what: &str, pattern: &str) -> Option<bool> {
    let kind = pattern.to_ascii_lowercase();
    Some(match (what, &*kind) {
        ("name", _) => Regex::new(pattern).ok()?.is_match(&one.interface),
        ("address", _) => Regex::new(pattern).ok()?.is_match(&one.ip.to_string()),
        ("network", _) => {
            let networks = pattern.split('|').map(Network::parse);
            let networks: Vec<Network> = networks.collect::<Option<_>>()?;
            let mut networks = networks.iter();
            networks.any(|network| network.contains(one.ip.into()))
        }
        ("type", "ip" | "ipv4") | ("flag" | "flags", "up") => true,
        ("type", "ipv6") => false,
        ("flag" | "flags", "loopback") => one.ip.is_loopback(),
        ("flag" | "flags", "forwardable") => !one.ip.is_loopback() && !one.ip.is_link_local(),
        ("rfc", "1918") => one.ip.is_private(),
        _ => return None,
    })
}

/// By the first key of `order`, and where that says nothing by the next.
fn sort(found: &mut [Address], order: &str) -> Option<()> {
    for key in order.rsplit(',') {
        match key.trim_start_matches('+') {
            "address" => found.sort_by_key(|one| one.ip),
            "default" => found.sort_by_key(|one| !one.default),
            "name" => found.sort_by(|one, other| one.interface.cmp(&other.interface)),
            "private" => found.sort_by_key(|one| !one.ip.is_private()),
            // All are of one type.
            "type" | "-type" => {}
            _ => return None,
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine() -> Vec<Address> {
        let address = |interface: &str, ip: [u8; 4], default| Address {
            interface: interface.into(),
            ip: ip.into(),
            default,
        };
        vec![
            address("lo", [127, 0, 0, 1], false),
            address("docker0", [172, 17, 0, 1], false),
            address("eth0", [192, 0, 2, 7], true),
            address("eth1", [10, 1, 2, 3], false),
        ]
    }

    /// A template can select an address by network or interface, as in Consul's documentation and in
    /// Consul 1.8.7.
    #[test]
    fn addresses_are_chosen_as_by_consul() {
        for (template, text) in [
            (
                r#"GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address""#,
                "10.1.2.3",
            ),
            (
                r#"GetAllInterfaces | include "network" "10.0.0.0/8|127.0.0.0/8" | join "address" " ""#,
                "127.0.0.1 10.1.2.3",
            ),
            (
                r#"GetAllInterfaces|include "name" "^eth\\d$"|exclude "type" "IPv6"|limit 1|attr "address""#,
                "192.0.2.7",
            ),
            (r#"GetDefaultInterfaces | attr "address""#, "192.0.2.7"),
            (
                r#"GetAllInterfaces | exclude "flags" "loopback" | sort "-type,address" | attr "address""#,
                "10.1.2.3",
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
            "GetPublicIP",
            "GetAllInterfaces",
            r#"GetAllInterfaces | attr "name""#,
            r#"GetAllInterfaces | include "size" "24" | attr "address""#,
            r#"GetAllInterfaces | include "name" "(" | attr "address""#,
            r#"GetAllInterfaces | include name "eth0" | attr "address""#,
            r#"GetAllInterfaces | sort "size" | attr "address""#,
            r#"GetAllInterfaces | attr "address" | limit 1"#,
            r#"GetAllInterfaces | attr "address"#,
        ] {
            assert_eq!(rendered(template, machine()), None, "{template}");
        }
    }
}
