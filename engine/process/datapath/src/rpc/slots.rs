//! Limits the connections to the server port, separately for each kind.
//!
//! Peers, clients and unidentified connections have their own slots, so that no kind can lock out the
//! others. A new connection is a *stranger* until it has identified itself. When the strangers' slots are
//! full, the one that has been silent longest is closed, so a server that identifies itself at once gets
//! in past any number of idle connections. At the limit of *clients* or *links*, the [heaviest](shares) gives way. When a *peer*
//! has too many connections its oldest is closed: that server has abandoned it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use curia_budget::{Budget, Charge, ClientId};
use curia_runtime::{
    pacing::Account,
    shares::{self, Limit, Rank},
};
use wire::ServerId;

/// The memory of a native client's connection or a link with its buffers and TLS session, bytes.
pub(super) const CONNECTION_BYTES: usize = 32 * 1024;

/// Connections that have not identified themselves, and probes that have proposed nothing.
pub const STRANGERS_MAX: usize = 1024;
/// Identified native clients.
pub const CLIENTS_MAX: usize = 4096;
/// Links of client agents and of servers in other datacenters.
pub const LINKS_MAX: usize = 16_384;
/// The links of one address that never give way. An agent needs one or two for each executor.
const ASSURED_LINKS_MAX: usize = 64;
/// Connections of one other server: twice the greatest number of its executors. Each dials at most twice, for
/// Raft and for forwarded requests.
pub const PEER_CONNECTIONS_MAX: usize = 2 * curia_config::EXECUTORS_MAX as usize;

/// Whether an overload is in progress, so that it is logged only once.
#[derive(Debug, Default)]
struct Episode(bool);

impl Episode {
    /// Records an occurrence. Returns whether it is the first.
    fn begins(&mut self) -> bool {
        !std::mem::replace(&mut self.0, true)
    }

    /// Ends the episode once a quarter of the slots is free again.
    fn update(&mut self, taken: usize, max: usize) {
        if taken <= max / 4 * 3 {
            self.0 = false;
        }
    }
}

type ByArrival<C> = BTreeMap<u64, C>;

/// The slots of a server's port; `C` is what closes a connection. A slot moves with its connection to any executor.
#[derive(Debug)]
pub struct Slots<C>(Mutex<Taken<C>>);

#[derive(Debug)]
struct Taken<C> {
    next: u64,
    strangers: ByArrival<C>,
    clients: usize,
    links: usize,
    /// By address.
    assured_links: BTreeMap<ClientId, usize>,
    peers: BTreeMap<ServerId, ByArrival<C>>,
    crowd: Episode,
    full: Episode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Stranger,
    Client,
    AssuredLink(ClientId),
    FurtherLink,
    Peer(ServerId),
    Trusted,
}

/// A connection's slot, which is freed on drop.
#[derive(Debug)]
pub struct Slot<C> {
    slots: Arc<Slots<C>>,
    arrival: u64,
    kind: Kind,
    charge: Option<Charge>,
}

/// A connection that lost its slot and must be closed.
#[derive(Debug, PartialEq, Eq)]
pub struct Evicted<C> {
    /// The connection.
    pub connection: C,
    /// Whether it is the first of its episode, and so is logged.
    pub first: bool,
}

/// All client slots are taken.
#[derive(Debug, PartialEq, Eq)]
pub struct Full {
    /// Whether it is the first of its episode, and so is logged.
    pub first: bool,
}

impl<C> Slots<C> {
    /// Slots that are all free.
    pub fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(Taken {
            next: 0,
            strangers: ByArrival::new(),
            clients: 0,
            links: 0,
            assured_links: BTreeMap::new(),
            peers: BTreeMap::new(),
            crowd: Episode::default(),
            full: Episode::default(),
        })))
    }

    fn taken(&self) -> MutexGuard<'_, Taken<C>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a stranger. If no slot is free, it takes the slot of the one that has waited longest.
    pub fn arrive(self: &Arc<Self>, connection: C) -> (Slot<C>, Option<Evicted<C>>) {
        let mut taken = self.taken();
        let arrival = taken.next;
        taken.next += 1;
        let evicted = match taken.strangers.len() >= STRANGERS_MAX {
            true => taken.strangers.pop_first().map(|(_, connection)| Evicted {
                connection,
                first: taken.crowd.begins(),
            }),
            false => None,
        };
        taken.strangers.insert(arrival, connection);
        let slot = Slot {
            slots: Arc::clone(self),
            arrival,
            kind: Kind::Stranger,
            charge: None,
        };
        (slot, evicted)
    }
}

