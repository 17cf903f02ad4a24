//! The HCL 1 parser.
//!
//! The maintained Rust parser reads HCL 2, a stricter language. It rejects two blocks on one line
//! (common in shell one-liners), two attributes of a block on one line, commas between them, and `${…}`
//! in a name. HCL 1 is small enough to parse here:
//!
//! ```text
//! items   = { item [","] }
//! item    = key { key } block | key "=" value
//! key     = identifier | string
//! block   = "{" items "}"
//! value   = string | heredoc | block | list | number | "true" | "false" | "null"
//! list    = "[" [ value ] { "," [ value ] } "]"
//! comment = "#" … | "//" … | "/*" … "*/"
//! ```
//!
//! `null` is taken from JSON, so that everything JSON can express can be written in HCL too. As in HCL
//! 1, quotes inside `${…}` do not end a string; the text is kept unchanged.
//!
//! An error quotes no value, which may be a secret that lacks its quotes.

use serde_json::Number;

use super::{Node, Position, SyntaxError};
use crate::hints;

/// Maximum nesting of blocks and lists. Real files reach about ten. Each level costs a stack frame in
/// the parser, and another when the tree is dropped.
const NESTING_MAX: usize = 64;

/// What becomes of text that follows a CR in a comment. Editors show it as a line of its own, and HCL ignores it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AfterCr {
    Refused,
    Ignored,
}

/// Reads a whole text, and appends the offset of each key to `key_offsets`.
pub(super) fn parse(
    text: &str,
    after_cr: AfterCr,
    key_offsets: Option<&mut Vec<usize>>,
) -> Result<Vec<(String, Node)>, SyntaxError> {
    let mut reader = Reader {
        text,
        at: 0,
        nesting: 0,
        after_cr,
        key_offsets,
    };
    reader.document().map_err(|why| SyntaxError {
        text: why,
        at: Position::of(text, reader.at),
    })
}

struct Reader<'a> {
    text: &'a str,
    /// Offset of the next byte, always between two characters.
    at: usize,
    nesting: usize,
    after_cr: AfterCr,
    key_offsets: Option<&'a mut Vec<usize>>,
}

