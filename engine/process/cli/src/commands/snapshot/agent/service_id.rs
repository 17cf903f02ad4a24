//! The ID of a snapshot agent's service, which is the same after a crash, so that the new registration replaces the old.
//!
//! Several snapshot agents of one machine may register at one address. Each reserves the first free ID by binding an
//! abstract socket, which needs no writable directory and ends with its process.

use std::{
    fs,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixDatagram},
    },
};

use ring::digest::{SHA256, digest};

/// Most lasting IDs for one machine, service and address. Further agents get a random one.
const LASTING_IDS_MAX: usize = 64;

/// An ID for an instance of `service` at the agent with this `url`, and the socket that reserves it.
pub(super) fn reserve(service: &str, url: &str) -> (String, Option<UnixDatagram>) {
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    // The query has options such as `stale`, which select no other agent.
    let address = url.split_once('?').map_or(url, |(address, _)| address);
    let reserved = (0..LASTING_IDS_MAX).find_map(|slot| {
        let hash = digest(
            &SHA256,
            format!("{host} {address} {service} {slot}").as_bytes(),
        );
        let number = u64::from_be_bytes(*hash.as_ref().first_chunk()?);
        let name = SocketAddr::from_abstract_name(format!("curia-snapshot-{number:016x}")).ok()?;
        Some((number, UnixDatagram::bind_addr(&name).ok()?))
    });
    let (number, socket) = reserved.unzip();
    let number = number.unwrap_or_else(|| getrandom::u64().unwrap_or_default());
    (format!("{service}:{number:016x}"), socket)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn running_agents_have_different_ids_also_beyond_lasting_ids_max() {
        let service = format!("test-{}", std::process::id());
        let agents = Vec::from_iter((0..LASTING_IDS_MAX + 2).map(|_| reserve(&service, "")));
        assert_eq!(
            BTreeSet::from_iter(agents.iter().map(|(id, _)| id)).len(),
            agents.len()
        );
        let lasting = agents.iter().filter(|(_, socket)| socket.is_some());
        assert_eq!(lasting.count(), LASTING_IDS_MAX);
    }
}
