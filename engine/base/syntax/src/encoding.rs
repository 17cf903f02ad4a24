//! Decodes text files in UTF-8 or UTF-16.
//!
//! Editors and shells, especially on Windows, write UTF-8 with a byte-order mark, or UTF-16 with one. The
//! mark selects the encoding. A file without one must be UTF-8; otherwise the error gives the remedy.
//!
//! In a file whose lines end in CR alone, those become LF. Otherwise its first comment would hide all that follows.

/// Reads the bytes of a text file.
///
/// # Errors
/// Why they are no text, to be put behind the file's name.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest)?,
        bytes => utf8(bytes)?,
    };
    let text = with_line_feeds(text);
    match text.find('\0') {
        None => Ok(text),
        Some(at) => Err(format!(
            "line {} has a null character, so the file may be UTF-16: save the file as UTF-8",
            line_of(text.as_bytes(), at)
        )),
    }
}

/// Replaces each CR that stands alone, if there are at least as many as LFs: a tool may have added a last LF.
fn with_line_feeds(text: String) -> String {
    let alone = text.matches('\r').count() - text.matches("\r\n").count();
    if alone == 0 || alone < text.matches('\n').count() {
        return text;
    }
    text.replace("\r\n", "\n").replace('\r', "\n")
}

fn utf8(bytes: &[u8]) -> Result<String, String> {
    std::str::from_utf8(bytes)
        .map(str::to_owned)
        .map_err(|error| {
            format!(
                "line {} is not UTF-8: save the file in that encoding",
                line_of(bytes, error.valid_up_to())
            )
        })
}

fn utf16(bytes: &[u8], order: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, []) = bytes.as_chunks() else {
        return Err(
            "the file is UTF-16 but ends within a character: save the file as UTF-8".into(),
        );
    };
    char::decode_utf16(pairs.iter().map(|pair| order(*pair)))
        .collect::<Result<_, _>>()
        .map_err(|_| {
            "the file has a UTF-16 byte-order mark but is not valid UTF-16: save the file as UTF-8"
                .into()
        })
}

fn line_of(bytes: &[u8], at: usize) -> usize {
    bytes[..at].iter().filter(|byte| **byte == b'\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_decides_the_encoding() {
        let text = "a = \"é€😀\"\n";
        let wide = |order: fn(u16) -> [u8; 2]| -> Vec<u8> {
            let units = std::iter::once(0xfeff).chain(text.encode_utf16());
            units.flat_map(order).collect()
        };
        let marked = [b"\xef\xbb\xbf", text.as_bytes()].concat();
        let (little, big) = (wide(u16::to_le_bytes), wide(u16::to_be_bytes));
        for bytes in [text.as_bytes(), &marked, &little, &big] {
            assert_eq!(decode(bytes).as_deref(), Ok(text));
        }
        assert_eq!(decode(b""), Ok(String::new()));
    }

    #[test]
    fn lines_may_end_in_cr_alone() {
        for (file, text) in [
            ("# a\racl {}\r", "# a\nacl {}\n"),
            ("# a\racl {}\r\n", "# a\nacl {}\n"),
            ("a\r\nb\r\n", "a\r\nb\r\n"),
            ("a = \"\r\"\nb\n", "a = \"\r\"\nb\n"),
        ] {
            assert_eq!(decode(file.as_bytes()).as_deref(), Ok(text));
        }
    }

    #[test]
    fn invalid_text_is_reported_with_its_line() {
        for (bytes, why) in [
            (&b"a\nb\xe9"[..], "line 2 is not UTF-8"),
            (
                b"a\0=\0",
                "line 1 has a null character, so the file may be UTF-16",
            ),
            (b"\xff\xfea", "the file is UTF-16 but ends within"),
            (
                b"\xff\xfe\x00\xd8a\0",
                "the file has a UTF-16 byte-order mark but",
            ),
        ] {
            let reported = decode(bytes).unwrap_err();
            assert!(reported.starts_with(why), "{reported}");
        }
    }
}
