//! Parses and validates a service definition with its checks.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use curia_state::{
    locality::{self, Locality},
    metadata::{self, ReservedKeys},
};

use super::{
    check::{check_of_service, limit_name},
    proxy::{connect, proxy},
};
use crate::{
    fields::{Fields, Source, undecodable},
    registration::{
        COPIED_BYTES_MAX, CheckDefinition, ServiceDefinition, TAGS_BYTES_MAX, TAGS_MAX, Weights,
    },
    service_fields::single_port,
};

/// Fields of a service that mean nothing here.
const IGNORED: [&str; 2] = ["namespace", "partition"];

/// A service, which is valid unless a mistake was recorded.
pub(crate) fn service(fields: &Fields<'_>) -> Option<ServiceDefinition> {
    let (name, id) = (fields.text("name"), fields.text("id"));
    let mut service = ServiceDefinition {
        kind: fields.text("kind"),
        id: if id.is_empty() { name.clone() } else { id },
        name,
        tags: fields.texts("tags"),
        address: fields.text("address"),
        port: service_port(fields),
        socket_path: fields.text("socket_path"),
        tagged_addresses: tagged_addresses(fields),
        meta: fields.pairs("meta"),
        weights: weights(fields),
        enable_tag_override: fields.flag("enable_tag_override"),
        proxy: proxy(fields),
        connect: connect(fields),
        token: fields.text("token"),
        checks: Vec::new(),
    };
    validate(&service, fields);
    if let Some(fields) = fields.object("locality") {
        let (region, zone) = (fields.text("region"), fields.text("zone"));
        locality::set(&mut service.meta, Locality { region, zone });
        fields.close(&[]);
    }
    // A configuration holds only the addresses that its file names.
    if !fields.in_file() {
        add_default_addresses(&mut service);
    }
    service.checks = checks(&service, fields);
    fields.close(&IGNORED);
    Some(service)
}

fn validate(service: &ServiceDefinition, fields: &Fields<'_>) {
    if service.name.is_empty() {
        fields.refuse("Missing service name", "a service needs a name");
    }
    limit_name(fields, "Service name", &service.name);
    limit_name(fields, "Service ID", &service.id);
    if service
        .address
        .parse()
        .is_ok_and(|ip: IpAddr| ip.is_unspecified())
    {
        fields.invalid("Invalid service address");
    }
    let reserved = match &*service.kind {
        "mesh-gateway" => ReservedKeys::AllowOnly("consul-wan-federation"),
        _ => ReservedKeys::Refuse,
    };
    // Consul's message says "Node" of a service too.
    if let Err(why) = metadata::check("Node", &service.meta, reserved) {
        fields.refuse_field(
            "meta",
            &format!("Invalid Service Meta: {why}"),
            &why.to_string(),
        );
    }
    let count = service.tags.len();
    if count > TAGS_MAX {
        fields.invalid(&format!("{count} tags are too many, at most {TAGS_MAX}"));
    }
    let bytes: usize = service.tags.iter().map(String::len).sum();
    if bytes > TAGS_BYTES_MAX && fields.source != Source::Stored {
        fields.invalid(&format!(
            "Tags of {bytes} bytes are too long, at most {TAGS_BYTES_MAX} bytes in all"
        ));
    }
    if service.port != 0 && !service.socket_path.is_empty() {
        fields.refuse(
            "Validation failed: a service has a port or a socket path, not both",
            "port and socket_path exclude each other",
        );
    }
}

fn service_port(fields: &Fields<'_>) -> u16 {
    let outside = |port| format!("Invalid service port {port}");
    let plain = port(fields, outside);
    let mut named = Vec::new();
    for entry in fields.objects("ports") {
        entry.text("name");
        named.push((port(&entry, outside), entry.flag("default")));
        entry.close(&[]);
    }
    let kept = single_port(plain, named.iter().copied());
    if fields.in_file() && named.iter().any(|(port, _)| *port != kept) {
        let why = format!("only port {kept} is registered: define a service for each other port");
        fields.warn("ports", &why);
    }
    kept
}

fn port(fields: &Fields<'_>, outside: impl FnOnce(i64) -> String) -> u16 {
    fields.number("port", 0..=65_535, outside).unwrap_or(0) as u16
}

