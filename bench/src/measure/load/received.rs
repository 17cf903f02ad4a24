//! The bytes that a connection has received and not yet parsed.

/// Least room for one read, bytes.
const READ_BYTES: usize = 64 * 1024;

/// A buffer that is filled at its end and consumed from its start.
#[derive(Default)]
pub(crate) struct Received {
    buffer: Vec<u8>,
    start: usize,
    end: usize,
}

impl Received {
    /// Where to receive the next bytes.
    pub(crate) fn space(&mut self) -> &mut [u8] {
        self.buffer.copy_within(self.start..self.end, 0);
        (self.start, self.end) = (0, self.end - self.start);
        if self.buffer.len() < self.end + READ_BYTES {
            self.buffer.resize(self.end + READ_BYTES, 0);
        }
        &mut self.buffer[self.end..]
    }

    /// The first `n` bytes of [`Self::space`] were filled.
    pub(crate) fn filled(&mut self, n: usize) {
        self.end += n;
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }

    /// Consumes the next `n` bytes, if that many have arrived.
    pub(crate) fn take(&mut self, n: usize) -> Option<&[u8]> {
        let taken = self.buffer[self.start..self.end].get(..n)?;
        self.start += n;
        Some(taken)
    }
}
