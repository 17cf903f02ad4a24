//! HTTP connections with one request in flight each, whose response bodies the kernel discards.
//!
//! `recv(2)` with `MSG_TRUNC` removes bytes from a TCP socket without copying them, so a large answer costs
//! the load generator little of the cores that it shares with the servers.

use std::{
    io::{self, Write},
    net::SocketAddr,
    os::fd::AsRawFd,
    time::{Duration, Instant},
};

use mio::{Events, Interest, Poll, Token, net::TcpStream};

use crate::{
    Context, Error, Result,
    harness::http::{BodyCounter, Summary},
};

/// How long a connection or the next answer may take.
const ANSWER_MAX: Duration = Duration::from_secs(60);
/// Bytes that one call copies, when the next bytes must be seen.
const READ_BYTES: usize = 2048;
/// Bytes that one call discards.
const DISCARD_BYTES: usize = 4 << 20;

/// A complete response.
#[derive(Clone, Copy, Debug)]
pub struct Answer {
    /// The connection that received it.
    pub client: usize,
    /// Status, index and length.
    pub summary: Summary,
}

struct Client {
    stream: TcpStream,
    counter: BodyCounter,
    is_waiting: bool,
}

/// Keep-alive connections to one server.
pub struct Clients {
    address: SocketAddr,
    clients: Vec<Client>,
    poll: Poll,
    events: Events,
    /// Connections that became readable and have not been read since.
    readable: Vec<usize>,
    buffer: Vec<u8>,
    /// Requests that have no complete answer yet.
    outstanding: usize,
}

impl Clients {
    /// Has no connection yet.
    pub fn new(address: SocketAddr) -> Result<Self> {
        Ok(Self {
            address,
            clients: Vec::new(),
            poll: Poll::new().context(|| "create an epoll instance".into())?,
            events: Events::with_capacity(1024),
            readable: Vec::new(),
            buffer: vec![0; DISCARD_BYTES],
            outstanding: 0,
        })
    }

    /// Opens one more connection, which gets the next number.
    pub fn connect(&mut self) -> Result<()> {
        let (address, number) = (self.address, self.clients.len());
        let stream =
            std::net::TcpStream::connect_timeout(&address, ANSWER_MAX).and_then(|stream| {
                stream.set_nodelay(true)?;
                stream.set_nonblocking(true)?;
                let mut stream = TcpStream::from_std(stream);
                self.poll
                    .registry()
                    .register(&mut stream, Token(number), Interest::READABLE)?;
                Ok(stream)
            });
        let doing =
            || format!("open connection {number} to {address} (`ulimit -Hn` may be too low)");
        self.clients.push(Client {
            stream: stream.context(doing)?,
            counter: BodyCounter::default(),
            is_waiting: false,
        });
        Ok(())
    }

    /// Sends a request on an idle connection. The request must fit into the socket's buffer.
    pub fn send(&mut self, client: usize, request: &[u8]) -> Result<()> {
        let client = &mut self.clients[client];
        assert!(!client.is_waiting, "one request in flight per connection");
        client.is_waiting = true;
        self.outstanding += 1;
        let sent = client.stream.write_all(request);
        sent.context(|| format!("send a request to {}", self.address))
    }

    /// Waits for the next complete answer on any connection.
    pub fn answer(&mut self) -> Result<Answer> {
        let answer = self.answer_before(Instant::now() + ANSWER_MAX)?;
        answer.ok_or_else(|| {
            Error::Server(format!(
                "{}: no answer to {} requests within {ANSWER_MAX:?}",
                self.address, self.outstanding
            ))
        })
    }

    /// The same, or `None` at the deadline.
    pub fn answer_before(&mut self, deadline: Instant) -> Result<Option<Answer>> {
        loop {
            while let Some(client) = self.readable.pop() {
                if let Some(answer) = self.read(client)? {
                    return Ok(Some(answer));
                }
            }
            let Some(left) = deadline.checked_duration_since(Instant::now()) else {
                return Ok(None);
            };
            match self.poll.poll(&mut self.events, Some(left)) {
                Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                result => result.context(|| "wait for sockets".into())?,
            }
            self.readable
                .extend(self.events.iter().map(|event| event.token().0));
        }
    }

    /// Reads until the connection's answer is complete or its socket is empty.
    fn read(&mut self, number: usize) -> Result<Option<Answer>> {
        let (address, client) = (self.address, &mut self.clients[number]);
        let summary = loop {
            let (length, flags) = match client.counter.skippable() {
                0 => (READ_BYTES, 0),
                bytes => (bytes.min(DISCARD_BYTES), libc::MSG_TRUNC),
            };
            let buffer = &mut self.buffer[..length];
            let socket = client.stream.as_raw_fd();
            // SAFETY: the socket is open, and the buffer has `length` writable bytes.
            let n = unsafe { libc::recv(socket, buffer.as_mut_ptr().cast(), length, flags) };
            let summary = match usize::try_from(n).map_err(|_| io::Error::last_os_error()) {
                Ok(0) => return Err(Error::Server(format!("{address} closed a connection"))),
                Ok(n) if flags == 0 => client.counter.received(&buffer[..n])?,
                Ok(n) => client.counter.skipped(n),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(None),
                Err(e) => return Err(e).context(|| format!("read an answer from {address}")),
            };
            if let Some(summary) = summary {
                break summary;
            }
        };
        if !std::mem::take(&mut client.is_waiting) {
            let why = format!("{address} sent an answer to no request");
            return Err(Error::Server(why));
        }
        self.outstanding -= 1;
        Ok(Some(Answer {
            client: number,
            summary,
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Read, net::TcpListener};

    use super::*;

    #[test]
    fn large_answers_are_counted_to_their_last_byte_and_a_closed_connection_is_an_error() {
        const BYTES: usize = DISCARD_BYTES + 12_345;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut clients = Clients::new(listener.local_addr().unwrap()).unwrap();
        clients.connect().unwrap();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            for index in 1..=2 {
                stream.read_exact(&mut [0]).unwrap();
                let head = format!(
                    "HTTP/1.1 200 OK\r\nX-Consul-Index: {index}\r\nContent-Length: {BYTES}\r\n\r\n"
                );
                stream.write_all(head.as_bytes()).unwrap();
                stream.write_all(&vec![b'x'; BYTES]).unwrap();
            }
            stream.read_exact(&mut [0]).unwrap();
        });
        for index in 1..=2 {
            clients.send(0, b"?").unwrap();
            let summary = clients.answer().unwrap().summary;
            assert_eq!((summary.index, summary.body_bytes), (index, BYTES));
            assert_eq!(clients.outstanding, 0);
        }
        clients.send(0, b"?").unwrap();
        let error = clients.answer().unwrap_err().to_string();
        assert!(error.contains("closed"), "{error}");
        server.join().unwrap();
    }
}
