//! The connections between simulated servers, which the shipped [`Directory`] admits.
//!
//! As in production, a process dials each peer at the address that its directory names, and sends only after
//! both sides have admitted each other's greeting. A greeting that fails or is refused is repeated, which is how
//! a server learns of the changes that it has missed. A server that searches for members greets every address, as
//! `-retry-join` does. One exchange of greetings takes no time.

use std::collections::BTreeMap;

use curia_membership::{Admission, Directory, Greeting};
use curia_shard::{Effects, Event, Notice};
use wire::{ServerId, ShardId};

use super::{
    plan::MS,
    recorder::Broken,
    server::shards,
    world::{Happening, World},
};

/// Shortest and longest wait before dialling again, ns.
const REDIAL_NS: (u64, u64) = (10 * MS, 200 * MS);
/// How long the connection to a removed server stays open, ns.
const REMOVAL_GRACE_NS: u64 = 200 * MS;
/// Between two searches of a server for the members, ns.
pub const SEARCH_NS: u64 = 150 * MS;

/// The connection to one peer.
struct Link {
    address: String,
    /// The place and start of the process at its other end, while it is open.
    open: Option<(usize, u32)>,
    /// When it is dialled next. A [`Happening::Dial`] at any other time is outdated.
    dial_ns: u64,
    wait_ns: u64,
    /// When it is closed, because its server has left the peer set.
    closes_ns: Option<u64>,
}

/// One process's directory and outgoing connections.
#[derive(Default)]
pub struct Connections {
    /// The shipped directory.
    pub directory: Directory,
    /// The generation of the directory that the links and the shards have been told of.
    pub generation: u64,
    links: BTreeMap<ServerId, Link>,
}

impl Connections {
    /// Of a process that has just started.
    pub fn new(directory: Directory) -> Self {
        Self {
            directory,
            ..Self::default()
        }
    }

    /// The place and start of the process that messages for `peer` reach.
    pub fn route(&self, peer: ServerId, now_ns: u64) -> Option<(usize, u32)> {
        let link = self.links.get(&peer)?;
        let is_closed = link.closes_ns.is_some_and(|at_ns| at_ns <= now_ns);
        link.open.filter(|_| !is_closed)
    }
}

impl World {
    /// Passes the peer sets among a server's notices to its directory, and its role in shard 0 to its shards.
    pub(super) fn take_notices(&mut self, at: usize, effects: &mut Effects) {
        effects.ends.clear();
        for notice in effects.notices.drain(..) {
            if let Notice::PeerSet(shard, peers) = &notice {
                let directory = &mut self.servers[at].connections.directory;
                directory.learn(*shard, peers);
            }
            if let Notice::Leader {
                shard: ShardId(0),
                leads,
            } = notice
            {
                self.post(at, Event::LeadsShard0(leads));
            }
            self.narrate(|| match notice {
                Notice::PeerSet(shard, peers) => {
                    let members = peers.members.iter();
                    let members: Vec<_> = members.map(|it| (it.raft_id.0, it.voter)).collect();
                    let index = peers.index;
                    format!("server {at}: shard {shard} has peer set {index}: {members:?}")
                }
                notice => format!("server {at}: {notice:?}"),
            });
        }
    }

    /// Tells a server's links and shards of the changes in its directory, if there are any.
    pub(super) fn follow_directory(&mut self, at: usize) -> Result<(), Broken> {
        let connections = &mut self.servers[at].connections;
        let generation = connections.directory.generation();
        if std::mem::replace(&mut connections.generation, generation) == generation {
            return Ok(());
        }
        let (peers, sets) = (
            connections.directory.peers(),
            connections.directory.sets().clone(),
        );
        for (id, link) in &mut connections.links {
            if !peers.contains_key(id) {
                link.closes_ns.get_or_insert(self.now_ns + REMOVAL_GRACE_NS);
            }
        }
        for (id, address) in peers {
            let links = &mut self.servers[at].connections.links;
            if (links.get(&id)).is_some_and(|it| it.address == address && it.closes_ns.is_none()) {
                continue;
            }
            let link = Link {
                address,
                open: None,
                dial_ns: 0,
                wait_ns: REDIAL_NS.0,
                closes_ns: None,
            };
            let replaced = links.insert(id, link);
            if replaced.is_some_and(|it| it.open.is_some()) && self.servers[at].core.is_some() {
                self.post(at, Event::PeerDown { server: id });
            }
            self.dial_after(at, id, 0);
        }
        self.take_event(at, Event::PeerSets(sets))
    }

    /// Dials a peer after `wait_ns` and the time for a greeting, unless it is connected.
    fn dial_after(&mut self, at: usize, peer: ServerId, wait_ns: u64) {
        let server = &mut self.servers[at];
        let link = server.connections.links.get_mut(&peer);
        if let Some(link) = link.filter(|it| it.open.is_none() && it.closes_ns.is_none()) {
            link.dial_ns = self.now_ns + wait_ns + self.network.way();
            let dial = Happening::Dial(at, server.boot, peer);
            self.queue.at(link.dial_ns, dial);
        }
    }

