//! Limits on what one agent holds.

use super::OUTPUT_BYTES_MAX;

/// Services of one agent at most.
pub const SERVICES_MAX: usize = 8192;
/// Checks of one agent at most, those of services included.
pub const CHECKS_MAX: usize = 16_384;
/// What a run of a check says at most, with the URL that comes before the output, bytes.
pub(super) const FOUND_BYTES_MAX: usize = 2 * OUTPUT_BYTES_MAX;
