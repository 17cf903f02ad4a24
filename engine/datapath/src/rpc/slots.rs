//! Limits the connections to the server port, separately for each kind.
//!
//! Peers, clients and unidentified connections have their own slots, so that no kind can lock out the
//! others. A new connection is a *stranger* until it has identified itself. When the strangers' slots are
//! full, the one that has been silent longest is closed, so a server that identifies itself at once gets
//! in past any number of idle connections. *Clients* beyond their limit receive an error. When a *peer*
//! has too many connections its oldest is closed: that server has abandoned it.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
};

use wire::ServerId;

/// Connections that have not said who they are, and probes that have proposed nothing.
pub const STRANGERS_MAX: usize = 1024;
/// Introduced native clients.
pub const CLIENTS_MAX: usize = 4096;
/// Links of client agents and of servers in other datacenters.
pub const LINKS_MAX: usize = 16_384;
/// Connections of one other server: twice the greatest number of its executors. Only an executor with a shard
/// dials, once for Raft and once for forwarded requests.
pub const PEER_CONNECTIONS_MAX: usize = 2 * curia_config::EXECUTORS_MAX as usize;

/// Whether something goes on that is said once when it begins.
#[derive(Debug, Default)]
struct Episode(Cell<bool>);

impl Episode {
    /// It happens; whether it has only now begun.
    fn begins(&self) -> bool {
        !self.0.replace(true)
    }

    /// It is over once a quarter of the places is free again.
    fn look(&self, taken: usize, max: usize) {
        if taken <= max / 4 * 3 {
            self.0.set(false);
        }
    }
}

type ByArrival<C> = BTreeMap<u64, C>;

/// The slots of one server port; `C` is what closes a connection.
#[derive(Debug)]
pub struct Slots<C> {
    next: Cell<u64>,
    strangers: RefCell<ByArrival<C>>,
    clients: Cell<usize>,
    links: Cell<usize>,
    peers: RefCell<BTreeMap<ServerId, ByArrival<C>>>,
    crowd: Episode,
    full: Episode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Stranger,
    Client,
    Link,
    Peer(ServerId),
    Trusted,
}

/// A connection's slot; dropping it makes room.
#[derive(Debug)]
pub struct Slot<C> {
    places: Rc<Slots<C>>,
    arrival: u64,
    kind: Kind,
}

/// A connection that has to go, and whether that is the first of many.
#[derive(Debug, PartialEq, Eq)]
pub struct Evicted<C> {
    /// The connection.
    pub connection: C,
    /// The first one of this episode: worth a line in the log.
    pub first: bool,
}

/// All client slots are taken; whether this is the first of many refusals.
#[derive(Debug, PartialEq, Eq)]
pub struct Full {
    /// The first one of this episode: worth a line in the log.
    pub first: bool,
}

impl<C> Slots<C> {
    /// All of them free.
    pub fn new() -> Rc<Self> {
        Rc::new(Self {
            next: Cell::new(0),
            strangers: RefCell::default(),
            clients: Cell::new(0),
            links: Cell::new(0),
            peers: RefCell::default(),
            crowd: Episode::default(),
            full: Episode::default(),
        })
    }

    /// Adds a stranger. If no slot is free, it takes the slot of the one that has waited longest.
    pub fn arrive(self: &Rc<Self>, connection: C) -> (Slot<C>, Option<Evicted<C>>) {
        let arrival = self.next.get();
        self.next.set(arrival + 1);
        let mut strangers = self.strangers.borrow_mut();
        let evicted = match strangers.len() >= STRANGERS_MAX {
            true => strangers.pop_first().map(|(_, connection)| Evicted {
                connection,
                first: self.crowd.begins(),
            }),
            false => None,
        };
        strangers.insert(arrival, connection);
        let place = Slot {
            places: Rc::clone(self),
            arrival,
            kind: Kind::Stranger,
        };
        (place, evicted)
    }
}

impl<C> Slot<C> {
    /// The stranger is a client.
    ///
    /// # Errors
    /// When there are too many; then it is still a stranger.
    pub fn client(&mut self) -> Result<(), Full> {
        let places = Rc::clone(&self.places);
        if places.clients.get() >= CLIENTS_MAX {
            let first = places.full.begins();
            return Err(Full { first });
        }
        self.leave();
        places.clients.set(places.clients.get() + 1);
        self.kind = Kind::Client;
        Ok(())
    }

    /// The stranger is a link. Returns `false` if there are too many; then it is still a stranger.
    pub fn link(&mut self) -> bool {
        let links = self.places.links.get();
        if links < LINKS_MAX {
            self.leave();
            self.places.links.set(links + 1);
            self.kind = Kind::Link;
        }
        links < LINKS_MAX
    }

