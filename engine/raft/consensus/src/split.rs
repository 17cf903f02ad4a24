//! Splits append messages that exceed the size limit.
//!
//! raft-rs limits each message that it creates to `max_size_per_msg`. With `batch_append`, however, it
//! adds later entries for the same peer to a message that is still queued, without checking its length. A
//! follower that is far behind would get everything it lacks in one message, longer than any frame. This
//! module splits such a message into consecutive ones. Each is valid on its own (Raft paper §5.3), with
//! its own predecessor and its own entries.

use std::collections::VecDeque;

use curia_fault::buggify;
use raft::eraftpb::{Entry, Message};
use wire::limits;

/// Splits an append into messages of at most [`limits::APPEND_BYTES_MAX`] of payload (a longer entry gets its
/// own message) and [`limits::ENTRIES_PER_MESSAGE_MAX`] entries. Other messages, and appends within the
/// limits, are returned unchanged.
pub fn split_append(mut message: Message) -> impl Iterator<Item = Message> {
    let mut rest: VecDeque<Entry> = VecDeque::new();
    if !fits(&message) {
        rest = message.take_entries().into_vec().into();
        message.set_entries(take_piece(&mut rest).into());
    }
    let mut next = Some(message);
    std::iter::from_fn(move || {
        let message = next.take()?;
        if !rest.is_empty() {
            let last = message.entries.last().expect("a piece has entries");
            let mut following = message.clone();
            (following.index, following.log_term) = (last.index, last.term);
            following.set_entries(take_piece(&mut rest).into());
            next = Some(following);
        }
        Some(message)
    })
}

fn fits(message: &Message) -> bool {
    let bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
    bytes <= limits::APPEND_BYTES_MAX
        && message.entries.len() <= limits::ENTRIES_PER_MESSAGE_MAX
        && (message.entries.len() <= 1 || !buggify!(AppendSplit))
}

fn take_piece(rest: &mut VecDeque<Entry>) -> Vec<Entry> {
    let mut bytes = 0;
    let fits = |entry: &&Entry| {
        bytes += entry.data.len();
        bytes <= limits::APPEND_BYTES_MAX
    };
    let entries_max = buggify!(AppendSplit, 1, limits::ENTRIES_PER_MESSAGE_MAX);
    let count = rest.iter().take(entries_max).take_while(fits).count();
    rest.drain(..count.max(1)).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use raft::eraftpb::MessageType;

    use super::*;

    fn append(lengths: &[usize]) -> Message {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgAppend);
        (message.index, message.log_term, message.commit) = (100, 3, 900);
        let entries = lengths.iter().zip(101..).map(|(length, index)| {
            let mut entry = Entry::default();
            (entry.index, entry.term) = (index, 3 + index / 110);
            entry.data = vec![0; *length].into();
            entry
        });
        message.set_entries(entries.collect::<Vec<_>>().into());
        message
    }

    #[test]
    fn what_fits_is_left_alone() {
        let message = append(&[limits::APPEND_BYTES_MAX - 1, 1, 0]);
        assert_eq!(split_append(message.clone()).collect::<Vec<_>>(), [message]);
        let heartbeat = Message::default();
        assert_eq!(
            split_append(heartbeat.clone()).collect::<Vec<_>>(),
            [heartbeat]
        );
    }

    /// A follower that lacks more than 8 MiB gets several messages. One message would exceed the longest
    /// frame and stop the leader.
    #[test]
    fn what_is_too_long_for_a_frame_goes_in_pieces() {
        let pieces: Vec<_> = split_append(append(&[100_000; 250])).collect();
        assert_eq!(
            pieces
                .iter()
                .map(|piece| piece.entries.len())
                .sum::<usize>(),
            250
        );
        assert!(pieces.iter().all(fits));
    }

    #[test]
    fn many_small_entries_are_counted_as_well() {
        let pieces: Vec<_> =
            split_append(append(&vec![0; limits::ENTRIES_PER_MESSAGE_MAX + 1])).collect();
        let counts: Vec<_> = pieces.iter().map(|piece| piece.entries.len()).collect();
        assert_eq!(counts, [limits::ENTRIES_PER_MESSAGE_MAX, 1]);
    }

    proptest! {
        #[test]
        fn the_pieces_are_the_message(lengths in prop::collection::vec(0usize..1_500_000, 0..20)) {
            let whole = append(&lengths);
            let pieces: Vec<_> = split_append(whole.clone()).collect();
            let (mut index, mut term) = (whole.index, whole.log_term);
            let mut entries = Vec::new();
            for piece in pieces {
                prop_assert!(fits(&piece) || piece.entries.len() == 1);
                prop_assert_eq!((piece.index, piece.log_term, piece.commit), (index, term, whole.commit));
                if let Some(last) = piece.entries.last() {
                    (index, term) = (last.index, last.term);
                }
                entries.extend(piece.entries.iter().cloned());
            }
            prop_assert_eq!(entries, whole.entries.to_vec());
        }
    }
}
