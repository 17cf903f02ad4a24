//! The load generator's client for curia's native protocol.
//!
//! It uses few connections with many requests in flight on each: one Propose or Query frame per
//! request, and one Reply frame with the same request id. It bypasses the client library, so that the
//! measurement covers the servers and only the minimum work of a client.

use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use wire::{
    Command, FailureKind, Frame, FrameDecoder, FrameKind, Hello, Index, KvCommand, KvVerb,
    Placement, Query, QueryBody, ReadMode, Reply, ReplyBody, RequestId, Role, ShardId, Token,
    TxnOp, TxnOps, TxnVerb, encode_propose_frame, limits,
};

use super::{
    Consistency, Op,
    session::{Event, Session, Sessions, Verdict},
};

/// Requests in flight for which a connection of their own is worth it.
const SLOTS_PER_CONNECTION: usize = 64;
/// Most connections.
const CONNECTIONS_MAX: usize = 4;

/// The native protocol.
#[derive(Clone, Copy, Debug, Default)]
pub struct Frames;

impl Sessions for Frames {
    type Session = FrameSession;

    fn session(&self, _: SocketAddr) -> FrameSession {
        FrameSession {
            decoder: FrameDecoder::new(limits::FRAME_BYTES_MAX),
            server: None,
            is_dismissed: false,
            placement: Placement::default(),
            lane: 0,
            lanes: 0,
            transaction_keys: 0,
        }
    }

    fn connections(&self, in_flight: usize) -> usize {
        (in_flight / SLOTS_PER_CONNECTION).clamp(1, CONNECTIONS_MAX)
    }
}

/// The native protocol for this many shards, each on an executor of its own. As in the client library, a key is
/// sent on a connection to its shard's executor, if slot `i` has only keys of shard `i` mod their number.
#[derive(Clone, Copy, Debug)]
pub struct ShardedFrames(pub u16);

impl Sessions for ShardedFrames {
    type Session = FrameSession;

    fn session(&self, host: SocketAddr) -> FrameSession {
        self.numbered_session(host, 0)
    }

    fn numbered_session(&self, host: SocketAddr, number: usize) -> FrameSession {
        FrameSession {
            lane: (number % usize::from(self.0)) as u16,
            lanes: self.0,
            ..Frames.session(host)
        }
    }

    fn connections(&self, in_flight: usize) -> usize {
        (Frames.connections(in_flight)).next_multiple_of(self.0.into())
    }
}

/// The native protocol, with a transaction that sets this many keys in the place of each put. The keys differ from the
/// put's, and lie far apart, so nothing can be read back.
#[derive(Clone, Copy, Debug)]
pub struct Transactions(pub u8);

impl Sessions for Transactions {
    type Session = FrameSession;

    fn session(&self, host: SocketAddr) -> FrameSession {
        FrameSession {
            transaction_keys: self.0,
            ..Frames.session(host)
        }
    }

    fn connections(&self, in_flight: usize) -> usize {
        Frames.connections(in_flight)
    }
}

/// A transaction that sets `count` variants of `key`. They begin with its first path segment, which decides the shard.
fn transaction(key: &[u8], value: &[u8], count: u8) -> Bytes {
    let (first, rest) = key.split_at(key.iter().position(|it| *it == b'/').map_or(0, |at| at + 1));
    let variant = |number: u8| [first, &[b'0' + number / 10, b'0' + number % 10], rest].concat();
    let keys: Vec<_> = (0..count).map(variant).collect();
    let set = |key| TxnOp {
        value,
        ..TxnOp::new(TxnVerb::Kv(KvVerb::Set), key)
    };
    let ops: Vec<_> = keys.iter().map(|key| set(key)).collect();
    Command::Txn(TxnOps::new(&ops)).encode()
}

/// One connection.
pub struct FrameSession {
    decoder: FrameDecoder,
    /// The server's Hello, once it has arrived.
    pub(crate) server: Option<Box<Hello>>,
    /// Whether a reply has told the client to connect again.
    pub(crate) is_dismissed: bool,
    placement: Placement,
    lane: u16,
    lanes: u16,
    /// The keys that a put sets in one transaction; 0 for a plain put.
    transaction_keys: u8,
}