impl Reader<'_> {
    fn document(&mut self) -> Result<Vec<(String, Node)>, String> {
        let items = self.items()?;
        match self.peek()? {
            None => Ok(items),
            Some(b'{') => {
                Err(self.wrong("a name is needed; JSON must have nothing before its brace"))
            }
            Some(_) => Err(self.wrong("a name is needed")),
        }
    }

    /// The next key of an item, whose offset is recorded.
    fn noted_key(&mut self) -> Result<Option<String>, String> {
        self.peek()?;
        let (start, key) = (self.at, self.key()?);
        if let (Some(offsets), Some(_)) = (&mut self.key_offsets, &key) {
            offsets.push(start);
        }
        Ok(key)
    }

    fn items(&mut self) -> Result<Vec<(String, Node)>, String> {
        let mut items = Vec::new();
        while let Some(key) = self.noted_key()? {
            let value = match self.take(b'=')? {
                true => self.value()?,
                false => self.labelled()?,
            };
            self.take(b',')?;
            items.push((key, value));
        }
        Ok(items)
    }

    /// A block behind further keys, each of which holds the rest.
    fn labelled(&mut self) -> Result<Node, String> {
        let mut labels = Vec::new();
        while let Some(label) = self.noted_key()? {
            labels.push(label);
            if self.nesting + labels.len() > NESTING_MAX {
                return Err(self.wrong("nested too deeply"));
            }
        }
        if !self.take(b'{')? {
            return Err(self.wrong("\"=\" or \"{\" is needed"));
        }
        let block = self.block()?;
        let hold = |inner, label| Node::Object(vec![(label, inner)]);
        Ok(labels.into_iter().rev().fold(block, hold))
    }

    /// A block whose brace was taken.
    fn block(&mut self) -> Result<Node, String> {
        self.deeper()?;
        let items = self.items()?;
        if !self.take(b'}')? {
            return Err(self.wrong("a name or \"}\" is needed"));
        }
        self.nesting -= 1;
        Ok(Node::Object(items))
    }

    fn list(&mut self) -> Result<Node, String> {
        self.deeper()?;
        let mut list = Vec::new();
        while !self.take(b']')? {
            if self.take(b',')? {
                continue;
            }
            list.push(self.value()?);
            if !self.take(b',')? && self.peek()? != Some(b']') {
                return Err(self.wrong("\",\" or \"]\" is needed"));
            }
        }
        self.nesting -= 1;
        Ok(Node::List(list))
    }

    fn deeper(&mut self) -> Result<(), String> {
        self.nesting += 1;
        match self.nesting > NESTING_MAX {
            true => Err(self.wrong("nested too deeply")),
            false => Ok(()),
        }
    }

    fn value(&mut self) -> Result<Node, String> {
        match self.peek()? {
            Some(b'"') => Ok(Node::Text(self.string()?)),
            Some(b'{') => {
                self.at += 1;
                self.block()
            }
            Some(b'[') => {
                self.at += 1;
                self.list()
            }
            Some(b'<') => self.heredoc().map(Node::Text),
            Some(b'-' | b'.' | b'0'..=b'9') => self.number(),
            _ => self.named_value(),
        }
    }

    fn named_value(&mut self) -> Result<Node, String> {
        let begun = self.at;
        match self.key()?.as_deref() {
            Some("true") => Ok(Node::Flag(true)),
            Some("false") => Ok(Node::Flag(false)),
            Some("null") => Ok(Node::Null),
            Some(_) => {
                self.at = begun;
                Err(self.wrong("this word is not a value: put strings in quotes"))
            }
            None => Err(self.wrong("a value is needed")),
        }
    }

    fn number(&mut self) -> Result<Node, String> {
        let begun = self.at;
        let word = self.word(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '+' | '.'));
        number(&word).map(Node::Number).ok_or_else(|| {
            self.at = begun;
            self.wrong("this is not a number: quote strings, and durations such as \"30s\"")
        })
    }

    /// `<<MARK`, lines, and MARK alone on the last one. After `<<-MARK` the lines lose the
    /// indentation of the last one, if all have it. After `<<MARK` that indentation ends the text.
    fn heredoc(&mut self) -> Result<String, String> {
        let rest = &self.text[self.at..];
        let (first, body) = rest.split_once('\n').unwrap_or((rest, ""));
        let marked = first.trim_end().strip_prefix("<<").unwrap_or_default();
        let (mark, cut) = match marked.strip_prefix('-') {
            Some(mark) => (mark, true),
            None => (marked, false),
        };
        if mark.is_empty() || !mark.chars().all(|c| c.is_alphanumeric() || c == '_') {
            return Err(self.wrong("a heredoc must start with <<MARK followed by a newline"));
        }
        let mut at = self.at + first.len() + 1;
        let mut lines = Vec::new();
        for (line, whole) in body.lines().zip(body.split_inclusive('\n')) {
            let Some(indent) = line.strip_suffix(mark).filter(|before| is_blank(before)) else {
                lines.push(line);
                at += whole.len();
                continue;
            };
            self.at = at + line.len();
            let end = if cut { "" } else { indent };
            let cut = cut && lines.iter().all(|line| line.starts_with(indent));
            let skipped = if cut { indent.len() } else { 0 };
            return Ok(lines
                .iter()
                .flat_map(|line| [&line[skipped..], "\n"])
                .chain([end])
                .collect());
        }
        Err(self.wrong(&format!(
            "unterminated heredoc: end it with a line that has {mark} alone"
        )))
    }

    fn key(&mut self) -> Result<Option<String>, String> {
        if self.peek()? == Some(b'"') {
            return self.string().map(Some);
        }
        let is_name = self.text[self.at..].starts_with(|c: char| c.is_alphabetic() || c == '_');
        Ok(is_name.then(|| self.word(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | '.'))))
    }

    fn word(&mut self, belongs: impl Fn(char) -> bool) -> String {
        let rest = &self.text[self.at..];
        let length = rest.find(|c: char| !belongs(c)).unwrap_or(rest.len());
        self.at += length;
        rest[..length].to_owned()
    }

    fn string(&mut self) -> Result<String, String> {
        let opened = self.at;
        self.at += 1;
        // Bytes, because `\x` and octal escapes give one byte of a character each.
        let mut out = Vec::new();
        let mut braces = 0_usize;
        let refuse = |reader: &mut Self, why: &str| {
            reader.at = opened;
            reader.wrong(why)
        };
        while let Some(next) = self.text[self.at..].chars().next() {
            let after_dollar = self.text[..self.at].ends_with('$');
            self.at += next.len_utf8();
            match next {
                '"' if braces == 0 => {
                    let why = "the escaped bytes of this string are not UTF-8: write a character \
                               as \\uXXXX";
                    return String::from_utf8(out).map_err(|_| refuse(self, why));
                }
                '\n' if braces == 0 => break,
                '\\' if braces == 0 => {
                    let Some(length) = unescape(&self.text[self.at..], &mut out) else {
                        self.at -= 1;
                        return Err(
                            self.wrong("invalid escape sequence: write a backslash as \\\\")
                        );
                    };
                    self.at += length;
                    continue;
                }
                '{' if braces > 0 || after_dollar => braces += 1,
                '}' if braces > 0 => braces -= 1,
                _ => {}
            }
            out.extend(next.encode_utf8(&mut [0; 4]).bytes());
        }
        Err(refuse(
            self,
            "unterminated string: close it on the same line",
        ))
    }

    /// Takes the sign if it comes next.
    fn take(&mut self, sign: u8) -> Result<bool, String> {
        let comes = self.peek()? == Some(sign);
        self.at += usize::from(comes);
        Ok(comes)
    }

    /// The first byte of what comes next, behind blanks and comments.
    fn peek(&mut self) -> Result<Option<u8>, String> {
        loop {
            let rest = &self.text[self.at..];
            let blank = rest.len() - rest.trim_start().len();
            self.at += blank;
            let rest = &rest[blank..];
            if rest.starts_with('#') || rest.starts_with("//") {
                let comment = &rest[..rest.find('\n').unwrap_or(rest.len())];
                if self.after_cr == AfterCr::Refused && comment.trim_end().contains('\r') {
                    return Err(self.wrong(
                        "this comment ends in CR alone, and would hide the next line: save the text with LF or CRLF",
                    ));
                }
                self.at += comment.len();
            } else if let Some(comment) = rest.strip_prefix("/*") {
                match comment.find("*/") {
                    Some(end) => self.at += 2 + end + 2,
                    None => return Err(self.wrong("unterminated comment: close it with */")),
                }
            } else {
                return Ok(rest.bytes().next());
            }
        }
    }

    fn wrong(&self, why: &str) -> String {
        let hint = hints::before(&self.text[self.at..]);
        format!("{}: {why}{hint}", Position::of(self.text, self.at))
    }
}

