//! Prints columns, JSON and lines as Consul's command line does.
//!
//! A closed pipe (`curia … | head`) ends the output, not the command.

use std::{borrow::Cow, fmt::Display, io, io::Write};

use clap::Args;
use curia_syntax::json::string_len;
use rustix::{
    fs::{FileType, Mode, fchmod, fstat},
    process::geteuid,
};
use serde::Serialize;

use crate::error::CliError;

/// A long document is written in pieces of this length, bytes.
pub(crate) const PIECE_BYTES: usize = 64 * 1024;

/// The output format of a command.
#[derive(Args, Debug, Default)]
pub(crate) struct Format {
    /// Output format: pretty or json
    #[arg(long = "format", value_name = "FORMAT", default_value = "pretty")]
    format: String,
}

impl Format {
    /// Whether it is JSON.
    pub(crate) fn json(&self) -> Result<bool, CliError> {
        match &*self.format {
            "json" => Ok(true),
            "pretty" => Ok(false),
            other => Err(CliError(format!(
                "Unknown format: {other}; use pretty or json"
            ))),
        }
    }
}

/// Writes to standard output.
pub(crate) fn write_out(out: &[u8]) -> Result<(), CliError> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(out).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => {
            written.map_err(|error| CliError(format!("Error! cannot write the output: {error}")))
        }
    }
}

/// Takes standard output from other users if it is this user's regular file. A command that prints secrets calls it first.
pub(crate) fn make_private() {
    let stdout = io::stdout();
    let Ok(file) = fstat(&stdout) else { return };
    let mode = Mode::from_raw_mode(file.st_mode);
    let others = Mode::RWXG | Mode::RWXO;
    if FileType::from_raw_mode(file.st_mode) == FileType::RegularFile
        && file.st_uid == geteuid().as_raw()
        && mode.intersects(others)
        && let Err(error) = fchmod(&stdout, mode - others)
    {
        // Some file systems have no modes.
        note(format_args!(
            "Warning: the output has secrets, and its file cannot be made private: {error}"
        ));
    }
}

/// Writes one line, or several, to standard output.
pub(crate) fn say(text: impl AsRef<str>) -> Result<(), CliError> {
    let text = text.as_ref();
    write_out(format!("{text}\n").as_bytes())
}

/// Writes a value to standard output as indented JSON.
pub(crate) fn say_json(value: &impl Serialize) -> Result<(), CliError> {
    let json = serde_json::to_string(value)
        .map_err(|error| CliError(format!("Error! cannot write the output: {error}")))?;
    say_document(json.as_bytes())
}

/// Writes a JSON response to standard output, indented.
pub(crate) fn say_document(body: &[u8]) -> Result<(), CliError> {
    // The lossy conversion is several times slower.
    let json = str::from_utf8(body).map_or_else(|_| String::from_utf8_lossy(body), Cow::from);
    let mut indenter = Indenter::new("    ");
    for token in tokens(&json) {
        indenter.push(token);
        if indenter.out.len() >= PIECE_BYTES {
            write_out(indenter.out.as_bytes())?;
            indenter.out.clear();
        }
    }
    say(indenter.out)
}

/// Writes one line, or several, to standard error. A failure is ignored, because a full log disk or a closed terminal
/// must not stop a command's work.
pub(crate) fn note(text: impl Display) {
    let _ = io::stderr().write_all(format!("{text}\n").as_bytes());
}

/// Cells in columns, two spaces apart; the first row is the heading. An empty cell shows nothing.
pub(crate) fn columns(rows: &[Vec<String>]) -> String {
    columns_apart(rows, "  ")
}

/// As [`columns`], with `gap` between them.
pub(crate) fn columns_apart(rows: &[Vec<String>], gap: &str) -> String {
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..rows.first().map_or(0, Vec::len)).map(width).collect();
    let mut out = String::new();
    for row in rows {
        let cells: Vec<String> = row
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{cell:width$}"))
            .collect();
        out.push_str(cells.join(gap).trim_end());
        out.push('\n');
    }
    out
}