fn charge(account: &Arc<Account>) -> Option<Charge> {
    let has_room = shares::has_memory_for_connection(account, CONNECTION_BYTES);
    has_room.then(|| Budget::process().charge(curia_budget::Kind::Connections, CONNECTION_BYTES))
}

impl<C> Slot<C> {
    /// The stranger is a client.
    ///
    /// # Errors
    /// When there are too many; then it is still a stranger.
    pub fn client(&mut self, account: &Arc<Account>) -> Result<(), Full> {
        let mut taken = self.slots.taken();
        let has_slot = taken.clients < CLIENTS_MAX
            || shares::make_room(Limit::NativeConnections, account, Rank::Idle, 1);
        self.charge = has_slot.then(|| charge(account)).flatten();
        if self.charge.is_none() {
            let first = taken.full.begins();
            return Err(Full { first });
        }
        taken.free(self.kind, self.arrival);
        taken.clients += 1;
        self.kind = Kind::Client;
        Ok(())
    }

    /// The stranger is a link. Returns `false` if there are too many; then it is still a stranger.
    pub fn link(&mut self, account: &Arc<Account>) -> bool {
        let mut taken = self.slots.taken();
        let has_slot =
            taken.links < LINKS_MAX || shares::make_room(Limit::Links, account, Rank::Idle, 1);
        self.charge = has_slot.then(|| charge(account)).flatten();
        let has_room = self.charge.is_some();
        if has_room {
            taken.free(self.kind, self.arrival);
            taken.links += 1;
            let assured = taken.assured_links.entry(account.id()).or_default();
            self.kind = if *assured < ASSURED_LINKS_MAX {
                *assured += 1;
                Kind::AssuredLink(account.id())
            } else {
                Kind::FurtherLink
            };
        }
        has_room
    }

    /// Whether it is a link that counts for its address at the shared limits.
    pub fn may_give_way(&self) -> bool {
        self.kind == Kind::FurtherLink
    }

    /// The stranger is a server of this cluster. Returns that server's oldest connection, if it has too many.
    pub fn peer(&mut self, server: ServerId) -> Option<C> {
        let mut taken = self.slots.taken();
        let connection = taken.free(self.kind, self.arrival)?;
        let of_server = taken.peers.entry(server).or_default();
        let evicted = match of_server.len() >= PEER_CONNECTIONS_MAX {
            true => of_server.pop_first().map(|(_, connection)| connection),
            false => None,
        };
        of_server.insert(self.arrival, connection);
        self.kind = Kind::Peer(server);
        evicted
    }

    /// The stranger proposes a cluster, and is no longer closed for other strangers.
    pub fn trusted(&mut self) {
        self.slots.taken().free(self.kind, self.arrival);
        self.kind = Kind::Trusted;
    }
}

impl<C> Taken<C> {
    fn free(&mut self, kind: Kind, arrival: u64) -> Option<C> {
        match kind {
            Kind::Stranger => {
                let connection = self.strangers.remove(&arrival);
                self.crowd.update(self.strangers.len(), STRANGERS_MAX);
                connection
            }
            Kind::Client => {
                self.clients -= 1;
                self.full.update(self.clients, CLIENTS_MAX);
                None
            }
            Kind::AssuredLink(address) => {
                self.links -= 1;
                if let Some(count @ 2..) = self.assured_links.remove(&address) {
                    self.assured_links.insert(address, count - 1);
                }
                None
            }
            Kind::FurtherLink => {
                self.links -= 1;
                None
            }
            Kind::Peer(server) => {
                let of_server = self.peers.get_mut(&server)?;
                let connection = of_server.remove(&arrival);
                if of_server.is_empty() {
                    self.peers.remove(&server);
                }
                connection
            }
            Kind::Trusted => None,
        }
    }
}

