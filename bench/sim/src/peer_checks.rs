//! Checks that changes of the peer set never allow two quorums, and tells other checks who votes.
//!
//! | subject | invariant |
//! |---|---|
//! | committed peer sets | they form one chain: each is made from the one before, and differs in at most one voter |
//! | a replica's peer set | it is one of that chain |
//! | a leader's peer set | it is at most one change behind the entries that the leader commits |

use std::{collections::BTreeMap, ops::RangeInclusive};

use ahash::{AHashMap, AHashSet};
use curia_consensus::Replica;
use raft::eraftpb::{EntryType, Message, MessageType};
use wire::{Index, PeerSet, PeerSetChange, ServerId, ShardId, Term};

use super::{plan::SHARDS_MAX, recorder::Broken, replica_state::Seats, server::place_of};
use crate::quorum;

/// A set of servers, one bit for each place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Places(u32);

impl Places {
    /// Whether the server at this place is in the set.
    pub fn has(self, at: usize) -> bool {
        self.0 >> at & 1 == 1
    }

    /// The places in the set.
    pub fn iter(self) -> impl Iterator<Item = usize> {
        (0..(u32::BITS - self.0.leading_zeros()) as usize).filter(move |at| self.has(*at))
    }

    /// The size of a majority of the set.
    pub fn quorum(self) -> usize {
        quorum(self.0.count_ones() as usize)
    }

    /// Whether a majority of the set `agrees`.
    pub fn has_quorum(self, agrees: impl Fn(usize) -> bool) -> bool {
        self.iter().filter(|at| agrees(*at)).count() >= self.quorum()
    }
}

/// A committed peer set.
struct Version {
    peers: PeerSet,
    voters: Places,
}

impl Version {
    fn of(peers: &PeerSet) -> Self {
        let bits = peers.voters().map(|voter| 1 << place_of(voter.raft_id));
        Self {
            peers: peers.clone(),
            voters: Places(bits.sum()),
        }
    }
}

/// The positions in the chain of the peer sets that a replica used before and after its last turn.
#[derive(Clone, Copy, Default)]
struct Used {
    before: usize,
    now: usize,
    term: Term,
}

/// The peer sets of all shards.
pub struct Chains {
    chains: Vec<Vec<Version>>,
    used: Seats<Used>,
    /// The position that a replica used before it entered a term, by server, shard and term.
    entered: BTreeMap<(usize, ShardId, u64), usize>,
    /// The index of the set that a change was made from, by the shard, index and term of its entry.
    bases: AHashMap<(ShardId, Index, Term), Index>,
    /// The newest term in which a change was proposed that may still be committed.
    pending: [Option<Term>; SHARDS_MAX],
    /// The followers that were told to campaign: shard, the leader's term, follower.
    successors: AHashSet<(ShardId, u64, usize)>,
}

impl Chains {
    /// Of a cluster that was bootstrapped with `initial`.
    pub fn new(initial: &PeerSet) -> Self {
        Self::of(&vec![initial.clone(); usize::from(initial.shards)])
    }

    /// Of shards that begin with these peer sets.
    pub fn of(sets: &[PeerSet]) -> Self {
        Self {
            chains: sets.iter().map(|it| vec![Version::of(it)]).collect(),
            used: Seats::default(),
            entered: BTreeMap::new(),
            bases: AHashMap::default(),
            pending: [None; SHARDS_MAX],
            successors: AHashSet::default(),
        }
    }

    fn chain(&self, shard: ShardId) -> &[Version] {
        &self.chains[usize::from(shard.0)]
    }

    /// The newest committed peer set of a shard.
    pub fn newest(&self, shard: ShardId) -> &PeerSet {
        &self.chain(shard).last().expect("the initial set").peers
    }

    /// The newest committed peer set of each shard.
    pub fn all_newest(&self) -> impl Iterator<Item = &PeerSet> {
        (0..self.chains.len() as u16).map(|shard| self.newest(ShardId(shard)))
    }

    /// Whether the newest peer set of any shard has this member.
    pub fn lists(&self, id: ServerId) -> bool {
        self.all_newest().any(|peers| peers.member(id).is_some())
    }

    /// Committed changes, in all shards together.
    pub fn changes(&self) -> u64 {
        self.chains.iter().map(|it| it.len() as u64 - 1).sum()
    }

    /// Whether a change was committed at this client index.
    pub fn has_change(
        &self,
        shard: ShardId,
        recorder: &super::recorder::Recorder,
        index: Index,
    ) -> bool {
        let recorded = recorder.shard(shard);
        (self.chain(shard).iter()).any(|it| recorded.client_index(it.peers.index) == index)
    }

    /// Whether every change that was proposed is committed, or never will be.
    pub fn are_settled(&self) -> bool {
        self.pending.iter().all(Option::is_none)
    }

    /// Whether the leader of the term before `term` has told `candidate` to campaign.
    pub fn is_successor(&self, shard: ShardId, term: u64, candidate: usize) -> bool {
        self.successors.contains(&(shard, term - 1, candidate))
    }

    /// A server sends a message.
    pub fn sent(&mut self, shard: ShardId, message: &Message) -> Result<(), Broken> {
        if message.get_msg_type() == MessageType::MsgTimeoutNow {
            let to = place_of(ServerId(message.to));
            self.successors.insert((shard, message.term, to));
        }
        let entries = message.entries.iter();
        for entry in entries.filter(|it| it.get_entry_type() != EntryType::EntryNormal) {
            self.logged(shard, Index(entry.index), Term(entry.term), &entry.data)?;
        }
        Ok(())
    }

