//! The TLS state of one connection, apart from its socket.
//!
//! A session can be shared by a connection's read and write halves, and can move to another thread with
//! its socket. rustls reads 4 KiB per system call; a session receives as much as its reader has room for,
//! and decrypts all of it. Each call to [`Session::encrypt`] fills whole records, so callers pass a batch at a time.
//!
//! Copies cost as much as the cipher. So plaintext goes from rustls straight to the reader, and records stay in rustls
//! until the socket takes them.
//!
//! Sockets may be non-blocking: `WouldBlock` is passed on, and the call can be repeated.

use std::{
    cell::RefCell,
    fmt,
    io::{self, BufRead, ErrorKind, IoSlice, Read, Write},
    sync::Arc,
};

use rustls::{Connection, Error, ServerConfig, ServerConnection};

use crate::{error::TlsError, pem::Certificate};

/// The first byte that a TLS client sends. No frame and no HTTP request begins with it.
pub const HANDSHAKE_RECORD: u8 = 0x16;

/// Fewest bytes that the socket is asked for: the longest record fits.
const RECEIVE_BYTES_MIN: usize = 17 << 10;
/// Most bytes taken from the socket in one call.
const RECEIVE_BYTES_MAX: usize = 256 << 10;
/// Most plaintext taken by one call to [`Session::encrypt`], which bounds the ciphertext that waits.
const ENCRYPT_BYTES_MAX: usize = 256 << 10;
/// An empty buffer larger than this is freed, so that idle connections stay small.
const KEPT_BYTES_MAX: usize = 32 << 10;

thread_local! {
    static RECEIVED: RefCell<Vec<u8>> = RefCell::new(vec![0; RECEIVE_BYTES_MAX]);
}

/// Bytes that are appended at the end and consumed from the start.
#[derive(Default)]
struct Queue {
    bytes: Vec<u8>,
    start: usize,
}

impl Queue {
    fn front(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    fn consume(&mut self, count: usize) {
        self.start += count;
        if self.start == self.bytes.len() {
            self.start = 0;
            self.bytes.clear();
            if self.bytes.capacity() > KEPT_BYTES_MAX {
                self.bytes = Vec::new();
            }
        }
    }
}

/// Takes the start of some plaintext, and returns its length. Once it has left a rest, it takes no more.
type Take<'a> = &'a mut dyn FnMut(&[u8]) -> usize;

/// Joins the records of a vectored write, for a socket that would send each on its own.
struct Joined<'a>(&'a mut dyn Write);

