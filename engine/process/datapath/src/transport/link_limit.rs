//! Decides how many links a server takes: as many as its memory and its file descriptors allow.
//!
//! A fleet that fits release 0.10 must fit this one: [`OVERDRAWN_LINKS_MAX`] links, if each has room for
//! [`CONNECTION_BYTES`]. So the rest of those links' memory is an overdraft.

use curia_budget::{Budget, Kind};
use curia_runtime::fd_limit;

/// The memory of a native client's connection with its buffers and TLS session, bytes.
pub(crate) const CONNECTION_BYTES: usize = 32 * 1024;
/// The memory of a link with its TLS session, its HTTP/2 state and its long-lived streams, bytes.
pub(crate) const LINK_BYTES: usize = 70 * 1024;
/// The links that have an overdraft.
pub(crate) const OVERDRAWN_LINKS_MAX: usize = 16_384;
/// What the dialler of a link too many is told.
pub(crate) const REFUSAL: &str =
    "this server has no memory for another link; raise its memory limit, or add servers";

/// The [overdraft](Budget::set_overdraft) of so many links.
pub(crate) fn overdraft_bytes(links: usize) -> usize {
    links.min(OVERDRAWN_LINKS_MAX) * (LINK_BYTES - CONNECTION_BYTES)
}

/// Whether a server with so many links has a slot for another.
pub(crate) fn has_slot(links: usize, budget: &Budget) -> bool {
    links < OVERDRAWN_LINKS_MAX
        || budget.room_bytes(Kind::Connections) > overdraft_bytes(links) as isize
}

/// The links that fit this server without an overdraft, if it has no other connections.
pub(crate) fn capacity() -> usize {
    fd_limit::clients_max().min(Budget::process().connections_bytes_max() / LINK_BYTES)
}