    /// The stranger is a server of this cluster.
    pub fn peer(&mut self, server: ServerId) -> Option<C> {
        let connection = self.leave()?;
        let mut peers = self.places.peers.borrow_mut();
        let of_server = peers.entry(server).or_default();
        let evicted = match of_server.len() >= PEER_CONNECTIONS_MAX {
            true => of_server.pop_first().map(|(_, connection)| connection),
            false => None,
        };
        of_server.insert(self.arrival, connection);
        self.kind = Kind::Peer(server);
        evicted
    }

    /// The stranger is one of very few for a reason of their own, and may stay as it likes.
    pub fn trusted(&mut self) {
        self.leave();
        self.kind = Kind::Trusted;
    }

    fn leave(&mut self) -> Option<C> {
        let places = &self.places;
        match std::mem::replace(&mut self.kind, Kind::Trusted) {
            Kind::Stranger => {
                let mut strangers = places.strangers.borrow_mut();
                let connection = strangers.remove(&self.arrival);
                places.crowd.look(strangers.len(), STRANGERS_MAX);
                connection
            }
            Kind::Client => {
                places.clients.set(places.clients.get() - 1);
                places.full.look(places.clients.get(), CLIENTS_MAX);
                None
            }
            Kind::Link => {
                places.links.set(places.links.get() - 1);
                None
            }
            Kind::Peer(server) => {
                let mut peers = places.peers.borrow_mut();
                let of_server = peers.get_mut(&server)?;
                let connection = of_server.remove(&self.arrival);
                if of_server.is_empty() {
                    peers.remove(&server);
                }
                connection
            }
            Kind::Trusted => None,
        }
    }
}

impl<C> Drop for Slot<C> {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_have_their_own_limit() {
        let places = Slots::new();
        let mut links: Vec<_> = (0..LINKS_MAX)
            .map(|_| {
                let mut place = places.arrive(()).0;
                assert!(place.link());
                place
            })
            .collect();
        let mut another = places.arrive(()).0;
        assert!(!another.link());
        assert!(places.arrive(()).0.client().is_ok());
        links.pop();
        assert!(another.link());
    }

    /// Idle connections must not take all slots, or a restarted server could neither be reached nor reach
    /// the others until they have gone.
    #[test]
    fn a_peer_gets_in_through_any_number_of_strangers_and_clients() {
        let places = Slots::new();
        let mut held = Vec::new();
        for at in 0..CLIENTS_MAX {
            let (mut place, evicted) = places.arrive(at);
            assert_eq!((place.client(), evicted), (Ok(()), None));
            held.push(place);
        }
        let crowd: Vec<_> = (0..STRANGERS_MAX).map(|at| places.arrive(at)).collect();
        assert!(crowd.iter().all(|(_, evicted)| evicted.is_none()));
        let (mut place, evicted) = places.arrive(9999);
        let oldest = Some(Evicted {
            connection: 0,
            first: true,
        });
        assert_eq!(evicted, oldest, "who waited longest goes");
        assert_eq!(place.peer(ServerId(7)), None);
        // The slot that the peer had as a stranger is free again.
        assert_eq!(places.arrive(1).1, None);
    }

    #[test]
    fn the_oldest_connection_of_a_peer_goes_and_no_other_server_s() {
        let places = Slots::new();
        let enter = |server, at| {
            let (mut place, _) = places.arrive(at);
            let evicted = place.peer(ServerId(server));
            (place, evicted)
        };
        let (_other, _) = enter(8, 0);
        let first: Vec<_> = (1..=PEER_CONNECTIONS_MAX).map(|at| enter(7, at)).collect();
        assert!(first.iter().all(|(_, evicted)| evicted.is_none()));
        let (last, evicted) = enter(7, 1000);
        assert_eq!(evicted, Some(1));
        drop((first, last));
        assert_eq!(places.peers.borrow().len(), 1, "nothing is left of it");
    }

    #[test]
    fn too_many_clients_are_said_once_until_a_quarter_has_gone() {
        let places = Slots::new();
        let client = || {
            let (mut place, _) = places.arrive(());
            place.client().map(|()| place)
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
        assert!(places.strangers.borrow().is_empty());
    }

    #[test]
    fn who_is_trusted_is_no_stranger_that_could_be_sent_away() {
        let places = Slots::new();
        let (mut place, _) = places.arrive(0);
        place.trusted();
        let crowd: Vec<_> = (1..=STRANGERS_MAX + 5)
            .map(|at| places.arrive(at))
            .collect();
        assert_eq!(crowd.last().unwrap().1.as_ref().unwrap().connection, 5);
    }
}
