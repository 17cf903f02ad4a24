//! The load generator's client for Oxia.
//!
//! As in Oxia's Go client, puts travel in batches on a stream that stays open. That client lingers 5 ms for more puts,
//! and has one batch in flight. Here a batch has the puts that are waiting and leaves at once. A get is a call of its
//! own, as in the synchronous client. The field numbers are those of Oxia's `client.proto`.

use std::{collections::VecDeque, mem, net::SocketAddr};

use bytes::BytesMut;

use super::{
    Calls, Consistency, Event, Grpc, Op, Session, Sessions, Verdict,
    grpc::GrpcSession,
    protobuf::{field, fields, number, put_bytes, put_number},
    read_back::{Keeps, NO_SUCH_KEY},
};

/// The namespace of the keys.
pub const NAMESPACE: &str = "default";

const ASSIGNMENTS_PATH: &[u8] = b"/io.oxia.proto.v1.OxiaClient/GetShardAssignments";
const WRITE_PATH: &[u8] = b"/io.oxia.proto.v1.OxiaClient/WriteStream";
const READ_PATH: &[u8] = b"/io.oxia.proto.v1.OxiaClient/Read";
/// The size at which the Go client ends a batch.
const BATCH_BYTES_MAX: usize = 128 * 1024;
/// The slot that stands for the write stream.
const WRITES: u32 = u32::MAX;

/// Oxia's client protocol, for a namespace whose only shard is number 0.
#[derive(Clone, Copy, Debug, Default)]
pub struct Oxia;

impl Sessions for Oxia {
    type Session = OxiaSession;

    fn session(&self, host: SocketAddr) -> OxiaSession {
        OxiaSession {
            grpc: Grpc(Self).session(host),
            batch: BytesMut::new(),
            batch_slots: Vec::new(),
            sent: VecDeque::new(),
            answers: VecDeque::new(),
        }
    }

    /// As in the Go client. More connections make the batches smaller.
    fn connections(&self, _: usize) -> usize {
        1
    }
}

impl Calls for Oxia {
    /// Adds the put to the batch in `message`.
    fn put(&self, key: &[u8], value: &[u8], message: &mut BytesMut) -> &'static [u8] {
        let mut put = BytesMut::with_capacity(key.len() + value.len() + 12);
        put_bytes(1, key, &mut put);
        put_bytes(2, value, &mut put);
        add_request(&put, message);
        WRITE_PATH
    }

    fn get(&self, key: &[u8], _: Consistency, message: &mut BytesMut) -> &'static [u8] {
        let mut get = BytesMut::new();
        put_bytes(1, key, &mut get);
        put_number(2, 1, &mut get); // include_value
        add_request(&get, message);
        READ_PATH
    }

    fn classify(&self, op: Op, message: &[u8]) -> Verdict {
        // The session classifies each put of a batch.
        if op == Op::Put {
            return Verdict::Done;
        }
        let first = fields(message, 1).next();
        first.map_or_else(|| Verdict::Failed("an empty response".into()), verdict)
    }

    fn metadata(&self) -> &'static [(&'static str, &'static str)] {
        &[("namespace", NAMESPACE), ("shard-id", "0")]
    }
}

/// Adds to a WriteRequest or a ReadRequest.
fn add_request(request: &[u8], message: &mut BytesMut) {
    if message.is_empty() {
        put_number(1, 0, message); // shard
    }
    put_bytes(2, request, message);
}

/// Classifies a PutResponse or a GetResponse.
fn verdict(response: &[u8]) -> Verdict {
    match number(response, 1) {
        0 => Verdict::Done,
        1 => Verdict::Failed(NO_SUCH_KEY.into()),
        status => Verdict::Failed(format!("status {status}")),
    }
}

/// One connection.
pub struct OxiaSession {
    grpc: GrpcSession<Oxia>,
    /// The WriteRequest that is being filled.
    batch: BytesMut,
    batch_slots: Vec<u32>,
    /// The slots of each batch that awaits its response. Responses keep the order of the stream.
    sent: VecDeque<Vec<u32>>,
    answers: VecDeque<Event>,
}

impl OxiaSession {
    /// Asks for the shards of the default namespace. The connection serves nothing else afterwards.
    pub fn request_assignments(&mut self, out: &mut BytesMut) {
        self.grpc.subscribe(0, ASSIGNMENTS_PATH, &[], out);
    }

    /// The first shard's leader, once [`Self::request_assignments`] has been answered.
    pub fn leader(&self) -> Option<SocketAddr> {
        // An entry of `namespaces`, its value, an assignment, its leader.
        let leader = [1, 2, 1, 2]
            .into_iter()
            .fold(self.grpc.last_message(), field);
        std::str::from_utf8(leader).ok()?.parse().ok()
    }

    /// Turns the WriteResponse that has just arrived into an answer for each put of the oldest batch.
    fn answer_batch(&mut self) -> Result<(), String> {
        let slots = self.sent.pop_front().ok_or("a response to no batch")?;
        let mut responses = fields(self.grpc.last_message(), 1);
        for slot in slots {
            let verdict = verdict(responses.next().ok_or("a put without a response")?);
            self.answers.push_back(Event::Answer { slot, verdict });
        }
        Ok(())
    }
}

