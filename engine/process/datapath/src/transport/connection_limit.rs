//! Limits the HTTP connections of each client address.
//!
//! Only the accepting executor counts. A connection carries a reference-counted handle to the executor
//! that serves it, and drops the handle when it ends. The number of handles is the address's number of
//! connections, so nothing has to be sent back.

use std::{
    cell::{Cell, RefCell},
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use ahash::AHashMap;
use curia_runtime::log_throttle::{LogThrottle, left_out};
use socket2::Socket;

/// Fewest addresses at which those without a connection are swept.
const FORGET_FROM: usize = 64;
/// Between two lines of the log about refused connections.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// One connection of an address.
pub type ClientTicket = Arc<()>;

/// The client has reached its connection limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooMany;

/// Connections by client address.
#[derive(Debug)]
pub struct Clients {
    /// The limit per address; `usize::MAX` for none.
    connections_max: Cell<usize>,
    tickets: RefCell<AHashMap<IpAddr, ClientTicket>>,
    /// The number of addresses at which the next sweep runs: twice what the last one left, so the cost per connection
    /// is constant.
    forget_at: Cell<usize>,
    warnings: LogThrottle,
}

impl Clients {
    /// At most `connections_max` of each address.
    pub fn new(connections_max: usize) -> Self {
        Self {
            connections_max: Cell::new(connections_max),
            tickets: RefCell::default(),
            forget_at: Cell::new(FORGET_FROM),
            warnings: LogThrottle::new(WARNING_INTERVAL),
        }
    }

    /// Changes the limit for later connections.
    pub fn set_max(&self, connections_max: usize) {
        self.connections_max.set(connections_max);
    }

    /// Counts a connection against its client's limit. Unix sockets are exempt: they have no client address.
    pub fn ticket(&self, socket: &Socket) -> Result<Option<ClientTicket>, TooMany> {
        if self.connections_max.get() == usize::MAX {
            return Ok(None);
        }
        let peer = socket.peer_addr().ok().and_then(|peer| peer.as_socket());
        match peer {
            Some(peer) => self.admit(peer.ip().to_canonical()).map(Some),
            None => Ok(None),
        }
    }

    fn admit(&self, address: IpAddr) -> Result<ClientTicket, TooMany> {
        let mut tickets = self.tickets.borrow_mut();
        if tickets.len() >= self.forget_at.get() {
            tickets.retain(|_, ticket| Arc::strong_count(ticket) > 1);
            self.forget_at.set(FORGET_FROM.max(2 * tickets.len()));
        }
        let ticket = tickets.entry(address).or_default();
        let limit = self.connections_max.get();
        if Arc::strong_count(ticket) <= limit {
            return Ok(Arc::clone(ticket));
        }
        if let Some(others) = self.warnings.admit(Instant::now()) {
            log::warn!(
                target: "agent.http",
                "connection refused at limits.http_max_conns_per_client; let the client reuse its connections, or \
                 raise the limit: from={address} limit={limit}{}",
                left_out(others)
            );
        }
        Err(TooMany)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_max_conns_per_client_is_reached_per_address_and_given_back() {
        let clients = Clients::new(2);
        let (a, b) = ([127, 0, 0, 1].into(), [127, 0, 0, 2].into());
        let first = clients.admit(a).expect("the first");
        let _second = clients.admit(a).expect("the second");
        assert!(clients.admit(a).is_err());
        let _other = clients.admit(b).expect("another address");
        drop(first);
        let _again = clients.admit(a).expect("one has ended");
        assert!(clients.admit(a).is_err());
        clients.set_max(3);
        let _third = clients.admit(a).expect("the new bound");
    }

    #[test]
    fn addresses_without_connections_are_forgotten() {
        let clients = Clients::new(1);
        let kept = clients.admit([10, 0, 0, 1].into()).unwrap();
        for at in 0..100_000_u32 {
            let _gone = clients.admit(IpAddr::from(at.to_be_bytes()));
        }
        let remembered = clients.tickets.borrow().len();
        assert!(remembered <= FORGET_FROM, "{remembered}");
        assert!(clients.admit([10, 0, 0, 1].into()).is_err());
        drop(kept);
    }
}
