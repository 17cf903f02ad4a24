//! Checks that each server keeps the promises that Raft has it make to its peers.
//!
//! A broken promise causes a visible error only if two or three more things go wrong, which may take
//! millions of seeds. So each promise is checked directly against the server's own behaviour:
//!
//! | promise | check |
//! |---|---|
//! | not to disrupt | it campaigns only if a quorum would elect it (pre-vote, Ongaro's thesis §9.6), or its leader told it to |
//! | only voters lead | it asks for pre-votes only if it is a voter, or has been one |
//! | a vote | it votes for no other server in that term (Raft paper §5.2), whatever happens to it |
//! | to hold entries | they are in its log when it starts, unless a later leader truncated them |
//! | a vote or entries | they survive a power cut at the moment the message is sent |
//! | to hold entries, since committed | they are in its log when it rejoins, after any damage and repair |
//! | an entry is committed | it is of its own term (§5.4.2), and durable on a quorum of a peer set that its leader may use |
//! | a peer set or a snapshot | its entries are written to the server's own log |
//!
//! Power cuts for these checks are applied to a copy of the disk.

use ahash::AHashMap;
use curia_consensus::Replica;
use curia_shard::{Core, Trace};
use curia_wal::{HardState, Log, Recovered};
use raft::eraftpb::{Message, MessageType};
use wire::{Index, RaftEnvelope, ServerId, ShardId, Term};

use super::{
    peer_checks::Chains,
    plan::{PLACES_MAX, Plan, SHARDS_MAX},
    random::Draw,
    recorder::{Broken, Recorder},
    replica_state::Seats,
    server::place_of,
    world::World,
};

/// Of a thousand votes, those for which a power cut is tried: reading a log takes as long as some
/// hundred turns.
const VOTES_TRIED: u32 = 100;
/// The same of acknowledged entries, which are many more.
const ENTRIES_TRIED: u32 = 2;
/// The same of entries that a leader takes for committed.
const COMMITS_TRIED: u32 = 4;

/// What all servers have promised.
pub struct Promises {
    draw: Draw,
    /// The last term in which each server would have voted for a candidate, by candidate and shard.
    willing: AHashMap<(usize, ShardId), [u64; PLACES_MAX]>,
    /// Whom a server voted for, by server, shard and term.
    votes: AHashMap<(usize, ShardId, u64), u64>,
    /// The last vote of a server, by server and shard.
    last_votes: AHashMap<(usize, ShardId), (Term, u64)>,
    /// The last entry that a server said to hold, by server and shard, with the term it said so in.
    held: Seats<Option<(Term, Index)>>,
    /// The last committed entry among those.
    bound: Seats<Option<Index>>,
    /// The last entry that a leader took for committed, and the term it led in.
    commits: Seats<Option<(Term, Index)>>,
}

impl Promises {
    /// Of servers that have said nothing yet.
    pub fn new(plan: &Plan) -> Self {
        Self {
            draw: Draw::new(plan.seed, 23),
            willing: AHashMap::default(),
            votes: AHashMap::default(),
            last_votes: AHashMap::default(),
            held: Seats::default(),
            bound: Seats::default(),
            commits: Seats::default(),
        }
    }

    /// A server sends a message.
    pub fn sent(
        &mut self,
        shard: ShardId,
        server: usize,
        envelope: &RaftEnvelope,
        chains: &Chains,
    ) -> Result<(), Broken> {
        let message = &envelope.message;
        let vote = match message.get_msg_type() {
            MessageType::MsgRequestPreVoteResponse if !message.reject => {
                let candidate = (place_of(ServerId(message.to)), shard);
                let willing = &mut self.willing.entry(candidate).or_default()[server];
                *willing = message.term.max(*willing);
                return Ok(());
            }
            MessageType::MsgRequestPreVote => {
                // The request may have waited for the disk while its sender was demoted.
                let mut sets = chains.voters_since(shard, server, 0);
                return match sets.any(|voters| voters.has(server)) {
                    true => Ok(()),
                    false => Err(format!(
                        "shard {shard}: server {server} asks for pre-votes, and has never been a voter"
                    )),
                };
            }
            MessageType::MsgRequestVote => {
                let willing = self
                    .willing
                    .get(&(server, shard))
                    .copied()
                    .unwrap_or_default();
                // raft-rs counts a late word of the round before, too.
                let agrees = |at: usize| at == server || willing[at] + 1 >= message.term;
                let mut electorates = chains.electorates(shard, server, message.term);
                if !electorates.any(|voters| voters.has_quorum(agrees))
                    && !chains.is_successor(shard, message.term, server)
                {
                    return Err(format!(
                        "shard {shard}: server {server} stands for election in term {}, and no quorum would have it",
                        message.term
                    ));
                }
                message.from
            }
            MessageType::MsgRequestVoteResponse if !message.reject => message.to,
            MessageType::MsgAppendResponse if !message.reject => {
                let said = (Term(message.term), Index(message.index));
                let held = &mut self.held[(server, shard)];
                *held = Some(said).max(*held);
                return Ok(());
            }
            _ => return Ok(()),
        };
        let voted = (Term(message.term), vote);
        let last = self.last_votes.entry((server, shard)).or_insert(voted);
        *last = voted.max(*last);
        let votes = self.votes.entry((server, shard, message.term));
        let first = *votes.or_insert(vote);
        match first == vote {
            true => Ok(()),
            false => Err(format!(
                "shard {shard}: server {server} votes twice in term {}: for {first} and {vote}",
                message.term
            )),
        }
    }

