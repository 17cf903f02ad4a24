//! Writes KV rows as JSON, byte for byte as Consul does.
//!
//! The rows are written directly into one buffer: they are nearly all of the server's output, and a
//! serializer costs more than everything else the HTTP layer does for a request. A property test checks the
//! output with `serde_json`. Strings are escaped as in Go's `encoding/json`, which also escapes `<`, `>` and
//! `&`.

use std::sync::LazyLock;

use base64::{
    Engine,
    engine::{Simd, general_purpose},
};
use bytes::Bytes;
use serde::Serialize;
use wire::{KvRowRef, limits};

/// Compact, or indented by four spaces with a newline at the end (`?pretty`, `-dev`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Style {
    /// Without white space.
    #[default]
    Compact,
    /// Indented.
    Pretty,
}

const INDENT: &[u8] = b"    ";

impl Style {
    /// Starts an element of a top-level array.
    fn element(self, out: &mut Vec<u8>, first: bool) {
        if !first {
            out.push(b',');
        }
        if self == Style::Pretty {
            out.push(b'\n');
            out.extend_from_slice(INDENT);
        }
    }

    /// Ends a top-level array.
    pub(crate) fn end_array(self, out: &mut Vec<u8>, empty: bool) {
        if self == Style::Pretty && !empty {
            out.push(b'\n');
        }
        out.push(b']');
        self.end(out);
    }

    /// Ends a document.
    pub(crate) fn end(self, out: &mut Vec<u8>) {
        if self == Style::Pretty {
            out.push(b'\n');
        }
    }

    /// `"Name":` of a member of an object that is an element of the top-level array.
    fn member(self, out: &mut Vec<u8>, name: &[u8], first: bool) {
        if !first {
            out.push(b',');
        }
        if self == Style::Pretty {
            out.push(b'\n');
            out.extend_from_slice(INDENT);
            out.extend_from_slice(INDENT);
        }
        out.push(b'"');
        out.extend_from_slice(name);
        out.extend_from_slice(if self == Style::Pretty {
            b"\": "
        } else {
            b"\":"
        });
    }

    fn end_object(self, out: &mut Vec<u8>) {
        if self == Style::Pretty {
            out.push(b'\n');
            out.extend_from_slice(INDENT);
        }
        out.push(b'}');
    }
}

/// About how many bytes [`row`] will write.
pub(crate) fn row_size_hint(row: &KvRowRef<'_>) -> usize {
    192 + row.key.len() + row.value.len().div_ceil(3) * 4 + row.session.len()
}

/// Writes one row as an element of an array. `ttl_ms` is 0 if it has no TTL.
pub(crate) fn row(out: &mut Vec<u8>, style: Style, row: &KvRowRef<'_>, ttl_ms: u64, first: bool) {
    style.element(out, first);
    out.push(b'{');
    row_members(out, style, row);
    end_row(out, style, ttl_ms);
}

/// Writes what [`row`] does up to the Base64 of a value that is not empty.
pub(crate) fn row_before_value(out: &mut Vec<u8>, style: Style, row: &KvRowRef<'_>, first: bool) {
    style.element(out, first);
    out.push(b'{');
    members_before_value(out, style, row);
    out.push(b'"');
}

/// Writes what [`row`] does behind that Base64.
pub(crate) fn row_after_value(out: &mut Vec<u8>, style: Style, row: &KvRowRef<'_>, ttl_ms: u64) {
    out.push(b'"');
    members_after_value(out, style, row);
    end_row(out, style, ttl_ms);
}

#[inline]
fn end_row(out: &mut Vec<u8>, style: Style, ttl_ms: u64) {
    if ttl_ms != 0 {
        ttl_member(out, style, ttl_ms);
    }
    style.end_object(out);
}

#[cold]
fn ttl_member(out: &mut Vec<u8>, style: Style, ttl_ms: u64) {
    style.member(out, b"TTL", false);
    string(out, curia_query::txn::ttl_text(ttl_ms).as_bytes());
}

