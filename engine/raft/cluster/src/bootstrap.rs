//! Decides when empty servers may bootstrap a cluster, and with which members.
//!
//! The decisions are pure; `curia_server::startup::bootstrap` does the networking. The worst outcome is
//! that one set of servers forms two clusters, each with its own writes. So this is Consul's
//! `-bootstrap-expect` with additional rules:
//!
//! 1. A server that knows of a server with Raft state neither forms a cluster nor promises to join one
//!    for as long as it runs, because the other may be restarting. It adopts that cluster if it is listed
//!    there at its own address, and otherwise asks to join it. Empty servers tell
//!    each other about clusters. A server promises only after it has tried all its join addresses, and
//!    proposes only after it has also tried every server that the others have heard from. One attempt is
//!    enough, so a dead address blocks nothing. A host name for which no name server answers does block,
//!    because its server may be anywhere.
//! 2. The proposer is the server with the lowest Raft id among at least `expect` empty servers that agree
//!    on `expect` and the placement of keys, no two of which share an address, name or data directory. It
//!    proposes them all, up to the limit of voters. A server without `expect` takes over that of another.
//!    Servers of another datacenter are ignored, whatever they report.
//! 3. Every other member must itself promise to join, while the proposer keeps the connection open. A
//!    server promises to one proposal at a time.
//! 4. The cluster exists once the *proposer* has made it durable. A member that misses the decision finds
//!    the proposer by rule 1, and finds itself listed.
//! 5. If that connection ends before the decision arrives, only the proposer knows whether the cluster
//!    exists. The member then joins only a proposal that lists this proposer: the proposer's promise to
//!    it shows that its own proposal failed.
//!
//! So no two clusters have a member in common: if T promised X and then Y, by rule 5 Y lists the proposer
//! of X, which has promised Y only if X does not exist. Two clusters can still form
//!
//! - from twice `expect` servers, if one half cannot reach the other. With `-bootstrap`, which tells a
//!   server to form a cluster alone, it is enough that two start at the same moment, as in Consul;
//! - if the servers of the first cluster are down and no running server has heard of it.
//!
//! Promises and knowledge of other servers are not stored on disk. A restart clears them, which is how an
//! operator declares that a server or a cluster is permanently gone. If it is not gone, that restart may
//! split the remaining servers.

use std::collections::BTreeMap;

use curia_collections::ColdSort;
use wire::{
    Bootstrap, BootstrapAnswer, ClusterId, Depths, Hello, Member, ServerId,
    limits::{MEMBERS_MAX, VOTERS_MAX},
};

/// An answer of another server is good for so long, ns.
pub const SEEN_NS_MAX: u64 = 3_000_000_000;

/// This server, before it has a cluster.
#[derive(Clone, Debug)]
pub struct Own {
    /// How it will be listed.
    pub member: Member,
    /// How many servers to form a cluster of; 0: it joins an existing cluster.
    pub expect: u16,
    /// Shards of a cluster it would form.
    pub shards: u16,
    /// Depths of a cluster it would form.
    pub depths: Depths,
    /// Its datacenter.
    pub datacenter: String,
}

/// What to do now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing yet, for this reason.
    Wait(String),
    /// Propose a cluster of these members (and form it at once if that is this server alone).
    Propose(Vec<Member>),
    /// A cluster exists that lists this server: be part of it.
    Adopt(Bootstrap),
    /// A cluster exists that does not list this server.
    NotListed {
        /// One of its servers.
        server: String,
        /// The cluster.
        cluster_id: ClusterId,
    },
    /// The servers found cannot form one cluster until an operator has fixed this.
    Conflict(String),
}

/// The Hellos of the other servers of this datacenter.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    hellos: BTreeMap<ServerId, (Hello, u64)>,
}

impl Seen {
    /// Another server introduced itself.
    pub fn note(&mut self, own: &Own, hello: &Hello, now_ns: u64) {
        // Only servers have a raft id, and a member list with the id 0 cannot be decoded.
        if hello.raft_id.0 == 0 || hello.datacenter != own.datacenter || is_own(own, hello) {
            return;
        }
        // A server never loses its cluster, so a Hello without one is outdated.
        let known = self.hellos.get(&hello.raft_id);
        if known.is_some_and(|(known, _)| has_cluster(known)) && !has_cluster(hello) {
            return;
        }
        self.hellos.insert(hello.raft_id, (hello.clone(), now_ns));
    }