    /// A server sends a message; if it acknowledges entries, they are in its log now.
    pub fn acknowledged(
        &mut self,
        shard: ShardId,
        server: usize,
        message: &Message,
        replica: &Replica,
        recorder: &Recorder,
    ) {
        if message.get_msg_type() != MessageType::MsgAppendResponse
            || message.reject
            || Term(message.term) != replica.term()
        {
            return;
        }
        let committed = recorder.shard(shard);
        let last = committed.last().min(Index(message.index));
        let own = replica.store().term_of(last.0).map(Term);
        if own.is_some() && own == committed.term_of(last) {
            let bound = &mut self.bound[(server, shard)];
            *bound = Some(last).max(*bound);
        }
    }

    /// A server has read its log. What it believes of a shard without asking anybody is what it said.
    pub fn started(
        &self,
        server: usize,
        recovered: &Recovered,
        to_repair: &[ShardId],
    ) -> Result<(), Broken> {
        let believed = recovered.shards.iter();
        for (shard, found) in believed.filter(|(shard, _)| !to_repair.contains(shard)) {
            let state = &found.checkpoint.hard_state;
            if let Some((term, vote)) = self.last_votes.get(&(server, *shard))
                && (state.term < *term || state.term == *term && state.vote != *vote)
            {
                return Err(format!(
                    "shard {shard}: server {server} starts in term {} with a vote for {}, and has voted for {vote} in term {term}",
                    state.term, state.vote
                ));
            }
            if state.commit > found.last_index {
                return Err(format!(
                    "shard {shard}: server {server} has stored the commit index {} and entries only up to {}",
                    state.commit, found.last_index
                ));
            }
            let Some((term, index)) = &self.held[(server, *shard)] else {
                continue;
            };
            // A server is at least at the term of its last entry, also before it has written that down.
            let now = state.term.max(found.last_term);
            if now < *term || now == *term && found.last_index < *index {
                return Err(format!(
                    "shard {shard}: server {server} starts in term {now} with entries up to {}, and has acknowledged {index} in term {term}",
                    found.last_index
                ));
            }
        }
        Ok(())
    }

    /// A server is about to take part with this log.
    pub fn opened(&self, server: usize, log: &Log, recorder: &Recorder) -> Result<(), Broken> {
        for shard in (0..SHARDS_MAX as u16).map(ShardId) {
            let Some(bound) = self.bound[(server, shard)] else {
                continue;
            };
            let committed = recorder.shard(shard).term_of(bound);
            if log.first_index(shard) <= bound && log.term(shard, bound) != committed {
                return Err(format!(
                    "shard {shard}: server {server} takes part without entry {bound}, which it has acknowledged and which is committed"
                ));
            }
        }
        Ok(())
    }

    /// A repair without a leader has ended with this term and last index. It may drop acknowledged entries that no leader
    /// can commit any more (`curia_shard::repair::votes`). [`Self::opened`] still requires the committed ones.
    pub fn took_most_complete(&mut self, server: usize, shard: ShardId, end: (Term, Index)) {
        if let Some(held) = &mut self.held[(server, shard)]
            && held.0 == end.0
        {
            *held = end.min(*held);
        }
    }

    /// A shard of a server was repaired, by the log of a leader of `followed` if its end was damaged;
    /// before it asked, somebody had led in the term `newest`.
    /// Only a vote in a term in which nobody was elected may be forgotten (`curia_shard::repair::votes`).
    pub fn repaired(
        &mut self,
        server: usize,
        shard: ShardId,
        state: HardState,
        followed: Option<Term>,
        newest: Term,
    ) -> Result<(), Broken> {
        if let Some(followed) = followed.filter(|followed| *followed < newest) {
            return Err(format!(
                "shard {shard}: server {server} takes the log of a leader of term {followed}, and another had been elected in term {newest} before it asked"
            ));
        }
        self.votes
            .retain(|(of, at, term), _| (*of, *at) != (server, shard) || *term <= state.term.0);
        self.last_votes
            .insert((server, shard), (state.term, state.vote));
        Ok(())
    }
}

