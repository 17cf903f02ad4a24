//! Checks the form of a UUID as Consul's state store does, with its error texts.

use curia_syntax::go_compat::is_print;

const UUID_BYTES: usize = 36;
const HYPHENS_MAX: usize = 4;

/// Whether Consul can look up an object by this id. The position of the hyphens does not matter to it.
pub fn check_uuid(id: &str) -> Result<(), String> {
    if id.len() != UUID_BYTES {
        return Err(format!("UUID must be {UUID_BYTES} characters"));
    }
    let hyphens = id.bytes().filter(|byte| *byte == b'-').count();
    if hyphens > HYPHENS_MAX {
        return Err(format!(
            "UUID should have maximum of {HYPHENS_MAX} hyphens; got {hyphens}"
        ));
    }
    if !hyphens.is_multiple_of(2) {
        return Err("Input (without hyphens) must be even length".to_owned());
    }
    let mut bytes = id.bytes();
    let Some(byte) = bytes.find(|byte| *byte != b'-' && !byte.is_ascii_hexdigit()) else {
        return Ok(());
    };
    let mut why = format!("Invalid UUID: encoding/hex: invalid byte: U+{byte:04X}");
    if is_print(byte.into()) {
        why += &format!(" '{}'", char::from(byte));
    }
    Err(why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_ids_have_consuls_errors() {
        for id in [
            "0191f3ab-00ff-4c2d-9e7a-0123456789AB",
            "0123-4567-89ab-cdef-0123456789abcdef",
        ] {
            assert_eq!(check_uuid(id), Ok(()));
        }
        for (id, why) in [
            ("not-a-uuid", "UUID must be 36 characters"),
            (
                "0191f3ab-00ff-4c2d-9e7a-01234-6789ab",
                "UUID should have maximum of 4 hyphens; got 5",
            ),
            (
                "0191f3ab-00ff-4c2d-9e7a00123456789ab",
                "Input (without hyphens) must be even length",
            ),
            (
                "0191f3ab-00ff-4c2d-9e7a-0123456789az",
                "Invalid UUID: encoding/hex: invalid byte: U+007A 'z'",
            ),
        ] {
            assert_eq!(check_uuid(id).unwrap_err(), why);
        }
    }
}
