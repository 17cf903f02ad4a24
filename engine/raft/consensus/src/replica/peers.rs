//! Changes a replica's peer set, one voter at a time (Raft thesis §4.1).
//!
//! An entry holds the whole set before and after its change, and a leader proposes one only after the previous
//! one is applied. A replica uses the newest set that it knows to be committed, however it learned of it:
//!
//! - from applying the entry, or from a snapshot;
//! - from the mere presence of the next change in its log. It is therefore never two changes behind its log,
//!   even if its commit index was lost;
//! - from a peer. A set that is ahead of the log is harmless: every majority of it contains a server that has
//!   the entry, and that server refuses its vote. A leader does not learn this way, because acknowledgements
//!   from before it was deposed could form a majority of the newer set.

use bytes::Bytes;
use curia_collections::ColdSort;
use curia_fault::mutant;
use curia_wal::Log;
use raft::{
    StateRole,
    eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType, Message},
};
use wire::{Index, PeerSet, PeerSetChange, ServerId};

use super::{ProposeError, Replica};
use crate::Configuration;

/// The change in an entry, if it has one of the epoch of `peers`.
pub(super) fn change_in(entry: &Entry, peers: &PeerSet) -> Option<PeerSetChange> {
    if entry.get_entry_type() == EntryType::EntryNormal {
        return None;
    }
    let change = PeerSetChange::decode(&entry.data).ok()?;
    (change.next.epoch == peers.epoch).then_some(change)
}

/// Whether each majority of one set intersects each majority of the other, because at most one vote differs.
fn differs_in_one_voter_at_most(previous: &PeerSet, next: &PeerSet) -> bool {
    let only_in = |one: &PeerSet, other: &PeerSet| {
        let voters = one.voters();
        voters.filter(|it| !other.is_voter(it.raft_id)).count()
    };
    only_in(previous, next) + only_in(next, previous) <= 1
}

/// Whether [`Replica::propose_change`] can have made this the entry at `index`.
pub(super) fn is_valid_change(index: u64, change: &PeerSetChange) -> bool {
    let PeerSetChange { previous, next } = change;
    next.index.0 == index
        && next.is_newer_than(previous)
        && differs_in_one_voter_at_most(previous, next)
}

impl Replica {
    /// The newest peer set that this replica knows to be committed.
    pub fn peer_set(&self) -> &PeerSet {
        &self.peers
    }

    /// Whether the log holds a change that is not known to be committed.
    pub fn is_changing(&self) -> bool {
        let (index, term) = self.last_change;
        index > self.peers.index.0 && self.node.raft.raft_log.match_term(index, term)
    }

    /// Whether this server may propose a change now. A new leader first commits an entry of its own term, or
    /// its change could compete with one of an earlier term that it has never seen.
    pub fn may_change(&self) -> bool {
        // Only a faulty peer reports a set that stays ahead of a leader's log. A change would seem older than it.
        self.reads_ready()
            && self.peers.index <= self.last_index()
            && (!self.is_changing() || mutant!(ChangesOverlap))
    }

    /// Proposes `next`, which differs from the current set in at most one voter. Returns the entry's index.
    pub fn propose_change(&mut self, next: PeerSet) -> Result<Index, ProposeError> {
        self.propose_change_after(Vec::new(), next)
    }

    /// As [`Self::propose_change`], behind `commands` in the same append. Either all are proposed, or none.
    pub fn propose_change_after(
        &mut self,
        commands: Vec<Bytes>,
        mut next: PeerSet,
    ) -> Result<Index, ProposeError> {
        assert!(self.may_change(), "one change at a time");
        assert!(next.is_voter(self.config.id), "a leader keeps its vote");
        next.index = Index(self.last_index().0 + commands.len() as u64 + 1);
        let (index, previous) = (next.index, self.peers.clone());
        let change = PeerSetChange { previous, next };
        assert!(
            is_valid_change(index.0, &change),
            "a change keeps cluster and epoch, and gives or takes one vote at most: {change:?}"
        );
        let entry = |kind, data| {
            let mut entry = Entry::default();
            entry.set_entry_type(kind);
            entry.data = data;
            entry
        };
        let normal = |command| entry(EntryType::EntryNormal, command);
        let mut entries = Vec::from_iter(commands.into_iter().map(normal));
        entries.push(entry(EntryType::EntryConfChangeV2, change.encode()));
        // Not through `MsgPropose`, which replaces a change that it refuses by an empty entry and reports success.
        let raft = &mut self.node.raft;
        if !raft.append_entry(&mut entries) {
            return Err(ProposeError::Backlog);
        }
        raft.pending_conf_index = index.0;
        self.last_change = (index.0, raft.term);
        raft.bcast_append();
        self.after_input(0);
        Ok(index)
    }

