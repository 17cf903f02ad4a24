//! Sends raw frames to a server port, to act as a misbehaving peer or client.

use std::{
    io,
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use wire::{Frame, FrameDecoder, FrameKind, Hello, RequestId, Role, ShardId, limits};

/// A raw connection to a server port.
pub struct Raw {
    pub stream: TcpStream,
    decoder: FrameDecoder,
}

impl Raw {
    pub fn connect(address: SocketAddr) -> Self {
        Self::over(TcpStream::connect(address).expect("the server port accepts"))
    }

    pub fn over(stream: TcpStream) -> Self {
        stream
            .set_read_timeout(Some(Duration::from_secs(30)))
            .expect("a timeout can be set");
        stream.set_nodelay(true).expect("no delay can be set");
        Self {
            stream,
            decoder: FrameDecoder::new(limits::FRAME_BYTES_MAX),
        }
    }

    /// Upgraded at an HTTP address, before any Hello. The error is the response's status.
    pub fn upgraded(address: SocketAddr) -> Result<Self, u16> {
        let (mut raw, mut head) = (Self::connect(address), Vec::new());
        let request = "GET /v1/native HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: curia-native\r\n\r\n";
        raw.stream.write_all(request.as_bytes()).unwrap();
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            raw.stream.read_exact(&mut byte).expect("a response");
            head.push(byte[0]);
        }
        match String::from_utf8_lossy(&head[9..12]).parse().unwrap() {
            101 => Ok(raw),
            status => Err(status),
        }
    }

    /// Sends a Hello in this role and with this token, and returns the answer.
    pub fn greet(&mut self, role: Role, token: &str) -> Frame {
        let hello = Hello {
            protocol: limits::PROTOCOL_VERSION,
            role,
            token: token.into(),
            ..Hello::default()
        };
        self.send(&frame(FrameKind::Hello, 0, hello.encode()));
        self.next().expect("an answer").expect("a frame")
    }

    /// Connected and introduced in a role.
    pub fn introduced(address: SocketAddr, role: Role) -> Self {
        let mut raw = Self::connect(address);
        assert_eq!(raw.greet(role, "").kind, FrameKind::Hello);
        raw
    }

    pub fn send(&mut self, frame: &Frame) {
        let mut out = BytesMut::new();
        frame.encode(&mut out);
        self.stream
            .write_all(&out)
            .expect("the connection takes a frame");
    }

    /// The next frame; `None` when the server closed.
    pub fn next(&mut self) -> io::Result<Option<Frame>> {
        loop {
            if let Some(frame) = self.decoder.next_frame().map_err(io::Error::other)? {
                return Ok(Some(frame));
            }
            let read = match self.stream.read(self.decoder.space()) {
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => 0,
                other => other?,
            };
            if read == 0 {
                return Ok(None);
            }
            self.decoder.received(read);
        }
    }

    /// Reads until the server closes the connection.
    pub fn expect_close(&mut self) {
        while self
            .next()
            .expect("the server closes, and does not fall silent")
            .is_some()
        {}
    }
}

/// A frame for shard 0.
pub fn frame(kind: FrameKind, request: u64, payload: Bytes) -> Frame {
    Frame {
        kind,
        shard: ShardId(0),
        request: RequestId(request),
        flags: 0,
        payload,
        blob: Bytes::new(),
    }
}
