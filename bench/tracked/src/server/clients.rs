//! Clients of the processes of a [`Testbed`], which runs those while a client waits.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, TcpStream, UdpSocket},
    rc::Rc,
};

use bytes::{Bytes, BytesMut};
use curia_tls::Policy;
use wire::{
    Frame, FrameDecoder, FrameKind, Hello, Index, KvCommand, KvVerb, Placement, Query, QueryBody,
    ReadMode, Reply, ReplyBody, RequestId, Role, ShardId, Token, Wait, encode_propose_frame,
    limits,
};

use super::{
    state::{KEYS, TOKEN, key, value},
    testbed::Testbed,
};
use crate::workloads::tls::DATACENTER;

const HTTP_PORT: u16 = 8500;
const DNS_PORT: u16 = 8600;
const SERVER_PORT: u16 = 8300;

/// Fails unless the answer is as expected, so that work that is left undone cannot pass for an improvement.
pub fn expect(is_expected: bool, answer: impl std::fmt::Debug) -> io::Result<()> {
    if is_expected {
        return Ok(());
    }
    Err(io::Error::other(format!("unexpected answer: {answer:?}")))
}

struct Socket {
    stream: TcpStream,
    testbed: Rc<Testbed>,
}

impl Socket {
    fn connect(testbed: &Rc<Testbed>, host: Ipv4Addr, port: u16) -> io::Result<Self> {
        let stream = TcpStream::connect((host, port))?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        let testbed = Rc::clone(testbed);
        Ok(Self { stream, testbed })
    }
}

impl Read for Socket {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.testbed.complete(|| self.stream.read(buf))
    }
}

impl Write for Socket {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.testbed.complete(|| self.stream.write(buf))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// An HTTP/1.1 connection with a token.
pub struct HttpClient {
    socket: BufReader<Socket>,
    token: &'static str,
    /// The `X-Consul-Index` of the last response.
    pub index: String,
}

impl HttpClient {
    /// Connects to the agent at this address.
    pub fn connect(testbed: &Rc<Testbed>, host: Ipv4Addr, token: &'static str) -> io::Result<Self> {
        Ok(Self {
            socket: BufReader::new(Socket::connect(testbed, host, HTTP_PORT)?),
            token,
            index: String::new(),
        })
    }

    /// Sends a request such as `GET /v1/kv/a`, and returns the body of its response.
    pub fn request(&mut self, request: &str, body: &str) -> io::Result<String> {
        self.send(request, body)?;
        self.receive()
    }

    /// Only sends a request.
    pub fn send(&mut self, request: &str, body: &str) -> io::Result<()> {
        let token = self.token;
        let length = body.len();
        let request = format!(
            "{request} HTTP/1.1\r\nHost: localhost\r\nX-Consul-Token: {token}\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        );
        self.socket.get_mut().write_all(request.as_bytes())
    }

    /// Returns the body of the next response, which must have the status 200.
    pub fn receive(&mut self) -> io::Result<String> {
        let head = self.read_through("\r\n\r\n")?.to_lowercase();
        let header = |name| head.lines().find_map(|line| line.strip_prefix(name));
        self.index = header("x-consul-index: ").unwrap_or_default().to_owned();
        let body = match header("content-length: ") {
            Some(length) => self.read_bytes(length.parse().map_err(io::Error::other)?)?,
            None => self.read_chunks()?,
        };
        expect(head.starts_with("http/1.1 200 "), (&head, &body))?;
        Ok(body)
    }

    /// Reads lines until they contain `text`.
    pub fn read_through(&mut self, text: &str) -> io::Result<String> {
        let mut lines = String::new();
        while !lines.contains(text) {
            let count = self.socket.read_line(&mut lines)?;
            expect(count > 0, (&lines, "the end of the connection"))?;
        }
        Ok(lines)
    }

    fn read_bytes(&mut self, count: usize) -> io::Result<String> {
        let mut bytes = vec![0; count];
        self.socket.read_exact(&mut bytes)?;
        String::from_utf8(bytes).map_err(io::Error::other)
    }

    fn read_chunks(&mut self) -> io::Result<String> {
        let mut body = String::new();
        loop {
            let line = self.read_through("\r\n")?;
            let length = usize::from_str_radix(line.trim(), 16).map_err(io::Error::other)?;
            body += &self.read_bytes(length)?;
            self.read_through("\r\n")?;
            if length == 0 {
                return Ok(body);
            }
        }
    }
}

/// What a burst of native requests does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Reads each key.
    Get,
    /// Writes each key.
    Put,
}

/// A connection of the native protocol, whose Hello has the token.
pub struct NativeClient {
    socket: BufReader<Socket>,
    decoder: FrameDecoder,
    shards: u16,
}

impl NativeClient {
    /// Connects to the HTTP address, and upgrades the connection.
    pub fn connect(testbed: &Rc<Testbed>, host: Ipv4Addr) -> io::Result<Self> {
        let upgrade = "GET /v1/native HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\n\
                       Upgrade: curia-native\r\n\r\n";
        let mut http = HttpClient::connect(testbed, host, TOKEN)?;
        http.socket.get_mut().write_all(upgrade.as_bytes())?;
        let head = http.read_through("\r\n\r\n")?;
        expect(head.starts_with("HTTP/1.1 101 "), head)?;
        let mut socket = http.socket;
        socket.get_mut().write_all(&hello())?;
        let mut decoder = FrameDecoder::new(limits::FRAME_BYTES_MAX);
        let shards = receive_hello(&mut decoder, |buf| socket.read(buf))?.shards;
        Ok(Self {
            socket,
            decoder,
            shards,
        })
    }

