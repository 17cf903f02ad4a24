//! Encodes and decodes a batch of Raft messages for one peer and shard as one frame.
//!
//! Entry payloads are appended to the frame unchanged, as its blob; the flatbuffer carries only headers.
//! On the receiving side every `Entry.data` is a slice of the frame, not a copy.
//!
//! raft-rs trusts the messages that it is given and aborts the process on some invalid ones, so
//! everything that can be checked from a message alone is checked here ([`crate::raft_checks`]).

use bytes::{Bytes, BytesMut};
use raft::eraftpb::{Entry, Message, MessageType, Snapshot};

use crate::{
    RequestId, ShardId, WireError,
    codec::{self, Builder},
    entries,
    frame::{FrameHead, FrameKind},
    generated::wire as fb,
    limits,
    raft_checks::{self, WHAT},
};

/// A message has at least a type, a sender and a receiver, and the offset to it.
const MESSAGE_BYTES_MIN: usize = 28;

/// A raft message with the stamps that the leader's lease is measured from.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RaftEnvelope {
    /// The message.
    pub message: Message,
    /// Sender's clock at send, ns; 0 where it does not matter.
    pub sent_at: u64,
    /// The `sent_at` of the message that this one answers; 0 for none.
    pub echo: u64,
}

impl RaftEnvelope {
    /// Bytes of entries in the message.
    fn blob_bytes(&self) -> usize {
        self.message.entries.iter().map(|e| e.data.len()).sum()
    }
}

/// Appends these messages to `out` (a peer's send buffer): one complete Raft frame, or several
/// where they hold more than [`limits::APPEND_BYTES_MAX`] of entries or are more than
/// [`limits::RAFT_MESSAGES_PER_FRAME_MAX`]. `builder` is kept by the caller and reused; what it
/// held is dropped.
///
/// # Panics
///
/// If one message's entries exceed [`limits::FRAME_BYTES_MAX`], or an entry has a context: we
/// give entries none, and a receiver would not see it.
pub fn encode_raft_frame(
    builder: &mut flatbuffers::FlatBufferBuilder<'static>,
    shard: ShardId,
    messages: &[RaftEnvelope],
    out: &mut BytesMut,
) {
    encode_frames(builder, None, shard, messages, out);
}

/// Encodes the Raft frames of one server. A leader sends the same entries to each follower: their headers and
/// checksums are computed for the first, and copied for the others.
#[derive(Default)]
pub struct RaftFrameEncoder {
    builder: Builder,
    headers: Headers,
}

impl RaftFrameEncoder {
    /// As [`encode_raft_frame`], with the same bytes.
    pub fn encode(&mut self, shard: ShardId, messages: &[RaftEnvelope], out: &mut BytesMut) {
        encode_frames(
            &mut self.builder,
            Some(&mut self.headers),
            shard,
            messages,
            out,
        );
    }
}

/// The entry headers of the last append.
#[derive(Default)]
struct Headers {
    /// Its shard, term, preceding index and offset in the blob. A leader never replaces an entry, so these and
    /// the number of entries determine the headers.
    of: (ShardId, u64, u64, usize),
    headers: Vec<fb::EntryHeader>,
}

impl Headers {
    fn of(&mut self, shard: ShardId, append: &Message, mut offset: usize) -> &[fb::EntryHeader] {
        let of = (shard, append.term, append.index, offset);
        if (self.of, self.headers.len()) != (of, append.entries.len()) {
            self.of = of;
            self.headers.clear();
            self.headers.extend(append.entries.iter().map(|entry| {
                offset += entry.data.len();
                build_entry(entry, offset - entry.data.len())
            }));
        }
        &self.headers
    }
}

fn encode_frames(
    builder: &mut Builder,
    mut headers: Option<&mut Headers>,
    shard: ShardId,
    messages: &[RaftEnvelope],
    out: &mut BytesMut,
) {
    let mut rest = messages;
    while !rest.is_empty() {
        let (frame, behind) = rest.split_at(frame_of(rest));
        encode_frame(builder, headers.as_deref_mut(), shard, frame, out);
        rest = behind;
    }
}

/// How many messages at the head of `messages` share a frame; at least one.
fn frame_of(messages: &[RaftEnvelope]) -> usize {
    let mut blob_bytes = 0;
    let fits = |message: &RaftEnvelope| {
        blob_bytes += message.blob_bytes();
        blob_bytes <= limits::APPEND_BYTES_MAX
    };
    let candidates = messages.iter().take(limits::RAFT_MESSAGES_PER_FRAME_MAX);
    candidates.map(fits).take_while(|fits| *fits).count().max(1)
}

