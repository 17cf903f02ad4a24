//! Decides from a name and a type what a question asks for.
//!
//! ```text
//! [<tag>.]<service>.service[.<datacenter>].<domain>
//! _<service>._<tag>[.service][.<datacenter>].<domain>    RFC 2782; the tag `tcp` selects all instances
//! <service>.connect[.<datacenter>].<domain>
//! <node>.node[.<datacenter>].<domain>
//! <query>.query[.<datacenter>].<domain>                  also _<query>._tcp.query…
//! <hexadecimal address>.addr[.<datacenter>].<domain>
//! ```
//!
//! Tags, nodes and queries may contain dots, so the kind is searched for from the right.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use hickory_proto::rr::{Name, RecordType};

/// Who answers a question.
#[derive(Debug)]
pub(crate) enum Route {
    /// This agent: the name is in one of its domains.
    Domain(Box<Question>),
    /// This agent if the catalog has the address, else a recursor. `None` if the name is no whole address.
    Reverse(Option<IpAddr>),
    /// A recursor.
    Outside,
}

/// A question about a name in a domain.
#[derive(Clone, Debug)]
pub(crate) struct Question {
    pub(crate) name: Name,
    pub(crate) kind: RecordType,
    pub(crate) domain: Name,
    /// `None` if the name has none.
    pub(crate) datacenter: Option<String>,
    pub(crate) lookup: Lookup,
}

/// What a name in a domain stands for. All texts are in lower case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Lookup {
    Service {
        service: String,
        tag: Option<String>,
        connect: bool,
    },
    Node(String),
    Query(String),
    Address(IpAddr),
    Nothing,
}

impl Route {
    pub(crate) fn of(name: &Name, kind: RecordType, domains: &[Name]) -> Self {
        let containing = domains.iter().filter(|domain| domain.zone_of(name));
        let Some(domain) = containing.max_by_key(|domain| domain.iter().count()) else {
            return reverse(name);
        };
        let own = name
            .iter()
            .take(name.iter().count() - domain.iter().count());
        // The catalog's names are UTF-8.
        let labels: Option<Vec<String>> = own
            .map(|label| Some(str::from_utf8(label).ok()?.to_ascii_lowercase()))
            .collect();
        let labels: Vec<&str> = labels.iter().flatten().map(String::as_str).collect();
        let (lookup, datacenter) = lookup(&labels, kind).unwrap_or((Lookup::Nothing, None));
        Self::Domain(Box::new(Question {
            name: name.clone(),
            kind,
            domain: domain.clone(),
            datacenter: datacenter.map(str::to_owned),
            lookup,
        }))
    }

    /// Whether one answer serves two requests. That of a prepared query may depend on the client.
    pub(crate) fn is_shared(&self, is_same_client: impl Fn() -> bool) -> bool {
        matches!(self, Self::Domain(it) if !matches!(it.lookup, Lookup::Query(_)) || is_same_client())
    }
}

fn reverse(name: &Name) -> Route {
    let Ok(network) = name.parse_arpa_name() else {
        return Route::Outside;
    };
    let is_whole = network.prefix_len() == network.max_prefix_len();
    Route::Reverse(is_whole.then(|| network.addr().to_canonical()))
}

