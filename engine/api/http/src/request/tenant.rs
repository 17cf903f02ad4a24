//! Rejects requests that name another namespace or partition than the default.
//!
//! There is one namespace and one partition, and clients may name them. Any other name is refused, whether in
//! the query, a header or the body, since ignoring it would read, write or delete another tenant's data.

use curia_syntax::go_compat::quote;
use serde_json::{Map, Value};

use crate::error::HttpError;

/// The fields whose objects a body registers, changes or removes.
const CONCERNED: [&str; 5] = ["node", "service", "check", "checks", "servicechecks"];

/// Refuses any tenant but the default.
pub(crate) fn only(name: &str, value: &str) -> Result<(), HttpError> {
    let what = match name.to_ascii_lowercase().as_str() {
        "ns" | "namespace" => "Namespaces",
        _ => "Partitions",
    };
    match value {
        "" | "default" | "*" => Ok(()),
        _ => Err(HttpError::bad(format!(
            "{what} are not supported: {name} is {}",
            quote(value)
        ))),
    }
}

/// Refuses a body that names another tenant. Malformed JSON is left to the handler.
pub(crate) fn only_in(body: &[u8]) -> Result<(), HttpError> {
    // Few bodies name a tenant, so a byte search saves most of them a second parse.
    let names = |word: &[u8; 9]| match word[0] {
        b'n' | b'N' => word.eq_ignore_ascii_case(b"namespace"),
        b'p' | b'P' => word.eq_ignore_ascii_case(b"partition"),
        _ => false,
    };
    if !body.array_windows().any(names) {
        return Ok(());
    }
    match serde_json::from_slice(body) {
        Ok(Value::Object(fields)) => only_among(&fields),
        _ => Ok(()),
    }
}

fn only_among(fields: &Map<String, Value>) -> Result<(), HttpError> {
    for (name, value) in fields {
        let folded = name.replace('_', "").to_ascii_lowercase();
        match value {
            Value::String(tenant) if folded == "namespace" || folded == "partition" => {
                only(name, tenant)?;
            }
            Value::Object(context) if CONCERNED.contains(&&*folded) => only_among(context)?,
            Value::Array(list) if CONCERNED.contains(&&*folded) => {
                let mut objects = list.iter().filter_map(Value::as_object);
                objects.try_for_each(only_among)?;
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Bodies are checked too. Otherwise deregistering another partition's node would remove the local node
    /// of that name.
    #[test]
    fn a_body_that_names_another_tenant_is_refused() {
        for (body, why) in [
            (
                r#"{"Node":"n","Partition":"team1"}"#,
                "Partitions are not supported: Partition is \"team1\"",
            ),
            (
                r#"{"Node":"n","Service":{"Service":"web","namespace":"team1"}}"#,
                "Namespaces are not supported: namespace is \"team1\"",
            ),
            (
                r#"{"Name":"a","Checks":[{"Name":"b"},{"Name":"c","Partition":"x"}]}"#,
                "Partitions are not supported: Partition is \"x\"",
            ),
        ] {
            assert_eq!(only_in(body.as_bytes()).unwrap_err().text, why);
        }
        for body in [
            r#"{"Node":"n","Partition":"default","Namespace":"*","Service":{"Namespace":""}}"#,
            r#"{"Node":"n","NodeMeta":{"partition":"of the disk"}}"#,
            r#"{"Kind":"service-intentions","Name":"a","Sources":[{"Name":"b","Namespace":"team1"}]}"#,
            "namespace",
            "{",
        ] {
            assert!(only_in(body.as_bytes()).is_ok(), "{body}");
        }
    }
}
