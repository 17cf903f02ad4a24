//! A blocking HTTP/1.1 connection that sends exactly the given bytes, and reads responses one by one.
//!
//! A general client would repair the malformed requests of tests, hide how a response was framed, and take CPU time from
//! the servers of a benchmark. `open` and the `exchange` methods return errors. The others are for tests, and panic.

use std::{
    collections::VecDeque,
    io::{self, ErrorKind, Read, Write},
    net::{Shutdown, SocketAddr, TcpStream},
    time::Duration,
};

use curia_tls::Session;
use serde_json::Value;

use super::{Event, StreamEnd};
use crate::{Context, Result, socket::retry_interrupted};

const READ_BYTES: usize = 8 * 1024;

/// One connection.
pub struct Connection {
    pub stream: TcpStream,
    address: SocketAddr,
    tls: Option<Box<Session>>,
    unread: Vec<u8>,
    events: VecDeque<Event>,
    /// The text after the last whole event.
    begun_event: Vec<u8>,
}

/// One answer. Header names are as they came.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
    /// Whether all of the body came.
    pub complete: bool,
}

/// The bytes of a request with a body of known length.
pub fn request(method: &str, target: &str, headers: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
    encode(method, target, "curia", headers, body)
}

pub(super) fn encode(
    method: &str,
    target: &str,
    host: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Vec<u8> {
    let mut bytes = format!("{method} {target} HTTP/1.1\r\nHost: {host}\r\n").into_bytes();
    for (name, value) in headers {
        bytes.extend_from_slice(format!("{name}: {value}\r\n").as_bytes());
    }
    if !body.is_empty() || method == "PUT" {
        bytes.extend_from_slice(format!("Content-Length: {}\r\n", body.len()).as_bytes());
    }
    bytes.extend_from_slice(b"\r\n");
    bytes.extend_from_slice(body);
    bytes
}

/// The bytes of a GET.
pub fn get(target: &str) -> Vec<u8> {
    request("GET", target, &[], b"")
}

/// The bytes of a PUT.
pub fn put(target: &str, body: impl AsRef<[u8]>) -> Vec<u8> {
    request("PUT", target, &[], body.as_ref())
}

impl Connection {
    pub fn connect(address: SocketAddr) -> Self {
        Self::try_connect(address, Duration::from_secs(30)).unwrap()
    }

    /// `patience` bounds the connect, and each read and write.
    pub fn try_connect(address: SocketAddr, patience: Duration) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, patience)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(patience))?;
        stream.set_write_timeout(Some(patience))?;
        Ok(Self {
            stream,
            address,
            tls: None,
            unread: Vec::new(),
            events: VecDeque::new(),
            begun_event: Vec::new(),
        })
    }

    /// The same, with an error that names the address.
    pub fn open(address: SocketAddr, patience: Duration) -> Result<Self> {
        Self::try_connect(address, patience).context(|| format!("connect to {address}"))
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

    /// Sends one request and waits for its whole response. After an error the connection is of no use.
    pub fn exchange(&mut self, request: &[u8]) -> Result<Response> {
        Ok(self.exchange_many(request, 1)?.remove(0))
    }

    /// The same for `count` pipelined requests.
    pub fn exchange_many(&mut self, requests: &[u8], count: usize) -> Result<Vec<Response>> {
        let address = self.address;
        self.write(requests)
            .context(|| format!("send a request to {address}"))?;
        let responses: io::Result<_> = (0..count).map(|_| self.whole_response()).collect();
        responses.context(|| format!("wait for an answer from {address}"))
    }

    pub fn get(&mut self, target: &str) -> Response {
        self.request("GET", target, &[], b"")
    }

    pub fn put(&mut self, target: &str, body: impl AsRef<[u8]>) -> Response {
        self.request("PUT", target, &[], body.as_ref())
    }

    pub fn request(
        &mut self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Response {
        self.send(&request(method, target, headers, body));
        self.read_for(method)
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.write(bytes).unwrap();
    }

    pub fn half_close(&self) {
        self.stream.shutdown(Shutdown::Write).unwrap();
    }

    pub fn read(&mut self) -> Response {
        self.read_for("GET")
    }

    /// The next answer, to a request of this method.
    pub fn read_for(&mut self, method: &str) -> Response {
        self.try_read(method).expect("an answer")
    }

    /// The next answer; `None` when the connection ends instead.
    pub fn try_read(&mut self, method: &str) -> Option<Response> {
        let status_line = self.line().ok()?;
        let mut response = self.head(&status_line).expect("the head of a response");
        if method != "HEAD" && response.status != 100 {
            self.read_body(&mut response);
        }
        Some(response)
    }

    /// Reads the body of an answer whose head has been read. It may end between two chunks.
    pub fn read_body(&mut self, response: &mut Response) {
        self.body(response).expect("the body of a response");
    }

    /// The head of an answer whose body is read by [`Self::event`].
    pub fn read_head(&mut self) -> Response {
        self.try_read("HEAD").expect("an answer")
    }

    /// The next event of a stream; `None` at its end, which must not be within a chunk.
    pub fn event(&mut self) -> Option<Event> {
        let next = self.try_event();
        assert_ne!(next, Err(StreamEnd::WithinChunk));
        next.ok()
    }

    /// The next event of a stream, or how the stream has ended. A long event can span chunks.
    pub fn try_event(&mut self) -> std::result::Result<Event, StreamEnd> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            let size_line = self.line().or(Err(StreamEnd::BetweenChunks))?;
            let chunk = self.chunk(&size_line).or(Err(StreamEnd::WithinChunk))?;
            if chunk.is_empty() {
                return Err(StreamEnd::Complete);
            }
            let seen = self.begun_event.len().saturating_sub(1);
            self.begun_event.extend_from_slice(&chunk);
            let mut pairs = self.begun_event[seen..].windows(2);
            let Some(end) = pairs.rposition(|pair| pair == b"\n\n") else {
                continue;
            };
            let rest = self.begun_event.split_off(seen + end + 2);
            let text = String::from_utf8(std::mem::replace(&mut self.begun_event, rest)).unwrap();
            self.events = text.split_terminator("\n\n").map(Event::parse).collect();
        }
    }

    /// Whether the server has closed the connection without sending more; waits for it.
    pub fn is_closed(&mut self) -> bool {
        self.unread.is_empty() && matches!(self.receive(), Ok(0))
    }

    fn whole_response(&mut self) -> io::Result<Response> {
        let status_line = self.line()?;
        let mut response = self.head(&status_line)?;
        self.body(&mut response)?;
        if !response.complete {
            return Err(io::Error::other("the body ends before its last chunk"));
        }
        Ok(response)
    }

    fn head(&mut self, status_line: &str) -> io::Result<Response> {
        let status = status_line.strip_prefix("HTTP/1.1 ");
        let status = status.and_then(|rest| rest.get(..3)?.parse().ok());
        let status = status.ok_or_else(|| malformed("status line", status_line))?;
        let mut headers = Vec::new();
        while let Some((name, value)) = self.line()?.split_once(':') {
            let value = value.strip_prefix(' ').unwrap_or(value);
            headers.push((name.to_owned(), value.to_owned()));
        }
        Ok(Response {
            status,
            headers,
            body: Vec::new(),
            complete: true,
        })
    }

    fn body(&mut self, response: &mut Response) -> io::Result<()> {
        if response.field("transfer-encoding") == Some("chunked") {
            while let Ok(size_line) = self.line() {
                let chunk = self.chunk(&size_line)?;
                if chunk.is_empty() {
                    return Ok(());
                }
                response.body.extend_from_slice(&chunk);
            }
            response.complete = false;
        } else if let Some(length) = response.field("content-length") {
            let length = length
                .parse()
                .map_err(|_| malformed("Content-Length", length))?;
            response.body = self.take(length)?;
        }
        Ok(())
    }

    /// The last chunk is empty. Its trailers, which etcd sends, are skipped.
    fn chunk(&mut self, size_line: &str) -> io::Result<Vec<u8>> {
        let size =
            usize::from_str_radix(size_line, 16).map_err(|_| malformed("chunk size", size_line))?;
        let chunk = self.take(size)?;
        loop {
            match self.line()? {
                line if line.is_empty() => return Ok(chunk),
                line if size > 0 => return Err(malformed("end of a chunk", &line)),
                _ => {}
            }
        }
    }

    fn line(&mut self) -> io::Result<String> {
        loop {
            if let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let line = self.take(end + 1)?;
                let line = String::from_utf8_lossy(&line);
                return Ok(line.trim_end_matches("\r\n").to_owned());
            }
            self.receive_more()?;
        }
    }

    fn take(&mut self, length: usize) -> io::Result<Vec<u8>> {
        while self.unread.len() < length {
            self.receive_more()?;
        }
        let taken = self.unread[..length].to_vec();
        self.unread.drain(..length);
        Ok(taken)
    }

    fn receive_more(&mut self) -> io::Result<()> {
        match self.receive()? {
            0 => Err(io::Error::new(
                ErrorKind::UnexpectedEof,
                "the connection was closed without a whole answer",
            )),
            _ => Ok(()),
        }
    }

    fn receive(&mut self) -> io::Result<usize> {
        let mut buffer = [0; READ_BYTES];
        let length = retry_interrupted(|| match &mut self.tls {
            Some(tls) => tls.read(&mut self.stream, &mut buffer),
            None => self.stream.read(&mut buffer),
        })?;
        self.unread.extend_from_slice(&buffer[..length]);
        Ok(length)
    }

    fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        let Some(tls) = &mut self.tls else {
            return self.stream.write_all(bytes);
        };
        while !bytes.is_empty() {
            bytes = &bytes[tls.write(&mut self.stream, bytes)?..];
        }
        tls.flush(&mut self.stream)
    }
}

fn malformed(what: &str, text: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("{text:?} is no {what}"))
}

impl Response {
    /// A header by its name, spelt as on the wire.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(n, _)| n == name)
            .map(|(_, value)| &**value)
    }

    fn field(&self, name: &str) -> Option<&str> {
        let mut headers = self.headers.iter();
        let (_, value) = headers.find(|(sent, _)| sent.eq_ignore_ascii_case(name))?;
        Some(value)
    }

    /// Whether the server closes the connection after this response.
    pub fn closes(&self) -> bool {
        self.field("connection") == Some("close")
    }

    /// `X-Consul-Index`; 0 where there is none.
    pub fn index(&self) -> u64 {
        let index = self.field("x-consul-index");
        index.map_or(0, |index| index.parse().expect("an index is a number"))
    }

    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    pub fn json(&self) -> Value {
        assert_eq!(self.status, 200, "{}", self.text());
        serde_json::from_slice(&self.body).unwrap()
    }

    /// Status and body, for a table of cases.
    pub fn outcome(&self) -> (u16, &str) {
        (self.status, self.text())
    }
}