/// Appends what the escape sequence at the start of `text` stands for, and returns its length. `text`
/// starts after the backslash.
fn unescape(text: &str, out: &mut Vec<u8>) -> Option<usize> {
    let digits = |from: usize, to: usize, radix: u32| {
        let digits = text.get(from..to).filter(|text| !text.starts_with('+'))?;
        u32::from_str_radix(digits, radix).ok()
    };
    let (byte, length) = match text.bytes().next()? {
        b'a' => (0x07, 1),
        b'b' => (0x08, 1),
        b'f' => (0x0c, 1),
        b'n' => (b'\n', 1),
        b'r' => (b'\r', 1),
        b't' => (b'\t', 1),
        b'v' => (0x0b, 1),
        byte @ (b'"' | b'\\') => (byte, 1),
        b'x' => (u8::try_from(digits(1, 3, 16)?).ok()?, 3),
        b'0'..=b'7' => (u8::try_from(digits(0, 3, 8)?).ok()?, 3),
        letter @ (b'u' | b'U') => {
            let length = if letter == b'u' { 5 } else { 9 };
            let character = match digits(1, length, 16)? {
                // As Go encodes a surrogate.
                0xd800..=0xdfff => char::REPLACEMENT_CHARACTER,
                number => char::from_u32(number)?,
            };
            out.extend(character.encode_utf8(&mut [0; 4]).bytes());
            return Some(length);
        }
        _ => return None,
    };
    out.push(byte);
    Some(length)
}

