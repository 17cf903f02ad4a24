//! A queue that alternates between tokens, their addresses, and the applications behind a client agent.
//!
//! This is start-time fair queuing. An item's tag is that of its client's last item, or else of the last item served,
//! plus the inverse of the client's part of its token's share. Items leave in the order of their tags.
//!
//! Invariant: the items of one client leave in the order of their arrival.

use std::collections::{BTreeMap, btree_map::Entry};

/// Whose work something is. The default is the server's own work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId {
    token: u32,
    address: [u8; 3],
    application: u8,
}

impl ClientId {
    /// A client with these digests. That of the token is the same for all without a valid one. Behind a link, the
    /// address is that of the client agent, and `application` stands for the address from which that was called.
    pub fn new(token: u32, address: u32, application: u8) -> Self {
        let [address @ .., _] = address.to_le_bytes();
        Self {
            token,
            address,
            application,
        }
    }

    /// See [`Self::new`].
    pub fn application(self) -> u8 {
        self.application
    }

    /// A digest of its token and address. It leaves out the application, which the caller of a link chooses.
    pub fn digest(self) -> u32 {
        let [a, b, c] = self.address;
        self.token ^ u32::from_le_bytes([a, b, c, 0])
    }

    /// Its form in a forwarded request.
    pub fn to_bytes(self) -> [u8; 8] {
        let ([a, b, c, d], [e, f, g]) = (self.token.to_le_bytes(), self.address);
        [a, b, c, d, e, f, g, self.application]
    }

    /// The inverse of [`Self::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let [a, b, c, d, address @ .., application] = <[u8; 8]>::try_from(bytes).ok()?;
        Some(Self {
            token: u32::from_le_bytes([a, b, c, d]),
            address,
            application,
        })
    }

    fn host(self) -> Host {
        (self.token, self.address)
    }
}

/// A token at an address.
type Host = (u32, [u8; 3]);

/// Lowers a count, and removes it at 0. Returns whether it did that.
fn count_down<K: Ord>(counts: &mut BTreeMap<K, u64>, key: K) -> bool {
    let Entry::Occupied(mut count) = counts.entry(key) else {
        return false;
    };
    *count.get_mut() -= 1;
    let was_last = *count.get() == 0;
    if was_last {
        count.remove();
    }
    was_last
}

/// An item's place in its queue. Earlier places are less.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    tag: u64,
    arrival: u64,
}

/// The clients that wait. It is apart from the items, so that it is compiled once.
#[derive(Debug)]
struct Waiting {
    /// For each client that waits: its last tag, and the number of its items.
    clients: BTreeMap<ClientId, (u64, usize)>,
    /// For each host that waits: the number of its clients.
    hosts: BTreeMap<Host, u64>,
    /// For each token that waits: the number of its hosts.
    tokens: BTreeMap<u32, u64>,
}

impl Waiting {
    /// Counts an item, and returns its tag.
    fn add(&mut self, client: ClientId, served: u64) -> u64 {
        let (last_tag, count) = self.clients.entry(client).or_default();
        let addresses = self.tokens.entry(client.token).or_default();
        let applications = self.hosts.entry(client.host()).or_default();
        *addresses += u64::from(*applications == 0);
        *applications += u64::from(*count == 0);
        *last_tag = served.max(*last_tag) + *addresses * *applications;
        *count += 1;
        *last_tag
    }

    fn remove(&mut self, client: ClientId) {
        if let Entry::Occupied(mut waiting) = self.clients.entry(client) {
            waiting.get_mut().1 -= 1;
            if waiting.get().1 == 0 {
                waiting.remove();
                if count_down(&mut self.hosts, client.host()) {
                    count_down(&mut self.tokens, client.token);
                }
            }
        }
    }
}

