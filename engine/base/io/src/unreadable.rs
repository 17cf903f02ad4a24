//! Decides when a failed read means that the data is lost.
//!
//! Invariant: a caller that reads through this module never gives data up after a single failed read, or
//! after an error that says nothing about the data (no permission, no memory, no file descriptor).

use std::io;

/// Whether the error means that the data is unreadable, rather than that a permission or resource is missing.
pub fn is_unreadable(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::UnexpectedEof
        || matches!(
            error.raw_os_error(),
            Some(
                libc::EIO
                    | libc::EREMOTEIO
                    | libc::EILSEQ
                    | libc::ENODATA
                    | libc::EUCLEAN
                    | libc::EBADMSG
            )
        )
}

/// For a read whose bytes are given up if it fails: asks twice, since a command that is lost on its way fails a good
/// block with the same `EIO` as the medium a bad one. Not more often: a device may take seconds over each attempt.
///
/// # Errors
/// That of the last attempt.
pub fn insist<T>(mut read: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    match read() {
        Err(error) if is_unreadable(&error) => read(),
        first => first,
    }
}
