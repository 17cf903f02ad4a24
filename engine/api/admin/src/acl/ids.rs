//! Refuses the id of a token, policy or role that is not a UUID, with Consul's error.

use curia_http::support::{HttpError, check_uuid};
use wire::Uuid;

/// Checks the id with which an object of `kind` (`token`, `policy` or `role`) is looked up.
pub(super) fn check(kind: &str, id: &str) -> Result<(), HttpError> {
    if Uuid::parse(id).is_some() {
        return Ok(());
    }
    let why = check_uuid(id).err();
    let why =
        why.unwrap_or_else(|| "Invalid UUID: write groups of 8, 4, 4, 4 and 12 digits".into());
    Err(HttpError::internal(format!(
        "failed acl {kind} lookup: index error: {why}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_a_uuid_in_either_case() {
        assert!(check("token", "ABCDEF00-0000-4000-8000-00000000000a").is_ok());
        for (id, why) in [
            ("x", "UUID must be 36 characters"),
            (
                "z0000000-0000-4000-8000-000000000000",
                "Invalid UUID: encoding/hex: invalid byte: U+007A 'z'",
            ),
            (
                "0000000-00000-4000-8000-000000000000",
                "Invalid UUID: write groups of 8, 4, 4, 4 and 12 digits",
            ),
        ] {
            let text = check("role", id).unwrap_err().text;
            assert_eq!(text, format!("failed acl role lookup: index error: {why}"));
        }
    }
}
