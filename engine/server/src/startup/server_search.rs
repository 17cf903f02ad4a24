//! Finds a server for a client agent.
//!
//! Candidates are dialled in random order, which spreads the clients, and in parallel with a delay between two,
//! so that dead servers cost little time (as in RFC 8305).

use std::{cell::RefCell, net::SocketAddr, rc::Rc, time::Duration};

use curia_io::random::random_u64;
use curia_link::Link;
use curia_membership::LinkDetails;
use curia_runtime::dial::DIAL_TIMEOUT;
use futures_channel::mpsc;
use futures_lite::StreamExt;
use glommio::timer::sleep;
use wire::Hello;

use super::retry_join::{Seed, look_up};
use crate::transport::{greeter::Greeter, link::dial};

/// Between the dials of two candidates.
const DIAL_DELAY: Duration = Duration::from_millis(200);

/// A link that has no heartbeat stream yet.
pub(super) struct Dialled {
    pub(super) address: SocketAddr,
    pub(super) link: Link,
    pub(super) hello: Hello,
}

/// What a client agent knows of where servers are.
pub struct ServerSearch {
    greeter: Greeter,
    own: LinkDetails,
    /// The addresses from `-retry-join` and `curia join`.
    seeds: RefCell<Vec<Rc<Seed>>>,
    /// The servers of the previous run. They may be in another cluster by now, so a peer set replaces them.
    remembered: RefCell<Vec<SocketAddr>>,
    /// The peer set, as the last server has named it.
    servers: RefCell<Vec<SocketAddr>>,
}

impl ServerSearch {
    /// A search that starts from `seeds`.
    pub fn new(greeter: Greeter, own: LinkDetails, seeds: Vec<Rc<Seed>>) -> Self {
        Self {
            greeter,
            own,
            seeds: RefCell::new(seeds),
            remembered: RefCell::default(),
            servers: RefCell::default(),
        }
    }

    /// Adds the servers of the previous run, which are dialled after the seeds until a server has answered.
    pub(crate) fn remember(&self, servers: Vec<SocketAddr>) {
        self.remembered.replace(servers);
    }

    /// Checks that a server of this datacenter answers at `seed`, and keeps the address.
    pub(super) async fn add(&self, seed: Rc<Seed>) -> Result<(), String> {
        look_up(std::slice::from_ref(&seed), DIAL_TIMEOUT).await;
        let addresses = seed.addresses().unwrap_or_default();
        if addresses.is_empty() {
            return Err(format!("{} cannot be resolved", seed.name));
        }
        self.first_to_answer(addresses, false).await?;
        let mut seeds = self.seeds.borrow_mut();
        seeds.retain(|other| other.name != seed.name);
        seeds.insert(0, seed);
        Ok(())
    }

    /// Takes note of the peer set.
    pub(super) fn learn<'a>(&self, servers: impl Iterator<Item = &'a String>) {
        *self.servers.borrow_mut() = servers.filter_map(|it| it.parse().ok()).collect();
        self.remembered.take();
    }

    /// Dials any server, `last` only after all others.
    pub(super) async fn any(&self, last: Option<SocketAddr>) -> Result<Dialled, String> {
        if self.servers.borrow().is_empty() {
            // Many clients have one seed, so it only names the candidates.
            let seeds = self.seed_addresses(DIAL_TIMEOUT).await;
            let first = self.first_to_answer(seeds, false).await?;
            self.learn(first.hello.members.iter().map(|member| &member.address));
            if first.hello.members.len() == 1 {
                return Ok(first);
            }
        }
        let mut candidates = self.shuffled_servers();
        for address in self.seed_addresses(DIAL_DELAY).await {
            if !candidates.contains(&address) {
                candidates.push(address);
            }
        }
        candidates.sort_by_key(|address| Some(*address) == last);
        self.first_to_answer(candidates, false).await
    }

    /// Dials a server other than `current` that knows a leader.
    pub(super) async fn with_leader(&self, current: SocketAddr) -> Result<Dialled, String> {
        let mut candidates = self.shuffled_servers();
        candidates.retain(|address| *address != current);
        self.first_to_answer(candidates, true).await
    }

    fn shuffled_servers(&self) -> Vec<SocketAddr> {
        let mut servers = self.servers.borrow().clone();
        servers.sort_by_cached_key(|_| random_u64());
        servers
    }

    async fn seed_addresses(&self, patience: Duration) -> Vec<SocketAddr> {
        let seeds = self.seeds.borrow().clone();
        look_up(&seeds, patience).await;
        let addresses = seeds.iter().filter_map(|seed| seed.addresses());
        let mut addresses: Vec<_> = addresses.flatten().collect();
        let mut remembered = self.remembered.borrow().clone();
        remembered.retain(|address| !addresses.contains(address));
        addresses.extend(remembered);
        addresses
    }

    /// The first candidate that accepts a link. The error has the reason of each.
    async fn first_to_answer(
        &self,
        candidates: Vec<SocketAddr>,
        needs_leader: bool,
    ) -> Result<Dialled, String> {
        let (results, mut finished) = mpsc::unbounded();
        let start = |(position, address): (u32, SocketAddr)| {
            let (greeter, own, results) = (self.greeter.clone(), self.own.clone(), results.clone());
            glommio::spawn_local(async move {
                sleep(position * DIAL_DELAY).await;
                // Another candidate may have won.
                let _ = results.unbounded_send((address, dial(&greeter, address, own).await));
            })
        };
        let _dials: Vec<_> = (0..).zip(candidates).map(start).collect();
        drop(results);
        let mut reasons = Vec::new();
        while let Some((address, result)) = finished.next().await {
            let why = match result.map(|(link, theirs)| (link, theirs.hello)) {
                Ok((_, hello)) if hello.datacenter != self.own.datacenter => format!(
                    "it is in datacenter {}, and this agent in {}; check -datacenter",
                    hello.datacenter, self.own.datacenter
                ),
                Ok((_, hello)) if needs_leader && hello.leader.is_empty() => {
                    "it knows no leader".to_owned()
                }
                Ok((link, hello)) => {
                    return Ok(Dialled {
                        address,
                        link,
                        hello,
                    });
                }
                Err(why) => why,
            };
            reasons.push(format!("{address}: {why}"));
        }
        if reasons.is_empty() {
            return Err("no address to join; use -retry-join or `curia join`".to_owned());
        }
        reasons.sort();
        Err(reasons.join("; "))
    }
}
