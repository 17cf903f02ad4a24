//! Reads values back over a peer's own protocol, for peers without an HTTP API.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use bytes::BytesMut;
use curia_harness::socket::retry_interrupted;

use super::{Consistency, Event, Op, Session, Verdict};
use crate::{Context, Error, Result};

/// The reason of a read that has found no key.
pub(super) const NO_SUCH_KEY: &str = "no such key";

/// A session that keeps the body of its last answer.
pub trait Keeps: Session {
    /// The value that the last successful read has found.
    fn value(&self) -> &[u8];
}

/// A blocking connection.
pub struct Reader<S> {
    address: SocketAddr,
    stream: TcpStream,
    session: S,
    out: BytesMut,
}

impl<S: Keeps> Reader<S> {
    /// Connects and greets. `timeout` applies to each read.
    pub fn open(address: SocketAddr, session: S, timeout: Duration) -> Result<Self> {
        let stream = TcpStream::connect_timeout(&address, timeout)
            .and_then(|it| it.set_read_timeout(Some(timeout)).map(|()| it))
            .and_then(|it| it.set_nodelay(true).map(|()| it))
            .context(|| format!("connect to {address}"))?;
        let mut reader = Self {
            address,
            stream,
            session,
            out: BytesMut::new(),
        };
        if !reader.session.greet(&mut reader.out) {
            reader.event(Op::Get)?;
        }
        Ok(reader)
    }

    /// The values of `keys`, which are requested together; `None` for a key that does not exist.
    pub fn get(
        &mut self,
        keys: &[Vec<u8>],
        consistency: Consistency,
    ) -> Result<Vec<Option<Vec<u8>>>> {
        for (slot, key) in (0..).zip(keys) {
            self.session.get(slot, key, consistency, &mut self.out);
        }
        let mut values = vec![None; keys.len()];
        for _ in keys {
            match self.event(Op::Get)? {
                Event::Answer {
                    slot,
                    verdict: Verdict::Done,
                } if (slot as usize) < keys.len() => {
                    values[slot as usize] = Some(self.session.value().to_vec());
                }
                Event::Answer {
                    verdict: Verdict::Failed(why),
                    ..
                } if why == NO_SUCH_KEY => {}
                other => return Err(self.failure(&format!("reading back: {other:?}"))),
            }
        }
        Ok(values)
    }

    /// Sends the request that `encode` appends, and returns the body of its answer, whatever the verdict.
    pub fn call(&mut self, encode: impl FnOnce(&mut S, &mut BytesMut)) -> Result<&[u8]> {
        encode(&mut self.session, &mut self.out);
        self.event(Op::Put)?;
        Ok(self.session.value())
    }

    /// The session, which may know more about the last answer.
    pub fn session(&self) -> &S {
        &self.session
    }

    fn event(&mut self, op: Op) -> Result<Event> {
        let address = self.address;
        loop {
            let event = self.session.next(op, &mut self.out);
            if let Some(event) = event.map_err(|why| self.failure(&why))? {
                return Ok(event);
            }
            let read = (self.stream.write_all(&self.out.split()))
                .and_then(|()| retry_interrupted(|| self.stream.read(self.session.space())));
            match read.context(|| format!("wait for an answer of {address}"))? {
                0 => return Err(self.failure("it closed the connection")),
                n => self.session.received(n),
            }
        }
    }

    fn failure(&self, why: &str) -> Error {
        Error::Server(format!("{}: {why}", self.address))
    }
}

/// The events that `bytes` give if they arrive one at a time.
#[cfg(test)]
pub(super) fn events_of(session: &mut impl Session, op: Op, bytes: &[u8]) -> Vec<Event> {
    let mut events = Vec::new();
    for byte in bytes {
        session.space()[0] = *byte;
        session.received(1);
        events.extend(session.next(op, &mut BytesMut::new()).unwrap());
    }
    events
}
