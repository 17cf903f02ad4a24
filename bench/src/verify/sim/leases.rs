//! Checks leader leases and leadership confirmations against what followers actually sent.
//!
//! Two simultaneous leaders cause a visible error only if a client queries the old one at that moment.
//! So the leader's assumptions are checked directly, after every turn:
//!
//! | the leader assumes | requirement |
//! |---|---|
//! | a follower or quorum confirmed it at time T | they answered what it sent at T or later, in this term |
//! | no other server can be elected yet (a lease) | no server leads in a later term while the lease lasts |
//! | a read may be served | no server led in a later term when the read came; a quorum has answered since |
//! | it is the leader | it has heard from a quorum within two election timeouts |
//!
//! Followers are checked too. A server that has answered a leader votes for no other server for nearly
//! an election timeout, whatever it receives meanwhile. The same holds after a restart, since the
//! server may have answered a leader before it.

use ahash::AHashMap;
use curia_consensus::Replica;
use curia_shard::Core;
use raft::eraftpb::MessageType;
use wire::{RaftEnvelope, ServerId, ShardId, Term};

use super::{
    plan::{ELECTION_TICKS, Plan, SERVERS_MAX, TICK_NS},
    recorder::Broken,
    replica_state::Seats,
    server::{Server, place_of, raft_id},
};
use crate::harness::quorum::quorum;

/// The newest of a leader's stamps that each of its followers has repeated.
type Answers = [u64; SERVERS_MAX];

/// What all leaders may believe.
pub struct Leases {
    servers: usize,
    /// See [`Plan::lease_holds`].
    hold: bool,
    /// By leader, shard and term.
    answers: AHashMap<(usize, ShardId, u64), Answers>,
    /// When a follower last heard its leader, on its clock, in which term and since which start; by server
    /// and shard.
    heard: Seats<Option<(u32, Term, u64)>>,
    /// How often each server has ticked without standing still.
    ticks: [u64; SERVERS_MAX],
    /// By leader and shard: its term, and at which of its ticks it heard each server last.
    words: Seats<Option<(Term, [u64; SERVERS_MAX])>>,
}

/// What a follower promises its leader with each answer, ns: its last tick may have come at once.
const PROMISE_NS: u64 = (ELECTION_TICKS as u64 - 1) * TICK_NS;
/// A leader looks once in an election timeout whether a quorum has answered since it looked last; it may be
/// late by a tick or two.
const UNHEARD_TICKS_MAX: u64 = 2 * ELECTION_TICKS as u64 + 2;

impl Leases {
    /// Of servers that have said nothing yet.
    pub fn new(plan: &Plan) -> Self {
        Self {
            servers: plan.servers,
            hold: plan.lease_holds,
            answers: AHashMap::default(),
            heard: Seats::default(),
            ticks: [0; SERVERS_MAX],
            words: Seats::default(),
        }
    }

