//! The value of a KV operation, in the two forms that Go accepts for a byte slice.

use std::{borrow::Cow, fmt, sync::LazyLock};

use base64::{
    DecodeError, Engine,
    engine::{Simd, general_purpose::PAD},
};
use serde::{
    Deserialize, Deserializer,
    de::{Error, SeqAccess, Visitor},
};

/// Go's decoder ignores the unused bits of the last character.
static BASE64: LazyLock<Simd> =
    LazyLock::new(|| Simd::standard(PAD.with_decode_allow_trailing_bits(true)));
const LINE_BREAKS: [char; 2] = ['\r', '\n'];

/// A value as it was sent.
pub(super) enum KvValue<'a> {
    Base64(Cow<'a, str>),
    /// A list of numbers, which is how many serializers write bytes.
    Bytes(Vec<u8>),
}

impl KvValue<'_> {
    pub(super) fn decode(&self) -> Result<Vec<u8>, DecodeError> {
        match self {
            // Many encoders break lines, and Go's decoder skips the breaks.
            Self::Base64(text) => BASE64
                .decode(&**text)
                .or_else(|_| BASE64.decode(text.replace(LINE_BREAKS, ""))),
            Self::Bytes(bytes) => Ok(bytes.clone()),
        }
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for KvValue<'a> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(EitherForm)
    }
}

struct EitherForm;

impl<'de> Visitor<'de> for EitherForm {
    type Value = KvValue<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string in base64")
    }

    fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<Self::Value, E> {
        Ok(KvValue::Base64(text.into()))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(KvValue::Base64(text.to_owned().into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut numbers: A) -> Result<Self::Value, A::Error> {
        let mut bytes = Vec::new();
        while let Some(byte) = numbers.next_element()? {
            bytes.push(byte);
        }
        Ok(KvValue::Bytes(bytes))
    }
}