    /// The Hellos that have not expired. One that names a cluster never expires.
    fn fresh(&self, now_ns: u64) -> impl Iterator<Item = &Hello> {
        let hellos = self.hellos.values();
        let fresh = hellos
            .filter(move |(hello, seen_ns)| has_cluster(hello) || now_ns < seen_ns + SEEN_NS_MAX);
        fresh.map(|(hello, _)| hello)
    }

    /// The servers that this one has heard from, to pass on: if all join the same server, only that one hears
    /// from all. Servers with a cluster come first, and are marked as `leader`.
    pub fn known(&self, now_ns: u64) -> Vec<Member> {
        let marked = |hello: &Hello| Member {
            leader: has_cluster(hello),
            ..listed(hello)
        };
        let mut known: Vec<Member> = self.fresh(now_ns).map(marked).collect();
        known.cold_sort_by_key(|member| !member.leader);
        known.truncate(MEMBERS_MAX);
        known
    }

    /// The servers that have answered within [`SEEN_NS_MAX`].
    pub fn in_contact(&self, now_ns: u64) -> Vec<Member> {
        let hellos = self.hellos.values();
        let recent = hellos.filter(|(_, seen_ns)| now_ns < seen_ns + SEEN_NS_MAX);
        let members = recent.map(|(hello, _)| listed(hello));
        members.take(MEMBERS_MAX).collect()
    }

    /// Addresses of the servers that other servers have heard from.
    pub fn heard_of(&self, now_ns: u64) -> Vec<String> {
        let mut addresses = Vec::new();
        for member in self.fresh(now_ns).flat_map(|hello| &hello.members) {
            if !addresses.contains(&member.address) {
                addresses.push(member.address.clone());
            }
        }
        addresses
    }

    /// Why this server may neither form a cluster nor promise to (rules 1 and 2).
    pub fn forbids(&self, own: &Own, now_ns: u64) -> Option<String> {
        let fresh: Vec<&Hello> = self.fresh(now_ns).collect();
        match existing(own, &fresh) {
            Some(
                Step::Adopt(Bootstrap { cluster_id, .. }) | Step::NotListed { cluster_id, .. },
            ) => Some(format!("{} knows of cluster {cluster_id}", own.member.name)),
            Some(Step::Wait(why) | Step::Conflict(why)) => Some(why),
            Some(Step::Propose(_)) | None => conflict(own, &fresh),
        }
    }

    /// Decides. `asked`: addresses that were tried since the last decision, this server's own and those of
    /// `-retry-join` among them.
    pub fn decide(&self, own: &Own, asked: &[String], now_ns: u64) -> Step {
        let fresh: Vec<&Hello> = self.fresh(now_ns).collect();
        if let Some(step) = existing(own, &fresh) {
            return step;
        }
        if own.expect == 0 {
            return Step::Wait("waiting to be added to a cluster: use -retry-join or `curia join`, or start the first server with -bootstrap".to_owned());
        }
        if let Some(conflict) = conflict(own, &fresh) {
            return Step::Conflict(conflict);
        }
        let heard_of = self.heard_of(now_ns);
        if heard_of.iter().any(|address| !asked.contains(address)) {
            return Step::Wait("asking the servers that others have heard from".to_owned());
        }
        let mut members = vec![own.member.clone()];
        if own.expect > 1 {
            let expecting = fresh.iter().filter(|hello| hello.expect == own.expect);
            members.extend(expecting.map(|hello| listed(hello)));
        }
        // A server that was wiped and started again is heard as two, until the first is forgotten.
        for (at, member) in members.iter().enumerate() {
            let mut others = members[..at].iter();
            if let Some(why) = others.find_map(|other| alike(other, member)) {
                return Step::Wait(why);
            }
        }
        let (found, expect) = (members.len(), usize::from(own.expect));
        if found < expect {
            let uncounted = uncounted(&fresh);
            return Step::Wait(format!(
                "found {found} of {expect} servers expected{uncounted}"
            ));
        }
        members.cold_sort_by_key(|member| member.raft_id);
        members.truncate(VOTERS_MAX);
        if members[0].raft_id != own.member.raft_id {
            return Step::Wait(format!(
                "waiting for {} to propose the cluster",
                members[0].name
            ));
        }
        Step::Propose(members)
    }
}

