//! What if a URL has characters in it that should have been written in percent?
//!
//! Go's server takes them, so `curl "…?filter=Service==\"web\""` works with Consul; hyper's refuses the
//! request before anybody here sees it. So the first line of a connection is looked at when it arrives,
//! and such a character is written as it should have been. What stands for it then is the same.
//!
//! Of a connection's later requests nobody here knows where they begin (hyper may have read ahead), and to
//! change a body for a request line would let its writer smuggle in requests. Blanks are refused, as by
//! Go: who stands before this server may take them for the target's end.
//!
//! Invariant: nothing but the target of a connection's first line is ever changed.

use std::ops::Range;

/// Which bytes must not stand in a target.
static STRANGE: [bool; 256] = {
    let mut strange = [false; 256];
    let mut byte = 0;
    while byte < 256 {
        strange[byte] = is_strange(byte as u8);
        byte += 1;
    }
    strange
};

/// What has arrived with the target of its first line mended, if that is needed. A line that arrives in
/// pieces stays as it is.
pub(crate) fn mended(request: &[u8]) -> Option<Vec<u8>> {
    let line = request.iter().take_while(|byte| **byte != b'\n');
    let strange = line.filter(|byte| STRANGE[usize::from(**byte)]).count();
    // The two blanks of the line itself.
    if strange <= 2 {
        return None;
    }
    let target = target(request)?;
    if request[target.clone()].contains(&b' ') {
        return None;
    }
    let mut mended = Vec::with_capacity(request.len() + 2 * strange);
    mended.extend(&request[..target.start]);
    for byte in &request[target.clone()] {
        match is_strange(*byte) {
            true => mended.extend(format!("%{byte:02X}").bytes()),
            false => mended.push(*byte),
        }
    }
    mended.extend(&request[target.end..]);
    Some(mended)
}

/// Where the target stands: between the first space of the line and the last.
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
        let mended = mended(request.as_bytes());
        let bytes = mended.unwrap_or_else(|| request.as_bytes().to_vec());
        String::from_utf8(bytes).expect("only ASCII was written")
    }

    #[test]
    fn what_should_have_been_in_percent_is() {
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
