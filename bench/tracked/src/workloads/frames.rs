//! Benchmarks of the native protocol's frames, from the sender's encoder to the receiver's decoder.

use bytes::BytesMut;
use flatbuffers::FlatBufferBuilder;
use raft::eraftpb::{Entry, Message, MessageType};
use wire::{
    Command, Frame, FrameDecoder, Index, RaftEnvelope, Reply, ReplyBody, RequestId, Token,
    decode_raft_frame, encode_propose_frame, encode_raft_frame, limits,
};

use super::{BATCH, KEYS, SHARD, command, key, set};
use crate::counters::{Counter, Measured, exclude, measure};

/// Empties `sent` into the decoder, as a socket does, and passes each frame to `received`.
pub fn receive(decoder: &mut FrameDecoder, sent: &mut BytesMut, mut received: impl FnMut(Frame)) {
    Counter::FrameBytes.add(sent.len());
    let mut rest = &sent[..];
    while !rest.is_empty() {
        let space = decoder.space();
        let (now, later) = rest.split_at(space.len().min(rest.len()));
        // On a server the kernel makes this copy.
        exclude(|| space[..now.len()].copy_from_slice(now));
        decoder.received(now.len());
        rest = later;
        while let Some(frame) = decoder.next_frame().expect("valid frames") {
            received(frame);
        }
    }
    sent.clear();
}

/// Measures batches that each return how many operations they completed, after one to warm up.
fn measure_batches(mut batch: impl FnMut() -> u64) -> Measured {
    batch();
    measure(KEYS, || {
        assert_eq!((0..KEYS / BATCH).map(|_| batch()).sum::<u64>(), KEYS);
    })
}

/// A client's put and its reply.
pub fn client() -> Measured {
    let (key, token, index) = (key(0), Token::none(), Index(7));
    let reply = Reply {
        index,
        known_leader: true,
        last_contact_ms: 0,
        more: false,
        filtered: false,
        nothing_readable: false,
        body: ReplyBody::Written {
            ok: true,
            index,
            kept_index: Index(0),
        },
    };
    let [mut server, mut client] = [limits::CLIENT_FRAME_BYTES_MAX; 2].map(FrameDecoder::new);
    let (mut requests, mut replies) = (BytesMut::new(), BytesMut::new());
    measure_batches(|| {
        for request in (1..=BATCH).map(RequestId) {
            encode_propose_frame(SHARD, request, &set(&key), &token, &mut requests);
        }
        receive(&mut server, &mut requests, |frame| {
            let command = Command::decode(&frame.payload);
            assert!(matches!(command, Ok(Command::Kv(_))));
            reply.encode_frame(SHARD, frame.request, &mut replies);
        });
        let mut answered = 0;
        receive(&mut client, &mut replies, |frame| {
            answered += u64::from(Reply::decode(&frame.payload).is_ok());
        });
        answered
    })
}

/// An append of [`BATCH`] entries. An operation is one entry.
pub fn raft() -> Measured {
    let mut message = Message::default();
    message.set_msg_type(MessageType::MsgAppend);
    (message.from, message.to) = (1, 2);
    (message.term, message.log_term, message.index) = (3, 3, 10);
    for index in (message.index + 1..).take(BATCH as usize) {
        let mut entry = Entry::default();
        (entry.index, entry.term, entry.data) = (index, message.term, command(index));
        message.entries.push(entry);
    }
    let append = [RaftEnvelope {
        message,
        sent_at: 1,
        echo: 0,
    }];
    let mut follower = FrameDecoder::new(limits::FRAME_BYTES_MAX);
    let (mut builder, mut sent) = (FlatBufferBuilder::new(), BytesMut::new());
    measure_batches(|| {
        encode_raft_frame(&mut builder, SHARD, &append, &mut sent);
        let mut entries = 0;
        receive(&mut follower, &mut sent, |frame| {
            let messages = decode_raft_frame(&frame.payload, &frame.blob).expect("a valid frame");
            entries += messages[0].message.entries.len() as u64;
        });
        entries
    })
}