impl FrameSession {
    fn push(kind: FrameKind, request: RequestId, payload: Bytes, out: &mut BytesMut) {
        Self::frame(kind, request, payload).encode(out);
    }

    fn frame(kind: FrameKind, request: RequestId, payload: Bytes) -> Frame {
        Frame {
            kind,
            shard: ShardId(0),
            request,
            flags: 0,
            payload,
            blob: Bytes::new(),
        }
    }
}

impl Session for FrameSession {
    fn greet(&mut self, out: &mut BytesMut) -> bool {
        let hello = Hello {
            protocol: limits::PROTOCOL_VERSION,
            role: Role::Client,
            name: "curia-bench".into(),
            lane: self.lane,
            lanes: self.lanes,
            ..Hello::default()
        };
        Self::push(FrameKind::Hello, RequestId(0), hello.encode(), out);
        false
    }

    fn put(&mut self, slot: u32, key: &[u8], value: &[u8], out: &mut BytesMut) {
        let shard = self.placement.shard_of(key);
        if self.transaction_keys > 0 {
            let command = transaction(key, value, self.transaction_keys);
            let frame = Self::frame(FrameKind::Propose, request_id(slot), command);
            return Frame { shard, ..frame }.encode(out);
        }
        let command = KvCommand {
            verb: KvVerb::Set,
            key,
            value,
            flags: 0,
            index: 0,
            session: &[],
        };
        encode_propose_frame(shard, request_id(slot), &command, &Token::none(), out);
    }

    fn get(&mut self, slot: u32, key: &[u8], consistency: Consistency, out: &mut BytesMut) {
        let query = Query {
            mode: match consistency {
                Consistency::Default => ReadMode::Default,
                Consistency::Consistent => ReadMode::Consistent,
                Consistency::Stale => ReadMode::Stale,
            },
            min_index: Index(0),
            wait: wire::Wait::default(),
            body: QueryBody::KvGet {
                key: Bytes::copy_from_slice(key),
            },
        };
        let frame = Frame {
            shard: self.placement.shard_of(key),
            ..Self::frame(FrameKind::Query, request_id(slot), query.encode())
        };
        frame.encode(out);
    }

    fn space(&mut self) -> &mut [u8] {
        self.decoder.space()
    }

    fn received(&mut self, n: usize) {
        self.decoder.received(n);
    }

    fn next(&mut self, op: Op, _: &mut BytesMut) -> Result<Option<Event>, String> {
        let Some(frame) = self.decoder.next_frame().map_err(|e| e.to_string())? else {
            return Ok(None);
        };
        match (frame.kind, self.server.is_some()) {
            (FrameKind::Hello, false) => {
                let hello = Hello::decode(&frame.payload).map_err(|e| e.to_string())?;
                if hello.protocol != limits::PROTOCOL_VERSION {
                    return Err(format!("the server speaks protocol {}", hello.protocol));
                }
                self.placement = hello.placement();
                self.server = Some(Box::new(hello));
                Ok(Some(Event::Ready))
            }
            (FrameKind::Reply, true) => {
                let slot = frame
                    .request
                    .0
                    .checked_sub(1)
                    .and_then(|n| u32::try_from(n).ok());
                let slot = slot.ok_or_else(|| format!("an answer to request {}", frame.request))?;
                let reply = Reply::decode(&frame.payload).map_err(|e| e.to_string())?;
                self.is_dismissed |= matches!(&reply.body, ReplyBody::Failed(it) if it.kind == FailureKind::NotMember);
                let verdict = classify(op, reply);
                Ok(Some(Event::Answer { slot, verdict }))
            }
            (kind, _) => Err(format!("an unexpected frame of kind {kind:?}")),
        }
    }
}

/// Request ids begin at 1: 0 means none.
fn request_id(slot: u32) -> RequestId {
    RequestId(u64::from(slot) + 1)
}