fn tagged_addresses(fields: &Fields<'_>) -> BTreeMap<String, (String, u16)> {
    let mut addresses = BTreeMap::new();
    for (name, fields) in fields.named_objects("tagged_addresses") {
        let port = port(&fields, |port| {
            undecodable(format!("TaggedAddresses: bad port {port}"))
        });
        addresses.insert(name.clone(), (fields.text("address"), port));
        fields.close(&[]);
    }
    addresses
}

/// Adds Consul's tagged addresses that follow from the service's address.
pub fn add_default_addresses(service: &mut ServiceDefinition) {
    let names = match service.address.parse().map(|ip: IpAddr| ip.to_canonical()) {
        Ok(IpAddr::V4(_)) => ["lan_ipv4", "wan_ipv4"],
        Ok(IpAddr::V6(_)) => ["lan_ipv6", "wan_ipv6"],
        Err(_) => return,
    };
    for name in names {
        let address = (service.address.clone(), service.port);
        service
            .tagged_addresses
            .entry(name.to_owned())
            .or_insert(address);
    }
}

fn weights(fields: &Fields<'_>) -> Weights {
    const NOT_PASSING: &str = "Invalid Weights: Passing must be greater than 0";
    const NEGATIVE: &str = "Invalid Weights: Warning must be greater or equal than 0";
    const TOO_HIGH: &str = "Invalid Weights: DNS Weight must be between 0 and 65535";
    let Some(fields) = fields.object("weights") else {
        return Weights::default();
    };
    // As in Consul, an absent weight is 1 in a file and 0 in a request.
    let weight = |name: &'static str, min: i64, too_low: &str| {
        let outside = |weight| if weight < min { too_low } else { TOO_HIGH }.to_owned();
        let given = fields.number(name, min..=65_535, outside);
        given.unwrap_or(fields.in_file().into()) as u16
    };
    let passing = weight("passing", 1, NOT_PASSING);
    if passing == 0 {
        fields.invalid(NOT_PASSING);
    }
    let warning = weight("warning", 0, NEGATIVE);
    fields.close(&[]);
    Weights { passing, warning }
}

/// Refuses a service whose `checks` would copy too much of it.
fn limit_copies(service: &ServiceDefinition, checks: usize, fields: &Fields<'_>) {
    let names = [&service.id, &service.name, &service.token];
    let copied = names.into_iter().chain(&service.tags);
    let each: usize = copied.map(|text| size_of::<String>() + text.len()).sum();
    let bytes = checks * each;
    if bytes > COPIED_BYTES_MAX {
        fields.invalid(&format!(
            "Too many checks: each repeats the name, ID, token and tags of its service, {bytes} bytes in all (limit: \
             {COPIED_BYTES_MAX} bytes); use fewer checks or tags"
        ));
    }
}

/// `check` and `checks`, with the service's id, name and token where they have none.
fn checks(service: &ServiceDefinition, fields: &Fields<'_>) -> Vec<CheckDefinition> {
    let mut given = match fields.in_file() {
        true => fields.objects("check"),
        false => fields.object("check").into_iter().collect(),
    };
    given.retain(|check| !check.is_unset());
    let listed = fields.objects("checks").into_iter();
    given.extend(listed.filter(|check| !(check.in_file() && check.is_unset())));
    if fields.source == Source::Request {
        limit_copies(service, given.len(), fields);
    }
    let count = given.len();
    let mut checks = Vec::new();
    let mut ids = BTreeSet::new();
    for (at, fields) in given.into_iter().enumerate() {
        let fields = &fields;
        if fields.is_refused() {
            break;
        }
        let Some(mut check) = check_of_service(fields) else {
            continue;
        };
        if check.id.is_empty() {
            check.id = match count {
                1 => format!("service:{}", service.id),
                _ => format!("service:{}:{}", service.id, at + 1),
            };
        }
        limit_name(fields, "Check ID", &check.id);
        if check.name.is_empty() {
            check.name = format!("Service '{}' check", service.name);
            limit_name(fields, "Default check name", &check.name);
        }
        check.service_id.clone_from(&service.id);
        check.bring(&service.token);
        if fields.in_file() && !ids.insert(check.id.clone()) {
            let why = format!("another check of this service has the id {:?}", check.id);
            fields.refuse(&why, &why);
        }
        checks.push(check);
    }
    checks
}
