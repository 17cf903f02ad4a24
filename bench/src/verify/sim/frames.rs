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
    EntriesChunk, EntriesFetch, FrameDecoder, ImageChunk, ImageFetch, RaftEnvelope, ShardId,
    WireError, decode_raft_frame, encode_raft_frame, limits,
};

use super::{recorder::Broken, world::Parcel};

/// Raft's messages, which are nearly all, are looked at in one of so many seeds.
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
            Parcel::Raft(_) if !self.of_raft => Ok(()),
            Parcel::Raft(sent) => same(sent, self.pass(sent)),
            Parcel::EntriesFetch(sent) => same(sent, EntriesFetch::decode(&sent.encode())),
            Parcel::Transfer(Transfer::ImageFetch(sent)) => {
                same(sent, ImageFetch::decode(&sent.encode()))
            }
            Parcel::Transfer(Transfer::ImageChunk(sent, _)) => {
                same(sent, ImageChunk::decode(&sent.encode()))
            }
            Parcel::Transfer(Transfer::EntriesChunk(sent, _)) => {
                let (payload, blob) = sent.encode();
                same(sent, EntriesChunk::decode(&payload, &blob))
            }
            Parcel::Transfer(_) => Ok(()),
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

fn same<T: Debug + PartialEq>(sent: &T, read: Result<T, WireError>) -> Result<(), Broken> {
    match read {
        Ok(read) if read == *sent => Ok(()),
        read => Err(format!("on the wire: {sent:?} is read as {read:?}")),
    }
}
