//! Who gets the last descriptors?
//!
//! Not the clients. Without one for its next segment the log fails, and the server with it; without one
//! for a link it loses a peer. So the last ones are kept for those:
//!
//! ```text
//! 0               clients              connections             limit
//! ├──────────────────┼──────────────────────┼────────────────────┤
//!   whoever comes      who comes to the       files, and links that
//!                      server port            this server makes
//! ```
//!
//! The kernel gives the lowest number that is free. So the number of a new connection says how many
//! descriptors there are at least, whatever they are for, and nothing has to be counted.

use std::{os::fd::AsRawFd, sync::OnceLock};

use socket2::Socket;

/// Of all descriptors one in so many is kept from clients,
const KEPT_ONE_IN: u64 = 64;
/// but so many at least, as long as that is not more than half of them.
const KEPT_MIN: u64 = 256;

/// What an executor has open itself, about: rings, events, links, segments.
const OWN_PER_EXECUTOR: u64 = 16;

/// Those of this process. Until they are set nobody is refused.
static BOUNDS: OnceLock<Bounds> = OnceLock::new();

/// The first descriptors that are too many.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bounds {
    clients: u64,
    connections: u64,
}

impl Bounds {
    /// `own`: descriptors that the server has before anybody comes. They have the lowest numbers.
    fn of(limit: u64, own: u64) -> Self {
        let left = limit.saturating_sub(own);
        let kept = KEPT_MIN.max(limit / KEPT_ONE_IN).min(left / 2);
        Self {
            clients: limit - kept,
            connections: limit - kept / 2,
        }
    }
}

/// The process may have so many descriptors, and has so many executors. What is said first counts.
pub fn set_limit(limit: u64, executors: u16) {
    let own = u64::from(executors) * OWN_PER_EXECUTOR;
    let _ = BOUNDS.set(Bounds::of(limit, own));
}

/// Whether a client may keep this new connection.
pub fn suffice_for_client(socket: &Socket) -> bool {
    let bounds = BOUNDS.get();
    bounds.is_none_or(|bounds| (socket.as_raw_fd() as u64) < bounds.clients)
}

/// Whether a new connection may be kept until it has said whose it is.
pub fn suffice_for_anyone(socket: &Socket) -> bool {
    let bounds = BOUNDS.get();
    bounds.is_none_or(|bounds| (socket.as_raw_fd() as u64) < bounds.connections)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_something_for_everyone_whatever_the_limit() {
        let bounds = |limit| {
            let Bounds {
                clients,
                connections,
            } = Bounds::of(limit, 0);
            (clients, connections)
        };
        // Who has hardly enough for itself keeps nothing from clients.
        assert_eq!(Bounds::of(1024, 96 * OWN_PER_EXECUTOR).clients, 1024);
        assert_eq!(bounds(300), (150, 225));
        assert_eq!(bounds(1024), (768, 896));
        assert_eq!(
            bounds(1 << 20),
            ((1 << 20) - (1 << 14), (1 << 20) - (1 << 13))
        );
    }
}
