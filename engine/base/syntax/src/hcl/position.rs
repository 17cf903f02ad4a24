//! Positions in a text of HCL or JSON: that of a syntax error, and that of a member.
//!
//! The tree has no positions. Its members are in the order of their keys in the text, so the position of a member is
//! that of the key with its number.

use std::fmt;

use super::{Node, is_json, parse, reader};

/// A line and a column, both from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The line.
    pub line: usize,
    /// The column.
    pub column: usize,
}

impl Position {
    /// The position of the byte at `offset`.
    pub(super) fn of(text: &str, offset: usize) -> Self {
        let before = &text[..offset];
        Self {
            line: before.matches('\n').count() + 1,
            column: before.chars().rev().take_while(|c| *c != '\n').count() + 1,
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

/// Why a text is not HCL or JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// The message, with the position. It may quote the text.
    pub text: String,
    /// Where the parser stopped.
    pub at: Position,
}

/// The line of a member's key. `path` has the member's number at each level, from 0, and the blocks of a list count
/// as one block. `None` if there is no such member.
pub fn line_of_member(text: &str, path: &[usize]) -> Option<usize> {
    let root = Node::Object(parse(text).ok()?);
    let (mut node, mut keys) = (&root, 0);
    for number in path {
        let members = members(node);
        let before = members.get(..*number)?.iter();
        keys += before.map(|it| 1 + count_keys(it)).sum::<usize>() + 1;
        node = members.get(*number)?;
    }
    let mut offsets = Vec::new();
    match is_json(text) {
        true => find_json_keys(text, &mut offsets),
        false => drop(reader::parse(
            text,
            reader::AfterCr::Ignored,
            Some(&mut offsets),
        )),
    }
    Some(Position::of(text, *offsets.get(keys.checked_sub(1)?)?).line)
}

fn members(node: &Node) -> Vec<&Node> {
    match node {
        Node::Object(members) => members.iter().map(|(_, value)| value).collect(),
        Node::List(items) => items.iter().flat_map(members).collect(),
        _ => Vec::new(),
    }
}

fn count_keys(node: &Node) -> usize {
    members(node).into_iter().map(|it| 1 + count_keys(it)).sum()
}

/// Appends the offset of each key of valid JSON: the string before each colon.
fn find_json_keys(text: &str, offsets: &mut Vec<usize>) {
    let (mut bytes, mut in_string, mut start) = (text.bytes().enumerate(), false, 0);
    while let Some((at, byte)) = bytes.next() {
        match (in_string, byte) {
            (true, b'\\') => drop(bytes.next()),
            (true, b'"') => in_string = false,
            (false, b'"') => (in_string, start) = (true, at),
            (false, b':') => offsets.push(start),
            _ => {}
        }
    }
}