    /// The changes in a message, with their index and term.
    pub(super) fn changes_in(&self, message: &Message) -> Vec<((u64, u64), PeerSetChange)> {
        let found =
            |entry: &Entry| Some(((entry.index, entry.term), change_in(entry, &self.peers)?));
        message.entries.iter().filter_map(found).collect()
    }

    /// Learns from the changes in a message that raft-rs has just been given.
    pub(super) fn note_changes(&mut self, changes: Vec<((u64, u64), PeerSetChange)>) {
        for ((index, term), change) in changes {
            let is_logged = self.node.raft.raft_log.match_term(index, term);
            if is_logged && (index > self.last_change.0 || !self.is_changing()) {
                self.last_change = (index, term);
            }
            self.learn(match mutant!(ChangeUsedUncommitted) {
                true => &change.next,
                false => &change.previous,
            });
        }
    }

    /// Takes a committed peer set that another server knows, if it is newer and this server does not lead.
    pub fn learn(&mut self, peers: &PeerSet) {
        self.check_for_old_copy(peers);
        // `follows` never falls along one log, so such a set is an old copy's, whatever its index.
        let is_of_old_copy = peers.follows < self.peers.follows;
        if !self.is_leader() && self.fork.is_none() && !is_of_old_copy {
            self.adopt(peers);
        }
    }

    /// Takes the peer set of an applied entry or an installed snapshot, if it is newer.
    pub fn adopt(&mut self, peers: &PeerSet) {
        if peers.is_newer_than(&self.peers) {
            self.switch_to(peers.clone());
            self.peers_unsaved = true;
        }
    }

    /// Shows this server at `address` in [`Self::configuration`]. After a move, the peer set has the old address
    /// until a change is committed, and clients must not be sent there.
    pub fn set_own_address(&mut self, address: &str) {
        self.own_address = Some(address.to_owned());
        self.show_own_address();
    }

    fn show_own_address(&mut self) {
        let mut members = self.configuration.members.iter_mut();
        let own = members.find(|member| member.raft_id == self.config.id);
        if let Some((member, address)) = own.zip(self.own_address.as_ref()) {
            member.address.clone_from(address);
        }
    }

    fn switch_to(&mut self, peers: PeerSet) {
        // raft-rs would go on leading without a vote, and abort when it next looks for its own progress. It
        // also aborts if a candidate becomes the only voter before its log is durable.
        let keeps_role = match self.node.raft.state {
            StateRole::Follower => true,
            StateRole::Leader => peers.is_voter(self.config.id),
            StateRole::Candidate | StateRole::PreCandidate => false,
        };
        if !keeps_role {
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, raft::INVALID_ID);
        }
        // Voters first: raft-rs takes one step at a time, and refuses to be left without a voter.
        let kind_of = |id: ServerId| match peers.member(id) {
            Some(member) if member.voter => ConfChangeType::AddNode,
            Some(_) => ConfChangeType::AddLearnerNode,
            None => ConfChangeType::RemoveNode,
        };
        let vote = |set: &PeerSet, id| set.member(id).map(|member| member.voter);
        let ids = peers.members.iter().chain(&self.peers.members);
        let mut ids: Vec<ServerId> = ids.map(|member| member.raft_id).collect();
        ids.retain(|id| vote(&peers, *id) != vote(&self.peers, *id));
        ids.cold_sort_by_key(|id| (!peers.is_voter(*id), *id));
        ids.dedup();
        for id in ids {
            let mut single = ConfChangeSingle::default();
            single.set_change_type(kind_of(id));
            single.node_id = id.0;
            let mut change = ConfChangeV2::default();
            change.mut_changes().push(single);
            let applied = self.node.apply_conf_change(&change);
            applied.expect("a single change that leaves a voter is valid");
        }
        if !mutant!(OldVotersCounted) {
            self.voters = peers.voters().map(|member| member.raft_id.0).collect();
        }
        self.configuration = Configuration::of(&peers);
        self.show_own_address();
        let conf_state = self.configuration.conf_state();
        let mut counted = self.node.raft.prs().conf().to_conf_state().voters;
        let mut voters = conf_state.voters.clone();
        counted.sort_unstable();
        voters.sort_unstable();
        assert_eq!(counted, voters, "raft-rs counts the peer set's voters");
        self.node.mut_store().set_conf_state(conf_state);
        if !peers.is_recovering() {
            self.election.set_allowed(true);
        }
        self.peers = peers;
        self.after_input(0);
    }

    /// Puts a changed peer set into the log's checkpoint, where a start and the offline tools find it.
    pub(super) fn save_peer_set(&mut self, log: &mut Log) {
        if std::mem::take(&mut self.peers_unsaved) {
            log.put_configuration(self.config.shard, self.peers.encode());
        }
    }

    /// Allows or forbids campaigns, for the first election after an outage recovery.
    pub fn set_may_campaign(&mut self, may_campaign: bool) {
        self.election.set_allowed(may_campaign);
    }
}
