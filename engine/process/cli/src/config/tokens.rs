//! Examines the text of each ACL token in a configuration.
//!
//! A placeholder in a file or a variable is refused where it is read ([`super::secrets`]). In the configuration itself it
//! is refused only where it would grant rights; any other token just fails to resolve, so it gets a warning.

use curia_acl::ANONYMOUS_SECRET;
use serde_json::Value;
use wire::{Uuid, secret};

use super::{
    definitions::Findings,
    keys_read,
    layer::{Layer, Sourced, several},
    secrets::is_secret,
};

/// The tokens that get their rights from the configuration.
const GRANTING: [&str; 2] = ["acl.tokens.initial_management", "acl.tokens.agent_recovery"];

pub(super) fn examine(layer: &Layer, has_acls: bool, out: &mut Findings) {
    for key in keys_read().filter(|key| is_secret(key) && key.contains("token")) {
        if let Some(Sourced { value, origin }) = layer.nonempty_text(key) {
            token(value, &origin, has_acls && GRANTING.contains(&key), out);
        }
    }
    let definitions = [&layer.services, &layer.checks, &layer.watches];
    for Sourced { value, origin } in definitions.into_iter().flatten() {
        definition(value, origin, out);
    }
}

/// The token of a service, check or watch, and those of its checks.
fn definition(block: &Value, origin: &str, out: &mut Findings) {
    for (key, value) in block.as_object().into_iter().flatten() {
        let origin = format!("{origin}.{key}");
        match (&*key.to_ascii_lowercase(), value) {
            ("token", Value::String(text)) if !text.is_empty() => token(text, &origin, false, out),
            ("check" | "checks", _) => {
                for check in several(value.clone()) {
                    definition(&check, &origin, out);
                }
            }
            _ => {}
        }
    }
}

fn token(text: &str, origin: &str, grants: bool, out: &mut Findings) {
    match secret::read(text) {
        Err(defect) if grants => out.error(format!("{origin}: the value {defect}")),
        Err(defect) => out.warnings.push(format!("{origin}: the value {defect}")),
        Ok(_) if text == ANONYMOUS_SECRET || Uuid::parse(text).is_some() => {}
        Ok(_) => out.warnings.push(format!(
            "{origin}: the token is not a UUID, so it may be a mistake or easy to guess; use one from `uuidgen`"
        )),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The errors and the warnings.
    fn errors_and_warnings(file: Value, has_acls: bool) -> [String; 2] {
        let (mut layer, mut out) = (Layer::default(), Findings::default());
        layer.set_all(file, &|key| key.to_owned());
        examine(&layer, has_acls, &mut out);
        let errors = Vec::from_iter(out.errors.iter().map(ToString::to_string));
        [errors.join("\n"), out.warnings.join("\n")]
    }

    #[test]
    fn a_placeholder_never_grants_rights() {
        let why =
            "the value holds a placeholder for a missing value: it must hold the secret alone";
        for key in GRANTING.into_iter().chain(["acl_master_token"]) {
            let (file, expected) = (json!({key: "<no value>"}), format!("{key}: {why}"));
            assert_eq!(errors_and_warnings(file.clone(), true), [&*expected, ""]);
            assert_eq!(errors_and_warnings(file, false), ["", &*expected]);
        }
        for (file, origin) in [
            (json!({"acl.tokens.agent": "null"}), "acl.tokens.agent"),
            (json!({"standby": {"token": "None"}}), "standby.token"),
            (json!({"watches": [{"Token": "nil"}]}), "watches[0].Token"),
            (
                json!({"service": {"checks": [{"token": "<nil>"}]}}),
                "service.checks.token",
            ),
        ] {
            assert_eq!(
                errors_and_warnings(file, true),
                ["", &*format!("{origin}: {why}")]
            );
        }
    }

    #[test]
    fn a_token_that_is_no_uuid_is_warned_of_and_not_quoted() {
        let of = |text| errors_and_warnings(json!({"acl.tokens.initial_management": text}), true);
        let [errors, warnings] = of("s3cret");
        assert!(errors.is_empty() && warnings.contains("not a UUID"));
        assert!(!warnings.contains("s3cret"));
        assert_eq!(of("6f1c2a34-0000-4000-8000-1234567890ab"), ["", ""]);
    }
}