/// Writes what stands between the braces of a row.
pub(crate) fn row_members(out: &mut Vec<u8>, style: Style, row: &KvRowRef<'_>) {
    members_before_value(out, style, row);
    value(out, row.value);
    members_after_value(out, style, row);
}

pub(super) fn members_before_value(out: &mut Vec<u8>, style: Style, row: &KvRowRef<'_>) {
    style.member(out, b"LockIndex", true);
    number(out, row.lock_index);
    style.member(out, b"Key", false);
    string(out, row.key);
    style.member(out, b"Flags", false);
    number(out, row.flags);
    style.member(out, b"Value", false);
}

pub(super) fn members_after_value(out: &mut Vec<u8>, style: Style, row: &KvRowRef<'_>) {
    if !row.session.is_empty() {
        style.member(out, b"Session", false);
        string(out, row.session);
    }
    style.member(out, b"CreateIndex", false);
    number(out, row.create_index.0);
    style.member(out, b"ModifyIndex", false);
    number(out, row.modify_index.0);
}

/// Writes a string as an element of an array.
pub(crate) fn string_element(out: &mut Vec<u8>, style: Style, text: &[u8], first: bool) {
    style.element(out, first);
    string(out, text);
}

/// Writes a value: Base64 in quotes, or `null` when it is empty.
fn value(out: &mut Vec<u8>, value: &[u8]) {
    if value.is_empty() {
        out.extend_from_slice(b"null");
        return;
    }
    out.push(b'"');
    base64(out, value);
    out.push(b'"');
}

/// Writes bytes as Base64, which has padding unless their number is a multiple of three.
pub(crate) fn base64(out: &mut Vec<u8>, value: &[u8]) {
    let start = out.len();
    out.resize(start + value.len().div_ceil(3) * 4, 0);
    static ENGINE: LazyLock<Simd> = LazyLock::new(|| Simd::standard(general_purpose::PAD));
    let written = ENGINE
        .encode_slice(value, &mut out[start..])
        .expect("four characters for every three bytes begun");
    out.truncate(start + written);
}

/// Writes a string in quotes, escaped as Go does. Bytes that are not UTF-8 become U+FFFD each.
pub(crate) fn string(out: &mut Vec<u8>, text: &[u8]) {
    out.push(b'"');
    let is_plain = |byte: u8| {
        let is_special =
            (byte == b'"') | (byte == b'\\') | (byte == b'<') | (byte == b'>') | (byte == b'&');
        (b' '..=b'~').contains(&byte) & !is_special
    };
    // A search that stops early would not be vectorized.
    if text.iter().fold(true, |all, byte| all & is_plain(*byte)) {
        out.extend_from_slice(text);
    } else {
        for chunk in text.utf8_chunks() {
            chunk.valid().chars().for_each(|c| char(out, c));
            chunk
                .invalid()
                .iter()
                .for_each(|_| out.extend_from_slice(b"\\ufffd"));
        }
    }
    out.push(b'"');
}

fn char(out: &mut Vec<u8>, c: char) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    let short = match c {
        '"' => b'"',
        '\\' => b'\\',
        '\u{8}' => b'b',
        '\u{c}' => b'f',
        '\n' => b'n',
        '\r' => b'r',
        '\t' => b't',
        '\0'..='\u{1f}' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
            let code = c as u32 as usize;
            out.extend_from_slice(b"\\u");
            out.extend([12, 8, 4, 0].map(|shift| HEX[(code >> shift) & 15]));
            return;
        }
        c => {
            out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            return;
        }
    };
    out.extend_from_slice(&[b'\\', short]);
}

/// Longest indented document, bytes. In deep nesting, indentation turns two bytes into hundreds.
pub(crate) const PRETTY_BYTES_MAX: usize = 4 * limits::DOCUMENT_BYTES_MAX;

