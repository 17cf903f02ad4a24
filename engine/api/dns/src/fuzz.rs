//! Entry points for fuzzing the DNS interface.

use std::net::Ipv4Addr;

use curia_config::dns::DnsOptions;
use curia_gateway::metrics::Meter;
use curia_registry::tokens::Tokens;

use crate::{
    Catalog, Read, Sources,
    request::{Request, Transport},
    resolver::Resolver,
};

/// The response to a message, if it gets one, from an agent without recursors.
pub fn respond(catalog: Box<dyn Catalog>, message: &[u8], is_tcp: bool) -> Option<Vec<u8>> {
    let transport = match is_tcp {
        true => Transport::Tcp,
        false => Transport::Udp,
    };
    let request = match Request::parse(message, Ipv4Addr::LOCALHOST.into(), transport) {
        Ok(request) => request,
        Err(rejection) => return rejection,
    };
    let sources = Sources {
        catalog,
        lists: Default::default(),
        tokens: Tokens::of(Default::default()),
        datacenter: "dc1".into(),
        meter: Meter::default(),
    };
    let resolver = Resolver::new(sources, DnsOptions::default());
    let route = resolver.route(&request);
    futures_lite::future::block_on(resolver.respond(&route, &[request])).pop()
}

/// The path and query by which a client agent would make a read; `None` if it makes none.
pub fn http_target(read: Read<'_>) -> Option<String> {
    read.http_target().ok()
}
