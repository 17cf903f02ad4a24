//! Reads the items of a JSON array, with memory for the longest item only.
//!
//! `serde_json` could stream from a reader, but takes a byte at a time then. So it parses each item from a buffer.

use std::{io::Read, ops::Range};

use curia_encoding::Decoder;
use curia_syntax::hints::json_error;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::value::RawValue;

use crate::ExportError;

const WHITE_SPACE: [char; 4] = [' ', '\t', '\n', '\r'];
/// Stands for the start of an array and the items that were taken.
const TAKEN: &str = r#"["""#;

/// The items of an array. Go writes an empty one as `null`.
pub(crate) struct Items<'r> {
    from: &'r mut dyn Read,
    piece: Vec<u8>,
    piece_bytes: usize,
    is_over: bool,
    decoder: Decoder,
    text: String,
    /// The end of the last item in `text`.
    at: usize,
    has_item: bool,
    /// The complete lines before `text`, and the bytes of the line in which it starts.
    lines_before: usize,
    columns_before: usize,
}

impl<'r> Items<'r> {
    pub(crate) fn new(from: &'r mut dyn Read, piece_bytes: usize) -> Self {
        Self {
            from,
            piece: Vec::new(),
            piece_bytes,
            is_over: false,
            decoder: Decoder::default(),
            text: String::new(),
            at: 0,
            has_item: false,
            lines_before: 0,
            columns_before: 0,
        }
    }

    /// The text of the next item; `None` at the end of a complete and valid document.
    pub(crate) fn next(&mut self) -> Result<Option<&str>, ExportError> {
        let mut last_error = None;
        loop {
            if let Some(item) = self.find_item() {
                self.at = item.end;
                self.has_item = true;
                return Ok(Some(&self.text[item]));
            }
            // The array has ended, is invalid, or continues in the next piece. The parser tells which.
            self.discard_taken();
            let taken = if self.has_item { TAKEN } else { "" };
            let rest = [taken, &self.text].concat();
            match serde_json::from_str::<Option<Vec<IgnoredAny>>>(&rest) {
                Ok(_) if self.is_over => return Ok(None),
                Ok(_) => {}
                Err(error) => {
                    // A number that is cut short is invalid too, so an error must outlast another piece.
                    let position = Some((error.line(), error.column()));
                    if self.is_over || !error.is_eof() && position == last_error {
                        return Err(self.malformed(&rest, taken.len(), &error));
                    }
                    last_error = position;
                }
            }
            self.read_piece()?;
        }
    }

    /// The next item, if `text` has all of it.
    fn find_item(&self) -> Option<Range<usize>> {
        let separator = if self.has_item { ',' } else { '[' };
        let rest = self.text[self.at..].trim_start_matches(WHITE_SPACE);
        let rest = rest.strip_prefix(separator)?;
        let rest = rest.trim_start_matches(WHITE_SPACE);
        let item = <&RawValue>::deserialize(&mut serde_json::Deserializer::from_str(rest)).ok()?;
        let start = self.text.len() - rest.len();
        let end = start + item.get().len();
        // A number may continue.
        (end < self.text.len()).then_some(start..end)
    }

    fn discard_taken(&mut self) {
        let taken = &self.text.as_bytes()[..self.at];
        self.lines_before += memchr::memchr_iter(b'\n', taken).count();
        self.columns_before = match memchr::memrchr(b'\n', taken) {
            Some(line_end) => taken.len() - line_end - 1,
            None => self.columns_before + taken.len(),
        };
        self.text.drain(..self.at);
        self.at = 0;
    }

    fn read_piece(&mut self) -> Result<(), ExportError> {
        // An item is parsed again after each piece, so the pieces of a long one double.
        let wanted = self.piece_bytes.max(self.text.len());
        self.piece.clear();
        let read = Read::take(&mut *self.from, wanted as u64).read_to_end(&mut self.piece);
        self.is_over = read.map_err(ExportError::Input)? < wanted;
        self.decoder
            .append(&self.piece, self.is_over, &mut self.text, self.lines_before)
            .map_err(ExportError::Malformed)
    }

    /// The error in `rest`, with its position in the document. The first `added_bytes` are not the document's.
    fn malformed(&self, rest: &str, added_bytes: usize, error: &serde_json::Error) -> ExportError {
        let position = |line: usize, column: usize| format!(" at line {line} column {column}");
        let column = match error.line() {
            1 => (self.columns_before + error.column()).saturating_sub(added_bytes),
            _ => error.column(),
        };
        ExportError::Malformed(json_error(rest, error).replace(
            &position(error.line(), error.column()),
            &position(self.lines_before + error.line(), column),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_does_not_grow_with_the_document() {
        let document = format!("[{}{{}}]", "{\"a\": 1},".repeat(10_000));
        let mut document = document.as_bytes();
        let mut items = Items::new(&mut document, 100);
        let mut count = 0;
        while items.next().unwrap().is_some() {
            count += 1;
        }
        assert_eq!(count, 10_001);
        assert!(items.text.capacity() + items.piece.capacity() < 1000);
    }
}
