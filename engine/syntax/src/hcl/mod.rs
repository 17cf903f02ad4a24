//! Parses HCL 1 or JSON into one kind of syntax tree.
//!
//! Existing policies and configuration files, including policies restored from snapshot archives, must
//! mean the same here as in Consul, which reads HCL 1, or JSON if the text starts with a brace. The
//! tree keeps the order of keys and all duplicates: in a map, `"a": deny, "a": write` would be a grant,
//! and one of two `service` blocks would be lost.
//!
//! Both parsers limit nesting and report the position of an error.

mod reader;

use std::fmt;

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, SeqAccess, Visitor},
};
use serde_json::Number;

/// A value of the text. Members keep their order, and may repeat.
#[derive(Clone, Debug, PartialEq)]
pub enum Node {
    /// JSON's `null`.
    Null,
    /// `true` or `false`.
    Flag(bool),
    /// A number, whole or not.
    Number(Number),
    /// A text, without its quotes and escapes.
    Text(String),
    /// `[…]`
    List(Vec<Self>),
    /// `{…}`, with or without labels before it.
    Object(Vec<(String, Self)>),
}

impl Node {
    /// What it is, for errors.
    pub fn what(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Flag(_) => "a boolean",
            Self::Number(_) => "a number",
            Self::Text(_) => "a string",
            Self::List(_) => "a list",
            Self::Object(_) => "a block",
        }
    }
}

/// Reads a text.
///
/// # Errors
/// What is wrong, and where, by line and column.
pub fn parse(text: &str) -> Result<Vec<(String, Node)>, String> {
    if !text.trim_start().starts_with('{') {
        return reader::parse(text);
    }
    match serde_json::from_str(text).map_err(|error| error.to_string())? {
        Node::Object(members) => Ok(members),
        node => Err(format!("{} where a block is needed", node.what())),
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }
    fn visit_str<E>(self, text: &str) -> Result<Node, E> {
        Ok(Node::Text(text.to_owned()))
    }
    fn visit_bool<E>(self, flag: bool) -> Result<Node, E> {
        Ok(Node::Flag(flag))
    }
    fn visit_i64<E>(self, number: i64) -> Result<Node, E> {
        Ok(Node::Number(number.into()))
    }
    fn visit_u64<E>(self, number: u64) -> Result<Node, E> {
        Ok(Node::Number(number.into()))
    }
    fn visit_f64<E>(self, number: f64) -> Result<Node, E> {
        // JSON has no infinite ones.
        Ok(Number::from_f64(number).map_or(Node::Null, Node::Number))
    }
    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(Node::List(list))
    }
    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Node, A::Error> {
        let mut members = Vec::new();
        while let Some(entry) = entries.next_entry()? {
            members.push(entry);
        }
        Ok(Node::Object(members))
    }
}
