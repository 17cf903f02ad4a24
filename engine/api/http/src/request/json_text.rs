//! Turns a JSON body into valid UTF-8.
//!
//! Go's decoder reads each invalid byte and each unpaired surrogate escape as U+FFFD, where `serde_json`
//! refuses the document. Clients send both, for example in a check's output that was cut inside a character.

use std::iter;

use bytes::Bytes;

use crate::error::HttpError;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// Length of `\uXXXX`.
const ESCAPE_BYTES: usize = 6;

/// The body with those replacements and without a byte order mark. A valid body is not copied.
/// Replacements make it longer, so it is held to `bytes_max` again.
pub(crate) fn valid_utf8(mut body: Bytes, bytes_max: usize) -> Result<Bytes, HttpError> {
    if matches!(body[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        return Err(HttpError::bad(
            "Request decode failed: the body is UTF-16; send it as UTF-8",
        ));
    }
    if body.starts_with(BYTE_ORDER_MARK) {
        body = body.slice(BYTE_ORDER_MARK.len()..);
    }
    if str::from_utf8(&body).is_ok_and(|text| !text.contains("\\u")) {
        return Ok(body);
    }
    let mut text = String::with_capacity(body.len());
    for chunk in body.utf8_chunks() {
        text.push_str(chunk.valid());
        let replacement = char::REPLACEMENT_CHARACTER;
        text.extend(iter::repeat_n(replacement, chunk.invalid().len()));
    }
    if text.len() > bytes_max {
        return Err(HttpError::body_too_large(text.len() as u64, bytes_max));
    }
    let mut json = text.into_bytes();
    replace_unpaired_surrogates(&mut json);
    Ok(json.into())
}

fn replace_unpaired_surrogates(json: &mut [u8]) {
    let mut at = 0;
    while at < json.len() {
        if json[at] != b'\\' {
            at += 1;
            continue;
        }
        at += match (code_unit(json, at), code_unit(json, at + ESCAPE_BYTES)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => 2 * ESCAPE_BYTES,
            (Some(0xd800..=0xdfff), _) => {
                json[at..at + ESCAPE_BYTES].copy_from_slice(br"\ufffd");
                ESCAPE_BYTES
            }
            // The escaped character may be a backslash.
            _ => 2,
        };
    }
}

/// The value of the `\uXXXX` escape at an offset.
fn code_unit(json: &[u8], at: usize) -> Option<u16> {
    let digits = json.get(at..at + ESCAPE_BYTES)?.strip_prefix(br"\u")?;
    u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_read_as_go_reads_them() {
        for (body, text) in [
            (&b"\"B\xc3\xbcro\""[..], "B\u{fc}ro"),
            (b"\xef\xbb\xbf\"a\"", "a"),
            (b"\"B\xfcro\"", "B\u{fffd}ro"),
            (b"\"\xe2\x82\"", "\u{fffd}\u{fffd}"),
            (br#""\ud83d\ude00""#, "\u{1f600}"),
            (br#""\uD83D""#, "\u{fffd}"),
            (br#""\ude00\ud83d\u0041""#, "\u{fffd}\u{fffd}A"),
            (br#""\ud83d\ud83d\ude00""#, "\u{fffd}\u{1f600}"),
            (br#""\\ud83d""#, r"\ud83d"),
        ] {
            let json = valid_utf8(Bytes::copy_from_slice(body), 64).unwrap();
            assert_eq!(serde_json::from_slice::<String>(&json).unwrap(), text);
        }
    }

    #[test]
    fn a_truncated_escape_is_left_to_the_parser() {
        for body in [r"\u", r"\ud8", r"\u0041\"] {
            assert_eq!(valid_utf8(body.into(), 64).unwrap(), body);
        }
    }

    #[test]
    fn replacements_count_towards_the_limit() {
        let read = |bytes_max| valid_utf8(Bytes::from_static(b"\"\xff\""), bytes_max);
        assert!(read(5).is_ok());
        assert_eq!(read(4).unwrap_err().status.as_u16(), 413);
    }

    #[test]
    fn utf16_is_refused_by_name() {
        let refusal = valid_utf8(Bytes::from_static(b"\xff\xfe{\0}\0"), 64).unwrap_err();
        assert!(refusal.text.contains("UTF-16"));
    }
}