impl Session for OxiaSession {
    fn greet(&mut self, out: &mut BytesMut) -> bool {
        self.grpc.greet(out)
    }

    fn put(&mut self, slot: u32, key: &[u8], value: &[u8], out: &mut BytesMut) {
        Oxia.put(key, value, &mut self.batch);
        self.batch_slots.push(slot);
        if self.batch.len() >= BATCH_BYTES_MAX {
            self.end_batch(out);
        }
    }

    fn end_batch(&mut self, out: &mut BytesMut) {
        if self.batch_slots.is_empty() {
            return;
        }
        self.grpc
            .send_on_stream(WRITES, WRITE_PATH, &self.batch, out);
        self.batch.clear();
        self.sent.push_back(mem::take(&mut self.batch_slots));
    }

    fn get(&mut self, slot: u32, key: &[u8], consistency: Consistency, out: &mut BytesMut) {
        self.grpc.get(slot, key, consistency, out);
    }

    fn space(&mut self) -> &mut [u8] {
        self.grpc.space()
    }

    fn received(&mut self, n: usize) {
        self.grpc.received(n);
    }

    fn next(&mut self, op: Op, out: &mut BytesMut) -> Result<Option<Event>, String> {
        while self.answers.is_empty() {
            match self.grpc.next(op, out)? {
                // A server that does not lead ends the stream. The error makes the generator try the next server.
                Some(Event::Answer {
                    slot: WRITES,
                    verdict: Verdict::Failed(why),
                }) => return Err(why),
                Some(Event::Answer { slot: WRITES, .. }) => self.answer_batch()?,
                other => return Ok(other),
            }
        }
        Ok(self.answers.pop_front())
    }
}

impl Keeps for OxiaSession {
    fn value(&self) -> &[u8] {
        field(field(self.grpc.last_message(), 1), 3)
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{grpc::tests::response, read_back::events_of},
        *,
    };

    fn session() -> OxiaSession {
        Oxia.session(([127, 0, 0, 1], 1).into())
    }

    fn answer(slot: u32, failure: Option<&str>) -> Event {
        let verdict = failure.map_or(Verdict::Done, |why| Verdict::Failed(why.into()));
        Event::Answer { slot, verdict }
    }

    /// A session that has sent these batches, and their bytes.
    fn after_batches(batches: &[&[u32]]) -> (OxiaSession, BytesMut) {
        let mut session = session();
        let mut out = BytesMut::new();
        for slots in batches {
            for slot in *slots {
                session.put(*slot, b"k", b"v", &mut out);
            }
            session.end_batch(&mut out);
        }
        (session, out)
    }

    #[test]
    fn waiting_puts_share_a_message_and_each_gets_its_own_verdict() {
        let (mut session, out) = after_batches(&[&[9], &[], &[7, 8]]);
        let put = &b"\x12\x06\x0a\x01k\x12\x01v"[..];
        let on_the_open_stream = &b"\0\0\x17\0\0\0\0\0\x01\0\0\0\0\x12\x08\0"[..];
        assert!(out.ends_with(&[on_the_open_stream, put, put].concat()));
        let bytes = response(1, &[b"\x0a\0", b"\x0a\x02\x08\x04\x0a\0"], false);
        let expected = [answer(9, None), answer(7, Some("status 4"))];
        assert_eq!(events_of(&mut session, Op::Put, &bytes), expected);
        let last = session.next(Op::Put, &mut BytesMut::new());
        assert_eq!(last, Ok(Some(answer(8, None))));
    }

    #[test]
    fn an_ended_stream_or_a_short_response_acknowledges_nothing() {
        for bytes in [response(1, &[], true), response(1, &[b"\x0a\0"], false)] {
            let (mut session, mut out) = after_batches(&[&[7, 8]]);
            session.space()[..bytes.len()].copy_from_slice(&bytes);
            session.received(bytes.len());
            assert!(session.next(Op::Put, &mut out).is_err());
        }
    }

    #[test]
    fn a_get_beside_the_write_stream_gives_the_value_or_says_that_there_is_none() {
        let (mut session, mut out) = after_batches(&[&[7]]);
        for slot in [1, 2] {
            session.get(slot, b"k", Consistency::Default, &mut out);
        }
        let missing = response(3, &[b"\x0a\x02\x08\x01"], true);
        let found = response(5, &[b"\x0a\x07\x1a\x05value"], true);
        let events = events_of(&mut session, Op::Get, &[missing, found].concat());
        assert_eq!(events, [answer(1, Some(NO_SUCH_KEY)), answer(2, None)]);
        assert_eq!(session.value(), b"value");
    }

    #[test]
    fn the_assignments_name_the_leader() {
        let mut session = session();
        let mut out = BytesMut::new();
        session.request_assignments(&mut out);
        let ends_the_stream = b"\0\0\x05\0\x01\0\0\0\x01\0\0\0\0\0";
        assert!(out.ends_with(ends_the_stream));
        assert_eq!(session.leader(), None);
        let assignments = b"\x0a\x1a\x0a\x07default\x12\x0f\x0a\x0d\x12\x0b127.0.0.2:1";
        events_of(&mut session, Op::Put, &response(1, &[assignments], false));
        assert_eq!(session.leader(), Some(([127, 0, 0, 2], 1).into()));
    }
}