    /// Sends one request for each key in one write, and checks the replies.
    pub fn burst(&mut self, operation: Operation, number: usize) -> io::Result<()> {
        let value = value(number);
        let mut out = BytesMut::new();
        for (request, key) in (1..).map(RequestId).zip((0..KEYS).map(key)) {
            let shard = Placement::new(self.shards).shard_of(key.as_bytes());
            if operation == Operation::Put {
                let command = KvCommand {
                    verb: KvVerb::Set,
                    key: key.as_bytes(),
                    value: value.as_bytes(),
                    flags: 0,
                    index: 0,
                    session: b"",
                };
                encode_propose_frame(shard, request, &command, &Token::none(), &mut out);
            } else {
                let query = Query {
                    mode: ReadMode::Default,
                    min_index: Index(0),
                    wait: Wait::default(),
                    body: QueryBody::KvGet { key: key.into() },
                };
                frame(FrameKind::Query, shard, request, query.encode()).encode(&mut out);
            }
        }
        self.socket.get_mut().write_all(&out)?;
        let mut replies = 0;
        let mut keys = 0;
        while replies < KEYS {
            let frame = receive(&mut self.decoder, |buf| self.socket.read(buf))?;
            let reply = Reply::decode(&frame.payload).map_err(io::Error::other)?;
            replies += usize::from(!reply.more);
            match reply.body {
                ReplyBody::Rows(rows) => keys += rows.len(),
                ReplyBody::Written { ok: true, .. } => keys += 1,
                other => return expect(false, other),
            }
        }
        expect(keys == KEYS, format_args!("{keys} keys"))
    }
}

/// Opens a native connection at the server port, with mutual TLS, and closes it.
pub fn shake_hands(testbed: &Rc<Testbed>, host: Ipv4Addr, policy: &Policy) -> io::Result<()> {
    let mut socket = Socket::connect(testbed, host, SERVER_PORT)?;
    let session = policy.connect(Some(DATACENTER)).map_err(io::Error::other)?;
    let mut session = session.expect("the policy has TLS");
    session.write(&mut socket, &hello())?;
    let mut decoder = FrameDecoder::new(limits::FRAME_BYTES_MAX);
    receive_hello(&mut decoder, |buf| session.read(&mut socket, buf)).map(drop)
}

/// Asks for the IPv4 addresses of `name` over UDP, and checks that there are some.
pub fn look_up(testbed: &Testbed, host: Ipv4Addr, name: &str) -> io::Result<()> {
    // RFC 1035, section 4.1: a header with one question, its labels, and then the type A and the class IN.
    let mut query = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        query.push(label.len() as u8);
        query.extend(label.bytes());
    }
    query.extend([0, 0, 1, 0, 1]);
    let socket = UdpSocket::bind((host, 0))?;
    socket.set_nonblocking(true)?;
    socket.send_to(&query, (host, DNS_PORT))?;
    let mut response = [0; 512];
    let length = testbed.complete(|| socket.recv(&mut response))?;
    let answers = u16::from_be_bytes([response[6], response[7]]);
    expect(answers > 0, &response[..length])
}

fn frame(kind: FrameKind, shard: ShardId, request: RequestId, payload: Bytes) -> Frame {
    Frame {
        kind,
        shard,
        request,
        flags: 0,
        payload,
        blob: Bytes::new(),
    }
}

fn hello() -> BytesMut {
    let hello = Hello {
        protocol: limits::PROTOCOL_VERSION,
        role: Role::Client,
        token: Token::from(TOKEN),
        ..Hello::default()
    };
    let mut out = BytesMut::new();
    frame(FrameKind::Hello, ShardId(0), RequestId(0), hello.encode()).encode(&mut out);
    out
}

fn receive_hello(
    decoder: &mut FrameDecoder,
    read: impl FnMut(&mut [u8]) -> io::Result<usize>,
) -> io::Result<Hello> {
    let frame = receive(decoder, read)?;
    expect(frame.kind == FrameKind::Hello, &frame)?;
    Hello::decode(&frame.payload).map_err(io::Error::other)
}

fn receive(
    decoder: &mut FrameDecoder,
    mut read: impl FnMut(&mut [u8]) -> io::Result<usize>,
) -> io::Result<Frame> {
    loop {
        if let Some(frame) = decoder.next_frame().map_err(io::Error::other)? {
            return Ok(frame);
        }
        let count = read(decoder.space())?;
        expect(count > 0, "the end of the connection")?;
        decoder.received(count);
    }
}
