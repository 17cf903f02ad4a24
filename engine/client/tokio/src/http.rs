//! One HTTP/1.1 exchange with an agent.
//!
//! The client makes only short requests, each on a new connection, and takes the socket over after an upgrade.

use curia_client_core::error::Lost;
use curia_wire::incarnation::Affiliation;
use httparse::Status;

use crate::socket::Socket;

/// Longest response, head included; bytes.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;
/// Most headers of a response.
const HEADERS_MAX: usize = 128;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) body: String,
    /// `X-Curia-Affiliation`.
    pub(crate) affiliation: Option<Affiliation>,
}

/// Sends an encoded request, and reads its response.
pub(crate) async fn exchange(socket: &mut Socket, request: &[u8]) -> Result<Response, Lost> {
    socket.write_all(request).await?;
    let (mut received, mut piece) = (Vec::new(), [0; 4096]);
    loop {
        let length = socket.read(&mut piece).await?;
        received.extend_from_slice(&piece[..length]);
        match parse(&received, length == 0).map_err(Lost::Refused)? {
            Some(response) => return Ok(response),
            None if length == 0 => return Err(Lost::Closed),
            None => {}
        }
    }
}

/// The response at the start of `received`; `None` while it is incomplete.
fn parse(received: &[u8], has_ended: bool) -> Result<Option<Response>, String> {
    if received.len() > RESPONSE_BYTES_MAX {
        return Err(format!(
            "its response is longer than {RESPONSE_BYTES_MAX} bytes"
        ));
    }
    let malformed = || "its response is not HTTP; check the address's scheme and port".to_owned();
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Response::new(&mut headers);
    let Status::Complete(head_bytes) = head.parse(received).map_err(|_| malformed())? else {
        return Ok(None);
    };
    let (status, rest) = (head.code.unwrap_or_default(), &received[head_bytes..]);
    let header = |name: &str| {
        let found = (head.headers.iter()).find(|it| it.name.eq_ignore_ascii_case(name));
        found.map(|it| String::from_utf8_lossy(it.value))
    };
    let body = match (header("transfer-encoding"), header("content-length")) {
        _ if status < 200 => Some(Vec::new()),
        (Some(_), _) => unchunked(rest).map_err(|_| malformed())?,
        (None, Some(length)) => {
            let length: usize = length.parse().map_err(|_| malformed())?;
            rest.get(..length).map(<[u8]>::to_vec)
        }
        (None, None) => has_ended.then(|| rest.to_vec()),
    };
    let affiliation = header("x-curia-affiliation").and_then(|text| Affiliation::parse(&text));
    Ok(body.map(|body| Response {
        status,
        affiliation,
        body: String::from_utf8_lossy(&body).trim().to_owned(),
    }))
}

fn unchunked(mut rest: &[u8]) -> Result<Option<Vec<u8>>, httparse::InvalidChunkSize> {
    let mut body = Vec::new();
    while let Status::Complete((start, length)) = httparse::parse_chunk_size(rest)? {
        let end = start + length.min(RESPONSE_BYTES_MAX as u64) as usize;
        match rest.get(end + "\r\n".len()..) {
            _ if length == 0 => return Ok(Some(body)),
            Some(later) => {
                body.extend_from_slice(&rest[start..end]);
                rest = later;
            }
            None => break,
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_complete_only_at_its_end() {
        for (text, status, body) in [
            ("101 Switching Protocols\r\nUpgrade: a\r\n\r\n", 101, ""),
            ("403 Forbidden\r\ncontent-length: 2\r\n\r\nno", 403, "no"),
            (
                "200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n2\r\nbc\r\n0\r\n",
                200,
                "abc",
            ),
        ] {
            let (text, body) = (format!("HTTP/1.1 {text}").into_bytes(), body.to_owned());
            assert!((0..text.len()).all(|end| parse(&text[..end], false) == Ok(None)));
            assert_eq!(
                parse(&text, false),
                Ok(Some(Response {
                    status,
                    body,
                    affiliation: None
                }))
            );
        }
        let open_ended = b"HTTP/1.0 200 OK\r\n\r\n[]";
        assert_eq!(parse(open_ended, false), Ok(None));
        assert_eq!(parse(open_ended, true).unwrap().unwrap().body, "[]");
    }

    #[test]
    fn other_protocols_and_responses_beyond_response_bytes_max_are_refused() {
        assert!(parse(b"CURF", false).is_err());
        let mut long = b"HTTP/1.1 200 OK\r\n\r\n".to_vec();
        long.resize(RESPONSE_BYTES_MAX, b' ');
        assert!(parse(&long, true).is_ok());
        long.push(b' ');
        assert!(parse(&long, true).is_err());
    }
}
