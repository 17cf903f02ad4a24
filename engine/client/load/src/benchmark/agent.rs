//! Both protocols at an agent's HTTP address.

use std::{net::SocketAddr, sync::Arc};

use bytes::BytesMut;
use curia_tls::Connector;
use wire::{Hello, Placement, texts};

use crate::{
    Address, Consistency, Event, Frames, Load, Mux, Op, Result, Session, Sessions, ShardedFrames,
    Verdict,
    frames::FrameSession,
    http::{Dialect, Http, KvDialect, Response, ResponseReader, kv::Head},
};

/// How requests are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// HTTP/1.1, with a connection for each request in flight.
    Http,
    /// The native protocol, with many requests on each connection.
    Native,
}

/// An agent's HTTP address, and the credentials for it.
pub struct Agent {
    /// Where connections go.
    pub address: Address,
    /// What starts TLS sessions, and the name in the agent's certificate.
    pub tls: Option<(Connector, String)>,
    /// What a proxy has put before the API's paths.
    pub base_path: String,
    /// The escaped query of each HTTP request, without `?`.
    pub query: String,
    /// The header lines of each request, `Host` included.
    pub headers: String,
}

impl Agent {
    /// The agent's Hello. Fails if the agent does not offer the native protocol.
    pub fn hello(self: &Arc<Self>) -> Result<Hello> {
        let mut mux = self.mux(Upgrade::new(self, &Hello::default()))?;
        mux.connect(1)?;
        let hello = mux.first_session().and_then(|it| it.frames.server.clone());
        Ok(*hello.expect("a connection is ready only after the Hello"))
    }

    /// A generator of requests in this protocol.
    pub fn load(self: &Arc<Self>, protocol: Protocol) -> Result<Box<dyn Load + Send>> {
        Ok(match protocol {
            Protocol::Http => Box::new(self.mux(Http(Arc::clone(self)))?),
            Protocol::Native => Box::new(self.mux(Upgrade::new(self, &self.hello()?))?),
        })
    }

    /// The native protocol without lanes, for a generator with several agents that take the same upgrade request.
    pub fn into_sessions(self) -> impl Sessions {
        Upgrade::new(&Arc::new(self), &Hello::default())
    }

    fn mux<P: Sessions>(&self, protocol: P) -> Result<Mux<P>> {
        let mux = Mux::at(protocol, vec![self.address.clone()])?;
        let mux = mux.with_exact_timer().with_one_greeting();
        Ok(match &self.tls {
            Some((connector, name)) => mux.with_tls(connector.clone(), name),
            None => mux,
        })
    }

    fn head(&self) -> Head<'_, &str> {
        Head {
            base_path: &self.base_path,
            query: &self.query,
            headers: &self.headers,
        }
    }
}

impl Dialect for Arc<Agent> {
    fn put(&self, _: SocketAddr, key: &[u8], value: &[u8], out: &mut BytesMut) {
        self.head().put(key, value, out);
    }

    fn get(&self, _: SocketAddr, key: &[u8], consistency: Consistency, out: &mut BytesMut) {
        self.head().get(key, consistency, out);
    }

    fn classify(&self, op: Op, response: &Response) -> Verdict {
        KvDialect.classify(op, response)
    }
}

/// The native protocol after an upgrade. Its requests have the token of the upgrade request.
struct Upgrade {
    agent: Arc<Agent>,
    placement: Placement,
    /// The agent's executors that have shards; 1 if it offers no lanes.
    lanes: u16,
}

impl Upgrade {
    fn new(agent: &Arc<Agent>, hello: &Hello) -> Self {
        Self {
            agent: Arc::clone(agent),
            placement: hello.placement(),
            lanes: hello.lanes.min(hello.shards).max(1),
        }
    }
}

impl Sessions for Upgrade {
    type Session = UpgradeSession;

    fn session(&self, host: SocketAddr) -> UpgradeSession {
        self.numbered_session(host, 0)
    }

    fn numbered_session(&self, host: SocketAddr, number: usize) -> UpgradeSession {
        UpgradeSession {
            agent: Arc::clone(&self.agent),
            response: Some(ResponseReader::default()),
            frames: match self.lanes {
                1 => Frames.session(host),
                lanes => ShardedFrames(lanes).numbered_session(host, number),
            },
        }
    }

    fn connections(&self, in_flight: usize) -> usize {
        self.lanes() * Frames.connections(in_flight / self.lanes())
    }

    fn lanes(&self) -> usize {
        self.lanes.into()
    }

    fn lane_of(&self, key: &[u8]) -> usize {
        usize::from(self.placement.shard_of(key).0 % self.lanes)
    }
}

struct UpgradeSession {
    agent: Arc<Agent>,
    /// `None` once the connection is upgraded.
    response: Option<ResponseReader>,
    frames: FrameSession,
}

impl Session for UpgradeSession {
    fn greet(&mut self, out: &mut BytesMut) -> bool {
        let request = format!(
            "GET {}{} HTTP/1.1\r\n{}Connection: Upgrade\r\nUpgrade: {}\r\n\r\n",
            self.agent.base_path,
            texts::NATIVE_PATH,
            self.agent.headers,
            texts::NATIVE_UPGRADE
        );
        out.extend_from_slice(request.as_bytes());
        false
    }

    fn put(&mut self, slot: u32, key: &[u8], value: &[u8], out: &mut BytesMut) {
        self.frames.put(slot, key, value, out);
    }

    fn get(&mut self, slot: u32, key: &[u8], consistency: Consistency, out: &mut BytesMut) {
        self.frames.get(slot, key, consistency, out);
    }

    fn space(&mut self) -> &mut [u8] {
        match &mut self.response {
            Some(reader) => reader.space(),
            None => self.frames.space(),
        }
    }

    fn received(&mut self, n: usize) {
        match &mut self.response {
            Some(reader) => reader.received(n),
            None => self.frames.received(n),
        }
    }

    fn next(&mut self, op: Op, out: &mut BytesMut) -> std::result::Result<Option<Event>, String> {
        let Some(reader) = &mut self.response else {
            let event = self.frames.next(op, out)?;
            return Ok(event.or(self.frames.is_dismissed.then_some(Event::Close)));
        };
        match reader.next_response().map_err(|e| e.to_string())? {
            None => {}
            Some(Response { status: 101, .. }) => {
                self.response = None;
                self.frames.greet(out);
            }
            Some(Response { status, body, .. }) => {
                let body = String::from_utf8_lossy(&body);
                return Err(format!(
                    "the upgrade to the native protocol got status {status} ({:.200})",
                    body.trim()
                ));
            }
        }
        Ok(None)
    }
}