fn encode_frame(
    builder: &mut Builder,
    mut headers: Option<&mut Headers>,
    shard: ShardId,
    messages: &[RaftEnvelope],
    out: &mut BytesMut,
) {
    builder.reset();
    let mut offset = 0;
    let built: Vec<_> = messages
        .iter()
        .map(|envelope| {
            let message = &envelope.message;
            let is_append = message.get_msg_type() == MessageType::MsgAppend;
            let entries = (!message.entries.is_empty()).then(|| match &mut headers {
                Some(headers) if is_append => {
                    builder.create_vector(headers.of(shard, message, offset))
                }
                _ => build_entries(builder, envelope, offset),
            });
            let message = build_message(builder, envelope, entries);
            offset += envelope.blob_bytes();
            message
        })
        .collect();
    let built = Some(builder.create_vector(&built));
    let batch = fb::RaftBatch::create(builder, &fb::RaftBatchArgs { messages: built });
    builder.finish_minimal(batch);

    let entries = messages.iter().flat_map(|m| m.message.entries.iter());
    let head = FrameHead::new(FrameKind::Raft, shard, RequestId(0));
    head.encode(builder.finished_data(), entries.map(|e| &e.data[..]), out);
}

type EntryHeaders = flatbuffers::WIPOffset<flatbuffers::Vector<'static, fb::EntryHeader>>;

/// Builds the headers of entries that begin at `offset` of the blob.
fn build_entries(builder: &mut Builder, envelope: &RaftEnvelope, offset: usize) -> EntryHeaders {
    // The builder writes back to front and asks for the last entry first.
    let mut stop = offset + envelope.blob_bytes();
    builder.create_vector_from_iter(envelope.message.entries.iter().map(|entry| {
        stop -= entry.data.len();
        build_entry(entry, stop)
    }))
}

fn build_message(
    builder: &mut Builder,
    envelope: &RaftEnvelope,
    entries: Option<EntryHeaders>,
) -> flatbuffers::WIPOffset<fb::RaftMessage<'static>> {
    let message = &envelope.message;
    let context = codec::put_some(builder, &message.context);
    let snapshot = (message.get_msg_type() == MessageType::MsgSnapshot)
        .then(|| build_snapshot(builder, message.get_snapshot()));
    let args = fb::RaftMessageArgs {
        kind: message.get_msg_type() as u8,
        to: message.to,
        from: message.from,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        commit: message.commit,
        commit_term: message.commit_term,
        request_snapshot: message.request_snapshot,
        reject: message.reject,
        reject_hint: message.reject_hint,
        priority: message.priority,
        context,
        entries,
        snapshot,
        sent_at: envelope.sent_at,
        echo: envelope.echo,
    };
    fb::RaftMessage::create(builder, &args)
}

fn build_entry(entry: &Entry, offset: usize) -> fb::EntryHeader {
    assert!(entry.context.is_empty(), "an entry has no context");
    let kind = entry.get_entry_type() as u32;
    entries::header(entry.index, entry.term, kind, &entry.data, offset)
}

fn build_snapshot(
    builder: &mut Builder,
    snapshot: &Snapshot,
) -> flatbuffers::WIPOffset<fb::SnapshotDescriptor<'static>> {
    let metadata = snapshot.get_metadata();
    let conf = metadata.get_conf_state();
    let args = fb::SnapshotDescriptorArgs {
        index: metadata.index,
        term: metadata.term,
        voters: Some(builder.create_vector(&conf.voters)),
        learners: Some(builder.create_vector(&conf.learners)),
        voters_outgoing: Some(builder.create_vector(&conf.voters_outgoing)),
        learners_next: Some(builder.create_vector(&conf.learners_next)),
        auto_leave: conf.auto_leave,
        image: Some(codec::put(builder, &snapshot.data)),
    };
    fb::SnapshotDescriptor::create(builder, &args)
}

/// Reads a Raft frame's messages; entry bytes are slices of `blob`.
///
/// Checks everything that raft-rs would abort on and that a message alone shows: known and non-local message
/// types, entry indexes contiguous from `index + 1`, entry terms that never fall and are ≤ the message's,
/// ranges inside the blob, the CRC of each entry, a peer set that raft-rs can restore. The driver checks what
/// depends on the receiver's log (a heartbeat's commit index past its end, a conflict with a committed
/// entry).
pub fn decode_raft_frame(payload: &Bytes, blob: &Bytes) -> Result<Vec<RaftEnvelope>, WireError> {
    let batch = codec::root::<fb::RaftBatch>(WHAT, payload)?;
    let messages = codec::elements(WHAT, payload, batch.messages(), MESSAGE_BYTES_MIN)?;
    if messages.len() > limits::RAFT_MESSAGES_PER_FRAME_MAX {
        let (count, max) = (messages.len(), limits::RAFT_MESSAGES_PER_FRAME_MAX);
        let why = format_args!("{count} messages are over the limit of {max}");
        return Err(codec::malformed(WHAT, why));
    }
    let mut envelopes = Vec::with_capacity(messages.len());
    for message in messages {
        envelopes.push(RaftEnvelope {
            message: read_message(payload, blob, &message)?,
            sent_at: message.sent_at(),
            echo: message.echo(),
        });
    }
    Ok(envelopes)
}

