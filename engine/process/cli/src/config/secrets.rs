//! Reads the cluster key and the agent's tokens from files and from the environment.
//!
//! In place of its text, a secret may be `{ file = PATH }` or `{ env = NAME }`. Errors name the source, and never
//! quote its content.

use std::{env, fs::File, io::Read, path::PathBuf};

use curia_config::keys::{Kind, find};
use curia_encoding::decode;
use curia_runtime::inherited;
use serde_json::Value;
use wire::secret;

/// Longest content of a source, bytes.
const SOURCE_BYTES_MAX: usize = 4096;

/// The forms of a secret, for errors.
pub(super) const FORMS: &str = "text, { file = \"PATH\" } or { env = \"NAME\" }";

/// Whether the key holds secrets.
pub(super) fn is_secret(key: &str) -> bool {
    match find(key) {
        Some((_, Kind::Old(new))) => is_secret(new),
        Some((key, Kind::Text | Kind::Texts)) => {
            matches!(key, "encrypt" | "encrypt_accept" | "standby.token")
                || key.starts_with("acl.tokens.")
        }
        _ => false,
    }
}

/// A value of the wrong type at the place `at`, for an error. A block may hold any secret, and a list a join entry's.
pub(super) fn shown(at: &str, value: &Value) -> String {
    fn has_text(value: &Value) -> bool {
        match value {
            Value::Array(items) => items.iter().any(|it| it.is_string() || has_text(it)),
            value => value.is_object(),
        }
    }
    let is_of_secrets = ["token", "encrypt"].iter().any(|key| at.contains(key))
        || ["acl", "standby"].iter().any(|key| at.ends_with(key));
    match is_of_secrets || has_text(value) {
        true => "the given value (hidden)".to_owned(),
        false => value.to_string(),
    }
}

/// Replaces each source in the value of a secret's key by its content, and adds the files among them to `files`.
pub(super) fn resolve(value: Value, files: &mut Vec<PathBuf>) -> Result<Value, String> {
    let names_source = |value: &Value| value.get("file").or(value.get("env")).is_some();
    match value {
        Value::Array(items) if items.iter().any(names_source) => {
            let items = items.into_iter().map(|item| resolve(item, files));
            let items = items.collect::<Result<_, _>>()?;
            Ok(super::layer::single(Value::Array(items)))
        }
        value if names_source(&value) => read(&value, files).map(Value::String),
        value => Ok(value),
    }
}

fn read(source: &Value, files: &mut Vec<PathBuf>) -> Result<String, String> {
    let has_one_member = source.as_object().is_some_and(|it| it.len() == 1);
    let named = |kind| (source[kind].as_str()).filter(|name| has_one_member && !name.is_empty());
    let (name, content) = match (named("file"), named("env")) {
        (Some(path), _) => {
            files.push(path.into());
            (format!("the file {path:?}"), read_file(path))
        }
        (_, Some(name)) => (format!("the variable {name:?}"), read_variable(name)),
        _ => return Err(format!("must be {FORMS}")),
    };
    let secret = content.and_then(|bytes| secret_in(&bytes));
    secret.map_err(|why| format!("{name} {why}"))
}

fn read_file(path: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let limit = SOURCE_BYTES_MAX as u64 + 1;
    let read = File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes));
    read.map_err(|error| {
        format!("cannot be read: {error}; the agent's user must be able to read it")
    })?;
    Ok(bytes)
}

fn read_variable(name: &str) -> Result<Vec<u8>, String> {
    let value = env::var_os(name).ok_or("is not set: set it in the agent's environment")?;
    inherited::withhold(name);
    Ok(value.into_encoded_bytes())
}

