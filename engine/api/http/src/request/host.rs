//! Checks the `Host` header as RFC 9112, section 3.2, requires.

use http::{Version, header, request::Parts};

use crate::error::HttpError;

/// Refuses a request with several `Host` headers, or one of HTTP/1.1 with none.
pub(crate) fn check(parts: &Parts) -> Result<(), HttpError> {
    let why = match parts.headers.get_all(header::HOST).iter().count() {
        0 if parts.version == Version::HTTP_11 => "Malformed request: missing required Host header",
        0 | 1 => return Ok(()),
        _ => "Malformed request: too many Host headers",
    };
    Err(HttpError {
        close: true,
        ..HttpError::bad(why)
    })
}
