//! A queue that takes turns between tokens, and within a token between addresses.
//!
//! This is start-time fair queuing. An item's tag is that of its client's last item, or else of the last item served,
//! plus the number of addresses with which its token waits. Items leave in the order of their tags.
//!
//! Invariant: the items of one client leave in the order of their arrival.

use std::collections::{BTreeMap, btree_map::Entry};

/// Whose work something is: digests of its token and of its address. The default is the server's own work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId {
    /// The same for all clients without a valid token.
    pub token: u32,
    /// Behind a link, that of the client agent.
    pub address: u32,
}

/// An item's place in its queue. Earlier places are less.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Turn {
    tag: u64,
    arrival: u64,
}

/// Items that wait, each for a client.
#[derive(Debug)]
pub struct FairQueue<T> {
    items: BTreeMap<Turn, (ClientId, T)>,
    /// For each client that waits: its last tag, and the number of its items.
    clients: BTreeMap<ClientId, (u64, usize)>,
    /// For each token that waits: the number of its clients.
    tokens: BTreeMap<u32, u64>,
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
            clients: BTreeMap::new(),
            tokens: BTreeMap::new(),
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
    pub fn iter(&self) -> impl Iterator<Item = (Turn, &T)> {
        self.items.iter().map(|(turn, (_, item))| (*turn, item))
    }

    /// Adds an item.
    pub fn push(&mut self, client: ClientId, item: T) -> Turn {
        let (last_tag, count) = self.clients.entry(client).or_default();
        let addresses = self.tokens.entry(client.token).or_default();
        *addresses += u64::from(*count == 0);
        *last_tag = self.served.max(*last_tag) + *addresses;
        *count += 1;
        self.arrivals += 1;
        let turn = Turn {
            tag: *last_tag,
            arrival: self.arrivals,
        };
        self.items.insert(turn, (client, item));
        turn
    }

    /// Takes the item whose turn it is.
    pub fn pop(&mut self) -> Option<T> {
        self.serve(*self.items.keys().next()?)
    }

    /// Takes the item that would leave last.
    pub fn pop_last(&mut self) -> Option<T> {
        self.remove(*self.items.keys().next_back()?)
    }

    /// Takes an item that is being served.
    pub fn serve(&mut self, turn: Turn) -> Option<T> {
        self.served = self.served.max(turn.tag);
        self.remove(turn)
    }

    /// Takes an item that no longer waits.
    pub fn remove(&mut self, turn: Turn) -> Option<T> {
        let (client, item) = self.items.remove(&turn)?;
        if let Entry::Occupied(mut waiting) = self.clients.entry(client) {
            waiting.get_mut().1 -= 1;
            if waiting.get().1 == 0
                && let Entry::Occupied(mut addresses) = self.tokens.entry(client.token)
            {
                waiting.remove();
                *addresses.get_mut() -= 1;
                if *addresses.get() == 0 {
                    addresses.remove();
                }
            }
        }
        Some(item)
    }

    /// Keeps the items that `keeps` accepts.
    pub fn retain(&mut self, keeps: impl Fn(&T) -> bool) {
        let gone = self.iter().filter(|(_, item)| !keeps(item));
        for turn in Vec::from_iter(gone.map(|(turn, _)| turn)) {
            self.remove(turn);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Queues items for clients named by a token and an address, and returns them in the order in which they leave.
    fn order(queue: &mut FairQueue<&'static str>, names: &[&'static str]) -> String {
        for name in names {
            let [token, address] = [0, 1].map(|at| name.as_bytes()[at].into());
            queue.push(ClientId { token, address }, name);
        }
        Vec::from_iter(std::iter::from_fn(|| queue.pop())).join(" ")
    }

    #[test]
    fn tokens_take_turns_and_then_the_addresses_of_a_token() {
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
        assert!(queue.clients.is_empty() && queue.tokens.is_empty());
    }

    #[test]
    fn a_steady_stream_of_new_clients_starves_nobody() {
        let mut queue = FairQueue::new();
        (0..10).for_each(|_| _ = queue.push(ClientId::default(), true));
        let served = (1..=30).filter(|token| {
            queue.push(
                ClientId {
                    token: *token,
                    address: 0,
                },
                false,
            );
            queue.pop().unwrap()
        });
        assert!(served.count() >= 6);
    }
}