/// A compact document in the requested style.
pub(crate) fn styled(compact: Bytes, style: Style) -> Bytes {
    if style == Style::Compact {
        return compact;
    }
    let mut out = Vec::with_capacity(compact.len() * 2);
    Indenter::default().write(&compact, &mut out);
    if out.len() > PRETTY_BYTES_MAX {
        return compact;
    }
    style.end(&mut out);
    out.into()
}

/// Indents a compact document as Go's `json.Indent`, one piece after the other.
#[derive(Default)]
pub(crate) struct Indenter {
    depth: usize,
    in_string: bool,
    is_escaped: bool,
    /// The last byte opened an array or object, which may be empty.
    has_opened: bool,
}

impl Indenter {
    /// Appends the next piece, which may end anywhere. Output beyond [`PRETTY_BYTES_MAX`] is not indented.
    pub(crate) fn write(&mut self, piece: &[u8], out: &mut Vec<u8>) {
        for byte in piece.iter().copied() {
            if self.in_string {
                out.push(byte);
                self.in_string = self.is_escaped || byte != b'"';
                self.is_escaped = !self.is_escaped && byte == b'\\';
                continue;
            }
            let closes = matches!(byte, b'}' | b']');
            if closes {
                self.depth = self.depth.saturating_sub(1);
            }
            // An empty array or object stays on one line.
            if closes != self.has_opened {
                self.line(out);
            }
            self.has_opened = matches!(byte, b'{' | b'[');
            out.push(byte);
            match byte {
                b'{' | b'[' => self.depth += 1,
                b',' => self.line(out),
                b':' => out.push(b' '),
                _ => self.in_string = byte == b'"',
            }
        }
    }

    fn line(&self, out: &mut Vec<u8>) {
        if out.len() <= PRETTY_BYTES_MAX {
            out.push(b'\n');
            (0..self.depth).for_each(|_| out.extend_from_slice(INDENT));
        }
    }
}

pub(crate) fn number(out: &mut Vec<u8>, number: u64) {
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}

