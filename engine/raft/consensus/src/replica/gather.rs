//! Gathers a leader's appends while their entries wait for the next WAL write.
//!
//! A busy leader proposes in many turns during one write. An append for each would cost a system call per
//! follower here, and a wake-up there, for entries that the followers cannot write before their own writes are
//! done. So the appends of one WAL batch leave together, as one message for each follower, when that batch is
//! issued. With an idle disk nothing waits.
//!
//! They leave earlier once all entries before them are committed. The followers are then faster than this server's
//! disk, and set the pace, so a stalled write holds nothing up.
//!
//! Invariant: the appends for a follower keep their order, and wait for at most a tick.

use raft::eraftpb::Message;
use wire::{Index, limits};

use super::Outgoing;

/// Appends that may be sent, and wait for more.
#[derive(Debug, Default)]
pub(super) struct Gathered {
    /// Each with the bytes of its entries.
    appends: Vec<(Outgoing, usize)>,
    is_urgent: bool,
}

impl Gathered {
    /// Adds an append, to the last one for its follower if it continues that.
    pub(super) fn push(&mut self, mut append: Outgoing) {
        let message = &mut append.envelope.message;
        let bytes = message.entries.iter().map(|it| it.data.len()).sum();
        let last = self.appends.iter_mut().rfind(|(it, _)| it.to == append.to);
        match last {
            Some((last, last_bytes))
                if *last_bytes + bytes <= limits::APPEND_BYTES_MAX
                    && may_join(&last.envelope.message, message) =>
            {
                let joined = &mut last.envelope.message;
                joined.entries.extend(message.take_entries());
                // The promise belongs to the stamp.
                (joined.commit, joined.reject_hint) = (message.commit, message.reject_hint);
                last.envelope.sent_at = append.envelope.sent_at;
                last.requires = last.requires.max(append.requires);
                *last_bytes += bytes;
            }
            _ => self.appends.push((append, bytes)),
        }
    }

    /// Ends the wait at the next [`Self::release`].
    pub(super) fn hurry(&mut self) {
        self.is_urgent = true;
    }

    /// Moves the appends to `send`, unless the WAL still `gathers` their entries and earlier ones wait for their commit.
    pub(super) fn release(&mut self, gathers: bool, commit: Index, send: &mut Vec<Outgoing>) {
        if std::mem::take(&mut self.is_urgent) || !gathers || self.follow(commit) {
            send.extend(self.appends.drain(..).map(|(append, _)| append));
        }
    }

    /// Whether all entries before each follower's first append are committed.
    fn follow(&self, commit: Index) -> bool {
        self.appends.iter().enumerate().all(|(at, (append, _))| {
            append.envelope.message.index <= commit.0
                || self.appends[..at].iter().any(|(it, _)| it.to == append.to)
        })
    }
}

fn may_join(first: &Message, second: &Message) -> bool {
    let end = first.entries.last().map(|it| (it.index, it.term));
    first.term == second.term
        && end == Some((second.index, second.log_term))
        && first.entries.len() + second.entries.len() <= limits::ENTRIES_PER_MESSAGE_MAX
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::Entry;
    use wire::{Lsn, RaftEnvelope, ServerId};

    use super::*;

    fn append(to: u64, term: u64, indexes: std::ops::Range<u64>, bytes: usize) -> Outgoing {
        let mut envelope = RaftEnvelope::default();
        let message = &mut envelope.message;
        (message.to, message.term, message.commit) = (to, term, indexes.start - 1);
        (message.index, message.log_term) = (indexes.start - 1, 1);
        for index in indexes {
            let mut entry = Entry::default();
            (entry.index, entry.term, entry.data) = (index, 1, vec![0; bytes].into());
            message.entries.push(entry);
        }
        let (to, requires) = (ServerId(to), Lsn(0));
        Outgoing {
            to,
            envelope,
            requires,
        }
    }

    /// Recipient, predecessor, number of entries and commit index of what leaves.
    fn released(appends: impl IntoIterator<Item = Outgoing>) -> Vec<(u64, u64, usize, u64)> {
        let (mut gathered, mut send) = (Gathered::default(), Vec::new());
        appends.into_iter().for_each(|it| gathered.push(it));
        gathered.release(true, Index(3), &mut send);
        assert!(send.is_empty());
        gathered.release(false, Index(3), &mut send);
        let messages = send.iter().map(|it| &it.envelope.message);
        (messages.map(|it| (it.to, it.index, it.entries.len(), it.commit))).collect()
    }

    #[test]
    fn several_appends_for_a_follower_leave_once_the_entries_before_the_first_are_committed() {
        let (mut gathered, mut send) = (Gathered::default(), Vec::new());
        for (to, indexes) in [(2, 5..6), (3, 5..6), (2, 6..7), (3, 6..7)] {
            gathered.push(append(to, 1, indexes, limits::APPEND_BYTES_MAX));
        }
        gathered.release(true, Index(3), &mut send);
        assert!(send.is_empty());
        gathered.release(true, Index(4), &mut send);
        assert_eq!(send.len(), 4);
    }

    #[test]
    fn consecutive_appends_for_a_follower_become_one() {
        let appends = [5..7, 7..8].map(|range| [2, 3].map(|to| append(to, 1, range.clone(), 9)));
        assert_eq!(
            released(appends.into_iter().flatten()),
            [(2, 4, 3, 6), (3, 4, 3, 6)]
        );
    }

    #[test]
    fn a_gap_a_new_term_or_a_limit_begins_another_message() {
        let (bytes, entries) = (
            limits::APPEND_BYTES_MAX,
            limits::ENTRIES_PER_MESSAGE_MAX as u64,
        );
        for second in [
            append(2, 1, 7..8, 1),
            append(2, 1, 5..6, 1),
            append(2, 2, 6..7, 1),
            append(2, 1, 6..7, bytes),
            append(2, 1, 6..6 + entries, 0),
        ] {
            assert_eq!(released([append(2, 1, 5..6, 1), second]).len(), 2);
        }
    }
}