    /// A log holds this change. Returns the peer set that it makes.
    pub fn logged(
        &mut self,
        shard: ShardId,
        index: Index,
        term: Term,
        data: &bytes::Bytes,
    ) -> Result<PeerSet, Broken> {
        let change = PeerSetChange::decode(data)
            .map_err(|error| format!("shard {shard}: entry {index} is unreadable: {error}"))?;
        self.bases
            .insert((shard, index, term), change.previous.index);
        Ok(change.next)
    }

    /// A server applies a change.
    pub fn committed(
        &mut self,
        shard: ShardId,
        (index, term): (Index, Term),
        peers: &PeerSet,
    ) -> Result<(), Broken> {
        let chain = &mut self.chains[usize::from(shard.0)];
        let (last, next) = (chain.last().expect("the initial set"), Version::of(peers));
        let base = self.bases.get(&(shard, index, term));
        let why = if peers.index != index {
            "has another index"
        } else if index <= last.peers.index {
            if chain.iter().any(|known| known.peers == *peers) {
                return Ok(());
            }
            "is not the one that another server applied"
        } else if base.is_some_and(|base| *base != last.peers.index) {
            "was not made from the one before it"
        } else if (last.voters.0 ^ next.voters.0).count_ones() > 1 {
            "differs from the one before it in more than one voter"
        } else {
            chain.push(next);
            return Ok(());
        };
        Err(format!(
            "shard {shard}: the peer set of entry {index} {why}: {peers:?}"
        ))
    }

    /// A replica has just been opened.
    pub fn opened(&mut self, shard: ShardId, at: usize, replica: &Replica) -> Result<(), Broken> {
        let now = self.position_of(shard, at, replica.peer_set())?;
        self.used[(at, shard)].now = now;
        self.turned(shard, at, replica)
    }

    /// A replica has had a turn.
    pub fn turned(&mut self, shard: ShardId, at: usize, replica: &Replica) -> Result<(), Broken> {
        let (last, peers, term) = (self.used[(at, shard)], replica.peer_set(), replica.term());
        let now = match self.chain(shard)[last.now].peers.index == peers.index {
            true => last.now,
            false => self.position_of(shard, at, peers)?,
        };
        let before = last.now;
        self.used[(at, shard)] = Used { before, now, term };
        if term != last.term {
            self.entered.insert((at, shard, term.0), before);
        }
        let pending = &mut self.pending[usize::from(shard.0)];
        if replica.is_leader() && replica.is_changing() {
            *pending = Some(term).max(*pending);
        } else if replica.reads_ready() && *pending <= Some(term) {
            *pending = None;
        }
        Ok(())
    }

    fn position_of(&self, shard: ShardId, at: usize, peers: &PeerSet) -> Result<usize, Broken> {
        let found = self.chain(shard).iter().position(|it| it.peers == *peers);
        found.ok_or_else(|| {
            format!("shard {shard}: server {at} uses a peer set that is not committed: {peers:?}")
        })
    }

    /// The position in the chain of a replica's peer set.
    pub fn position(&self, shard: ShardId, at: usize) -> usize {
        self.used[(at, shard)].now
    }

    /// The voters of a replica's peer set.
    pub fn voters(&self, shard: ShardId, at: usize) -> Places {
        self.chain(shard)[self.position(shard, at)].voters
    }

    fn voters_in(
        &self,
        shard: ShardId,
        positions: RangeInclusive<usize>,
    ) -> impl Iterator<Item = Places> {
        positions.map(move |position| self.chain(shard)[position].voters)
    }

    /// The voters of each peer set from `position` to the one that a replica uses now.
    pub fn voters_since(
        &self,
        shard: ShardId,
        at: usize,
        position: usize,
    ) -> impl Iterator<Item = Places> {
        self.voters_in(shard, position..=self.position(shard, at))
    }

    /// The voters of each peer set with which a replica may have begun its campaign in `term`.
    pub fn electorates(
        &self,
        shard: ShardId,
        at: usize,
        term: u64,
    ) -> impl Iterator<Item = Places> {
        // A replica may enter that term and a later one in the same turn.
        let since = (at, shard, term)..=(at, shard, u64::MAX);
        let entered = self.entered.range(since).next().map(|(_, it)| *it);
        self.voters_since(shard, at, entered.unwrap_or(self.used[(at, shard)].before))
    }

    /// The voters of each peer set with which a leader may have committed `index` in its last turn.
    pub fn committers(
        &self,
        shard: ShardId,
        at: usize,
        index: Index,
    ) -> impl Iterator<Item = Places> {
        let reached = self
            .chain(shard)
            .partition_point(|it| it.peers.index <= index);
        let oldest = self.used[(at, shard)].before.max(reached.saturating_sub(2));
        self.voters_since(shard, at, oldest)
    }
}

#[cfg(test)]
mod tests {
    use wire::Member;

    use super::*;

    fn peers(index: u64, voters: &[u64]) -> PeerSet {
        let member = |id: &u64| Member {
            raft_id: ServerId(100 + id),
            voter: true,
            ..Member::default()
        };
        PeerSet {
            shards: 1,
            members: voters.iter().map(member).collect(),
            index: Index(index),
            ..PeerSet::default()
        }
    }

    #[test]
    fn committed_peer_sets_form_one_chain_of_single_steps() {
        let mut chains = Chains::new(&peers(0, &[0, 1, 2]));
        let mut commit = |index, voters: &[u64]| {
            chains.committed(ShardId(0), (Index(index), Term(2)), &peers(index, voters))
        };
        commit(5, &[0, 1, 2, 3]).expect("one voter more");
        commit(5, &[0, 1, 2, 3]).expect("the same on another server");
        let broken = commit(5, &[0, 1]).expect_err("another set at that index");
        assert!(broken.contains("another server applied"), "{broken}");
        let broken = commit(6, &[0, 1]).expect_err("two voters fewer");
        assert!(broken.contains("more than one voter"), "{broken}");
    }
}