    /// A server sends a message.
    pub fn sent(
        &mut self,
        shard: ShardId,
        at: usize,
        server: &Server,
        now_ns: u64,
        envelope: &RaftEnvelope,
    ) -> Result<(), Broken> {
        let message = &envelope.message;
        match message.get_msg_type() {
            MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse => {
                let leader = place_of(ServerId(message.to));
                let answers = self.answers.entry((leader, shard, message.term));
                let stamp = &mut answers.or_default()[at];
                *stamp = envelope.echo.max(*stamp);
                Ok(())
            }
            MessageType::MsgRequestVoteResponse if !message.reject => {
                let clock_ns = server.clock_ns(now_ns);
                let up_ns = clock_ns - server.opened_ns;
                if server.boot > 1 && up_ns < ELECTION_TICKS as u64 * TICK_NS {
                    return Err(format!(
                        "shard {shard}: server {at} votes {} us after its start",
                        up_ns / 1000
                    ));
                }
                match &self.heard[(at, shard)] {
                    Some((boot, term, heard_ns))
                        if *boot == server.boot
                            && term.0 < message.term
                            && clock_ns < heard_ns + PROMISE_NS =>
                    {
                        Err(format!(
                            "shard {shard}: server {at} votes in term {} {} us after it answered the leader of term {term}",
                            message.term,
                            (clock_ns - heard_ns) / 1000
                        ))
                    }
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// A server follows somebody.
    pub fn follows(&mut self, shard: ShardId, at: usize, boot: u32, replica: &Replica) {
        if replica.leader().is_some() {
            let heard = (boot, replica.term(), replica.last_contact_ns());
            self.heard[(at, shard)] = Some(heard);
        }
    }

    /// Messages reach a server.
    pub fn arrived(&mut self, shard: ShardId, from: usize, to: usize, messages: &[RaftEnvelope]) {
        let Some((term, heard)) = &mut self.words[(to, shard)] else {
            return;
        };
        let answers = messages.iter().filter(|envelope| {
            let kind = envelope.message.get_msg_type();
            matches!(
                kind,
                MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse
            )
        });
        if answers.into_iter().any(|it| it.message.term == term.0) {
            heard[from] = self.ticks[to];
        }
    }

    /// A server ticks: whoever leads there has heard a quorum lately.
    pub fn ticked(&mut self, at: usize, core: &Core) -> Result<(), Broken> {
        self.ticks[at] += 1;
        let now = self.ticks[at];
        let others = quorum(self.servers) - 1;
        for (shard, member) in core.members() {
            let replica = member.replica();
            if others == 0 || !replica.is_leader() {
                continue;
            }
            let words = &mut self.words[(at, *shard)];
            let (term, heard) = words.get_or_insert((replica.term(), [now; SERVERS_MAX]));
            if *term != replica.term() {
                (*term, *heard) = (replica.term(), [now; SERVERS_MAX]);
            }
            let mut heard = *heard;
            heard[at] = 0;
            heard.sort_unstable_by(|a, b| b.cmp(a));
            let unheard = now - heard[others - 1];
            if unheard > UNHEARD_TICKS_MAX {
                return Err(format!(
                    "shard {shard}: leader {at} of term {term} leads on, and has not heard a quorum for {unheard} ticks"
                ));
            }
        }
        Ok(())
    }

    /// Whether a quorum has answered something that a leader sent at this time of its clock, or later.
    pub fn answered_since(&self, shard: ShardId, at: usize, term: Term, since_ns: u64) -> bool {
        let others = quorum(self.servers) - 1;
        let stamps = self.answers.get(&(at, shard, term.0));
        let answered = stamps.into_iter().flatten();
        answered.filter(|stamp| **stamp >= since_ns).count() >= others
    }

    /// A server leads, and this is the time on its clock; somebody has led in the term `newest`.
    pub fn leads(
        &self,
        shard: ShardId,
        at: usize,
        replica: &Replica,
        clock_ns: u64,
        newest: Term,
    ) -> Result<(), Broken> {
        let stamps = self.answers.get(&(at, shard, replica.term().0));
        let mut stamps = stamps.copied().unwrap_or_default();
        for (other, stamp) in stamps.iter().enumerate().take(self.servers) {
            if replica.echoed_ns(raft_id(other)) > Some(*stamp) {
                return Err(format!(
                    "shard {shard}: leader {at} believes that server {other} has answered what it has not, or not in term {}",
                    replica.term()
                ));
            }
        }
        let others = quorum(self.servers) - 1;
        stamps.sort_unstable_by(|a, b| b.cmp(a));
        if others > 0 && replica.quorum_stamp_ns(clock_ns) > Some(stamps[others - 1]) {
            return Err(format!(
                "shard {shard}: leader {at} believes that a quorum has confirmed it, and one less has"
            ));
        }
        if !self.hold || newest <= replica.term() {
            return Ok(());
        }
        match replica.lease_until_ns(clock_ns) {
            None => Ok(()),
            Some(until) => Err(format!(
                "shard {shard}: server {at} has a lease of term {} for {} us more, and another server leads in term {newest}",
                replica.term(),
                (until - clock_ns) / 1000
            )),
        }
    }
}
