//! The load generator's client for ZooKeeper, in which each key is a persistent znode.
//!
//! The records are those of `zookeeper.jute`. Numbers are big-endian, and strings and buffers follow their length.
//!
//! ```text
//! request  | length i32 | xid i32 | operation i32 | record |
//! reply    | length i32 | xid i32 | zxid i64 | error i32 | record |
//! ```

use std::net::SocketAddr;

use bytes::{Buf, BufMut, BytesMut};

use super::{
    Consistency, Event, Frames, Op, Session, Sessions, Verdict,
    read_back::{Keeps, NO_SUCH_KEY},
    received::Received,
};

/// The session timeout, ms. The generator sends no pings while another cluster is measured.
pub const SESSION_MS: i32 = 3_600_000;

const CREATE: i32 = 1;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const SYNC: i32 = 9;
const NO_NODE: i32 = -101;
const NODE_EXISTS: i32 = -110;
const ANY_VERSION: i32 = -1;
const ALL_PERMISSIONS: i32 = 31;
/// The first path segment of the ledger's keys.
const PARENT: &[u8] = b"bench";
/// Requests that belong to no slot.
const PARENT_XID: u32 = 1 << 30;
const SYNC_XID: u32 = PARENT_XID + 1;

/// ZooKeeper's client protocol.
#[derive(Clone, Copy, Debug, Default)]
pub struct ZooKeeper;

impl Sessions for ZooKeeper {
    type Session = ZooKeeperSession;

    fn session(&self, _: SocketAddr) -> ZooKeeperSession {
        ZooKeeperSession::default()
    }

    fn connections(&self, in_flight: usize) -> usize {
        Frames.connections(in_flight)
    }
}

/// One connection.
#[derive(Default)]
pub struct ZooKeeperSession {
    received: Received,
    is_connected: bool,
    value: Vec<u8>,
}

fn put_buffer(bytes: &[u8], out: &mut BytesMut) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn framed(out: &mut BytesMut, body: impl FnOnce(&mut BytesMut)) {
    out.put_u32(0);
    let start = out.len();
    body(out);
    let length = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&length.to_be_bytes());
}

/// Appends a request whose record begins with the path of `key`.
fn request(
    xid: u32,
    operation: i32,
    key: &[u8],
    out: &mut BytesMut,
    rest: impl FnOnce(&mut BytesMut),
) {
    framed(out, |out| {
        out.put_u32(xid);
        out.put_i32(operation);
        out.put_u32(key.len() as u32 + 1);
        out.put_u8(b'/');
        out.put_slice(key);
        rest(out);
    });
}

impl Session for ZooKeeperSession {
    fn greet(&mut self, out: &mut BytesMut) -> bool {
        framed(out, |out| {
            // The protocol's version and the last zxid; then no earlier session, its password, and not read-only.
            out.put_bytes(0, 4 + 8);
            out.put_i32(SESSION_MS);
            out.put_i64(0);
            put_buffer(&[0; 16], out);
            out.put_u8(0);
        });
        false
    }

    fn create(&mut self, slot: u32, key: &[u8], value: &[u8], out: &mut BytesMut) {
        request(slot, CREATE, key, out, |out| {
            put_buffer(value, out);
            out.put_i32(1);
            out.put_i32(ALL_PERMISSIONS);
            put_buffer(b"world", out);
            put_buffer(b"anyone", out);
            out.put_i32(0);
        });
    }

    fn put(&mut self, slot: u32, key: &[u8], value: &[u8], out: &mut BytesMut) {
        request(slot, SET_DATA, key, out, |out| {
            put_buffer(value, out);
            out.put_i32(ANY_VERSION);
        });
    }

    fn get(&mut self, slot: u32, key: &[u8], consistency: Consistency, out: &mut BytesMut) {
        if consistency == Consistency::Consistent {
            request(SYNC_XID, SYNC, key, out, |_| {});
        }
        request(slot, GET_DATA, key, out, |out| out.put_u8(0));
    }

    fn space(&mut self) -> &mut [u8] {
        self.received.space()
    }

    fn received(&mut self, n: usize) {
        self.received.filled(n);
    }

    fn next(&mut self, op: Op, out: &mut BytesMut) -> Result<Option<Event>, String> {
        let short = |_| "a reply that is too short".to_owned();
        loop {
            let length = self.received.bytes().try_get_u32().ok();
            let Some(frame) = length.and_then(|n| self.received.take(4 + n as usize)) else {
                return Ok(None);
            };
            let mut reply = &frame[4..];
            if !std::mem::replace(&mut self.is_connected, true) {
                self.create(PARENT_XID, PARENT, b"", out);
                continue;
            }
            let slot = reply.try_get_u32().map_err(short)?;
            reply.try_get_i64().map_err(short)?;
            let verdict = match (slot, reply.try_get_i32().map_err(short)?) {
                (PARENT_XID, 0 | NODE_EXISTS) => return Ok(Some(Event::Ready)),
                (SYNC_XID, 0) => continue,
                (PARENT_XID | SYNC_XID, error) => return Err(format!("error {error}")),
                (_, 0) if op == Op::Get => {
                    let length = reply.try_get_u32().map_err(short)?;
                    let value = reply
                        .get(..length as usize)
                        .ok_or("a value that is cut off")?;
                    value.clone_into(&mut self.value);
                    Verdict::Done
                }
                (_, 0) => Verdict::Done,
                (_, NO_NODE) => Verdict::Failed(NO_SUCH_KEY.into()),
                (_, error) => Verdict::Failed(format!("error {error}")),
            };
            return Ok(Some(Event::Answer { slot, verdict }));
        }
    }
}

impl Keeps for ZooKeeperSession {
    fn value(&self) -> &[u8] {
        &self.value
    }
}

#[cfg(test)]
mod tests {
    use super::{super::read_back::events_of, *};

    #[test]
    fn a_write_is_the_record_of_set_data() {
        let mut out = BytesMut::new();
        ZooKeeperSession::default().put(7, b"k", b"vv", &mut out);
        assert_eq!(
            &out[..],
            b"\0\0\0\x18\0\0\0\x07\0\0\0\x05\0\0\0\x02/k\0\0\0\x02vv\xff\xff\xff\xff"
        );
    }

    #[test]
    fn replies_split_at_every_byte_find_their_slots() {
        let mut bytes = BytesMut::new();
        framed(&mut bytes, |out| out.put_bytes(0, 37));
        for (xid, error) in [
            (PARENT_XID, NODE_EXISTS),
            (SYNC_XID, 0),
            (3, 0),
            (4, NO_NODE),
        ] {
            framed(&mut bytes, |out| {
                out.put_u32(xid);
                out.put_i64(9);
                out.put_i32(error);
                put_buffer(b"value", out);
            });
        }
        let mut session = ZooKeeperSession::default();
        let answer = |slot, verdict| Event::Answer { slot, verdict };
        let missing = Verdict::Failed(NO_SUCH_KEY.into());
        let expected = [Event::Ready, answer(3, Verdict::Done), answer(4, missing)];
        assert_eq!(events_of(&mut session, Op::Get, &bytes), expected);
        assert_eq!(session.value(), b"value");
    }
}
