//! Many watchers of one key, each with its own connection.
//!
//! One thread reads the connections in turn. An operation is one change that has reached one watcher.

use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use bytes::BytesMut;
use curia_harness::socket::retry_interrupted;

use super::{
    Call, Workload,
    data::Expected,
    grpc::EtcdCalls,
    http::{GoClient, Row},
};
use crate::{
    Context, Result,
    harness::process::raise_descriptor_limit,
    measure::load::{
        Consistency, Dialect, Event, Grpc, Http, Op, Outcome, Session, Sessions, Verdict,
        received::Received,
    },
};

const TIMEOUT: Duration = Duration::from_secs(15);
/// The pause after a change has reached all watchers, in which the server takes their next queries.
pub(super) const PAUSE: Duration = Duration::from_millis(30);

/// The watchers of a workload.
pub(super) struct Watchers {
    all: Vec<Watcher>,
    key: Vec<u8>,
    /// Whether a watcher sends a new query after each change.
    asks_again: bool,
}

struct Watcher {
    socket: TcpStream,
    session: Box<dyn Session>,
    out: BytesMut,
}

impl Watchers {
    /// Returns when all are watching `key`.
    pub(super) fn open(
        is_etcd: bool,
        address: SocketAddr,
        workload: &Workload,
        key: &[u8],
        expected: &Expected,
    ) -> Result<Self> {
        raise_descriptor_limit();
        let call = workload.call;
        let session = || -> Box<dyn Session> {
            let expected = expected.clone();
            match call {
                _ if is_etcd => Box::new(Grpc(EtcdCalls { call, expected }).session(address)),
                Call::Watch => Box::new(EventStream {
                    client: GoClient::new(call, expected),
                    host: address,
                    received: Received::default(),
                }),
                _ => Box::new(Http(GoClient::new(call, expected)).session(address)),
            }
        };
        let mut watchers = Self {
            all: Vec::new(),
            key: key.to_vec(),
            asks_again: call == Call::BlockingQuery && !is_etcd,
        };
        for _ in 0..workload.clients {
            let watcher = Watcher::open(address, session(), key);
            watchers
                .all
                .push(watcher.context(|| format!("open a watch at {address}"))?);
        }
        watchers.receive(&mut Outcome::default(), Instant::now())?;
        Ok(watchers)
    }

    /// Makes so many changes, each after the last has reached all watchers.
    pub(super) fn follow(
        &mut self,
        changes: u64,
        mut change: impl FnMut() -> Result<()>,
    ) -> Result<Outcome> {
        let mut outcome = Outcome::default();
        for _ in 0..changes {
            let began = Instant::now();
            change()?;
            self.receive(&mut outcome, began)?;
        }
        Ok(outcome)
    }

    /// Waits until every watcher has the current value, and pauses.
    fn receive(&mut self, outcome: &mut Outcome, began: Instant) -> Result<()> {
        for watcher in &mut self.all {
            watcher.receive().context(|| "wait for a change".into())?;
            outcome.success(began.elapsed());
            if self.asks_again {
                watcher
                    .ask(&self.key)
                    .context(|| "send a blocking query".into())?;
            }
        }
        outcome.elapsed += began.elapsed();
        std::thread::sleep(PAUSE);
        Ok(())
    }
}

impl Watcher {
    fn open(address: SocketAddr, mut session: Box<dyn Session>, key: &[u8]) -> io::Result<Self> {
        let socket = TcpStream::connect_timeout(&address, TIMEOUT)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let mut out = BytesMut::new();
        session.greet(&mut out);
        let mut watcher = Self {
            socket,
            session,
            out,
        };
        watcher.ask(key)?;
        Ok(watcher)
    }

    fn ask(&mut self, key: &[u8]) -> io::Result<()> {
        self.session
            .get(0, key, Consistency::Default, &mut self.out);
        self.socket.write_all(&self.out.split())
    }

    fn receive(&mut self) -> io::Result<()> {
        loop {
            let event = self.session.next(Op::Get, &mut self.out);
            self.socket.write_all(&self.out.split())?;
            match event.map_err(io::Error::other)? {
                Some(Event::Ready) => {}
                Some(Event::Answer {
                    verdict: Verdict::Done,
                    ..
                }) => return Ok(()),
                Some(wrong) => return Err(io::Error::other(format!("{wrong:?}"))),
                None => match retry_interrupted(|| self.socket.read(self.session.space()))? {
                    0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                    bytes => self.session.received(bytes),
                },
            }
        }
    }
}

/// The response to `?watch`, in which each row or change is an answer. No chunk ends within such a short event, so the
/// lines of the HTTP framing can be skipped like any other.
struct EventStream {
    client: GoClient,
    host: SocketAddr,
    received: Received,
}

impl Session for EventStream {
    fn greet(&mut self, _: &mut BytesMut) -> bool {
        true
    }

    fn put(&mut self, _: u32, _: &[u8], _: &[u8], _: &mut BytesMut) {
        unreachable!("a watcher only reads")
    }

    fn get(&mut self, _: u32, key: &[u8], consistency: Consistency, out: &mut BytesMut) {
        self.client.get(self.host, key, consistency, out);
    }

    fn space(&mut self) -> &mut [u8] {
        self.received.space()
    }

    fn received(&mut self, n: usize) {
        self.received.filled(n);
    }

    fn next(&mut self, _: Op, _: &mut BytesMut) -> std::result::Result<Option<Event>, String> {
        while let Some(end) = self.received.bytes().iter().position(|byte| *byte == b'\n') {
            let line = self.received.take(end + 1).unwrap_or_default();
            if line.starts_with(b"HTTP/") && !line.starts_with(b"HTTP/1.1 200") {
                return Err(String::from_utf8_lossy(line).trim().to_owned());
            }
            // `synced` and `progress` have no key.
            if let Some(Ok(row)) = line
                .strip_prefix(b"data: ")
                .map(serde_json::from_slice::<Row<'_>>)
            {
                let verdict = self.client.check(&[row]);
                return Ok(Some(Event::Answer { slot: 0, verdict }));
            }
        }
        Ok(None)
    }
}