/// `key=value` pairs, as Consul's columns show them.
pub(crate) fn pairs<'a>(
    map: impl IntoIterator<Item = (&'a String, &'a String)>,
    between: &str,
) -> String {
    let pairs: Vec<String> = map
        .into_iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    pairs.join(between)
}

/// A JSON document without the white space between its parts.
pub(crate) fn compact(json: &str) -> String {
    tokens(json).collect()
}

/// A JSON document indented as Go's `json.MarshalIndent` does; names stay in their order, which a
/// map of `serde_json` would not keep.
pub(crate) fn indented(json: &str, unit: &str) -> String {
    let mut indenter = Indenter::new(unit);
    tokens(json).for_each(|token| indenter.push(token));
    indenter.out
}

/// The strings, literals and punctuation marks of a JSON document.
fn tokens(mut json: &str) -> impl Iterator<Item = &str> {
    let is_mark = |byte: u8| matches!(byte, b'{' | b'}' | b'[' | b']' | b',' | b':');
    std::iter::from_fn(move || {
        json = json.trim_ascii_start();
        let bytes = json.as_bytes();
        let end = match *bytes.first()? {
            b'"' => string_len(bytes),
            byte if is_mark(byte) => 1,
            _ => {
                let ends =
                    |byte: &u8| is_mark(*byte) || *byte == b'"' || byte.is_ascii_whitespace();
                bytes.iter().position(ends).unwrap_or(bytes.len())
            }
        };
        let (token, rest) = json.split_at(end);
        json = rest;
        Some(token)
    })
}

/// Writes the tokens of a document with line breaks and indentation.
struct Indenter<'u> {
    unit: &'u str,
    depth: usize,
    /// The first byte of the last token.
    last: u8,
    out: String,
}

impl<'u> Indenter<'u> {
    fn new(unit: &'u str) -> Self {
        Self {
            unit,
            depth: 0,
            last: 0,
            out: String::new(),
        }
    }

    fn push(&mut self, token: &str) {
        let first = token.as_bytes()[0];
        let closes = matches!(first, b'}' | b']');
        self.depth = self.depth.saturating_sub(closes.into());
        let starts_line = match self.last {
            b'{' | b'[' => !closes,
            b',' => true,
            _ => closes,
        };
        if starts_line {
            self.out.push('\n');
            (0..self.depth).for_each(|_| self.out.push_str(self.unit));
        }
        self.out.push_str(token);
        match first {
            b'{' | b'[' => self.depth += 1,
            b':' => self.out.push(' '),
            _ => {}
        }
        self.last = first;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    fn documents() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            "[ -~\u{e9}\n\\\\\"]{0,8}".prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 32, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                prop::collection::btree_map("[ -~]{0,4}", inner, 0..4)
                    .prop_map(|map| Value::Object(map.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn indenting_is_serdes_and_compacting_takes_it_back(document in documents()) {
            let flat = document.to_string();
            let mut expected = Vec::new();
            let format = serde_json::ser::PrettyFormatter::with_indent(b"\t");
            let mut serializer = serde_json::Serializer::with_formatter(&mut expected, format);
            serde::Serialize::serialize(&document, &mut serializer).unwrap();
            prop_assert_eq!(indented(&flat, "\t").into_bytes(), expected);
            prop_assert_eq!(compact(&indented(&flat, "  ")), flat);
        }
    }

    #[test]
    fn a_text_that_is_no_document_loses_only_white_space() {
        for text in ["", "]}", "\"a b", "\"\\", "\"\\\u{e9}", "<html>\u{e9}"] {
            assert_eq!(compact(&indented(text, " ")), text);
        }
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let row = |cells: [&str; 3]| cells.map(String::from).to_vec();
        assert_eq!(
            columns(&[row(["A", "Longer", "C"]), row(["wide", "", "x"])]),
            "A     Longer  C\nwide          x\n"
        );
    }
}
