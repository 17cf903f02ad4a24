//! Limits on one service or check definition.

use crate::fields::FieldError;

/// Longest id or name of a service or check, bytes.
pub const ID_BYTES_MAX: usize = 512;
/// Tags of a service at most.
pub const TAGS_MAX: usize = 256;
/// All tags of a service at most, bytes: each of its checks repeats them in the catalog.
pub const TAGS_BYTES_MAX: usize = 128 << 10;
/// Most bytes that all checks of one request copy from their service or node.
pub const COPIED_BYTES_MAX: usize = 8 << 20;
/// Output of a check that is kept where its definition does not say otherwise, bytes. Consul:
/// `DefaultBufSize`.
pub const CHECK_OUTPUT_BYTES: usize = 4096;
/// Output of a check that is kept at most, whatever its definition says, bytes.
pub const OUTPUT_BYTES_MAX: usize = 64 << 10;

/// Refuses what is longer than an id or a name may be.
pub(super) fn check_name(what: &str, text: &str) -> Result<(), FieldError> {
    if text.len() > ID_BYTES_MAX {
        return Err(FieldError::LongName(what.to_owned(), text.len()));
    }
    Ok(())
}