/// Items that wait, each for a client.
#[derive(Debug)]
pub struct FairQueue<T> {
    items: BTreeMap<Place, (ClientId, T)>,
    waiting: Waiting,
    /// The greatest tag that was served.
    served: u64,
    arrivals: u64,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> FairQueue<T> {
    /// An empty queue.
    pub const fn new() -> Self {
        Self {
            items: BTreeMap::new(),
            waiting: Waiting {
                clients: BTreeMap::new(),
                hosts: BTreeMap::new(),
                tokens: BTreeMap::new(),
            },
            served: 0,
            arrivals: 0,
        }
    }

    /// The number of items.
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Whether it has no items.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// The items, in the order in which they leave.
    pub fn iter(&self) -> impl Iterator<Item = (Place, &T)> {
        self.items.iter().map(|(place, (_, item))| (*place, item))
    }

    /// Adds an item.
    pub fn push(&mut self, client: ClientId, item: T) -> Place {
        self.arrivals += 1;
        let place = Place {
            tag: self.waiting.add(client, self.served),
            arrival: self.arrivals,
        };
        self.items.insert(place, (client, item));
        place
    }

    /// Takes the first item.
    pub fn pop(&mut self) -> Option<T> {
        self.serve(*self.items.keys().next()?)
    }

    /// Takes the item that would leave last.
    pub fn pop_last(&mut self) -> Option<T> {
        self.remove(*self.items.keys().next_back()?)
    }

    /// Takes an item that is being served.
    pub fn serve(&mut self, place: Place) -> Option<T> {
        self.served = self.served.max(place.tag);
        self.remove(place)
    }

    /// Takes an item that no longer waits.
    pub fn remove(&mut self, place: Place) -> Option<T> {
        let (client, item) = self.items.remove(&place)?;
        self.waiting.remove(client);
        Some(item)
    }

    /// Keeps the items that `keeps` accepts.
    pub fn retain(&mut self, keeps: impl Fn(&T) -> bool) {
        let gone = self.iter().filter(|(_, item)| !keeps(item));
        for place in Vec::from_iter(gone.map(|(place, _)| place)) {
            self.remove(place);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Queues items for clients named by a token, an address and perhaps `/` and an application, and returns them in the order in which they leave.
    fn order(queue: &mut FairQueue<&'static str>, names: &[&'static str]) -> String {
        for name in names {
            let [token, address] = [0, 1].map(|at| name.as_bytes()[at].into());
            let application = name.split_once('/').map_or(0, |it| it.1.as_bytes()[0]);
            let client = ClientId::new(token, address, application);
            assert_eq!(ClientId::from_bytes(&client.to_bytes()), Some(client));
            queue.push(client, name);
        }
        Vec::from_iter(std::iter::from_fn(|| queue.pop())).join(" ")
    }

    #[test]
    fn tokens_alternate_and_then_the_addresses_of_a_token() {
        let queue = &mut FairQueue::new();
        assert_eq!(order(queue, &["a1x", "a1y", "a1z", "b1"]), "a1x b1 a1y a1z");
        assert_eq!(
            order(queue, &["a1", "a2", "a3", "b1", "b1"]),
            "a1 b1 a2 b1 a3"
        );
        assert_eq!(
            order(queue, &["a1", "a1", "a1", "a1", "a2"]),
            "a1 a1 a2 a1 a1"
        );
        let Waiting {
            clients,
            hosts,
            tokens,
        } = &queue.waiting;
        assert!(clients.is_empty() && hosts.is_empty() && tokens.is_empty());
    }

    #[test]
    fn the_applications_of_an_address_alternate_within_its_share() {
        let queue = &mut FairQueue::new();
        assert_eq!(
            order(queue, &["a1/x", "a1/x", "a1/x", "a1/x", "a1/y"]),
            "a1/x a1/x a1/y a1/x a1/x"
        );
        assert_eq!(
            order(queue, &["a1/x", "a1/y", "a1/z", "b1", "b1"]),
            "a1/x b1 a1/y b1 a1/z"
        );
    }

    #[test]
    fn a_steady_stream_of_new_clients_starves_nobody() {
        let mut queue = FairQueue::new();
        (0..10).for_each(|_| _ = queue.push(ClientId::default(), true));
        let served = (1..=30).filter(|token| {
            queue.push(ClientId::new(*token, 0, 0), false);
            queue.pop().unwrap()
        });
        assert!(served.count() >= 6);
    }
}
