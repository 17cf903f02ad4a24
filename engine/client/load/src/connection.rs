//! The state machine of one non-blocking connection of the load generator.
//!
//! ```text
//! Down ──dial──▶ Connecting ──▶ Greeting ──Event::Ready──▶ Ready
//!   ▲                │              │                        │
//!   └────────────────┴──── reset ───┴────────────────────────┘
//! ```
//! A protocol without a greeting goes from Connecting to Ready at once, or with TLS after the handshake.

use std::{
    io,
    io::{Read, Write},
    time::Instant,
};

use bytes::{Buf, BytesMut};
use curia_tls::Connector;
use mio::{Interest, Token};

use super::{
    Op,
    mux::RECONNECT_AFTER,
    session::{Event, Session, Sessions},
    socket::{Address, Socket},
};

/// One connection and its session.
pub(crate) struct Connection<S> {
    /// The socket; `None` while down.
    pub stream: Option<Box<dyn Socket>>,
    /// The socket's TLS session, if it has one.
    pub tls: Option<Box<curia_tls::Session>>,
    /// Whether only the TLS handshake keeps it from being ready.
    awaits_handshake: bool,
    /// The protocol; `None` until connected.
    pub session: Option<S>,
    /// Where to.
    pub address: Address,
    /// Why the last attempt to connect has failed.
    pub failure: Option<String>,
    /// Where it stands.
    pub state: State,
    /// Not to be dialled before.
    pub retry_at: Option<Instant>,
    /// How often it was dialled.
    pub attempts: usize,
    /// What waits to be sent.
    pub out: BytesMut,
}

/// Where a connection stands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// No socket.
    Down,
    /// Dialled.
    Connecting,
    /// Waits for the answer to the greeting.
    Greeting,
    /// Requests may be sent.
    Ready,
}

impl<S: Session> Connection<S> {
    /// A connection that is down and may be dialled at once.
    pub fn new(address: Address) -> Self {
        Self {
            stream: None,
            tls: None,
            awaits_handshake: false,
            session: None,
            address,
            failure: None,
            state: State::Down,
            retry_at: None,
            attempts: 0,
            out: BytesMut::new(),
        }
    }

    /// Begins to connect to its address.
    pub fn dial(
        &mut self,
        tls: Option<&(Connector, String)>,
        registry: &mio::Registry,
        token: Token,
    ) -> io::Result<()> {
        let tls = tls.map(|(connector, name)| connector.connect(name));
        self.tls = tls.transpose().map_err(io::Error::other)?;
        let mut stream = self.address.dial()?;
        registry.register(&mut stream, token, Interest::READABLE | Interest::WRITABLE)?;
        self.stream = Some(stream);
        self.state = State::Connecting;
        Ok(())
    }

    /// Finds out how a connection attempt ended, once the socket reports anything, and greets.
    pub fn establish<P: Sessions<Session = S>>(&mut self, protocol: &P, number: usize) {
        let Some(stream) = self
            .stream
            .as_ref()
            .filter(|_| self.state == State::Connecting)
        else {
            return;
        };
        let connected = stream.is_connected();
        if let Err(error) = connected {
            self.failure = Some(error.to_string());
            self.stream = None;
            self.state = State::Down;
        } else if let Ok(true) = connected {
            let mut session = protocol.numbered_session(self.address.host(), number);
            let is_greeted = session.greet(&mut self.out);
            self.awaits_handshake = is_greeted && self.tls.is_some();
            self.state = match is_greeted && self.tls.is_none() {
                true => State::Ready,
                false => State::Greeting,
            };
            self.session = Some(session);
        }
    }

    /// Reads while no request is outstanding: only a greeting's answer may come.
    pub fn greet(&mut self) -> std::result::Result<(), String> {
        if self.state != State::Greeting {
            return Ok(());
        }
        while let Some((n, _)) = self.read().map_err(|e| e.to_string())? {
            if n == 0 {
                return Err("connection closed by the server".into());
            }
            let session = self.session.as_mut().expect("a greeting has a session");
            while let Some(event) = session.next(Op::Put, &mut self.out)? {
                match event {
                    Event::Ready => self.state = State::Ready,
                    _ => return Err("an answer to no request".into()),
                }
            }
        }
        Ok(())
    }

    /// Receives once into the session: bytes received and room there was; `None` when the socket
    /// is empty.
    pub fn read(&mut self) -> io::Result<Option<(usize, usize)>> {
        let (Some(stream), Some(session)) = (self.stream.as_mut(), self.session.as_mut()) else {
            return Ok(None);
        };
        loop {
            let space = session.space();
            let room = space.len();
            let read = match &mut self.tls {
                None => stream.read(space),
                Some(tls) => tls.read(stream, space),
            };
            if self.awaits_handshake && self.tls.as_ref().is_some_and(|it| !it.is_handshaking()) {
                (self.awaits_handshake, self.state) = (false, State::Ready);
            }
            match read {
                Ok(n) => {
                    session.received(n);
                    // A short read of plaintext says nothing about the socket.
                    let is_drained = self.tls.as_ref().is_none_or(|tls| tls.is_drained());
                    return Ok(Some((n, if is_drained { room } else { n })));
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(None),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
    }

    /// Whether anything waits to be sent.
    pub fn has_output(&self) -> bool {
        let is_open = matches!(self.state, State::Greeting | State::Ready);
        !self.out.is_empty() || is_open && self.tls.as_ref().is_some_and(|tls| tls.wants_flush())
    }

    /// Sends as much as the socket takes.
    pub fn flush(&mut self) -> io::Result<()> {
        let Some(stream) = self.stream.as_mut() else {
            self.out.clear();
            return Ok(());
        };
        if let Some(tls) = &mut self.tls
            && let Err(e) = tls.flush(stream)
            && e.kind() != io::ErrorKind::WouldBlock
        {
            return Err(e);
        }
        while !self.out.is_empty() {
            let written = match &mut self.tls {
                None => stream.write(&self.out),
                Some(tls) => tls.write(stream, &self.out),
            };
            match written {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => self.out.advance(n),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        // Sent whole: the allocation can be used from its start again.
        self.out.clear();
        Ok(())
    }

    /// Closes it, to be dialled again after a pause.
    pub fn reset(&mut self, registry: &mio::Registry) {
        if let Some(mut stream) = self.stream.take() {
            let _ = registry.deregister(&mut stream);
        }
        self.session = None;
        self.state = State::Down;
        self.out = BytesMut::new();
        self.retry_at = Some(Instant::now() + RECONNECT_AFTER);
    }
}
