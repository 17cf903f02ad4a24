//! Refuses a large set of keys unless every server is known to have ample room for it.

use curia_membership::status::bytes_text;
use curia_membership::survey::Resources;
use serde::Deserialize;

use crate::{
    client::{Client, Reply},
    error::CliError,
};

/// The largest set that is written without asking the servers.
pub(super) const UNCHECKED_BYTES_MAX: u64 = 4 << 20;
/// How many times a larger set must fit.
const ROOM_FACTOR: u64 = 10;

/// The answer of `/v1/operator/servers`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listing {
    servers: Vec<Resources>,
    unreachable: Vec<String>,
}

/// Fails unless keys and values of `bytes` may be written.
pub(super) fn check(client: &Client, bytes: u64) -> Result<(), CliError> {
    if bytes <= UNCHECKED_BYTES_MAX {
        return Ok(());
    }
    let needed = ROOM_FACTOR * bytes;
    let obstacle = match client
        .get("/v1/operator/servers", &[])
        .and_then(Reply::json)
    {
        Ok(listing) => obstacle(&listing, needed),
        Err(why) => Some(format!(
            "the free space, which takes operator:read, cannot be read: {why}"
        )),
    };
    obstacle.map_or(Ok(()), |obstacle| {
        Err(CliError(format!(
            "a set of {} needs {} free on every server, but {obstacle}. Lower -keys or -value-bytes; a set of up \
             to {} is always accepted",
            bytes_text(bytes), bytes_text(needed), bytes_text(UNCHECKED_BYTES_MAX)
        )))
    })
}

fn obstacle(listing: &Listing, needed_bytes: u64) -> Option<String> {
    if let Some(name) = listing.unreachable.first() {
        return Some(format!("server {name:?} does not answer"));
    }
    if listing.servers.is_empty() {
        return Some("no server is listed".into());
    }
    for server in &listing.servers {
        let name = &server.name;
        let capacity = Some(server.state_capacity_bytes).filter(|it| *it > 0);
        let memory = capacity.map(|it| it.saturating_sub(server.state_bytes));
        for (what, free) in [
            ("memory for data", memory),
            ("disk space", server.disk_free_bytes),
        ] {
            match free {
                None => return Some(format!("server {name:?} does not report its free {what}")),
                Some(free) if free < needed_bytes => {
                    return Some(format!(
                        "server {name:?} has {} of free {what}",
                        bytes_text(free)
                    ));
                }
                Some(_) => {}
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_that_is_unknown_counts_as_missing() {
        let server = |state_capacity_bytes, disk_free_bytes| Resources {
            state_bytes: 50,
            state_capacity_bytes,
            disk_free_bytes,
            ..Resources::default()
        };
        let fits = |servers, unreachable| {
            obstacle(
                &Listing {
                    servers,
                    unreachable,
                },
                100,
            )
            .is_none()
        };
        let ample = server(150, Some(100));
        assert!(fits(vec![ample.clone()], vec![]));
        assert!(!fits(vec![ample.clone()], vec!["b".into()]));
        assert!(!fits(vec![], vec![]));
        for (capacity, disk) in [
            (149, Some(100)),
            (150, Some(99)),
            (0, Some(100)),
            (150, None),
        ] {
            assert!(!fits(vec![ample.clone(), server(capacity, disk)], vec![]));
        }
    }
}