fn is_blank(text: &str) -> bool {
    text.chars().all(char::is_whitespace)
}

/// A number as Go reads it: whole ones also with `0x`, or in octal behind a zero.
fn number(word: &str) -> Option<Number> {
    let digits = word.strip_prefix('-').unwrap_or(word);
    let (digits, radix) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (&digits[2..], 16),
        [b'0', _, ..] if digits.bytes().all(|b| b.is_ascii_digit()) => (&digits[1..], 8),
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => (digits, 10),
        _ => return None,
    };
    if radix == 10 && !digits.bytes().all(|b| b.is_ascii_digit()) {
        return Number::from_f64(word.parse().ok()?);
    }
    // A sign among the digits would be read as one.
    let digits = Some(digits).filter(|digits| !digits.contains(['-', '+']))?;
    let size = i128::from_str_radix(digits, radix).ok()?;
    let value = if word.starts_with('-') { -size } else { size };
    let positive = || u64::try_from(value).map(Number::from);
    i64::try_from(value)
        .map(Number::from)
        .or_else(|_| positive())
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hcl::parse;

    fn one(value: Node) -> Vec<(String, Node)> {
        vec![("a".into(), value)]
    }

    fn text(text: &str) -> Node {
        Node::Text(text.into())
    }

    #[test]
    fn a_comment_hides_no_line_that_follows_a_cr() {
        let hiding = "b = 1\n# why\ra = true\r";
        assert!(parse(hiding).unwrap_err().contains("ends in CR alone"));
        assert_eq!(crate::hcl::parse_stored(hiding).unwrap().len(), 1);
        assert_eq!(
            parse("# why\r\r\na = true // end\r"),
            Ok(one(Node::Flag(true)))
        );
    }

    #[test]
    fn what_hcl_1_allows_is_read() {
        for (source, node) in [
            ("a = \"b\"", text("b")),
            ("\"a\" = \"b\",", text("b")),
            (
                r#"a="\"\\\n\u00e9\U0001F600""#,
                text("\"\\\n\u{e9}\u{1F600}"),
            ),
            ("a = \"${x[\"y\"]}\"", text("${x[\"y\"]}")),
            (
                "a = -1.5e+3",
                Node::Number(Number::from_f64(-1500.0).unwrap()),
            ),
            ("a=-7", Node::Number((-7).into())),
            ("a = 0x1F", Node::Number(31.into())),
            ("a = 0644", Node::Number(0o644.into())),
            ("a = 18446744073709551615", Node::Number(u64::MAX.into())),
            ("a = true // yes", Node::Flag(true)),
            ("a = null", Node::Null),
            (
                "a = [\"b\", \"c\",]",
                Node::List(vec![text("b"), text("c")]),
            ),
            ("a = <<E\n b\n\n  E", text(" b\n\n  ")),
            (r#"a = "\x41\101\xc3\xA9\303\251""#, text("AAéé")),
            (r#"a = "\a\b\f\r\t\v\000""#, text("\x07\x08\x0c\r\t\x0b\0")),
            (r#"a = "\ud800""#, text("\u{fffd}")),
            (r#"a = "\x24{\x41""#, text("${A")),
            ("a = .5", Node::Number(Number::from_f64(0.5).unwrap())),
            ("a = 80.", Node::Number(Number::from_f64(80.0).unwrap())),
            ("a = 09.5", Node::Number(Number::from_f64(9.5).unwrap())),
            ("a = 1E3", Node::Number(Number::from_f64(1000.0).unwrap())),
            ("a = [,\"b\",,]", Node::List(vec![text("b")])),
            (
                "a { büro = \"b\" }",
                Node::Object(vec![("büro".into(), text("b"))]),
            ),
            ("a = <<-E\r\n  b\r\n   c E\r\n  E\r\n", text("b\n c E\n")),
            ("a = <<-E\n  b\n c\n  E\n", text("  b\n c\n")),
            ("a = <<E\nE\n", text("")),
            ("a { }", Node::Object(vec![])),
            ("a = { }", Node::Object(vec![])),
            (
                "a \"b\" { c = \"d\" c=\"e\", }",
                Node::Object(vec![(
                    "b".into(),
                    Node::Object(vec![("c".into(), text("d")), ("c".into(), text("e"))]),
                )]),
            ),
        ] {
            assert_eq!(parse(source), Ok(one(node)), "{source}");
        }
        let two = parse("a { } /* and */ a = \"b\" # end").unwrap();
        assert_eq!(two.len(), 2);
    }

    #[test]
    fn what_is_wrong_has_its_line_and_column() {
        for (source, why) in [
            ("a", "line 1, column 2: \"=\" or \"{\" is needed"),
            (
                "a \"b\" = \"c\"",
                "line 1, column 7: \"=\" or \"{\" is needed",
            ),
            (
                "a {\n b = \"c\"\n",
                "line 3, column 1: a name or \"}\" is needed",
            ),
            (
                "a = \"b\n\"",
                "line 1, column 5: unterminated string: close it on the same line",
            ),
            (
                "a = \"b",
                "line 1, column 5: unterminated string: close it on the same line",
            ),
            (
                r#"a = "C:\data""#,
                r"line 1, column 8: invalid escape sequence: write a backslash as \\",
            ),
            (
                r#"a = "\u00""#,
                r"line 1, column 6: invalid escape sequence: write a backslash as \\",
            ),
            (
                r#"a = "\400""#,
                r"line 1, column 6: invalid escape sequence: write a backslash as \\",
            ),
            (
                r#"a = "\U00110000""#,
                r"line 1, column 6: invalid escape sequence: write a backslash as \\",
            ),
            (
                r#"a = "\xe9""#,
                r"line 1, column 5: the escaped bytes of this string are not UTF-8: write a character as \uXXXX",
            ),
            (
                "// b\n{}",
                "line 2, column 1: a name is needed; JSON must have nothing before its brace",
            ),
            (
                "a = 'b'",
                "line 1, column 5: a value is needed; put strings in double quotes",
            ),
            ("a = ", "line 1, column 5: a value is needed"),
            (
                "a = b",
                "line 1, column 5: this word is not a value: put strings in quotes",
            ),
            (
                "a = 30s",
                "line 1, column 5: this is not a number: quote strings, and durations such as \"30s\"",
            ),
            (
                "a = <<E\nEE\n",
                "line 1, column 5: unterminated heredoc: end it with a line that has E alone",
            ),
            (
                "a = <<\n",
                "line 1, column 5: a heredoc must start with <<MARK followed by a newline",
            ),
            ("a = [1 2]", "line 1, column 8: \",\" or \"]\" is needed"),
            (
                "a = \u{201c}b\u{201d}",
                "line 1, column 5: a value is needed; \u{201c} is a typographic quotation mark: write \"",
            ),
            ("€ = 1", "line 1, column 1: a name is needed"),
            ("a {} }", "line 1, column 6: a name is needed"),
            (
                "/* a",
                "line 1, column 1: unterminated comment: close it with */",
            ),
        ] {
            assert_eq!(parse(source), Err(why.into()), "{source}");
        }
    }

    #[test]
    fn malformed_numbers_are_not_numbers() {
        for word in [
            "-",
            "-inf",
            "0x",
            "0x-1",
            "089",
            "1.2.3",
            "1_000",
            "99999999999999999999",
        ] {
            assert_eq!(number(word), None, "{word}");
        }
    }

    #[test]
    fn nesting_is_bounded() {
        let nested = |depth| format!("a = {}{}", "[".repeat(depth), "]".repeat(depth));
        assert!(parse(&nested(NESTING_MAX)).is_ok());
        let error = parse(&nested(NESTING_MAX + 1)).unwrap_err();
        assert!(error.ends_with("nested too deeply"), "{error}");
        assert!(parse(&"a {".repeat(100_000)).is_err());
    }

    /// Each label of a block counts as a level. Otherwise `a a a … {}`, well within the size limit of a
    /// policy, makes a tree so deep that dropping it overflows the executor's stack.
    #[test]
    fn labels_are_nesting_too() {
        let labels = |count| format!("{}{{}}", "a ".repeat(count));
        assert!(parse(&labels(NESTING_MAX)).is_ok());
        let error = parse(&labels(128 * 1024 - 1)).unwrap_err();
        assert!(error.ends_with("nested too deeply"), "{error}");
    }
}
