//! Percent-encodes the characters that a client left unescaped in its first request target.
//!
//! Go's server accepts them, so `curl "…?filter=Service==\"web\""` works with Consul, but hyper rejects the
//! request before any handler sees it. So the first line of a connection is inspected on arrival and such
//! characters are escaped, which does not change the URL's meaning.
//!
//! Later requests on a connection are left alone. Their start is unknown here (hyper may have read ahead),
//! and rewriting a body that looks like a request line would allow request smuggling. Spaces are rejected, as
//! in Go: a proxy in front of this server may take them for the end of the target.
//!
//! Invariant: only the target in a connection's first line is ever changed.

use std::ops::Range;

/// Bytes that are not allowed in a request target.
static STRANGE: [bool; 256] = {
    let mut strange = [false; 256];
    let mut byte = 0;
    while byte < 256 {
        strange[byte] = is_strange(byte as u8);
        byte += 1;
    }
    strange
};

/// The received bytes with the target of the first line escaped, if it needs that. A line that arrives in
/// pieces is left unchanged.
pub fn escaped(request: &[u8]) -> Option<Vec<u8>> {
    let line = request.iter().take_while(|byte| **byte != b'\n');
    let strange = line.filter(|byte| STRANGE[usize::from(**byte)]).count();
    // Every request line has two spaces.
    if strange <= 2 {
        return None;
    }
    let target = target(request)?;
    if request[target.clone()].contains(&b' ') {
        return None;
    }
    let mut escaped = Vec::with_capacity(request.len() + 2 * strange);
    escaped.extend(&request[..target.start]);
    for byte in &request[target.clone()] {
        match is_strange(*byte) {
            true => escaped.extend(format!("%{byte:02X}").bytes()),
            false => escaped.push(*byte),
        }
    }
    escaped.extend(&request[target.end..]);
    Some(escaped)
}

/// The range of the target: between the line's first and last space.
fn target(request: &[u8]) -> Option<Range<usize>> {
    let line = &request[..request.iter().position(|byte| *byte == b'\n')?];
    let begin = line.iter().position(|byte| !byte.is_ascii_uppercase())?;
    let end = line.iter().rposition(|byte| *byte == b' ')?;
    let is_request = line[begin..].starts_with(b" /") && line[end..].starts_with(b" HTTP/1.");
    is_request.then_some(begin + 1..end)
}

const fn is_strange(byte: u8) -> bool {
    matches!(
        byte,
        b' ' | b'"' | b'<' | b'>' | b'\\' | b'^' | b'`' | b'{' | b'|' | b'}' | 0x80..
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(request: &str) -> String {
        let escaped = escaped(request.as_bytes());
        let bytes = escaped.unwrap_or_else(|| request.as_bytes().to_vec());
        String::from_utf8(bytes).expect("only ASCII was written")
    }

    #[test]
    fn unescaped_bytes_of_a_target_are_percent_encoded() {
        let rest = "\r\nX: \"<>\"\r\n\r\n{\"a\": 1}";
        for (given, meant) in [
            (
                "GET /v1/agent/services?filter=Service==\"web\" HTTP/1.1",
                "GET /v1/agent/services?filter=Service==%22web%22 HTTP/1.1",
            ),
            (
                "PUT /v1/kv/ab<c>ü HTTP/1.1",
                "PUT /v1/kv/ab%3Cc%3E%C3%BC HTTP/1.1",
            ),
            (
                "GET /v1/kv/a%22?raw HTTP/1.1",
                "GET /v1/kv/a%22?raw HTTP/1.1",
            ),
        ] {
            assert_eq!(after(&format!("{given}{rest}")), format!("{meant}{rest}"));
        }
    }

    #[test]
    fn whatever_is_no_request_line_stays() {
        for text in [
            "GET /a\"b",
            "GET /a\"b HTTP/1.1",
            "\"a\" /b HTTP/1.1\r\n",
            "GET http://h/\"a\" HTTP/1.1\r\n",
            "GET /a\"b\r\n",
            "GET /a \"b HTTP/1.1\r\n",
            "\r\n",
            "",
        ] {
            assert_eq!(after(text), text);
        }
    }
}
