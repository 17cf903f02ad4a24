//! Reserves file descriptors for the WAL and peer connections, so that clients cannot exhaust them.
//!
//! Without a descriptor for its next segment the log fails, and the server with it. Without one for a
//! peer connection the server loses that peer. So the highest descriptors are reserved:
//!
//! ```text
//! 0               clients              connections             limit
//! ├──────────────────┼──────────────────────┼────────────────────┤
//!   any connection     connections to the     files, and outgoing
//!                      server port            connections
//! ```
//!
//! The kernel assigns the lowest free number. So the number of a new connection is a lower bound on the
//! descriptors in use, for whatever purpose, and nothing has to be counted.

use std::{os::fd::AsRawFd, sync::OnceLock};

use socket2::Socket;

/// Of all descriptors one in so many is kept from clients,
const KEPT_ONE_IN: u64 = 64;
/// but so many at least, as long as that is not more than half of them.
const KEPT_MIN: u64 = 256;

/// Roughly what an executor has open itself: rings, eventfds, peer connections, segments.
const OWN_PER_EXECUTOR: u64 = 16;

/// The bounds of this process. No connection is refused before they are set.
static BOUNDS: OnceLock<Bounds> = OnceLock::new();

/// The descriptor of a client's new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Descriptor {
    /// The client may keep it.
    Ordinary,
    /// It [suffices for one request](suffice_for_one_request).
    Reserved,
}

/// The first descriptors that are too many.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bounds {
    clients: u64,
    connections: u64,
}

impl Bounds {
    /// `own`: descriptors that the server opens before any connection. They have the lowest numbers.
    fn of(limit: u64, own: u64) -> Self {
        let left = limit.saturating_sub(own);
        let kept = KEPT_MIN.max(limit / KEPT_ONE_IN).min(left / 2);
        Self {
            clients: limit - kept,
            connections: limit - kept / 2,
        }
    }
}

/// Sets the process's descriptor limit and number of executors. Only the first call has an effect.
pub fn set_limit(limit: u64, executors: u16) {
    let own = u64::from(executors) * OWN_PER_EXECUTOR;
    let _ = BOUNDS.set(Bounds::of(limit, own));
}

/// An upper bound on the connections of clients.
pub fn clients_max() -> usize {
    BOUNDS.get().map_or(usize::MAX, |it| it.clients as usize)
}

/// Whether a client may keep this new connection.
pub fn suffice_for_client(socket: &Socket) -> bool {
    let bounds = BOUNDS.get();
    bounds.is_none_or(|bounds| (socket.as_raw_fd() as u64) < bounds.clients)
}

/// Whether a client may keep this new connection for one short request. Half of the server port's descriptors serve for that.
pub fn suffice_for_one_request(socket: &Socket) -> bool {
    let bounds = BOUNDS.get();
    bounds.is_none_or(|it| (socket.as_raw_fd() as u64) < it.clients.midpoint(it.connections))
}

/// Whether a new connection may be kept until its caller has identified itself.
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
