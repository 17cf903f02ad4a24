//! Checks that messages between simulated servers survive the wire encoding.
//!
//! Simulated servers pass values to each other. Real servers send bytes, and a receiver that rejects
//! them closes the connection. So messages are encoded and decoded as in production, and must
//! round-trip.

use std::fmt::Debug;

use bytes::BytesMut;
use curia_shard::Transfer;
use flatbuffers::FlatBufferBuilder;
use wire::{
    FrameDecoder, RaftEnvelope, ShardId, WireError, decode_raft_frame, encode_raft_frame, limits,
};

use super::{recorder::Broken, world::Parcel};

/// Raft's messages and the reports, which are nearly all, are looked at in one of so many seeds.
const RAFT_EVERY: u64 = 10;

/// Both ends of a connection.
pub struct Frames {
    of_raft: bool,
    builder: FlatBufferBuilder<'static>,
    decoder: FrameDecoder,
}

impl Frames {
    /// Of this seed's world.
    pub fn new(seed: u64) -> Self {
        Self {
            of_raft: seed % RAFT_EVERY == 2,
            builder: FlatBufferBuilder::new(),
            decoder: FrameDecoder::new(limits::FRAME_BYTES_MAX),
        }
    }

    /// Encodes a message and decodes it.
    pub fn check(&mut self, parcel: &Parcel) -> Result<(), Broken> {
        match parcel {
            Parcel::Raft(_) | Parcel::Transfer(Transfer::Report(_)) if !self.of_raft => Ok(()),
            Parcel::Raft(sent) => same(sent, self.pass(sent)),
            Parcel::Transfer(sent) => {
                match Transfer::from_frame(&copy(sent).into_frame(ShardId(0))) {
                    Ok(Some(read)) if are_equal(sent, &read) => Ok(()),
                    read => Err(format!("on the wire: {sent:?} is read as {read:?}")),
                }
            }
        }
    }

    fn pass(&mut self, messages: &[RaftEnvelope]) -> Result<Vec<RaftEnvelope>, WireError> {
        let (mut bytes, mut read) = (BytesMut::new(), Vec::new());
        encode_raft_frame(&mut self.builder, ShardId(0), messages, &mut bytes);
        while !bytes.is_empty() {
            let space = self.decoder.space();
            let length = space.len().min(bytes.len());
            space[..length].copy_from_slice(&bytes.split_to(length));
            self.decoder.received(length);
            while let Some(frame) = self.decoder.next_frame()? {
                read.extend(decode_raft_frame(&frame.payload, &frame.blob)?);
            }
        }
        Ok(read)
    }
}

fn copy(transfer: &Transfer) -> Transfer {
    use Transfer::*;
    match transfer {
        SnapshotFetch(fetch) => SnapshotFetch(Clone::clone(fetch)),
        SnapshotChunk(chunk, bytes) => SnapshotChunk(Clone::clone(chunk), bytes.clone()),
        EntriesFetch(fetch) => EntriesFetch(fetch.clone()),
        EntriesChunk(chunk, peers) => EntriesChunk(chunk.clone(), peers.clone()),
        Report(report) => Report(report.clone()),
        ReadIndex(message) => ReadIndex(*message),
    }
}

fn are_equal(sent: &Transfer, read: &Transfer) -> bool {
    use Transfer::*;
    match (sent, read) {
        (SnapshotFetch(a), SnapshotFetch(b)) => a == b,
        (SnapshotChunk(a, x), SnapshotChunk(b, y)) => (a, x) == (b, y),
        (EntriesFetch(a), EntriesFetch(b)) => a == b,
        (EntriesChunk(a, x), EntriesChunk(b, y)) => (a, x) == (b, y),
        (Report(a), Report(b)) => a == b,
        (ReadIndex(a), ReadIndex(b)) => a == b,
        _ => false,
    }
}

fn same<T: Debug + PartialEq>(sent: &T, read: Result<T, WireError>) -> Result<(), Broken> {
    match read {
        Ok(read) if read == *sent => Ok(()),
        read => Err(format!("on the wire: {sent:?} is read as {read:?}")),
    }
}
