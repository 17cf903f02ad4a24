//! Connections with the mutual TLS that a cluster key brings, without their sockets.

use std::{
    collections::VecDeque,
    io::{self, IoSlice, Read, Write},
};

use bytes::{Buf, BytesMut};
use curia_tls::{Policy, Port, Session, Settings, derived::Key};
use wire::{Frame, FrameDecoder};

use crate::counters::{Counter, exclude};

/// The cluster key of all benchmarks.
pub const CLUSTER_KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
/// Their datacenter.
pub const DATACENTER: &str = "dc1";

/// A connection from one server to another.
pub struct Encrypted {
    sender: Box<Session>,
    receiver: Box<Session>,
    socket: Socket,
}

/// Records in transit. On a server the kernel makes these copies.
#[derive(Default)]
struct Socket(VecDeque<u8>);

impl Read for Socket {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        exclude(|| self.0.read(buf))
    }
}

impl Write for Socket {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(buf)])
    }

    fn write_vectored(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        let sent = exclude(|| self.0.write_vectored(bufs))?;
        Counter::FrameBytes.add(sent);
        Ok(sent)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The TLS of a server with [`CLUSTER_KEY`].
pub fn policy() -> Policy {
    let key = Key::parse(CLUSTER_KEY).expect("a cluster key");
    let mut settings = Settings {
        verify_outgoing: true,
        ..Settings::default()
    };
    let derived = settings.derive_certificates(&key, &[], Some(DATACENTER));
    derived.expect("certificates");
    settings.rpc.verify_incoming = true;
    Policy::new(settings)
}

impl Encrypted {
    /// Completes a handshake.
    pub fn connect() -> Self {
        let policy = policy();
        let sender = policy.connect(Some(DATACENTER)).expect("a valid name");
        let mut sender = sender.expect("a session");
        let mut receiver = policy.accept(Port::Rpc).expect("a certificate");
        while sender.wants_flush() {
            deliver(&mut sender, &mut receiver);
            deliver(&mut receiver, &mut sender);
        }
        assert!(!sender.is_handshaking() && !receiver.is_handshaking());
        Self {
            sender,
            receiver,
            socket: Socket::default(),
        }
    }

    /// As [`super::frames::receive`], through both sessions.
    pub fn receive(
        &mut self,
        decoder: &mut FrameDecoder,
        sent: &mut BytesMut,
        mut received: impl FnMut(Frame),
    ) {
        let mut unread = sent.len();
        while !sent.is_empty() {
            let taken = self.sender.encrypt(&[IoSlice::new(sent)]);
            sent.advance(taken.expect("an open session"));
            let flushed = self.sender.flush_vectored(&mut self.socket);
            flushed.expect("the socket takes every write");
        }
        while unread > 0 {
            let read = self.receiver.read(&mut self.socket, decoder.space());
            let count = read.expect("valid records");
            assert!(count > 0, "all records arrive");
            decoder.received(count);
            unread -= count;
            while let Some(frame) = decoder.next_frame().expect("valid frames") {
                received(frame);
            }
        }
    }
}

fn deliver(from: &mut Session, to: &mut Session) {
    let mut records = Vec::new();
    from.flush(&mut records).expect("a Vec takes every write");
    to.receive(&records).expect("a valid handshake");
}
