//! Converts between [`Poll`] and the `WouldBlock` by which a session waits for its socket.

use std::{io, io::ErrorKind, task::Poll};

/// Reports [`Poll::Pending`] as `WouldBlock`.
#[inline]
pub fn would_block(polled: Poll<io::Result<usize>>) -> io::Result<usize> {
    match polled {
        Poll::Ready(result) => result,
        Poll::Pending => Err(ErrorKind::WouldBlock.into()),
    }
}

/// Reports `WouldBlock` as [`Poll::Pending`].
#[inline]
pub fn pending<T>(result: io::Result<T>) -> Poll<io::Result<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}
