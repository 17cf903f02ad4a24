//! Detects a forked log: this replica and its leader have committed different entries at one index.
//!
//! Raft rules this out unless a server forgets what it has acknowledged, as one does that starts from an old copy
//! of its data directory. raft-rs would acknowledge its own commit index unchecked, or replace the log by a snapshot.
//!
//! Invariant: only entries that *both* sides know to be committed prove a fork (State Machine Safety, Raft paper
//! §5.4.3). A deposed leader may still send uncommitted entries that conflict with committed ones.

use raft::eraftpb::{Entry, Message, MessageType};
use wire::{Index, ServerId};

use super::Replica;

/// The proof of a forked log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fork {
    /// The leader that has committed other entries.
    pub leader: ServerId,
    /// The logs differ at this index, and possibly before it.
    pub index: Index,
}

impl Replica {
    /// The fork that this replica has found. It takes no further messages, and its server must stop.
    #[doc(hidden)]
    pub fn fork(&self) -> Option<Fork> {
        self.fork
    }

    /// Whether a message agrees with the entries that are committed here. Records a fork that it proves.
    pub(super) fn fits_history(&mut self, message: &Message) -> bool {
        let conflict = match message.get_msg_type() {
            // raft-rs ignores its content, and tells the sender of the later term.
            _ if message.term < self.node.raft.term => None,
            MessageType::MsgAppend => self.conflict_in_append(message),
            MessageType::MsgSnapshot => self.conflict_in_snapshot(message),
            _ => None,
        };
        if let Some((index, true)) = conflict {
            self.fork = Some(Fork {
                leader: ServerId(message.from),
                index: Index(index).min(self.commit()),
            });
        }
        conflict.is_none() && self.fork.is_none()
    }

    /// The first conflicting index, and whether the sender has committed it.
    fn conflict_in_append(&self, append: &Message) -> Option<(u64, bool)> {
        let commit = self.commit().0;
        if append.index > commit {
            return None;
        }
        let index = if self.contradicts(append.index, append.log_term) {
            append.index
        } else {
            let mut overlap = append.entries.iter().take_while(|it| it.index <= commit);
            let differs = |it: &&Entry| self.contradicts(it.index, it.term) || self.is_other(it);
            overlap.find(differs)?.index
        };
        Some((index, index <= append.commit))
    }

    fn conflict_in_snapshot(&self, offer: &Message) -> Option<(u64, bool)> {
        let last = offer.get_snapshot().get_metadata();
        let mut named = [(offer.index, offer.log_term), (last.index, last.term)].into_iter();
        let found = named.find(|(index, term)| *term != 0 && self.contradicts(*index, *term));
        found.map(|(index, _)| (index, true))
    }

    /// Whether no log with the entries committed here can have an entry of `term` at `index`. Terms never decrease
    /// along a log, which also decides for an index before or after the committed entries that are retained.
    fn contradicts(&self, index: u64, term: u64) -> bool {
        let log = &self.node.raft.raft_log;
        let nearest = index.max(log.first_index() - 1).min(log.committed);
        let known = log.term(nearest).ok().filter(|own| *own != 0);
        known.is_some_and(|own| index <= nearest && term > own || index >= nearest && term < own)
    }

    /// Whether the entry of that index and term has other content here. A server that has forgotten its vote can
    /// elect a second leader of one term.
    fn is_other(&self, theirs: &Entry) -> bool {
        let own = self.store().cached_entry(theirs.index);
        own.is_some_and(|own| own.term == theirs.term && own.data != theirs.data)
    }

    /// Names the first entry of this leader's term in a snapshot offer, once it is committed. The snapshot's last
    /// entry alone does not show where the leader's log has left the receiver's. raft-rs does not use these fields.
    pub(super) fn name_term_start(&self, message: &mut Message) {
        if message.get_msg_type() == MessageType::MsgSnapshot
            && message.term == self.node.raft.term
            && let Some(term_start) = self.election.term_start()
            && self.commit() >= term_start
            && (self.store().term_of(term_start.0)).is_none_or(|it| it == message.term)
        {
            message.index = term_start.0;
            message.log_term = message.term;
        }
    }
}
