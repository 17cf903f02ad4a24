//! Checks `Host` and `Transfer-Encoding` as RFC 9112 requires in sections 3.2 and 6.1.

use http::{StatusCode, Version, header, request::Parts};

use crate::error::HttpError;

/// Refuses a request whose head hyper accepts, and Go's server does not.
pub(crate) fn check(parts: &Parts) -> Result<(), HttpError> {
    check_host(parts).and_then(|()| check_transfer_coding(parts))
}

/// hyper decodes a final `chunked`, and ignores the codings before it.
fn check_transfer_coding(parts: &Parts) -> Result<(), HttpError> {
    let mut codings = parts.headers.get_all(header::TRANSFER_ENCODING).iter();
    match (codings.next(), codings.next()) {
        (None, _) => Ok(()),
        (Some(only), None) if only.as_bytes().eq_ignore_ascii_case(b"chunked") => Ok(()),
        _ => Err(HttpError {
            close: true,
            ..HttpError::new(
                StatusCode::NOT_IMPLEMENTED,
                "Unsupported transfer encoding: use only \"chunked\", or a Content-Length",
            )
        }),
    }
}

/// Refuses a request with several `Host` headers, or one of HTTP/1.1 with none.
fn check_host(parts: &Parts) -> Result<(), HttpError> {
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
