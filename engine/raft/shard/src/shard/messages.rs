//! Takes the Raft messages of peers, and the news that a peer is unreachable.

use raft::eraftpb::{Entry, MessageType};
use wire::{RaftEnvelope, ServerId, Term};

use super::{Shard, command_in};
use crate::{event::Effects, space::LogRoom};

impl Shard {
    /// Handles Raft messages. Appended entries beyond `room` or the replica's window are dropped, which the leader
    /// treats as loss.
    pub fn messages(
        &mut self,
        now_ns: u64,
        from: ServerId,
        messages: Vec<RaftEnvelope>,
        room: &mut LogRoom,
        effects: &mut Effects,
    ) {
        self.membership.roster.record_contact(from);
        for mut envelope in messages {
            if envelope.message.get_msg_type() == MessageType::MsgHeartbeatResponse {
                self.digests.take_digest(from, &mut envelope.message);
            }
            if envelope.message.get_msg_type() == MessageType::MsgAppend
                && !self.confirms_recovery(&envelope.message.entries)
            {
                // Even a full log accepts the empty entry that begins a leader's term, for which reads wait, and
                // changes of the peer set, by which a full server is replaced.
                let (entries, has_memory) =
                    (&mut envelope.message.entries, !self.replica.is_congested());
                let fits = |entry: &&Entry| {
                    has_memory && room.take(entry.data.len()) || command_in(entry).is_empty()
                };
                let taken = entries.iter().take_while(fits).count();
                if taken == 0 && !entries.is_empty() {
                    continue;
                }
                entries.truncate(taken);
            }
            match envelope.message.get_msg_type() {
                // A snapshot is being installed in this turn; the leader will offer another.
                MessageType::MsgSnapshot if self.replica.has_pending_snapshot() => {}
                MessageType::MsgSnapshot if self.needs_snapshot(&envelope) => {
                    self.snapshots.receive(now_ns, from, envelope, effects);
                }
                MessageType::MsgHeartbeat => self.take_heartbeat(now_ns, from, envelope, effects),
                MessageType::MsgTimeoutNow => {
                    self.note_takeover(from, Term(envelope.message.term));
                    self.replica.step(now_ns, from, envelope);
                }
                _ => self.replica.step(now_ns, from, envelope),
            }
        }
    }

    /// Whether an offered snapshot must be fetched: its sender's term is not outdated, and it is ahead of the
    /// commit index.
    fn needs_snapshot(&self, envelope: &RaftEnvelope) -> bool {
        let message = &envelope.message;
        Term(message.term) >= self.replica.term()
            && message.get_snapshot().get_metadata().index > self.replica.commit().0
    }

    /// Records that the connection to a peer has broken.
    pub fn peer_down(&mut self, server: ServerId) {
        self.replica.report_unreachable(server);
        self.membership.roster.disconnected(server);
    }

    /// Records that a peer has closed its connection, and has not answered a new one. If that peer was the leader, this
    /// server may campaign without waiting for the election timeout.
    pub fn peer_lost(&mut self, now_ns: u64, server: ServerId) {
        // A stopping server must not campaign: its election would only cause another.
        if !self.stopping {
            self.replica.report_lost(now_ns, server);
        }
        self.membership.roster.disconnected(server);
    }
}
