//! Helpers that read Go's JSON, where `null` stands for an empty value.

use serde::{Deserialize, Deserializer};

/// Reads `null` as what is empty.
pub(crate) fn null_is_empty<'de, D, T>(from: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::deserialize(from)?.unwrap_or_default())
}
