//! The error type for invalid input.

/// Why input was rejected. No part of it took effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The stream does not start with the frame magic: not our protocol.
    #[error("not a curia frame: magic {0:#010x}")]
    Magic(u32),
    /// A frame of a version that this build does not support.
    #[error("frame version {found} is not supported (this build speaks {supported})")]
    Version {
        /// The version in the frame.
        found: u8,
        /// The version of this build.
        supported: u8,
    },
    /// A kind that this build does not know.
    #[error("unknown frame kind {0}")]
    Kind(u8),
    /// Over a limit of `limits`.
    #[error("{what} of {found} bytes is over the limit of {max}")]
    TooLarge {
        /// What was measured.
        what: &'static str,
        /// Its size.
        found: u64,
        /// The limit.
        max: u64,
    },
    /// Checksum of frame or entry.
    #[error("checksum mismatch in {0}: the bytes were damaged on the way")]
    Checksum(&'static str),
    /// The flatbuffer verifier rejected the input, or a field is missing or out of range.
    #[error("malformed {what}: {why}")]
    Malformed {
        /// Name of the table.
        what: &'static str,
        /// The reason.
        why: String,
    },
}