impl Write for Joined<'_> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.0.write(buf)
    }

    fn write_vectored(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        if let [buf] = bufs {
            return self.write(buf);
        }
        let records = Vec::from_iter(bufs.iter().map(|buf| &**buf));
        self.write(&records.concat())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// One side of a TLS connection.
pub struct Session {
    connection: Connection,
    /// Decrypted, and beyond the room of its reader.
    plaintext: Queue,
    has_ended: bool,
    is_drained: bool,
    /// Until a server has answered: its fallback, and what it has received of the ClientHello.
    fallback: Option<(Arc<ServerConfig>, Vec<u8>)>,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}

impl Session {
    pub(crate) fn new(mut connection: Connection) -> Box<Self> {
        connection.set_buffer_limit(None);
        Box::new(Self {
            connection,
            plaintext: Queue::default(),
            has_ended: false,
            is_drained: true,
            fallback: None,
        })
    }

    /// A server's session, which starts over with `fallback` if the ClientHello offers nothing that it supports.
    pub(crate) fn with_fallback(
        connection: ServerConnection,
        fallback: Arc<ServerConfig>,
    ) -> Box<Self> {
        let mut session = Self::new(connection.into());
        session.fallback = Some((fallback, Vec::new()));
        session
    }

    /// Whether the handshake is still in progress.
    pub fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    /// The remote side's verified certificate, if it presented one.
    pub fn remote_certificate(&self) -> Option<&Certificate> {
        self.remote_chain().first()
    }

    /// That certificate and its intermediates.
    pub(crate) fn remote_chain(&self) -> &[Certificate] {
        self.connection.peer_certificates().unwrap_or_default()
    }

    /// Decrypts received bytes. After an error, the alert that explains it is ready to be flushed.
    pub fn receive(&mut self, received: &[u8]) -> io::Result<()> {
        self.receive_with(received, &mut |_| 0)
    }

    /// The same, and offers the plaintext to `take`, which returns how much it has taken.
    fn receive_with(&mut self, received: &[u8], take: Take<'_>) -> io::Result<()> {
        let result = self.decrypt(received, take);
        let Some((config, mut hello)) = self.fallback.take() else {
            return result;
        };
        hello.extend_from_slice(received);
        if let Some(TlsError(Error::PeerIncompatible(_))) =
            result.as_ref().err().and_then(TlsError::of)
        {
            *self = *Self::new(ServerConnection::new(config).map_err(TlsError)?.into());
            return self.decrypt(&hello, take);
        }
        // rustls limits the length of a ClientHello.
        if result.is_ok() && !self.has_ended && !self.wants_flush() {
            self.fallback = Some((config, hello));
        }
        result
    }

    fn decrypt(&mut self, mut received: &[u8], take: Take<'_>) -> io::Result<()> {
        while !received.is_empty() && !self.has_ended {
            self.connection.read_tls(&mut received)?;
            let state = self.connection.process_new_packets();
            self.has_ended = state.map_err(TlsError)?.peer_has_closed();
            let mut reader = self.connection.reader();
            while let Ok(chunk @ [_, ..]) = reader.fill_buf() {
                let length = chunk.len();
                let rest = &chunk[take(chunk)..];
                self.plaintext.bytes.extend_from_slice(rest);
                reader.consume(length);
            }
        }
        Ok(())
    }

    /// Whether there is no plaintext, and more may come.
    pub fn awaits_input(&self) -> bool {
        self.plaintext().is_empty() && !self.has_ended
    }

    /// Passes at most `room` bytes of plaintext to `copy`, each part with its offset, and returns their number. If the
    /// session [awaits input](Self::awaits_input), it first reads from the socket once, which may complete no record.
    ///
    /// An end without `close_notify` counts as a regular one: frames and HTTP messages carry their lengths.
    pub fn read_once(
        &mut self,
        socket: &mut dyn Read,
        room: usize,
        mut copy: impl FnMut(usize, &[u8]),
    ) -> io::Result<usize> {
        let mut count = 0;
        let mut take = |plaintext: &[u8]| {
            let taken = plaintext.len().min(room - count);
            copy(count, &plaintext[..taken]);
            count += taken;
            taken
        };
        if self.awaits_input() {
            self.fill(socket, room, &mut take)?;
        } else {
            let taken = take(self.plaintext());
            self.plaintext.consume(taken);
        }
        Ok(count)
    }

    fn fill(&mut self, socket: &mut dyn Read, room: usize, take: Take<'_>) -> io::Result<()> {
        RECEIVED.with_borrow_mut(|received| {
            let received = &mut received[..room.clamp(RECEIVE_BYTES_MIN, RECEIVE_BYTES_MAX)];
            let count = socket.read(received)?;
            self.has_ended |= count == 0;
            self.is_drained = count < received.len();
            // After an error the reader ignores what it has taken, so what follows that must not reach it.
            self.receive_with(&received[..count], take)
                .inspect_err(|_| self.plaintext = Queue::default())
        })
    }

    /// What has been decrypted and not yet read.
    pub fn plaintext(&self) -> &[u8] {
        self.plaintext.front()
    }

    /// Whether the remote side has closed its sending side.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Whether the last read left nothing in the socket.
    pub fn is_drained(&self) -> bool {
        self.is_drained
    }

    /// Encrypts the start of `bufs`, and returns its length. During the handshake the bytes are held back.
    pub fn encrypt(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut writer = self.connection.writer();
        let total: usize = bufs.iter().map(|buf| buf.len()).sum();
        let mut taken = 0;
        if total <= ENCRYPT_BYTES_MAX {
            taken = writer.write_vectored(bufs)?;
        } else {
            for buf in bufs {
                taken += writer.write(&buf[..buf.len().min(ENCRYPT_BYTES_MAX - taken)])?;
            }
        }
        Ok(taken)
    }

    /// Queues the `close_notify` alert.
    pub fn close(&mut self) {
        self.connection.send_close_notify();
    }

    /// Whether ciphertext waits for [`Self::flush`].
    pub fn wants_flush(&self) -> bool {
        self.connection.wants_write()
    }

    /// Sends all ciphertext.
    pub fn flush(&mut self, socket: &mut dyn Write) -> io::Result<()> {
        self.flush_vectored(&mut Joined(socket))
    }

    /// The same without a copy, for a socket that implements [`Write::write_vectored`].
    pub fn flush_vectored(&mut self, socket: &mut dyn Write) -> io::Result<()> {
        while self.wants_flush() {
            match self.connection.write_tls(socket) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Reads plaintext, and advances the handshake meanwhile. 0 is the end.
    pub fn read<S: Read + Write>(&mut self, socket: &mut S, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            let receives = self.awaits_input();
            let read = self.read_once(socket, buf.len(), |at, part| {
                buf[at..][..part.len()].copy_from_slice(part);
            });
            if receives {
                // A broken socket fails the next read too, after an alert that says more.
                let _ = self.flush(socket);
            }
            let count = read?;
            if count > 0 || !self.awaits_input() {
                return Ok(count);
            }
        }
    }

    /// Takes plaintext once all earlier ciphertext is sent. The bytes count as sent when this returns, but
    /// some may wait for [`Self::flush`]. After an error none of them were sent.
    pub fn write(&mut self, socket: &mut dyn Write, buf: &[u8]) -> io::Result<usize> {
        self.flush(socket)?;
        let taken = self.encrypt(&[IoSlice::new(buf)])?;
        // The next flush reports the error.
        let _ = self.flush(socket);
        Ok(taken)
    }
}