/// Checks that a turn has neither changed a peer set nor begun a snapshot ahead of the server's own log.
pub fn check_stored(at: usize, core: &Core, trace: &Trace) -> Result<(), Broken> {
    for (shard, member) in core.shards() {
        let replica = member.replica();
        let changes = trace.changes.iter().filter(|it| it.0 == *shard);
        let stored = changes
            .map(|it| it.1)
            .chain(member.snapshot_being_written());
        let written = replica.persisted_index().max(replica.snapshot_entry().0);
        if let Some(index) = stored.max().filter(|index| *index > written) {
            return Err(format!(
                "shard {shard}: server {at} stores the result of entry {index}, and has written its log only up to {written}"
            ));
        }
    }
    Ok(())
}

impl World {
    /// What a server's log would hold after a power cut now.
    fn after_power_cut(&self, at: usize) -> Result<Recovered, Broken> {
        let (server, lone) = (&self.servers[at], self.servers.len() == 1);
        let found = server.after_power_cut(&server.log_disk, &self.plan, lone);
        found.map_err(|why| format!("server {at} after a power cut: {why}"))
    }

    /// A leader takes entries for committed: has a quorum acknowledged them, and would the leader have them if
    /// its power failed now?
    pub(super) fn try_commit(&mut self, shard: ShardId, at: usize) -> Result<(), Broken> {
        let core = self.servers[at].core.as_ref().expect("it leads");
        let replica = core.shard(shard).expect("of this shard").replica();
        let (term, commit) = (replica.term(), replica.commit());
        let before = self.promises.commits[(at, shard)].replace((term, commit));
        // What it knew to be committed before it led is not what it has counted.
        let is_own = replica.store().term_of(commit.0) == Some(term.0);
        if !is_own && before.is_some_and(|before| before.0 == term && before.1 < commit) {
            return Err(format!(
                "shard {shard}: leader {at} of term {term} counts entry {commit} of an earlier term as committed"
            ));
        }
        if before == Some((term, commit)) || !is_own {
            return Ok(());
        }
        let has_said = |other: usize| self.promises.held[(other, shard)] >= Some((term, commit));
        let has_quorum = |with_leader: bool| {
            let holds = |other: usize| {
                if other == at {
                    with_leader
                } else {
                    has_said(other)
                }
            };
            let mut committers = self.chains.committers(shard, at, commit);
            committers.any(|voters| voters.has_quorum(holds))
        };
        if !has_quorum(true) {
            return Err(format!(
                "shard {shard}: leader {at} takes entry {commit} for committed, and no quorum of a peer set that it may use has it"
            ));
        }
        if has_quorum(false)
            || !self.promises.draw.chance(COMMITS_TRIED)
            || self.servers[at].forsaken
        {
            return Ok(());
        }
        let found = self.after_power_cut(at)?;
        let last = found.shards.get(&shard).map(|found| found.last_index);
        match last >= Some(commit) {
            true => Ok(()),
            false => Err(format!(
                "shard {shard}: leader {at} takes entry {commit} for committed, and would not have it after a power cut"
            )),
        }
    }

    /// A promise is about to leave: would the server remember it if its power failed now?
    pub(super) fn try_power_cut(
        &mut self,
        shard: ShardId,
        at: usize,
        envelope: &RaftEnvelope,
    ) -> Result<(), Broken> {
        let message = &envelope.message;
        let (vote, tried) = match message.get_msg_type() {
            MessageType::MsgRequestVote => (Some(message.from), VOTES_TRIED),
            MessageType::MsgRequestVoteResponse if !message.reject => {
                (Some(message.to), VOTES_TRIED)
            }
            MessageType::MsgAppendResponse if !message.reject => (None, ENTRIES_TRIED),
            _ => return Ok(()),
        };
        // What damage has done to a log shows when it is read, and is no broken promise.
        if !self.promises.draw.chance(tried) || self.servers[at].forsaken {
            return Ok(());
        }
        let found = self.after_power_cut(at)?;
        let found = found.shards.get(&shard);
        let hard_state = found.map(|found| &found.checkpoint.hard_state);
        let term = hard_state.map_or(0, |state| state.term.0);
        let kept = match vote {
            Some(vote) => {
                term > message.term
                    || term == message.term && hard_state.is_some_and(|state| state.vote == vote)
            }
            None => {
                let core = self.servers[at].core.as_ref().expect("it says something");
                let member = core.shard(shard).expect("of this shard");
                let last = found.map_or_else(Default::default, |found| {
                    (found.last_index, found.last_term)
                });
                // Entries that it has since replaced may lie there under the same numbers.
                let (index, newest) = member.replica().last_entry();
                let is_old = last.0 == index && last.1 < newest;
                // A server is at least at the term of its last entry.
                let term = term.max(last.1.0);
                term > message.term || term == message.term && last.0.0 >= message.index && !is_old
            }
        };
        match kept {
            true => Ok(()),
            false => Err(format!(
                "shard {shard}: server {at} says {:?} for {:?} up to {} in term {}, and would not know it after a power cut",
                message.get_msg_type(),
                vote,
                message.index,
                message.term
            )),
        }
    }
}
