//! Derives the fields of a `service-intentions` entry that Consul sets when the entry is written.
//!
//! Consul does not derive them again in a restore, and it applies the matching source with the highest precedence.
//! Without them, an "allow" for `*` could win over a named "deny" after the way back.

use std::cmp::Reverse;

use curia_collections::ColdSort;
use serde_json::{Map, Value};

const WILDCARD: &str = "*";

/// Gives each source its `Precedence` and `Type`, writes its HTTP methods in upper case, and puts the source with the
/// highest precedence first. Entries of other kinds stay as they are.
pub fn complete_intentions(kind: &str, entry: &mut Map<String, Value>) {
    if kind != "service-intentions" {
        return;
    }
    let destination = exact_parts(entry);
    let Some(Value::Array(sources)) = entry.get_mut("Sources") else {
        return;
    };
    for source in sources.iter_mut().filter_map(Value::as_object_mut) {
        // From 1 to 9, as in Consul's table of precedences: the destination counts before the source.
        let precedence = 3 * destination + exact_parts(source) + 1;
        source.insert("Precedence".to_owned(), precedence.into());
        if text(source, "Type").is_empty() {
            source.insert("Type".to_owned(), "consul".into());
        }
        let permissions = source.get_mut("Permissions").and_then(Value::as_array_mut);
        permissions
            .into_iter()
            .flatten()
            .for_each(capitalize_methods);
    }
    sources.cold_sort_by_key(|source| Reverse(source["Precedence"].as_u64()));
}

fn text<'f>(fields: &'f Map<String, Value>, name: &str) -> &'f str {
    fields.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// How many of a service's namespace and name are not wildcards.
fn exact_parts(service: &Map<String, Value>) -> u64 {
    match (text(service, "Namespace"), text(service, "Name")) {
        (WILDCARD, _) => 0,
        (_, WILDCARD) => 1,
        _ => 2,
    }
}

fn capitalize_methods(permission: &mut Value) {
    if let Some(Value::Array(methods)) = permission.pointer_mut("/HTTP/Methods") {
        for method in methods {
            if let Value::String(name) = method {
                name.make_ascii_uppercase();
            }
        }
    }
}
