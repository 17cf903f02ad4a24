//! Converts a parsed file, which keeps repeated keys, into a tree indexed by key.
//!
//! Repeated keys are merged as several files are: the later value wins, lists are appended, and blocks
//! with the same name become a list. A replaced value is reported, since the repetition is rarely
//! intended.

use curia_syntax::{hcl::Node, json::whole};
use serde_json::{Map, Value};

/// An object of a text, and the paths of keys whose earlier value was replaced.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Tree {
    pub(super) value: Value,
    pub(super) replaced: Vec<String>,
}

impl Tree {
    pub(super) fn new(node: Node) -> Self {
        let mut replaced = Vec::new();
        let value = value(node, "", &mut replaced);
        Self { value, replaced }
    }
}

fn value(node: Node, path: &str, replaced: &mut Vec<String>) -> Value {
    match node {
        Node::Null => Value::Null,
        Node::Flag(flag) => Value::Bool(flag),
        Node::Number(number) => Value::Number(whole(number)),
        Node::Text(text) => Value::String(text),
        Node::List(items) => items
            .into_iter()
            .map(|item| value(item, path, replaced))
            .collect(),
        Node::Object(members) => {
            let mut out = Map::new();
            for (key, member) in members {
                let path = match path {
                    "" => key.clone(),
                    path => format!("{path}.{key}"),
                };
                let member = value(member, &path, replaced);
                let member = match out.remove(&key) {
                    Some(earlier) => joined(earlier, member, path, replaced),
                    None => member,
                };
                out.insert(key, member);
            }
            Value::Object(out)
        }
    }
}

fn joined(earlier: Value, later: Value, path: String, replaced: &mut Vec<String>) -> Value {
    match (earlier, later) {
        (Value::Array(mut all), Value::Array(more)) => {
            all.extend(more);
            Value::Array(all)
        }
        (Value::Array(mut all), one @ Value::Object(_)) => {
            all.push(one);
            Value::Array(all)
        }
        (one @ Value::Object(_), Value::Array(more)) => {
            Value::Array(std::iter::once(one).chain(more).collect())
        }
        (one @ Value::Object(_), other @ Value::Object(_)) => Value::Array(vec![one, other]),
        (_, later) => {
            replaced.push(path);
            later
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn tree(text: &str) -> Tree {
        Tree::new(Node::Object(curia_syntax::hcl::parse(text).unwrap()))
    }

    #[test]
    fn blocks_are_objects_and_repeated_ones_lists() {
        let text = r#"
            # a comment
            node_name = "a" // another
            ports { http = -1, server = 8300 }
            service { name = "web" tags = ["a", "b"] }
            service {
              name = "db"
              "check" { ttl = "10s" }
            }
            /* and one over
               two lines */
            acl = { tokens = { agent = "x" } }
            retry_join = ["a"] retry_join = ["b"]
        "#;
        let Tree { value, replaced } = tree(text);
        assert_eq!(
            value,
            json!({
                "node_name": "a",
                "ports": {"http": -1, "server": 8300},
                "service": [
                    {"name": "web", "tags": ["a", "b"]},
                    {"name": "db", "check": {"ttl": "10s"}},
                ],
                "acl": {"tokens": {"agent": "x"}},
                "retry_join": ["a", "b"],
            })
        );
        assert!(replaced.is_empty(), "{replaced:?}");
    }

    #[test]
    fn whole_numbers_lose_their_point() {
        for text in ["a = [8080.0, 1e3, 0.5]", r#"{"a": [8080.0, 1e3, 0.5]}"#] {
            assert_eq!(tree(text).value, json!({"a": [8080, 1000, 0.5]}));
        }
    }

    #[test]
    fn the_later_value_counts_and_the_earlier_is_reported() {
        for text in [
            "a { b = 1 b = 2 } c = [1] c = 3",
            r#"{"a": {"b": 1, "b": 2}, "c": [1], "c": 3}"#,
        ] {
            let Tree { value, replaced } = tree(text);
            assert_eq!(value, json!({"a": {"b": 2}, "c": 3}));
            assert_eq!(replaced, ["a.b", "c"]);
        }
    }
}
