//! Consul's rules and limits for the metadata of nodes and services.
//!
//! The state machine applies them, so the rules and their texts are outcomes of commands: they change only behind a
//! feature level.

use std::{collections::BTreeMap, fmt};

/// Most metadata pairs of a node or service (Consul `metaMaxKeyPairs`).
pub const META_PAIRS_MAX: usize = 64;
/// Longest metadata key, bytes (Consul `metaKeyMaxLength`).
pub const META_KEY_BYTES_MAX: usize = 128;
/// Longest metadata value, bytes (Consul `metaValueMaxLength`).
pub const META_VALUE_BYTES_MAX: usize = 512;
/// The prefix of the keys that an agent refuses. The catalog accepts them, because servers register such keys.
pub const RESERVED_PREFIX: &str = "consul-";

/// Why metadata is invalid. The texts are Consul's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MetadataError {
    /// The object of this kind has over [`META_PAIRS_MAX`] pairs.
    #[error("{0} metadata cannot contain more than {META_PAIRS_MAX} key/value pairs")]
    TooManyPairs(String),
    /// The pair of this key and value is invalid.
    #[error("Couldn't load metadata pair ('{0}', '{1}'): {2}")]
    Pair(String, String, PairError),
}

/// Why a pair is invalid. The texts are Consul's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PairError {
    /// The key is empty.
    BlankKey,
    /// The key has a character other than ASCII letters, digits, `-` and `_`.
    InvalidKey,
    /// The key exceeds [`META_KEY_BYTES_MAX`].
    LongKey,
    /// The key begins with [`RESERVED_PREFIX`].
    ReservedKey,
    /// The value exceeds [`META_VALUE_BYTES_MAX`].
    LongValue,
}

impl fmt::Display for PairError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BlankKey => f.write_str("Key cannot be blank"),
            Self::InvalidKey => f.write_str("Key contains invalid characters"),
            Self::LongKey => write!(
                f,
                "Key is too long (limit: {META_KEY_BYTES_MAX} characters)"
            ),
            Self::ReservedKey => write!(
                f,
                "Key prefix '{RESERVED_PREFIX}' is reserved for internal use"
            ),
            Self::LongValue => write!(
                f,
                "Value is too long (limit: {META_VALUE_BYTES_MAX} characters)"
            ),
        }
    }
}

/// Which keys with [`RESERVED_PREFIX`] are valid.
#[derive(Clone, Copy, Debug)]
pub enum ReservedKeys {
    /// All of them.
    Allow,
    /// Only this one.
    AllowOnly(&'static str),
    /// None of them.
    Refuse,
}

impl ReservedKeys {
    fn allows(self, key: &str) -> bool {
        match self {
            Self::Allow => true,
            Self::AllowOnly(allowed) => key == allowed,
            Self::Refuse => false,
        }
    }
}

/// Validates the number of pairs and each pair. `of` names the object in the error.
pub fn check(
    of: &str,
    pairs: &BTreeMap<String, String>,
    reserved: ReservedKeys,
) -> Result<(), MetadataError> {
    if pairs.len() > META_PAIRS_MAX {
        return Err(MetadataError::TooManyPairs(of.to_owned()));
    }
    for (key, value) in pairs {
        check_pair(key, value, reserved)
            .map_err(|why| MetadataError::Pair(key.clone(), value.clone(), why))?;
    }
    Ok(())
}

/// Validates one pair. The error is the first rule that it breaks, in Consul's order.
pub fn check_pair(key: &str, value: &str, reserved: ReservedKeys) -> Result<(), PairError> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-';
    if key.is_empty() {
        Err(PairError::BlankKey)
    } else if !key.bytes().all(allowed) {
        Err(PairError::InvalidKey)
    } else if key.len() > META_KEY_BYTES_MAX {
        Err(PairError::LongKey)
    } else if !reserved.allows(key) && key.starts_with(RESERVED_PREFIX) {
        Err(PairError::ReservedKey)
    } else if value.len() > META_VALUE_BYTES_MAX {
        Err(PairError::LongValue)
    } else {
        Ok(())
    }
}