/// The content of a source, without the white space around it.
pub(super) fn secret_in(bytes: &[u8]) -> Result<String, String> {
    const REMEDY: &str = "it must hold the secret alone";
    if bytes.len() > SOURCE_BYTES_MAX {
        return Err(format!("has more than {SOURCE_BYTES_MAX} bytes: {REMEDY}"));
    }
    let text = decode(bytes).map_err(|_| format!("is not text: {REMEDY}"))?;
    match secret::read(&text).map_err(|defect| defect.to_string())? {
        "" => Err(format!("is empty: {REMEDY}")),
        text => Ok(text.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;

    use super::{super::layer::Layer, *};

    fn layer(file: Value) -> Layer {
        let mut layer = Layer::default();
        layer.set_all(file, &|key| key.to_owned());
        layer
    }

    fn errors(file: Value) -> Vec<String> {
        layer(file).errors.into_iter().map(|it| it.0).collect()
    }

    #[test]
    fn a_file_is_read_as_editors_and_shells_save_it() {
        let utf16 = "\u{feff}s3cret\r\n".encode_utf16();
        let utf16: Vec<u8> = utf16.flat_map(u16::to_le_bytes).collect();
        let longest = format!("{:SOURCE_BYTES_MAX$}", "s3cret");
        let saved = ["s3cret", "s3cret\n", "\u{feff} s3cret\r\n\r\n", &longest];
        for bytes in saved.map(str::as_bytes).into_iter().chain([&*utf16]) {
            assert_eq!(secret_in(bytes).as_deref(), Ok("s3cret"));
        }
    }

    #[test]
    fn every_secret_may_come_from_a_file_in_every_notation() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("secret");
        fs::write(&path, "s3cret\n").unwrap();
        let keys = super::super::keys_read().filter(|key| is_secret(key));
        let keys: Vec<_> = keys.filter(|key| *key != "encrypt_accept").collect();
        assert_eq!(keys.len(), 9, "{keys:?}");
        for key in keys {
            let mut by_flag = Layer::default();
            by_flag.set_pair(&format!("{key}.file={}", path.display()));
            let object = layer(json!({key: {"file": path}}));
            let hcl_block = layer(json!({key: [{"file": path}]}));
            for layer in [by_flag, object, hcl_block] {
                assert_eq!(layer.errors, []);
                assert_eq!(layer.text(key).unwrap().value, "s3cret");
                assert_eq!(layer.paths, std::slice::from_ref(&path));
            }
        }
        let old = layer(json!({"acl_agent_token": {"file": path}}));
        assert_eq!(old.text("acl.tokens.agent").unwrap().value, "s3cret");
        let list = layer(json!({"encrypt_accept": ["plain", {"file": path}]}));
        let accepted = list.texts("encrypt_accept").iter().map(|it| &*it.value);
        assert_eq!(Vec::from_iter(accepted), ["plain", "s3cret"]);
    }

    #[test]
    fn a_bad_source_is_an_error_that_does_not_quote_it() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("secret");
        // Other mistakes in this key are only warnings.
        let of_dns = |source| errors(json!({"acl": {"tokens": {"dns": source}}})).join("\n");
        let said = of_dns(json!({"file": path}));
        assert!(said.contains("cannot be read: No such file"), "{said}");
        let too_long = format!("{:1$}", "s3cret", SOURCE_BYTES_MAX + 1);
        for (content, why) in [
            (&b" \n"[..], "is empty"),
            (b"s3cret\nother\n", "has several lines"),
            (b"s3cret\xff", "is not text"),
            (b"null\n", "holds a placeholder for a missing value"),
            (b"\xef\xbb\xbf\"s3cret\"\r\n", "holds a text in quotes"),
            (b"${S3CRET}", "holds a variable that was not expanded"),
            (too_long.as_bytes(), "has more than 4096 bytes"),
        ] {
            fs::write(&path, content).unwrap();
            assert_eq!(
                of_dns(json!({"file": path})),
                format!("acl.tokens.dns: the file {path:?} {why}: it must hold the secret alone")
            );
        }
        assert_eq!(
            of_dns(json!({"env": "CURIA_TEST_UNSET"})),
            "acl.tokens.dns: the variable \"CURIA_TEST_UNSET\" is not set: set it in the agent's environment"
        );
        for source in [
            json!({"file": "a", "env": "b"}),
            json!({"file": ""}),
            json!({"env": 1}),
            json!({"path": "a"}),
        ] {
            let said = errors(json!({"encrypt": source})).join("\n");
            assert!(said.starts_with(&format!("encrypt: must be {FORMS}")));
        }
    }
}