fn classify(op: Op, reply: Reply) -> Verdict {
    match (op, reply.body) {
        (Op::Put, ReplyBody::Written { ok: true, .. }) => Verdict::Done,
        (Op::Put, ReplyBody::Txn(result)) if result.errors.is_empty() => Verdict::Done,
        (Op::Get, ReplyBody::Rows(rows)) if rows.len() == 1 => Verdict::Done,
        (Op::Get, ReplyBody::Rows(_)) => Verdict::Failed("key not found".into()),
        (_, ReplyBody::Failed(failure)) if failure.kind == FailureKind::Busy => Verdict::Refused,
        (_, ReplyBody::Failed(failure)) => Verdict::Failed(format!("{:?}", failure.kind)),
        (_, other) => Verdict::Failed(
            format!("unexpected reply {other:?}")
                .chars()
                .take(80)
                .collect(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use wire::{Failure, KvRow};

    use super::*;

    fn reply(body: ReplyBody) -> Reply {
        Reply {
            index: Index(7),
            known_leader: true,
            last_contact_ms: 0,
            more: false,
            filtered: false,
            nothing_readable: false,
            body,
        }
    }

    fn feed(session: &mut FrameSession, bytes: &[u8]) {
        for byte in bytes {
            session.space()[0] = *byte;
            session.received(1);
        }
    }

    fn decoded(out: &BytesMut) -> Frame {
        let mut decoder = FrameDecoder::new(limits::CLIENT_FRAME_BYTES_MAX);
        decoder.space()[..out.len()].copy_from_slice(out);
        decoder.received(out.len());
        decoder.next_frame().unwrap().unwrap()
    }

    fn greeted() -> FrameSession {
        let mut session = Frames.session("127.0.0.1:1".parse().unwrap());
        let mut out = BytesMut::new();
        assert!(!session.greet(&mut out));
        let hello = Hello::decode(&decoded(&out).payload).unwrap();
        assert_eq!(hello.role, Role::Client);
        feed(&mut session, &out);
        assert_eq!(session.next(Op::Put, &mut out), Ok(Some(Event::Ready)));
        session
    }

    #[test]
    fn a_write_travels_as_the_command_it_is() {
        let (mut session, mut out) = (greeted(), BytesMut::new());
        session.put(41, b"key", b"value", &mut out);
        let frame = decoded(&out);
        assert_eq!(
            (frame.kind, frame.request),
            (FrameKind::Propose, RequestId(42))
        );
        let Command::Kv(command) = Command::decode(&frame.payload).unwrap() else {
            panic!("not a KV command");
        };
        assert_eq!((command.key, command.value), (&b"key"[..], &b"value"[..]));
    }

    #[test]
    fn answers_find_their_slot_and_only_a_yes_is_a_commit() {
        let (mut session, mut out) = (greeted(), BytesMut::new());
        let failure = Failure::new(FailureKind::OutcomeUnknown, String::new());
        let cases = [
            (
                ReplyBody::Written {
                    ok: true,
                    index: Index(9),
                    kept_index: Index(0),
                },
                Verdict::Done,
            ),
            (
                ReplyBody::Failed(failure),
                Verdict::Failed("OutcomeUnknown".into()),
            ),
        ];
        for (body, verdict) in cases {
            out.clear();
            FrameSession::push(
                FrameKind::Reply,
                RequestId(42),
                reply(body).encode(),
                &mut out,
            );
            let bytes = out.split();
            feed(&mut session, &bytes);
            let answer = Event::Answer { slot: 41, verdict };
            assert_eq!(session.next(Op::Put, &mut out), Ok(Some(answer)));
        }
        assert_ne!(
            classify(
                Op::Put,
                reply(ReplyBody::Written {
                    ok: false,
                    index: Index(0),
                    kept_index: Index(0)
                })
            ),
            Verdict::Done
        );
        assert_ne!(
            classify(Op::Put, reply(ReplyBody::Rows(Vec::new()))),
            Verdict::Done
        );
        assert_ne!(
            classify(Op::Get, reply(ReplyBody::Rows(Vec::<KvRow>::new()))),
            Verdict::Done
        );
    }

    #[test]
    fn a_frame_before_the_greeting_or_to_no_request_ends_the_connection() {
        let mut out = BytesMut::new();
        let body = ReplyBody::Written {
            ok: true,
            index: Index(1),
            kept_index: Index(0),
        };
        FrameSession::push(
            FrameKind::Reply,
            RequestId(0),
            reply(body).encode(),
            &mut out,
        );
        let bytes = out.split();
        let mut fresh = Frames.session("127.0.0.1:1".parse().unwrap());
        for session in [&mut fresh, &mut greeted()] {
            feed(session, &bytes);
            assert!(session.next(Op::Put, &mut out).is_err());
        }
    }
}
