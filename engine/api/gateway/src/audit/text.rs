//! Turns what a caller has sent into the text of an event: bounded, unambiguous, and without its token.

use std::{borrow::Cow, fmt::Write};

use wire::Uuid;

/// What stands in place of a text that is, or may be, a secret.
pub const HIDDEN: &str = "<hidden>";
/// What stands in place of the end of a text that is too long.
const CUT: &str = "<cut>";
/// Longest method, header, parameter or description that is recorded whole, bytes.
pub(super) const TEXT_BYTES_MAX: usize = 1024;
/// A shorter secret is not searched for in a request, because it would match ordinary words.
const SECRET_BYTES_MIN: usize = 8;
/// Characters of a UUID that tell it from others, and leave too many to be guessed.
const ABBREVIATED_BYTES: usize = 8;

/// A key or path as text. Bytes that are not UTF-8 are percent-encoded, and so is what looks like a mark of the log.
pub fn text_of(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = str::from_utf8(bytes)
        && !has_byte(text, |byte| byte == b'<')
    {
        return text.into();
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        for byte in chunk.invalid() {
            // Writing into memory does not fail.
            let _ = write!(text, "%{byte:02X}");
        }
    }
    let text = text.replace(HIDDEN, "%3Chidden>");
    text.replace(CUT, "%3Ccut>").into()
}

/// The start of a UUID that may be a secret. Any other text is hidden whole.
pub fn abbreviated(id: &str) -> String {
    let start = Uuid::parse(id).and_then(|_| id.get(..ABBREVIATED_BYTES));
    [start.unwrap_or_default(), HIDDEN].concat()
}

/// Appends a JSON string. `secret` is hidden first, so that the cut at `bytes_max` leaves no part of it.
pub(super) fn string(out: &mut Vec<u8>, text: &str, secret: &str, bytes_max: usize) {
    let is_escaped = |byte: u8| (byte < b' ') | (byte == b'"') | (byte == b'\\');
    if text.is_empty() {
        out.extend_from_slice(b"\"\"");
    } else if has_secret(text, secret) {
        string(out, &text.replace(secret, HIDDEN), "", bytes_max);
    } else if text.len() > bytes_max {
        let end = (0..=bytes_max).rfind(|at| text.is_char_boundary(*at));
        let cut = [&text[..end.unwrap_or(0)], CUT].concat();
        string(out, &cut, "", usize::MAX);
    } else if !has_byte(text, is_escaped) {
        out.push(b'"');
        out.extend_from_slice(text.as_bytes());
        out.push(b'"');
    } else {
        serde_json::to_writer(out, text).expect("a string into memory");
    }
}

/// Whether any byte of `text` passes `test`. If that has no branch, 16 bytes are tested at once.
#[inline]
pub fn has_byte(text: &str, test: impl Fn(u8) -> bool) -> bool {
    let bytes = text.as_bytes();
    let Some(last) = bytes.last_chunk::<16>() else {
        return bytes.iter().any(|byte| test(*byte));
    };
    let has = |chunk: &[u8; 16]| chunk.iter().fold(false, |any, byte| any | test(*byte));
    bytes.as_chunks::<16>().0.iter().any(has) || has(last)
}

fn has_secret(text: &str, secret: &str) -> bool {
    // The standard library finds a short text with vector instructions, and builds tables for one as long as a UUID.
    let start = secret.get(..SECRET_BYTES_MIN).unwrap_or_default();
    (SECRET_BYTES_MIN..=text.len()).contains(&secret.len())
        && text.contains(start)
        && text.contains(secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_keeps_its_bytes_and_cannot_pass_for_a_mark() {
        assert_eq!(text_of(b"a\xff\xfe<b>"), "a%FF%FE<b>");
        assert_eq!(text_of(b"<hidden><cut>"), "%3Chidden>%3Ccut>");
    }

    #[test]
    fn a_quote_is_escaped_at_any_place_of_any_text() {
        for length in 0..50 {
            for at in 0..=length {
                let mut text = "x".repeat(length);
                text.insert(at, '"');
                let mut out = Vec::new();
                string(&mut out, &text, "", TEXT_BYTES_MAX);
                assert_eq!(serde_json::from_slice::<String>(&out).unwrap(), text);
            }
        }
    }

    #[test]
    fn a_text_is_cut_at_text_bytes_max_after_the_secret_is_hidden() {
        let shown = |text: &str| {
            let mut out = Vec::new();
            string(&mut out, text, "the-secret", TEXT_BYTES_MAX);
            serde_json::from_slice::<String>(&out).unwrap()
        };
        let start = "x".repeat(TEXT_BYTES_MAX - 3);
        for (end, expected) in [
            ("abc", "abc"),
            ("ab\u{e9}", "ab<cut>"),
            ("the-secret", "<hi<cut>"),
        ] {
            assert_eq!(
                shown(&format!("{start}{end}")),
                format!("{start}{expected}")
            );
        }
    }
}
