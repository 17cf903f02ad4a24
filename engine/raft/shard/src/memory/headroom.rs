//! The headroom above a shard's limit of uncommitted commands, of which each client has a part.
//!
//! A proposed command cannot give way, and the writes of a connection keep their order. So a write waits for its turn,
//! and takes headroom where it would otherwise be refused. A client that fills the limit soon uses up its own part.
//!
//! Invariant: the headroom is renewed only when the first command that took any is applied.

use std::collections::BTreeMap;

use curia_budget::ClientId;
use wire::Index;

/// The headroom of all clients, bytes. The last command may exceed it.
const HEADROOM_BYTES: usize = 2 << 20;
/// The part of one client, bytes. Its last command may exceed it.
const CLIENT_BYTES: usize = 64 << 10;

/// What the clients have taken.
#[derive(Debug, Default)]
pub(crate) struct Headroom {
    by_client: BTreeMap<ClientId, usize>,
    bytes: usize,
    /// The part of `bytes` that may take the state beyond its capacity.
    pub beyond_capacity_bytes: i64,
    /// The entry of the first command.
    first: Option<Index>,
}

impl Headroom {
    /// Forgets what was taken, if the first command is applied.
    pub fn renew(&mut self, applied: Index) {
        if self.first.is_some_and(|first| first <= applied) {
            *self = Self::default();
        }
    }

    /// Takes `bytes` for the entry at `index`, if the client may. Renewals of sessions may exceed their client's part.
    pub fn take(&mut self, client: ClientId, bytes: usize, is_renewal: bool, index: Index) -> bool {
        let own = self.by_client.get(&client).copied().unwrap_or(0);
        let own_max = if is_renewal {
            HEADROOM_BYTES / 2
        } else {
            CLIENT_BYTES
        };
        let fits = own < own_max && self.bytes < HEADROOM_BYTES;
        if fits {
            self.by_client.insert(client, own + bytes);
            self.bytes += bytes;
            self.first.get_or_insert(index);
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_bytes_and_headroom_bytes_are_reached_and_renewed() {
        let mut headroom = Headroom::default();
        for (applied, admitted) in [(0, HEADROOM_BYTES / CLIENT_BYTES), (6, 0), (7, 32)] {
            headroom.renew(Index(applied));
            let mut takes =
                |token| headroom.take(ClientId::new(token, 0, 0), CLIENT_BYTES, false, Index(7));
            let only_once = (0..100).filter(|token| takes(*token) && !takes(*token));
            assert_eq!(only_once.count(), admitted);
        }
    }
}