/// The lookup and the datacenter of the labels before the domain.
fn lookup<'a>(labels: &[&'a str], kind: RecordType) -> Option<(Lookup, Option<&'a str>)> {
    let is_kind = |label: &str| matches!(label, "service" | "connect" | "node" | "query" | "addr");
    let implies_service = |label: &str| kind == RecordType::SRV && label.starts_with('_');
    let at = (labels.iter()).rposition(|label| is_kind(label) || implies_service(label))?;
    let (kind, parts) = match is_kind(labels[at]) {
        true => (labels[at], &labels[..at]),
        false => ("service", &labels[..=at]),
    };
    let datacenter = match labels[at + 1..] {
        [] => None,
        [datacenter] | [datacenter, "dc"] => Some(datacenter),
        _ => return None,
    };
    let (last, before) = parts.split_last()?;
    let is_rfc_2782 = !before.is_empty() && parts[0].starts_with('_') && last.starts_with('_');
    let service = |service: &str, tag, connect| Lookup::Service {
        service: service.to_owned(),
        tag,
        connect,
    };
    let lookup = match kind {
        "service" if is_rfc_2782 && before.len() == 1 => {
            let tag = (*last != "_tcp").then(|| last[1..].to_owned());
            service(&before[0][1..], tag, false)
        }
        "service" => service(last, (!before.is_empty()).then(|| before.join(".")), false),
        "connect" => service(last, None, true),
        "node" => Lookup::Node(parts.join(".")),
        "query" if is_rfc_2782 => Lookup::Query(before.join(".")[1..].to_owned()),
        "query" => Lookup::Query(parts.join(".")),
        _ if before.is_empty() => Lookup::Address(address(last)?),
        _ => return None,
    };
    match &lookup {
        Lookup::Service { service: name, .. } | Lookup::Query(name) if name.is_empty() => None,
        _ => Some((lookup, datacenter)),
    }
}

fn address(hex: &str) -> Option<IpAddr> {
    let bits = u128::from_str_radix(hex, 16).ok()?;
    match hex.len() {
        _ if hex.starts_with('+') => None,
        8 => Some(Ipv4Addr::from_bits(bits as u32).into()),
        32 => Some(Ipv6Addr::from_bits(bits).into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(name: &str, kind: RecordType) -> Route {
        let domains = ["consul.", "b.consul."].map(|domain| Name::from_ascii(domain).unwrap());
        Route::of(&Name::from_ascii(name).unwrap(), kind, &domains)
    }

    #[test]
    fn names_are_read_as_consul_reads_them() {
        let service = |tag: Option<&str>| Lookup::Service {
            service: "web".into(),
            tag: tag.map(Into::into),
            connect: false,
        };
        let ip = |text: &str| Lookup::Address(text.parse().unwrap());
        for (name, lookup, datacenter) in [
            ("WEB.Service.Consul.", service(None), None),
            ("web.service.b.consul.", service(None), None),
            (
                "v1.2.web.service.dc2.consul.",
                service(Some("v1.2")),
                Some("dc2"),
            ),
            ("web.service.dc2.dc.consul.", service(None), Some("dc2")),
            ("_web._tcp.service.consul.", service(None), None),
            ("_web._v1.dc2.consul.", service(Some("v1")), Some("dc2")),
            (
                "a.service.node.consul.",
                Lookup::Node("a.service".into()),
                None,
            ),
            ("a.b.query.consul.", Lookup::Query("a.b".into()), None),
            ("_a.b._tcp.query.consul.", Lookup::Query("a.b".into()), None),
            ("0a000001.addr.dc1.consul.", ip("10.0.0.1"), Some("dc1")),
            (
                "00000000000000000000000000000001.addr.consul.",
                ip("::1"),
                None,
            ),
            ("0a0001.addr.consul.", Lookup::Nothing, None),
            ("web.service.x.y.consul.", Lookup::Nothing, None),
            ("_._tcp.service.consul.", Lookup::Nothing, None),
            ("service.consul.", Lookup::Nothing, None),
            ("consul.", Lookup::Nothing, None),
        ] {
            let Route::Domain(question) = route(name, RecordType::SRV) else {
                panic!("{name} is in a domain");
            };
            assert_eq!(question.lookup, lookup, "{name}");
            assert_eq!(question.datacenter.as_deref(), datacenter, "{name}");
        }
    }

    #[test]
    fn other_names_are_reverse_or_outside() {
        let route = |name| format!("{:?}", route(name, RecordType::PTR));
        assert_eq!(route("1.0.0.10.in-addr.arpa."), "Reverse(Some(10.0.0.1))");
        assert_eq!(route("0.10.in-addr.arpa."), "Reverse(None)");
        assert_eq!(route("web.service.notconsul."), "Outside");
        assert_eq!(route("."), "Outside");
    }
}