fn listed(hello: &Hello) -> Member {
    Member {
        raft_id: hello.raft_id,
        node_id: hello.node_id,
        name: hello.name.clone(),
        address: hello.address.clone(),
        voter: true,
        leader: false,
    }
}

/// A server's name in messages.
fn named(member: &Member) -> String {
    format!("{} at {}", member.name, member.address)
}

/// Whether this server has reached itself at an address other than its advertised one.
fn is_own(own: &Own, hello: &Hello) -> bool {
    let own = &own.member;
    (hello.raft_id, &hello.address, &hello.name) == (own.raft_id, &own.address, &own.name)
}

fn lists(members: &[Member], id: ServerId) -> bool {
    members.iter().any(|member| member.raft_id == id)
}

fn has_cluster(hello: &Hello) -> bool {
    hello.has_state && !hello.cluster_id.is_nil()
}

/// Rule 1.
fn existing(own: &Own, fresh: &[&Hello]) -> Option<Step> {
    let mut unlisted = None;
    for hello in fresh.iter().filter(|hello| has_cluster(hello)) {
        let mut members = hello.members.iter();
        if let Some(listed) = members.find(|member| member.raft_id == own.member.raft_id) {
            // The others look for it there.
            if listed.address != own.member.address {
                return Some(Step::Conflict(format!(
                    "cluster {} has member {}, but {} was started with that member's data directory or a copy of it: start it at the member's address, or give it another, empty -data-dir",
                    hello.cluster_id,
                    named(listed),
                    named(&own.member)
                )));
            }
            return Some(Step::Adopt(Bootstrap {
                cluster_id: hello.cluster_id,
                shards: hello.shards,
                depths: hello.depths.clone(),
                members: hello
                    .members
                    .iter()
                    .map(|m| Member {
                        leader: false,
                        ..m.clone()
                    })
                    .collect(),
            }));
        }
        unlisted = Some(Step::NotListed {
            server: hello.address.clone(),
            cluster_id: hello.cluster_id,
        });
    }
    unlisted.or_else(|| indirectly_known_cluster(fresh))
}

/// A cluster that only other empty servers have heard from.
fn indirectly_known_cluster(fresh: &[&Hello]) -> Option<Step> {
    fresh.iter().find_map(|hello| {
        let member = hello.members.iter().find(|member| member.leader)?;
        Some(Step::Wait(format!(
            "{} has heard of a cluster from {} at {}, which does not answer here yet; if that cluster is gone for good, restart {}",
            hello.name, member.name, member.address, hello.name
        )))
    })
}

/// Why this server and one that it has heard from cannot be in one cluster.
fn conflict(own: &Own, fresh: &[&Hello]) -> Option<String> {
    fresh.iter().find_map(|hello| {
        let other = listed(hello);
        if hello.expect != 0 && hello.expect != own.expect {
            return Some(format!(
                "{} was started with -bootstrap-expect={}, {} with {}: start all with the same number",
                named(&other),
                hello.expect,
                named(&own.member),
                own.expect
            ));
        }
        alike(&own.member, &other)
    })
}

/// Describes a property that two servers share, although it must be unique.
fn alike(one: &Member, two: &Member) -> Option<String> {
    let what = if one.address == two.address {
        "address: unless one has just replaced the other, give each its own -advertise"
    } else if one.raft_id == two.raft_id || one.node_id == two.node_id {
        "node id: if a data directory was copied, start the server that runs on the copy with another, empty -data-dir"
    } else if one.name == two.name {
        "name: give each its own -node"
    } else {
        return None;
    };
    Some(format!(
        "{} and {} have the same {what}",
        named(one),
        named(two)
    ))
}

/// Names the servers that wait to be added, since the operator may have forgotten their `bootstrap_expect`.
fn uncounted(fresh: &[&Hello]) -> String {
    let waiting = fresh.iter().filter(|hello| hello.expect == 0);
    let names: Vec<&str> = waiting.map(|hello| &*hello.name).collect();
    match names.is_empty() {
        true => String::new(),
        false => format!(
            "; not counted, started without -bootstrap-expect: {}",
            names.join(", ")
        ),
    }
}

/// The server that proposes a cluster (rule 2).
pub fn proposer(proposal: &Bootstrap) -> Option<&Member> {
    proposal.members.iter().min_by_key(|member| member.raft_id)
}