impl<C> Drop for Slot<C> {
    fn drop(&mut self) {
        self.slots.taken().free(self.kind, self.arrival);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_have_their_own_limit() {
        let slots = Slots::new();
        let mut links: Vec<_> = (0..LINKS_MAX)
            .map(|_| {
                let mut slot = slots.arrive(()).0;
                assert!(slot.link(&Arc::default()));
                slot
            })
            .collect();
        let _held = [shares::Use::Link; 4].map(shares::Holding::of_task);
        let mut another = slots.arrive(()).0;
        assert!(!another.link(&Arc::default()));
        assert!(slots.arrive(()).0.client(&Arc::default()).is_ok());
        links.pop();
        assert!(another.link(&Arc::default()));
        assert_eq!(
            links.iter().position(Slot::may_give_way),
            Some(ASSURED_LINKS_MAX)
        );
        let quiet = Account::new(ClientId::new(0, 1, 0), "", None);
        assert!(slots.arrive(()).0.link(&quiet));
        drop(links);
        assert!(slots.taken().assured_links.is_empty());
    }

    /// Idle connections must not take all slots, or a restarted server could neither be reached nor reach
    /// the others until they have gone.
    #[test]
    fn a_peer_gets_in_through_any_number_of_strangers_and_clients() {
        let slots = Slots::new();
        let mut held = Vec::new();
        for at in 0..CLIENTS_MAX {
            let (mut slot, evicted) = slots.arrive(at);
            assert_eq!((slot.client(&Arc::default()), evicted), (Ok(()), None));
            held.push(slot);
        }
        let crowd: Vec<_> = (0..STRANGERS_MAX).map(|at| slots.arrive(at)).collect();
        assert!(crowd.iter().all(|(_, evicted)| evicted.is_none()));
        let (mut slot, evicted) = slots.arrive(9999);
        let oldest = Some(Evicted {
            connection: 0,
            first: true,
        });
        assert_eq!(evicted, oldest, "who waited longest goes");
        assert_eq!(slot.peer(ServerId(7)), None);
        // The slot that the peer had as a stranger is free again.
        assert_eq!(slots.arrive(1).1, None);
    }

    #[test]
    fn the_oldest_connection_of_a_peer_goes_and_no_other_server_s() {
        let slots = Slots::new();
        let enter = |server, at| {
            let (mut slot, _) = slots.arrive(at);
            let evicted = slot.peer(ServerId(server));
            (slot, evicted)
        };
        let (_other, _) = enter(8, 0);
        let first: Vec<_> = (1..=PEER_CONNECTIONS_MAX).map(|at| enter(7, at)).collect();
        assert!(first.iter().all(|(_, evicted)| evicted.is_none()));
        let (last, evicted) = enter(7, 1000);
        assert_eq!(evicted, Some(1));
        drop((first, last));
        assert_eq!(slots.taken().peers.len(), 1, "nothing is left of it");
    }

    #[test]
    fn too_many_clients_are_logged_once_until_a_quarter_has_left() {
        let slots = Slots::new();
        let client = || {
            let (mut slot, _) = slots.arrive(());
            slot.client(&Arc::default()).map(|()| slot)
        };
        let mut held: Vec<_> = (0..CLIENTS_MAX).map(|_| client().unwrap()).collect();
        assert_eq!(client().unwrap_err(), Full { first: true });
        assert_eq!(client().unwrap_err(), Full { first: false });
        held.pop();
        held.push(client().unwrap());
        assert_eq!(client().unwrap_err(), Full { first: false });
        held.truncate(CLIENTS_MAX / 4 * 3);
        held.extend((0..CLIENTS_MAX / 4).map(|_| client().unwrap()));
        assert_eq!(client().unwrap_err(), Full { first: true });
        assert!(slots.taken().strangers.is_empty());
    }

    #[test]
    fn an_authenticated_connection_is_not_evicted_as_unidentified() {
        let slots = Slots::new();
        let (mut slot, _) = slots.arrive(0);
        slot.trusted();
        let crowd: Vec<_> = (1..=STRANGERS_MAX + 5).map(|at| slots.arrive(at)).collect();
        assert_eq!(crowd.last().unwrap().1.as_ref().unwrap().connection, 5);
    }
}