/// Any value as a document in `style`.
pub fn document(value: &impl Serialize, style: Style) -> Bytes {
    let mut out = Vec::with_capacity(256);
    serde_json::to_writer(&mut out, value).expect("strings and numbers into memory");
    styled(out.into(), style)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};
    use wire::Index;

    use super::*;

    fn array(style: Style, rows: &[KvRowRef<'_>]) -> Vec<u8> {
        let mut out = vec![b'['];
        for (at, one) in rows.iter().enumerate() {
            row(&mut out, style, one, 0, at == 0);
        }
        style.end_array(&mut out, rows.is_empty());
        out
    }

    #[test]
    fn documents_are_indented_as_go_does() {
        let value = json!({"a": [1, {"b": "x,{\"}:\\"}], "c": [], "d": {}, "e": null, "f": "\\\""});
        let compact = serde_json::to_vec(&value).unwrap();
        assert_eq!(styled(compact.clone().into(), Style::Compact), compact);
        let pretty = styled(compact.clone().into(), Style::Pretty);
        let mut expected = Vec::new();
        let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
        let mut serializer = serde_json::Serializer::with_formatter(&mut expected, formatter);
        serde::Serialize::serialize(&value, &mut serializer).unwrap();
        expected.push(b'\n');
        assert_eq!(pretty, expected);
        for length in 1..compact.len() {
            let (mut indenter, mut out) = (Indenter::default(), Vec::new());
            let pieces = compact.chunks(length);
            pieces.for_each(|piece| indenter.write(piece, &mut out));
            Style::Pretty.end(&mut out);
            assert_eq!(out, expected, "{length}");
        }
    }

    /// The size of the indentation is limited. Each element is indented by its depth, so a long list nested a
    /// hundred levels deep would take gigabytes.
    #[test]
    fn a_document_that_would_be_all_indents_stays_compact() {
        let zeros = "0,".repeat(PRETTY_BYTES_MAX / 400);
        let deep = format!("{}{zeros}0{}", "[".repeat(120), "]".repeat(120));
        let compact = Bytes::from(deep);
        assert_eq!(styled(compact.clone(), Style::Pretty), compact);
    }

    fn sample() -> KvRowRef<'static> {
        KvRowRef {
            key: b"a/b",
            value: b"v1!",
            flags: 42,
            create_index: Index(11),
            modify_index: Index(12),
            lock_index: 1,
            session: b"",
        }
    }

    #[test]
    fn a_row_is_written_as_consul_writes_it() {
        assert_eq!(
            String::from_utf8(array(Style::Compact, &[sample()])).unwrap(),
            r#"[{"LockIndex":1,"Key":"a/b","Flags":42,"Value":"djEh","CreateIndex":11,"ModifyIndex":12}]"#
        );
        let held = KvRowRef {
            session: b"adf4238a",
            value: b"",
            ..sample()
        };
        assert_eq!(
            String::from_utf8(array(Style::Pretty, &[held])).unwrap(),
            "[\n    {\n        \"LockIndex\": 1,\n        \"Key\": \"a/b\",\n        \"Flags\": 42,\n        \
             \"Value\": null,\n        \"Session\": \"adf4238a\",\n        \"CreateIndex\": 11,\n        \
             \"ModifyIndex\": 12\n    }\n]\n"
        );
        assert_eq!(array(Style::Pretty, &[]), b"[]\n");
        assert_eq!(array(Style::Compact, &[]), b"[]");
    }

    #[test]
    fn a_ttl_is_the_last_member() {
        for (ttl_ms, text) in [(1, "1ms"), (29_500, "29.5s"), (604_800_000, "168h0m0s")] {
            let mut out = Vec::new();
            row(&mut out, Style::Compact, &sample(), ttl_ms, true);
            let end = format!(r#""ModifyIndex":12,"TTL":"{text}"}}"#);
            assert!(out.ends_with(end.as_bytes()), "{text}");
        }
    }

    #[test]
    fn strings_are_escaped_as_go_does() {
        let mut out = Vec::new();
        string(
            &mut out,
            b"<a&b>\"\\\x08\x0c\n\r\t\x01\x7f\xff\xc3\xa9\xe2\x80\xa8",
        );
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "\"\\u003ca\\u0026b\\u003e\\\"\\\\\\b\\f\\n\\r\\t\\u0001\x7f\\ufffd\u{e9}\\u2028\""
        );
    }

    proptest! {
        /// serde_json reads back what was written, in both styles, for any bytes.
        #[test]
        fn rows_read_back_as_serde_json_reads_them(
            key in prop_oneof![
                any::<String>().prop_map(String::into_bytes),
                proptest::collection::vec(any::<u8>(), 0..40),
            ],
            value in proptest::collection::vec(any::<u8>(), 0..100),
            session in "[a-f0-9-]{0,36}",
            numbers in any::<[u64; 4]>(),
            count in 0usize..4,
        ) {
            let row = KvRowRef {
                key: &key,
                value: &value,
                flags: numbers[0],
                create_index: Index(numbers[1]),
                modify_index: Index(numbers[2]),
                lock_index: numbers[3],
                session: session.as_bytes(),
            };
            let mut text = String::new();
            for chunk in key.utf8_chunks() {
                text.push_str(chunk.valid());
                chunk.invalid().iter().for_each(|_| text.push('\u{fffd}'));
            }
            let mut expected = json!({
                "LockIndex": numbers[3],
                "Key": text,
                "Flags": numbers[0],
                "Value": general_purpose::STANDARD.encode(&value),
                "CreateIndex": numbers[1],
                "ModifyIndex": numbers[2],
            });
            if value.is_empty() {
                expected["Value"] = Value::Null;
            }
            if !session.is_empty() {
                expected["Session"] = json!(session);
            }
            for style in [Style::Compact, Style::Pretty] {
                let written = array(style, &vec![row; count]);
                let read: Value = serde_json::from_slice(&written).unwrap();
                prop_assert_eq!(read, Value::Array(vec![expected.clone(); count]));
            }
        }
    }
}