/// Why the first server may accept no proposal, because of its promise to the second.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AlreadyPromised {
    /// That promise still holds.
    #[error("{0} has already accepted another proposal, from {1}")]
    Given(String, String),
    /// Its outcome is unknown, and the proposal does not list its proposer.
    #[error(
        "{0} has accepted a proposal from {1}, which may have formed a cluster: start that server again or, if it is gone for good, restart {0}"
    )]
    Undecided(String, String),
}

/// The one promise a server may have given.
#[derive(Clone, Debug, Default)]
pub struct Promise {
    given: Option<Bootstrap>,
    /// Proposers of those that ended without a decision (rule 5). All are in what is promised next, so they are
    /// no more than a cluster has members.
    undecided: Vec<Member>,
}

impl Promise {
    /// Why what `own` has promised before forbids this.
    fn forbids(&self, own: &str, proposal: &Bootstrap) -> Option<AlreadyPromised> {
        if let Some(given) = self.given.as_ref().filter(|given| *given != proposal) {
            let to = proposer(given).map(named).unwrap_or_default();
            return Some(AlreadyPromised::Given(own.to_owned(), to));
        }
        let mut undecided = self.undecided.iter();
        let absent = undecided.find(|proposer| !lists(&proposal.members, proposer.raft_id))?;
        Some(AlreadyPromised::Undecided(own.to_owned(), named(absent)))
    }

    /// Accepts or rejects a proposal (rule 3).
    pub fn answer_proposal(&mut self, own: &Own, proposal: &Bootstrap) -> BootstrapAnswer {
        let refuse = |reason: String| BootstrapAnswer {
            accepted: false,
            reason,
        };
        let name = &own.member.name;
        if let Some(why) = self.forbids(name, proposal) {
            return refuse(why.to_string());
        }
        if !proposal.members.contains(&own.member) {
            return refuse(format!(
                "the proposal's entry for {name} is missing or wrong"
            ));
        }
        let (servers, shards) = (proposal.members.len(), proposal.shards);
        if own.expect == 0 || servers < usize::from(own.expect) {
            return refuse(format!(
                "the proposal lists {servers} servers, but {name} expects {}",
                own.expect
            ));
        }
        if shards != own.shards {
            return refuse(format!(
                "the proposal has -shards={shards}, but {name} has {}: start all with the same -shards",
                own.shards
            ));
        }
        if proposal.depths != own.depths {
            return refuse(format!(
                "the proposal has the depths {}, but {name} has {}: start all with the same -shard-depth",
                proposal.depths, own.depths
            ));
        }
        self.given = Some(proposal.clone());
        BootstrapAnswer {
            accepted: true,
            reason: String::new(),
        }
    }

    /// Gives a promise to one's own proposal.
    ///
    /// # Errors
    /// When what was promised before forbids it.
    pub fn give(&mut self, proposal: &Bootstrap) -> Result<(), AlreadyPromised> {
        if let Some(why) = self.forbids("this server", proposal) {
            return Err(why);
        }
        self.given = Some(proposal.clone());
        Ok(())
    }

    /// Whether this server may adopt a cluster now, or has yet to hear what comes of another.
    pub fn allows(&self, cluster: ClusterId) -> bool {
        let given = self.given.as_ref();
        given.is_none_or(|given| given.cluster_id == cluster)
    }

