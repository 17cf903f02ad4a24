//! Decodes the text files that users provide.
//!
//! Editors and shells, especially on Windows, write UTF-8 or UTF-16 with a byte order mark. The mark selects the
//! encoding, and a file without one is UTF-8. Nothing is guessed, and no byte is replaced.
//!
//! Internal to curia: this API may change in any release.

use std::{fs, io, path::Path};

use encoding_rs::DecoderResult;

/// Decodes a file piece by piece.
pub struct Decoder(encoding_rs::Decoder);

impl Default for Decoder {
    fn default() -> Self {
        Self(encoding_rs::UTF_8.new_decoder())
    }
}

impl Decoder {
    /// Appends the text of the next piece to `text`, which `lines_before` lines of the file precede.
    ///
    /// # Errors
    /// As [`decode`].
    pub fn append(
        &mut self,
        piece: &[u8],
        is_last: bool,
        text: &mut String,
        lines_before: usize,
    ) -> Result<(), String> {
        let decoder = &mut self.0;
        let room = decoder.max_utf8_buffer_length_without_replacement(piece.len());
        text.reserve(room.expect("the piece is in memory"));
        let (result, _) = decoder.decode_to_string_without_replacement(piece, text, is_last);
        if result == DecoderResult::InputEmpty {
            return Ok(());
        }
        let line = lines_before + text.matches('\n').count() + 1;
        Err(format!(
            "line {line} is not {}: save the file in that encoding",
            decoder.encoding().name()
        ))
    }
}

/// The text in the bytes of a file, without its byte order mark.
///
/// # Errors
/// Why the bytes are no text, to be put behind the file's name.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let mut text = String::new();
    Decoder::default().append(bytes, true, &mut text, 0)?;
    Ok(text)
}

/// The text of a file.
///
/// # Errors
/// As [`fs::read`], or [`io::ErrorKind::InvalidData`] with the message of [`decode`].
pub fn read(file: &Path) -> io::Result<String> {
    decode(&fs::read(file)?).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_decides_the_encoding() {
        let text = "a = \"é€😀\u{fffd}\"\r\n";
        let marked = format!("\u{feff}{text}");
        let wide =
            |order: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(order));
        let little = wide(u16::to_le_bytes);
        let big = wide(u16::to_be_bytes);
        for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
            assert_eq!(decode(bytes).as_deref(), Ok(text));
            let mut decoder = Decoder::default();
            let mut decoded = String::new();
            for byte in bytes.chunks(1) {
                decoder.append(byte, false, &mut decoded, 0).unwrap();
            }
            decoder.append(&[], true, &mut decoded, 0).unwrap();
            assert_eq!(decoded, text);
        }
        assert_eq!(decode(b""), Ok(String::new()));
    }

    #[test]
    fn invalid_text_is_reported_with_its_line() {
        for (bytes, why) in [
            (&b"a\nb\xe9\nc"[..], "line 2 is not UTF-8"),
            (b"\xff\xfea", "line 1 is not UTF-16LE"),
            (b"\xfe\xff\0\n\xd8\0\0a", "line 2 is not UTF-16BE"),
        ] {
            let reported = decode(bytes).unwrap_err();
            assert!(reported.starts_with(why), "{reported}");
        }
    }
}