fn read_message(
    payload: &Bytes,
    blob: &Bytes,
    wire: &fb::RaftMessage<'_>,
) -> Result<Message, WireError> {
    let mut message = Message {
        to: wire.to(),
        from: wire.from(),
        term: wire.term(),
        log_term: wire.log_term(),
        index: wire.index(),
        commit: wire.commit(),
        commit_term: wire.commit_term(),
        request_snapshot: wire.request_snapshot(),
        reject: wire.reject(),
        reject_hint: wire.reject_hint(),
        priority: wire.priority(),
        context: codec::shared(payload, wire.context()),
        ..Message::default()
    };
    message.set_msg_type(raft_checks::message_type(wire.kind())?);
    if let Some(headers) = wire.entries() {
        if headers.len() > limits::ENTRIES_PER_MESSAGE_MAX {
            let (count, max) = (headers.len(), limits::ENTRIES_PER_MESSAGE_MAX);
            let why = format_args!("{count} entries are over the limit of {max}");
            return Err(codec::malformed(WHAT, why));
        }
        let mut entries = Vec::with_capacity(headers.len());
        for header in headers {
            entries.push(read_entry(header, blob)?);
        }
        message.set_entries(entries.into());
    }
    if let Some(snapshot) = wire.snapshot() {
        message.set_snapshot(read_snapshot(payload, &snapshot));
    }
    raft_checks::check(&message)?;
    Ok(message)
}

fn read_entry(header: &fb::EntryHeader, blob: &Bytes) -> Result<Entry, WireError> {
    let mut entry = Entry {
        index: header.index(),
        term: header.term(),
        data: entries::data(WHAT, header, blob)?,
        ..Entry::default()
    };
    entry.set_entry_type(entries::kind(WHAT, header.kind())?);
    Ok(entry)
}

fn read_snapshot(payload: &Bytes, wire: &fb::SnapshotDescriptor<'_>) -> Snapshot {
    let ids = |ids: Option<flatbuffers::Vector<'_, u64>>| -> Vec<u64> {
        ids.into_iter().flatten().collect()
    };
    let mut snapshot = Snapshot {
        data: codec::shared(payload, wire.image()),
        ..Snapshot::default()
    };
    let metadata = snapshot.mut_metadata();
    metadata.index = wire.index();
    metadata.term = wire.term();
    let conf = metadata.mut_conf_state();
    conf.voters = ids(wire.voters());
    conf.learners = ids(wire.learners());
    conf.voters_outgoing = ids(wire.voters_outgoing());
    conf.learners_next = ids(wire.learners_next());
    conf.auto_leave = wire.auto_leave();
    snapshot
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An append of entries whose content follows from their shard, term and index, as in a log.
    fn append(shard: u16, term: u64, after: u64, count: u64, to: u64) -> RaftEnvelope {
        let mut envelope = RaftEnvelope::default();
        let message = &mut envelope.message;
        message.set_msg_type(MessageType::MsgAppend);
        (message.to, message.term, message.index) = (to, term, after);
        let entries = (after + 1..=after + count).map(|index| Entry {
            index,
            term,
            data: format!("{shard} {term} {index}").into(),
            ..Entry::default()
        });
        message.set_entries(entries.collect());
        envelope
    }

    #[test]
    fn the_encoder_reuses_headers_only_for_the_same_entries() {
        let mut encoder = RaftFrameEncoder::default();
        for (shard, messages) in [
            (0, vec![append(0, 1, 5, 3, 2)]),
            (0, vec![append(0, 1, 5, 3, 3)]),
            (1, vec![append(1, 1, 5, 3, 3)]),
            (1, vec![append(1, 2, 5, 3, 3)]),
            (1, vec![append(1, 2, 6, 3, 3)]),
            (1, vec![append(1, 2, 6, 4, 3)]),
            (1, vec![append(1, 2, 6, 4, 3), append(1, 2, 6, 4, 3)]),
        ] {
            let (mut cached, mut plain) = (BytesMut::new(), BytesMut::new());
            encoder.encode(ShardId(shard), &messages, &mut cached);
            encode_raft_frame(&mut Builder::new(), ShardId(shard), &messages, &mut plain);
            assert_eq!(cached, plain);
        }
    }
}