    /// The proposer is gone, or gave up.
    pub fn release(&mut self, proposal: &Bootstrap) {
        if self.given.as_ref() != Some(proposal) {
            return;
        }
        self.given = None;
        if let Some(proposer) = proposer(proposal)
            && !lists(&self.undecided, proposer.raft_id)
        {
            self.undecided.push(proposer.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64) -> Member {
        Member {
            raft_id: ServerId(id),
            node_id: wire::Uuid([id as u8; 16]),
            name: format!("s{id}"),
            address: format!("127.0.0.{id}:8300"),
            voter: true,
            leader: false,
        }
    }

    fn own(id: u64, expect: u16) -> Own {
        Own {
            member: member(id),
            expect,
            shards: 1,
            depths: Depths::NONE,
            datacenter: "dc1".to_owned(),
        }
    }

    fn hello(id: u64, expect: u16) -> Hello {
        let Member {
            raft_id,
            node_id,
            name,
            address,
            ..
        } = member(id);
        Hello {
            raft_id,
            node_id,
            name,
            address,
            expect,
            datacenter: "dc1".to_owned(),
            ..Hello::default()
        }
    }

    fn seen(hellos: &[Hello]) -> Seen {
        let mut seen = Seen::default();
        for hello in hellos {
            seen.note(&own(0, 0), hello, 0);
        }
        seen
    }

    /// The same from a server of a cluster of `members`.
    fn settled(id: u64, members: &[u64]) -> Hello {
        Hello {
            has_state: true,
            cluster_id: wire::Uuid([9; 16]),
            shards: 1,
            members: members.iter().map(|id| member(*id)).collect(),
            ..hello(id, 3)
        }
    }

    fn proposal(cluster: u8, members: &[u64]) -> Bootstrap {
        Bootstrap {
            cluster_id: wire::Uuid([cluster; 16]),
            shards: 1,
            depths: Depths::NONE,
            members: members.iter().map(|id| member(*id)).collect(),
        }
    }

    #[test]
    fn the_lowest_of_exactly_the_expected_number_proposes() {
        let all = seen(&[hello(2, 3), hello(3, 3)]);
        assert!(
            matches!(all.decide(&own(1, 3), &[], 1), Step::Propose(members) if members.len() == 3)
        );
        let others = seen(&[hello(1, 3), hello(3, 3)]);
        assert!(
            matches!(others.decide(&own(2, 3), &[], 1), Step::Wait(why) if why.contains("s1 to propose"))
        );
        let few = seen(&[hello(2, 3)]);
        assert!(matches!(few.decide(&own(1, 3), &[], 1), Step::Wait(_)));
        assert!(
            matches!(all.decide(&own(1, 3), &[], SEEN_NS_MAX + 1), Step::Wait(_)),
            "stale answers do not count"
        );
    }

    /// Servers that all join through the same one learn of each other from it, so they form a cluster even
    /// if that one does not have the lowest Raft id.
    #[test]
    fn a_seed_of_all_servers_reports_them_to_each_other() {
        let named = seen(&[hello(1, 3), hello(2, 3)]);
        let mut answer = hello(3, 3);
        answer.members = named.known(1);
        let mut lowest = seen(&[answer]);
        let asked = lowest.heard_of(1);
        assert_eq!(asked, ["127.0.0.1:8300", "127.0.0.2:8300"]);
        assert!(matches!(
            lowest.decide(&own(1, 3), &asked, 1),
            Step::Wait(_)
        ));
        // Asked there, the other answers for itself.
        lowest.note(&own(1, 3), &hello(2, 3), 1);
        assert!(matches!(
            lowest.decide(&own(1, 3), &asked, 1),
            Step::Propose(members) if members.len() == 3
        ));
        assert!(named.known(SEEN_NS_MAX).is_empty());
    }

    #[test]
    fn more_servers_than_expected_are_all_proposed_up_to_the_limit_of_voters() {
        for (found, proposed) in [(4, 4), (VOTERS_MAX + 1, VOTERS_MAX)] {
            let others: Vec<Hello> = (2..).take(found - 1).map(|id| hello(id, 3)).collect();
            let step = seen(&others).decide(&own(1, 3), &[], 1);
            assert!(matches!(step, Step::Propose(members) if members.len() == proposed));
        }
    }

    #[test]
    fn an_existing_cluster_is_adopted_or_respected_never_rivalled() {
        assert!(matches!(
            seen(&[settled(2, &[2, 3])]).decide(&own(1, 1), &[], 1),
            Step::NotListed { .. }
        ));
        assert!(matches!(
            seen(&[settled(2, &[2, 3, 1])]).decide(&own(1, 3), &[], 1),
            Step::Adopt(_)
        ));
    }

    /// An empty server with -bootstrap does not form its own cluster before it has tried the servers that
    /// others have heard from: one of them may belong to a running cluster.
    #[test]
    fn no_server_decides_before_it_has_asked_the_servers_that_others_report() {
        let mut answer = hello(2, 1);
        answer.members = vec![member(3)];
        let seen = seen(&[answer]);
        let decide = |asked: &[String]| seen.decide(&own(1, 1), asked, 1);
        assert!(matches!(decide(&[]), Step::Wait(_)));
        // Once is enough: nobody needs to answer there.
        assert!(matches!(decide(&[member(3).address]), Step::Propose(_)));
    }

    /// Empty servers never forget a cluster that they have heard of. Otherwise they would form a second one
    /// while its last server restarts, and both would accept writes.
    #[test]
    fn a_cluster_is_not_forgotten_while_its_servers_are_away() {
        let late = SEEN_NS_MAX * 100;
        let mut knows = seen(&[settled(4, &[4, 5, 6])]);
        // A word from before it had a cluster arrives last.
        knows.note(&own(2, 3), &hello(4, 3), 1);
        for id in [1, 3] {
            knows.note(&own(2, 3), &hello(id, 3), late);
        }
        assert!(knows.forbids(&own(2, 3), late).is_some());
        assert!(matches!(
            knows.decide(&own(2, 3), &[], late),
            Step::NotListed { .. }
        ));
        // Who never reached it is told.
        let mut answer = hello(2, 3);
        answer.members = knows.known(late);
        assert_eq!(answer.members[0].raft_id, ServerId(4));
        let reported = seen(&[answer, hello(3, 3)]);
        let asked = reported.heard_of(1);
        assert!(
            matches!(reported.decide(&own(1, 3), &asked, 1), Step::Wait(why) if why.contains("s4 at"))
        );
        assert!(reported.forbids(&own(1, 3), 1).is_some());
        assert!(
            reported.known(1).iter().all(|member| !member.leader),
            "hearsay is not passed on"
        );
    }

    /// A server of another datacenter, reached through a wrong -retry-join entry, neither blocks the
    /// bootstrap nor causes a conflict.
    #[test]
    fn a_server_of_another_datacenter_is_ignored() {
        let elsewhere = |hello: Hello| Hello {
            datacenter: "dc2".to_owned(),
            ..hello
        };
        let seen = seen(&[
            hello(2, 3),
            hello(3, 3),
            elsewhere(settled(4, &[4])),
            elsewhere(hello(5, 5)),
        ]);
        assert!(matches!(
            seen.decide(&own(1, 3), &[], 1),
            Step::Propose(members) if members.len() == 3
        ));
        assert_eq!(seen.known(1), [member(2), member(3)]);
        assert_eq!(seen.forbids(&own(1, 3), 1), None);
    }

    #[test]
    fn servers_that_cannot_form_one_cluster_are_reported() {
        let mut other = hello(2, 5);
        assert!(
            matches!(seen(&[other.clone()]).decide(&own(1, 3), &[], 1), Step::Conflict(why) if why.contains("-bootstrap-expect=5"))
        );
        other.expect = 3;
        other.name = "s1".to_owned();
        assert!(
            matches!(seen(&[other]).decide(&own(1, 3), &[], 1), Step::Conflict(why) if why.contains("-node"))
        );
    }

    /// A server that is wiped and restarted within three seconds is not counted twice. Otherwise two
    /// machines would form a cluster of three with one member that no longer exists.
    #[test]
    fn a_server_that_was_wiped_counts_once() {
        let again = Hello {
            name: "s2".to_owned(),
            address: member(2).address,
            ..hello(4, 3)
        };
        let mut seen = seen(&[hello(2, 3), again.clone()]);
        assert!(
            matches!(seen.decide(&own(1, 3), &[], 1), Step::Wait(why) if why.contains("same address"))
        );
        // The first is forgotten, and the other one counts.
        let later = SEEN_NS_MAX;
        for hello in [again, hello(3, 3)] {
            seen.note(&own(1, 3), &hello, later);
        }
        assert!(matches!(
            seen.decide(&own(1, 3), &[], later),
            Step::Propose(members) if members.len() == 3
        ));
    }

    /// Servers that were cloned with their identity report a conflict. Otherwise they would wait for ever,
    /// or one with -bootstrap would form a cluster beside that of the server that it should join.
    #[test]
    fn a_copied_data_directory_is_seen() {
        let copy = |of: Hello| Hello {
            name: "s2".to_owned(),
            address: member(2).address,
            ..of
        };
        let own = own(1, 3);
        let mut seen = Seen::default();
        seen.note(&own, &hello(1, 3), 0);
        assert!(seen.known(1).is_empty(), "it has reached itself");
        seen.note(&own, &copy(hello(1, 3)), 0);
        seen.note(&own, &hello(1, 3), 0);
        assert!(matches!(seen.decide(&own, &[], 1), Step::Conflict(why) if why.contains("copied")));
        assert!(seen.forbids(&own, 1).is_some());
        // One that has a cluster is in this server's place there.
        let mut cluster = copy(settled(1, &[1, 3]));
        cluster.members[0].address = member(2).address;
        seen.note(&own, &cluster, 0);
        let late = SEEN_NS_MAX * 100;
        assert!(
            matches!(seen.decide(&own, &[], late), Step::Conflict(why) if why.contains("copy"))
        );
        assert!(seen.forbids(&own, late).is_some());
    }

    /// The reason for waiting names the servers that were found but not counted.
    #[test]
    fn a_server_that_waits_to_be_added_is_reported() {
        let seen = seen(&[hello(2, 3), hello(3, 0)]);
        assert!(
            matches!(seen.decide(&own(1, 3), &[], 1), Step::Wait(why) if why.starts_with("found 2 of 3") && why.ends_with(": s3"))
        );
    }

    #[test]
    fn a_proposal_with_other_shards_is_refused_with_the_remedy() {
        let sharded = Bootstrap {
            shards: 8,
            ..proposal(1, &[1, 2, 3])
        };
        let answer = Promise::default().answer_proposal(&own(2, 3), &sharded);
        assert!(!answer.accepted);
        assert_eq!(
            answer.reason,
            "the proposal has -shards=8, but s2 has 1: start all with the same -shards"
        );
    }

    #[test]
    fn a_proposal_needs_the_same_depths() {
        let depths = Depths::new(vec!["o/=2".parse().unwrap()]).unwrap();
        for (proposed, configured, reason) in [
            (&depths, &depths, ""),
            (
                &depths,
                &Depths::NONE,
                "the proposal has the depths o/=2, but s2 has none",
            ),
            (
                &Depths::NONE,
                &depths,
                "the proposal has the depths none, but s2 has o/=2",
            ),
        ] {
            let mut proposal = proposal(1, &[1, 2, 3]);
            let mut own = own(2, 3);
            proposal.depths = proposed.clone();
            own.depths = configured.clone();
            let answer = Promise::default().answer_proposal(&own, &proposal);
            assert_eq!(answer.accepted, reason.is_empty());
            assert!(answer.reason.starts_with(reason), "{}", answer.reason);
        }
    }

    #[test]
    fn a_promise_goes_to_one_proposal_at_a_time() {
        let proposal = |cluster| proposal(cluster, &[1, 2]);
        let mut promise = Promise::default();
        assert!(promise.answer_proposal(&own(2, 2), &proposal(1)).accepted);
        assert!(
            promise.answer_proposal(&own(2, 2), &proposal(1)).accepted,
            "the same again is the same promise"
        );
        assert!(!promise.answer_proposal(&own(2, 2), &proposal(2)).accepted);
        promise.release(&proposal(2));
        assert!(
            !promise.answer_proposal(&own(2, 2), &proposal(2)).accepted,
            "only the holder releases"
        );
        promise.release(&proposal(1));
        assert!(promise.answer_proposal(&own(2, 2), &proposal(2)).accepted);
        assert!(
            !promise.answer_proposal(&own(3, 2), &proposal(2)).accepted,
            "not listed"
        );
        assert!(
            !Promise::default()
                .answer_proposal(&own(2, 3), &proposal(1))
                .accepted,
            "another number"
        );
        assert!(promise.give(&proposal(3)).is_err());
    }

    /// Server 1 forms a cluster with 2 and 3 and dies before it tells them. They must not promise to join 4
    /// without 1: if 2 later adopted one cluster and 3 the other, each cluster would have a majority.
    #[test]
    fn a_server_that_missed_a_decision_joins_nothing_without_its_proposer() {
        let mut promise = Promise::default();
        assert!(
            promise
                .answer_proposal(&own(3, 3), &proposal(1, &[1, 2, 3]))
                .accepted
        );
        promise.release(&proposal(1, &[1, 2, 3]));
        let rival = promise.answer_proposal(&own(3, 3), &proposal(2, &[2, 3, 4]));
        assert!(!rival.accepted && rival.reason.contains("s1 at"));
        assert!(promise.give(&proposal(2, &[3, 4, 5])).is_err());
        // If 1 promises itself, too, nothing has come of its own.
        let next = proposal(3, &[1, 3, 4]);
        assert!(promise.answer_proposal(&own(3, 3), &next).accepted);
        assert!(promise.allows(next.cluster_id));
        assert!(!promise.allows(wire::Uuid([1; 16])));
        promise.release(&next);
        assert!(promise.allows(wire::Uuid([1; 16])));
    }
}
