//! Decodes frames from a byte stream that is split anywhere, without trusting announced lengths.
//!
//! There is one receive buffer, refilled in place. It grows with the bytes received, never with the
//! length that a header announces: it doubles only when it is full.
//!
//! ```text
//!           start        end          len
//!   +---------+-----------+------------+
//!   | handed  | received, | space()    |     len <= RECEIVE_BUFFER_BYTES, unless one frame
//!   | out     | not yet   |            |     longer than that is being received: then
//!   +---------+-----------+------------+     start = 0 and len <= that frame's length
//! ```
//!
//! *Frames up to the buffer's size* are copied out: all complete ones into one allocation of exactly
//! their size. A frame's views live as long as its longest-lived entry, and must not pin a half-empty
//! receive buffer meanwhile. (Handing over the buffer itself would cost as much, because the next one has
//! to be zeroed.) *Longer frames* are handed over with the buffer they arrived in, which ends exactly
//! where they end.

use bytes::{Buf, Bytes};

use crate::{Frame, WireError, frame::FrameHeader, limits};

/// Turns a byte stream, split anywhere, into frames.
///
/// Never allocates more than twice what arrived plus one receive buffer; an error is final for
/// the stream (the connection is closed).
#[derive(Debug)]
pub struct FrameDecoder {
    frame_bytes_max: usize,
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    /// Length of the next receive buffer: small until a receive fills it.
    receive_bytes: usize,
    /// Complete frames, taken out of the buffer but not yet returned.
    complete: Bytes,
    /// Total length of the unfinished frame at `start`, once its header has arrived.
    unfinished: Option<usize>,
    failed: Option<WireError>,
}

impl Default for FrameDecoder {
    /// A decoder with the limit of connections between servers.
    fn default() -> Self {
        Self::new(limits::FRAME_BYTES_MAX)
    }
}

impl FrameDecoder {
    /// A decoder that accepts frames of at most `frame_bytes_max` bytes in all.
    pub fn new(frame_bytes_max: usize) -> Self {
        Self {
            frame_bytes_max,
            buffer: Vec::new(),
            start: 0,
            end: 0,
            receive_bytes: limits::RECEIVE_BUFFER_BYTES_MIN,
            complete: Bytes::new(),
            unfinished: None,
            failed: None,
        }
    }

    /// Raises the limit, for the frames that have not been returned yet.
    pub fn raise_limit(&mut self, frame_bytes_max: usize) {
        self.frame_bytes_max = self.frame_bytes_max.max(frame_bytes_max);
    }

    /// The space to receive the next bytes into: never empty. Follow with [`Self::received`].
    pub fn space(&mut self) -> &mut [u8] {
        if self.start == self.end {
            (self.start, self.end) = (0, 0);
        }
        if self.buffer.len() < self.receive_bytes {
            let mut larger = vec![0; self.receive_bytes];
            larger[..self.end - self.start].copy_from_slice(&self.buffer[self.start..self.end]);
            self.buffer = larger;
            (self.start, self.end) = (0, self.end - self.start);
        } else if self.start > 0 && self.buffer.len() - self.end < self.buffer.len() / 4 {
            self.buffer.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
        }
        if self.end == self.buffer.len() {
            self.grow();
        }
        &mut self.buffer[self.end..]
    }

    /// Records that the first `n` bytes of [`Self::space`] were filled.
    ///
    /// # Panics
    ///
    /// If `n` is more than the space there was.
    pub fn received(&mut self, n: usize) {
        assert!(n <= self.buffer.len() - self.end, "more than the space");
        self.end += n;
        if self.end == self.buffer.len() {
            self.receive_bytes = (2 * self.end).clamp(
                limits::RECEIVE_BUFFER_BYTES_MIN,
                limits::RECEIVE_BUFFER_BYTES,
            );
        }
    }

    /// The next complete frame, or `None` if more bytes are needed. After an error, returns the same error.
    ///
    /// Call this until it returns `None` after each receive: remaining frames stay in the buffer.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, WireError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let next = self.take_frame();
        if let Err(error) = &next {
            self.failed = Some(error.clone());
            self.complete = Bytes::new();
            (self.start, self.end, self.unfinished) = (0, 0, None);
        }
        next
    }

    /// After [`Self::next_frame`] has returned `None`: gives up an unfinished frame of at least `bytes_min`, with the
    /// receive buffer. Returns its start and its whole length. The caller receives the rest, and calls [`Self::finish`].
    pub fn take_unfinished(&mut self, bytes_min: usize) -> Option<(Vec<u8>, usize)> {
        let length = self.unfinished.filter(|length| *length >= bytes_min)?;
        let start = self.buffer[self.start..self.end].to_vec();
        *self = Self::new(self.frame_bytes_max);
        Some((start, length))
    }

    /// Makes the whole frame that [`Self::take_unfinished`] has given up the next one.
    pub fn finish(&mut self, frame: Bytes) {
        self.complete = frame;
    }

    fn take_frame(&mut self) -> Result<Option<Frame>, WireError> {
        if self.complete.is_empty() {
            let stop = self.end_of_complete()?;
            if stop == self.start {
                return Ok(None);
            }
            self.complete = self.take_until(stop);
        }
        let header = FrameHeader::read(&self.complete, self.frame_bytes_max)?
            .expect("`complete` ends where a frame ends");
        let whole = self.complete.split_to(header.total);
        header.open(whole).map(Some)
    }

    /// Where the last complete frame in the buffer ends. A bad header after good frames is
    /// reported once they are taken.
    fn end_of_complete(&mut self) -> Result<usize, WireError> {
        let mut stop = self.start;
        self.unfinished = None;
        loop {
            match FrameHeader::read(&self.buffer[stop..self.end], self.frame_bytes_max) {
                Ok(Some(header)) if header.total <= self.end - stop => stop += header.total,
                Ok(Some(header)) => {
                    self.unfinished = Some(header.total);
                    return Ok(stop);
                }
                Ok(None) => return Ok(stop),
                Err(error) if stop == self.start => return Err(error),
                Err(_) => return Ok(stop),
            }
        }
    }

    /// Takes the bytes before `stop` out of the buffer, with the buffer if they fill it.
    fn take_until(&mut self, stop: usize) -> Bytes {
        if self.buffer.len() <= limits::RECEIVE_BUFFER_BYTES {
            let taken = Bytes::copy_from_slice(&self.buffer[self.start..stop]);
            self.start = stop;
            return taken;
        }
        let rest = self.buffer[stop..self.end].to_vec();
        let mut taken = Bytes::from(std::mem::replace(&mut self.buffer, rest));
        taken.truncate(stop);
        taken.advance(self.start);
        (self.start, self.end) = (0, self.buffer.len());
        taken
    }

    /// Doubles a full buffer, but not past the end of an unfinished frame that needs it.
    fn grow(&mut self) {
        let doubled = 2 * self.buffer.len();
        let wanted = match self.unfinished {
            Some(frame) if frame > self.buffer.len() => {
                doubled.min(frame.max(limits::RECEIVE_BUFFER_BYTES))
            }
            _ => doubled,
        };
        self.buffer.reserve_exact(wanted - self.buffer.len());
        self.buffer.resize(wanted, 0);
    }
}
