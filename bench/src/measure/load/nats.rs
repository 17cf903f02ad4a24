//! The load generator's client for the KV store of NATS.
//!
//! A bucket is a JetStream stream with one subject for each key. As in NATS's own clients, a put publishes to that
//! subject and waits for the stream's acknowledgement, and a get is a direct get, which any replica may answer. A
//! consistent get asks the stream's leader. The subject of an answer ends in the number of its slot.

use std::{
    fmt::Write as _,
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::{BufMut, BytesMut};
use serde_json::Value;

use super::{
    Consistency, Event, Frames, Op, Session, Sessions, Verdict,
    read_back::{Keeps, NO_SUCH_KEY},
    received::Received,
};

/// The stream of the bucket.
pub const STREAM: &str = "KV_bench";
/// What the subject of each key begins with.
pub const KEY_PREFIX: &str = "$KV.bench.";

/// NATS's client protocol.
#[derive(Clone, Copy, Debug, Default)]
pub struct Nats;

impl Sessions for Nats {
    type Session = NatsSession;

    fn session(&self, _: SocketAddr) -> NatsSession {
        static INBOXES: AtomicU64 = AtomicU64::new(0);
        NatsSession {
            inbox: format!("_INBOX.{}", INBOXES.fetch_add(1, Ordering::Relaxed)),
            received: Received::default(),
            value: Vec::new(),
        }
    }

    fn connections(&self, in_flight: usize) -> usize {
        Frames.connections(in_flight)
    }
}

/// One connection.
pub struct NatsSession {
    inbox: String,
    received: Received,
    value: Vec<u8>,
}

impl NatsSession {
    /// Appends a request to the subject that consists of these parts.
    pub fn request(&self, slot: u32, subject: &[&[u8]], payload: &[u8], out: &mut BytesMut) {
        out.put_slice(b"PUB ");
        subject.iter().for_each(|part| out.put_slice(part));
        // Writing into a buffer that grows cannot fail.
        let _ = write!(out, " {}.{slot} {}\r\n", self.inbox, payload.len());
        out.put_slice(payload);
        out.put_slice(b"\r\n");
    }
}

/// The slot, and the bytes of the headers and of the whole message, from the line `[H]MSG subject id [headers] all`.
fn message_sizes(line: &str) -> Option<(u32, usize, usize)> {
    let mut words = line.split_ascii_whitespace();
    let has_headers = words.next()? == "HMSG";
    let slot = words.next()?.rsplit('.').next()?.parse().ok()?;
    let all = words.next_back()?.parse().ok()?;
    let headers = if has_headers {
        words.next_back()?.parse().ok()?
    } else {
        0
    };
    (headers <= all).then_some((slot, headers, all))
}

/// Classifies an answer, and leaves its payload or the value that it holds in `value`.
fn classify(op: Op, headers: &[u8], payload: &[u8], value: &mut Vec<u8>) -> Verdict {
    let failed = |text: &[u8]| {
        let text = String::from_utf8_lossy(&text[..text.len().min(80)]);
        Verdict::Failed(text.trim().into())
    };
    let has = |field: &[u8]| payload.windows(field.len()).any(|it| it == field);
    payload.clone_into(value);
    match (op, headers.strip_prefix(b"NATS/1.0 ")) {
        (_, Some(status)) if status.starts_with(b"404") => Verdict::Failed(NO_SUCH_KEY.into()),
        (_, Some(status)) => failed(status),
        (Op::Put, None) if has(b"\"seq\"") && !has(b"\"error\"") => Verdict::Done,
        (Op::Put, None) => failed(payload),
        (Op::Get, None) if !headers.is_empty() => Verdict::Done,
        (Op::Get, None) => {
            let answer: Value = serde_json::from_slice(payload).unwrap_or_default();
            match answer["message"]["data"]
                .as_str()
                .map(|it| STANDARD.decode(it))
            {
                Some(Ok(data)) => {
                    *value = data;
                    Verdict::Done
                }
                _ if answer["error"]["code"] == 404 => Verdict::Failed(NO_SUCH_KEY.into()),
                _ => failed(payload),
            }
        }
    }
}

impl Session for NatsSession {
    fn greet(&mut self, out: &mut BytesMut) -> bool {
        let options = r#"{"verbose":false,"headers":true,"no_responders":true}"#;
        let _ = write!(
            out,
            "CONNECT {options}\r\nSUB {}.* 1\r\nPING\r\n",
            self.inbox
        );
        false
    }

    fn put(&mut self, slot: u32, key: &[u8], value: &[u8], out: &mut BytesMut) {
        self.request(slot, &[KEY_PREFIX.as_bytes(), key], value, out);
    }

    fn get(&mut self, slot: u32, key: &[u8], consistency: Consistency, out: &mut BytesMut) {
        let (stream, prefix) = (STREAM.as_bytes(), KEY_PREFIX.as_bytes());
        if consistency == Consistency::Consistent {
            let query = [br#"{"last_by_subj":""#, prefix, key, br#""}"#].concat();
            self.request(slot, &[b"$JS.API.STREAM.MSG.GET.", stream], &query, out);
        } else {
            self.request(
                slot,
                &[b"$JS.API.DIRECT.GET.", stream, b".", prefix, key],
                b"",
                out,
            );
        }
    }

    fn space(&mut self) -> &mut [u8] {
        self.received.space()
    }

    fn received(&mut self, n: usize) {
        self.received.filled(n);
    }

    fn next(&mut self, op: Op, out: &mut BytesMut) -> Result<Option<Event>, String> {
        loop {
            let bytes = self.received.bytes();
            let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
                return Ok(None);
            };
            let line = std::str::from_utf8(&bytes[..end]).map_err(|e| e.to_string())?;
            let is_ready = match line.split_ascii_whitespace().next() {
                Some("MSG" | "HMSG") => {
                    let (slot, headers, all) = message_sizes(line).ok_or(line)?;
                    let Some(message) = self.received.take(end + 1 + all + 2) else {
                        return Ok(None);
                    };
                    let (headers, payload) = message[end + 1..][..all].split_at(headers);
                    let verdict = classify(op, headers, payload, &mut self.value);
                    return Ok(Some(Event::Answer { slot, verdict }));
                }
                Some("PING") => {
                    out.put_slice(b"PONG\r\n");
                    false
                }
                Some("PONG") => true,
                Some("INFO") => false,
                _ => return Err(line.trim().into()),
            };
            self.received.take(end + 1);
            if is_ready {
                return Ok(Some(Event::Ready));
            }
        }
    }
}

impl Keeps for NatsSession {
    fn value(&self) -> &[u8] {
        &self.value
    }
}

#[cfg(test)]
mod tests {
    use super::{super::read_back::events_of, *};

    #[test]
    fn only_an_acknowledgement_without_an_error_is_a_commit() {
        let mut session = Nats.session(([127, 0, 0, 1], 1).into());
        let bytes = b"INFO {}\r\nPONG\r\nMSG _INBOX.0.3 1 9\r\n{\"seq\":1}\r\nPING\r\n\
            MSG _INBOX.0.4 1 20\r\n{\"error\":{},\"seq\":0}\r\nHMSG _INBOX.0.5 1 16 16\r\nNATS/1.0 503\r\n\r\n\r\n";
        let answer = |slot, verdict| Event::Answer { slot, verdict };
        let expected = [
            Event::Ready,
            answer(3, Verdict::Done),
            answer(4, Verdict::Failed(r#"{"error":{},"seq":0}"#.into())),
            answer(5, Verdict::Failed("503".into())),
        ];
        assert_eq!(events_of(&mut session, Op::Put, bytes), expected);
    }

    #[test]
    fn both_kinds_of_get_give_the_value_or_say_that_there_is_none() {
        let found = |headers: &str, payload: &str| {
            let mut value = Vec::new();
            match classify(Op::Get, headers.as_bytes(), payload.as_bytes(), &mut value) {
                Verdict::Failed(why) => why,
                _ => String::from_utf8(value).unwrap(),
            }
        };
        assert_eq!(
            found("NATS/1.0\r\nNats-Sequence: 1\r\n\r\n", "value"),
            "value"
        );
        assert_eq!(found("", r#"{"message":{"data":"dmFsdWU="}}"#), "value");
        assert_eq!(
            found("NATS/1.0 404 Message Not Found\r\n\r\n", ""),
            NO_SUCH_KEY
        );
        assert_eq!(found("", r#"{"error":{"code":404}}"#), NO_SUCH_KEY);
    }
}
