//! A minimal HTTP/1.1 client that uses little CPU.
//!
//! Servers and load generator share the cores, so each cycle spent here is lost to the product. A
//! general client brings pools, streamed bodies and a runtime; the bench needs one request in flight
//! per connection, a status and a body. Response heads are parsed by `httparse`.

mod api;

use std::{
    fmt::Write as _,
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

pub use api::{Api, document};
use bytes::BytesMut;
pub use curia_load::http::{BodyCounter, Malformed, Response, ResponseReader, Summary};
use curia_tls::Session;

use super::socket::retry_interrupted;
use crate::{Context, Error, Result};

/// A request on a connection of its own: for probes, metrics and verification, not for load.
/// `Err` if there was no whole answer within `timeout` for connecting and for each read.
pub fn fetch(address: SocketAddr, request: &[u8], timeout: Duration) -> Result<Response> {
    Connection::open(address, timeout)?.exchange(request)
}

/// A blocking keep-alive connection.
#[derive(Debug)]
pub struct Connection {
    address: SocketAddr,
    stream: TcpStream,
    tls: Option<Box<Session>>,
    reader: ResponseReader,
}

impl Connection {
    /// Connects; `timeout` also bounds every read and write later.
    pub fn open(address: SocketAddr, timeout: Duration) -> Result<Self> {
        let stream = TcpStream::connect_timeout(&address, timeout)
            .context(|| format!("connect to {address}"))?;
        stream
            .set_nodelay(true)
            .context(|| "set TCP_NODELAY".into())?;
        for set in [TcpStream::set_read_timeout, TcpStream::set_write_timeout] {
            set(&stream, Some(timeout)).context(|| "set a socket timeout".into())?;
        }
        Ok(Self {
            address,
            stream,
            tls: None,
            reader: ResponseReader::default(),
        })
    }

    /// Speaks TLS in this new session. Call it before the first request.
    #[must_use]
    pub fn with_tls(self, session: Box<Session>) -> Self {
        let tls = Some(session);
        Self { tls, ..self }
    }

    /// The address of the other side.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    fn send(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        let Some(tls) = &mut self.tls else {
            return self.stream.write_all(bytes);
        };
        while !bytes.is_empty() {
            bytes = &bytes[tls.write(&mut self.stream, bytes)?..];
        }
        tls.flush(&mut self.stream)
    }

    fn receive(&mut self) -> io::Result<usize> {
        retry_interrupted(|| match &mut self.tls {
            Some(tls) => tls.read(&mut self.stream, self.reader.space()),
            None => self.stream.read(self.reader.space()),
        })
    }

    /// Sends one request and waits for its answer. After an error the connection is of no use.
    pub fn exchange(&mut self, request: &[u8]) -> Result<Response> {
        let mut answers = self.exchange_many(request, 1)?;
        Ok(answers.remove(0))
    }

    /// Sends `count` requests at once (HTTP pipelining) and waits for all their answers, which
    /// come in the same order.
    pub fn exchange_many(&mut self, requests: &[u8], count: usize) -> Result<Vec<Response>> {
        let address = self.address;
        self.send(requests)
            .context(|| format!("send a request to {address}"))?;
        let mut answers = Vec::with_capacity(count);
        loop {
            while let Some(answer) = self
                .reader
                .next_response()
                .map_err(|e| Error::Server(format!("{address}: {e}")))?
            {
                answers.push(answer);
                if answers.len() == count {
                    return Ok(answers);
                }
            }
            let n = self
                .receive()
                .context(|| format!("wait for an answer from {address}"))?;
            if n == 0 {
                return Err(Error::Server(format!(
                    "{address} closed the connection without a whole answer"
                )));
            }
            self.reader.received(n);
        }
    }
}

/// Appends a request head and body. `path` is already percent-encoded.
pub fn encode_request(method: &str, path: &str, host: SocketAddr, body: &[u8], out: &mut BytesMut) {
    // Writing into a buffer that grows cannot fail.
    let _ = write!(
        out,
        "{method} {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    out.extend_from_slice(body);
}

/// A `GET` of `path`, ready to send.
pub fn get(path: &str, host: SocketAddr) -> Vec<u8> {
    format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n").into_bytes()
}

/// Any request with a body, ready to send.
pub fn request(method: &str, path: &str, host: SocketAddr, body: &[u8]) -> Vec<u8> {
    let mut out = BytesMut::with_capacity(128 + body.len());
    encode_request(method, path, host, body, &mut out);
    out.to_vec()
}

#[cfg(test)]
mod tests {
    use std::{net::TcpListener, os::unix::thread::JoinHandleExt, thread};

    use curia_harness::PATIENCE;

    use super::*;

    #[test]
    fn a_signal_does_not_end_the_wait_for_an_answer() {
        extern "C" fn ignore(_: libc::c_int) {}
        // SAFETY: the handler does nothing.
        unsafe { libc::signal(libc::SIGUSR2, ignore as *const () as libc::sighandler_t) };
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let request = get("/", address);
        let mut received = request.clone();
        let client = thread::spawn(move || fetch(address, &request, PATIENCE));
        let (mut stream, _) = listener.accept().unwrap();
        stream.read_exact(&mut received).unwrap();
        for _ in 0..10 {
            // SAFETY: the thread has not been joined.
            unsafe { libc::pthread_kill(client.as_pthread_t(), libc::SIGUSR2) };
            thread::sleep(Duration::from_millis(10));
        }
        let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
        stream.write_all(answer).unwrap();
        assert_eq!(client.join().unwrap().unwrap().status, 200);
    }
}
