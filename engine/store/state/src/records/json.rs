//! Opaque JSON fields of records.
//!
//! Such a field is stored and returned as the JSON text that was received. It is validated once, on
//! input.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use crate::canonical::{Canonical, pack_text};

/// JSON as text; the empty text means no value.
///
/// The text is not parsed again when it is read from a snapshot: it was validated before it was stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JsonText(Option<Box<str>>);

impl Serialize for JsonText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for JsonText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Box::<str>::deserialize(deserializer)?;
        Ok(Self(Some(text).filter(|it| !it.is_empty())))
    }
}

impl Canonical for JsonText {
    fn pack(&self, out: &mut Vec<u8>) {
        pack_text(self.as_str(), out);
    }

    fn unpack(rest: &mut &[u8]) -> Option<Self> {
        let text = String::unpack(rest)?;
        Some(Self((!text.is_empty()).then(|| text.into())))
    }
}

impl JsonText {
    /// No value.
    pub const NONE: Self = Self(None);

    /// Validates JSON text and drops surrounding whitespace; `null` becomes [`Self::NONE`].
    pub fn parse(text: &str) -> Result<Self, serde_json::Error> {
        serde_json::from_str::<&RawValue>(text).map(Self::from_raw)
    }

    /// Wraps JSON that is already validated; `null` becomes [`Self::NONE`].
    pub fn from_raw(raw: &RawValue) -> Self {
        match raw.get() {
            "null" => Self::NONE,
            text => Self(Some(text.into())),
        }
    }

    /// Whether there is no value.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The text; empty for no value.
    pub fn as_str(&self) -> &str {
        self.0.as_deref().unwrap_or_default()
    }

    /// The value, for embedding in other JSON; `None` if there is none.
    pub fn raw(&self) -> Option<&RawValue> {
        serde_json::from_str(self.as_str()).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_goes_out_as_it_came() {
        let text = JsonText::parse(" {\"B\": 1e400, \"A\":[ ]}\n").expect("JSON");
        assert_eq!(text.as_str(), "{\"B\": 1e400, \"A\":[ ]}");
        assert_eq!(text.raw().map(RawValue::get), Some(text.as_str()));
        assert!(JsonText::parse("null").is_ok_and(|none| none == JsonText::NONE));
        assert!(JsonText::NONE.raw().is_none() && JsonText::NONE.is_empty());
        assert!(JsonText::parse("{").is_err() && JsonText::parse("").is_err());
    }
}