    /// A server dials a peer.
    pub(super) fn dial(&mut self, at: usize, peer: ServerId) -> Result<(), Broken> {
        let link = self.servers[at].connections.links.get_mut(&peer);
        let Some(link) = link.filter(|it| it.dial_ns == self.now_ns && it.open.is_none()) else {
            return Ok(());
        };
        let (address, wait_ns) = (link.address.clone(), link.wait_ns);
        link.wait_ns = (2 * wait_ns).min(REDIAL_NS.1);
        let Some(to) = self.answering(at, &address) else {
            self.dial_after(at, peer, wait_ns);
            return Ok(());
        };
        if self.exchange_greetings(at, to) && self.servers[to].id == peer {
            let open = Some((to, self.servers[to].boot));
            let link = self.servers[at].connections.links.get_mut(&peer);
            let link = link.expect("it was dialled");
            (link.open, link.wait_ns) = (open, REDIAL_NS.0);
            self.dial_after(to, self.servers[at].id, 0);
            if self.servers[at].core.is_some() {
                self.post(at, Event::PeerGreeted { server: peer });
            }
        } else {
            self.dial_after(at, peer, wait_ns);
        }
        self.follow_directory(to)?;
        self.follow_directory(at)
    }

    /// A server notices that the process `peer` has ended.
    pub(super) fn disconnect(&mut self, at: usize, peer: (usize, u32)) {
        let server = self.servers[peer.0].id;
        let link = self.servers[at].connections.links.get_mut(&server);
        if link
            .and_then(|it| it.open.take_if(|open| *open == peer))
            .is_none()
        {
            return;
        }
        if self.servers[at].core.is_some() {
            self.post(at, Event::PeerDown { server });
        }
        self.report_lost(at, server);
        self.dial_after(at, server, REDIAL_NS.0);
    }

    /// Tells a server's shards that `server` has closed its connection, and does not answer.
    pub(super) fn report_lost(&mut self, at: usize, server: ServerId) {
        if self.servers[at].core.is_some() {
            for shard in shards(&self.plan) {
                self.post(at, Event::PeerLost { server, shard });
            }
        }
    }

    /// A server greets every address if its directory needs a search, and looks again later.
    pub(super) fn search(&mut self, at: usize) -> Result<(), Broken> {
        let server = &self.servers[at];
        let again = Happening::Search(at, server.boot);
        self.queue.at(self.now_ns + SEARCH_NS, again);
        let has_leader = server.known_leader(ShardId(0)).is_some();
        if !(server.connections.directory).needs_search(&server.node.address, has_leader) {
            return Ok(());
        }
        for to in 0..self.servers.len() {
            if self.servers[at].runs() && self.connects(at, to) {
                self.exchange_greetings(at, to);
                self.follow_directory(to)?;
                self.follow_directory(at)?;
            }
        }
        Ok(())
    }

    /// The server that answers when `from` dials `address`.
    fn answering(&mut self, from: usize, address: &str) -> Option<usize> {
        self.server_at(address)
            .filter(|to| self.connects(from, *to))
    }

    /// The running server that has this address.
    pub(super) fn server_at(&self, address: &str) -> Option<usize> {
        let mut servers = self.servers.iter();
        servers.position(|server| server.runs() && server.node.address == address)
    }

    /// Whether a new connection from one server to another is answered now.
    pub(super) fn connects(&mut self, from: usize, to: usize) -> bool {
        let is_awake = |at: usize| self.servers[at].paused_until_ns <= self.now_ns;
        from != to
            && self.servers[to].runs()
            && is_awake(from)
            && is_awake(to)
            && self.network.connects(from, to)
    }

    /// Returns whether each has admitted the other.
    fn exchange_greetings(&mut self, from: usize, to: usize) -> bool {
        let greeting = self.servers[from].greeting();
        let accepted = self.admit(to, &greeting);
        let answer = self.servers[to].greeting();
        self.admit(from, &answer) && accepted
    }

    fn admit(&mut self, at: usize, theirs: &Greeting) -> bool {
        let verdict = match self.servers[at].connections.directory.take_greeting(theirs) {
            Admission::Accept => Ok(()),
            Admission::Refuse(why) => Err(why),
            Admission::Verify(old_address) => {
                let found = self.answering(at, &old_address);
                let found = found.map(|other| self.servers[other].greeting());
                let directory = &mut self.servers[at].connections.directory;
                directory
                    .verified(theirs, found.as_ref())
                    .map_err(|why| why.to_string())
            }
        };
        if let Err(why) = &verdict {
            self.narrate(|| format!("server {at} refuses a greeting: {why}"));
        }
        verdict.is_ok()
    }
}
