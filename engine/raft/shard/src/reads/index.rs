//! The ReadIndex messages between a follower and its leader, and the leader's side of the exchange.
//!
//! The leader answers with its commit index, once it could answer a read of that mode which arrived with the
//! request. It need not have applied that index, and its lease is not checked again when the answer leaves: the
//! index was the newest at a moment between the request and the answer.
//!
//! ```text
//!   kind u8 (0 default, 1 consistent, 2 answer)   process u64 LE   number u64 LE   index u64 LE (0 for none)
//! ```
//!
//! Invariant: for each member, the leader keeps at most one `default` request and
//! [`EXCHANGES_IN_FLIGHT_MAX`] `consistent` ones.

use bytes::{Buf, BufMut, Bytes};
use curia_consensus::Replica;
use wire::{Index, ReadMode, ServerId, ShardId, WireError};

use super::{Confirmation, overlap::EXCHANGES_IN_FLIGHT_MAX};
use crate::event::{Effects, Transfer};

/// Set on an Event between servers: the payload is a [`ReadIndex`].
pub const FLAG_READ_INDEX: u32 = 1 << 12;

const MESSAGE_BYTES: usize = 25;

/// Matches an answer to its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadIndexId {
    /// Random at each start of the follower.
    pub process: u64,
    /// Counts the requests of that process.
    pub number: u64,
}

/// A message of the exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadIndex {
    /// Asks for the index that reads in this mode must wait for.
    Request(ReadIndexId, ReadMode),
    /// That log index; `None` from a server that does not lead.
    Answer(ReadIndexId, Option<Index>),
}

impl ReadIndex {
    pub(crate) fn encode(self) -> Bytes {
        let (kind, id, index) = match self {
            Self::Request(id, mode) => (u8::from(mode == ReadMode::Consistent), id, None),
            Self::Answer(id, index) => (2, id, index),
        };
        let mut out = Vec::with_capacity(MESSAGE_BYTES);
        out.put_u8(kind);
        for word in [id.process, id.number, index.unwrap_or_default().0] {
            out.put_u64_le(word);
        }
        out.into()
    }

    /// Ignores further bytes, which a later release may add.
    pub(crate) fn decode(mut bytes: &[u8]) -> Result<Self, WireError> {
        let malformed = |why| WireError::Malformed {
            what: "read index",
            why,
        };
        if bytes.len() < MESSAGE_BYTES {
            let why = format!("{} bytes instead of {MESSAGE_BYTES}", bytes.len());
            return Err(malformed(why));
        }
        let kind = bytes.get_u8();
        let [process, number, index] = [(); 3].map(|()| bytes.get_u64_le());
        let id = ReadIndexId { process, number };
        match kind {
            0 => Ok(Self::Request(id, ReadMode::Default)),
            1 => Ok(Self::Request(id, ReadMode::Consistent)),
            2 => Ok(Self::Answer(id, (index != 0).then_some(Index(index)))),
            _ => Err(malformed(format!("unknown kind {kind}"))),
        }
    }
}

#[derive(Debug)]
struct Pending {
    from: ServerId,
    id: ReadIndexId,
    mode: ReadMode,
    arrived_ns: u64,
}

/// The followers' requests that this server has not answered yet.
#[derive(Debug, Default)]
pub(super) struct IndexRequests(Vec<Pending>);

impl IndexRequests {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// When the newest `consistent` request arrived, ns.
    pub(super) fn newest_consistent_ns(&self) -> Option<u64> {
        let is_consistent = |pending: &&Pending| pending.mode == ReadMode::Consistent;
        Some(self.0.iter().rfind(is_consistent)?.arrived_ns)
    }

    /// Takes a request. At the limit it replaces the sender's newest one in that mode, for which its answer counts too.
    pub(super) fn take(&mut self, now_ns: u64, from: ServerId, id: ReadIndexId, mode: ReadMode) {
        let kept_max = match mode {
            ReadMode::Consistent => EXCHANGES_IN_FLIGHT_MAX,
            ReadMode::Default | ReadMode::Stale => 1,
        };
        let mut earlier = 0;
        self.0.retain(|pending| {
            let is_alike = pending.from == from && pending.mode == mode;
            earlier += usize::from(is_alike);
            !is_alike || earlier < kept_max
        });
        self.0.push(Pending {
            from,
            id,
            mode,
            arrived_ns: now_ns,
        });
    }

    /// Answers the requests that are confirmed, and refuses those that never will be.
    pub(super) fn answer(
        &mut self,
        shard: ShardId,
        confirmation: Confirmation,
        replica: &mut Replica,
        effects: &mut Effects,
    ) {
        let mut has_answered = false;
        self.0.retain(|it| {
            // A server outside the peer set gets no entries.
            let index = if !replica.is_leader() || replica.peer_set().member(it.from).is_none() {
                None
            } else if replica.reads_ready() && confirmation.covers(it.mode, it.arrived_ns) {
                Some(replica.commit())
            } else {
                return true;
            };
            has_answered |= index.is_some();
            let answer = Transfer::ReadIndex(ReadIndex::Answer(it.id, index));
            effects.transfers.push((it.from, shard, answer));
            false
        });
        if has_answered {
            replica.broadcast_commit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: ReadIndexId = ReadIndexId {
        process: 1,
        number: 2,
    };

    #[test]
    fn messages_keep_their_layout() {
        for (message, kind, index) in [
            (ReadIndex::Request(ID, ReadMode::Default), 0, 0),
            (ReadIndex::Request(ID, ReadMode::Consistent), 1, 0),
            (ReadIndex::Answer(ID, Some(Index(3))), 2, 3),
            (ReadIndex::Answer(ID, None), 2, 0),
        ] {
            let mut bytes = vec![kind];
            bytes.extend([1, 2, index].map(u64::to_le_bytes).as_flattened());
            assert_eq!(message.encode(), bytes);
            bytes.push(9);
            assert_eq!(ReadIndex::decode(&bytes).unwrap(), message);
        }
    }

    #[test]
    fn the_leader_keeps_the_oldest_requests_of_a_member_and_its_newest() {
        for (mode, kept) in [
            (ReadMode::Default, 1),
            (ReadMode::Consistent, EXCHANGES_IN_FLIGHT_MAX as u64),
        ] {
            let mut requests = IndexRequests::default();
            for number in 1..=100 {
                requests.take(number, ServerId(2), ReadIndexId { number, ..ID }, mode);
            }
            let numbers = requests.0.iter().map(|pending| pending.id.number);
            assert!(numbers.eq((1..kept).chain([100])), "{requests:?}");
        }
    }

    #[test]
    fn short_and_unknown_messages_are_refused() {
        assert!(ReadIndex::decode(&[0; MESSAGE_BYTES - 1]).is_err());
        assert!(ReadIndex::decode(&[3; MESSAGE_BYTES]).is_err());
    }
}
