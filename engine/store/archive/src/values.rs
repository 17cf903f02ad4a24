//! Decodes archive values that serde would not accept as Consul writes them.
//!
//! A Go string may hold any bytes, an `int` may be negative, and a time is fifteen bytes. An empty value
//! takes one byte in an archive and up to hundreds in memory, so the number of values is limited,
//! whatever type they are decoded into.

use std::{collections::BTreeMap, fmt, io, io::Read};

use curia_collections::Collect;
use curia_state::records::RECORD_BYTES_MAX;
use curia_syntax::times::rfc3339;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, de::DeserializeOwned};
use serde_bytes::ByteBuf;
use serde_json::{Map, Value};

use super::consul;

/// Most reads for one row. A value takes one read for its type, and usually another for its content. No read is empty,
/// so a record within the size limit takes fewer reads than it has bytes.
pub(super) const ROW_READS_MAX: usize = RECORD_BYTES_MAX;

/// A row, which has only so many values.
pub(super) struct Counted<R> {
    from: R,
    reads_left: usize,
}

impl<R: Read> Counted<R> {
    pub(super) fn new(from: R) -> Self {
        let reads_left = ROW_READS_MAX;
        Self { from, reads_left }
    }
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let Some(left) = self.reads_left.checked_sub(1) else {
            return Err(io::Error::other("it has too many values"));
        };
        self.reads_left = left;
        self.from.read(buf)
    }
}

/// The type of a row's field.
pub(super) trait Field: Default {
    /// The type that it is decoded as.
    type Encoded: DeserializeOwned;

    fn decode(encoded: Self::Encoded) -> Self;
}

/// Decodes a field. Go's `nil` is its zero value.
pub(super) fn field<'de, D: Deserializer<'de>, T: Field>(deserializer: D) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(or_zero)
}

fn or_zero<T: Field>(encoded: Option<T::Encoded>) -> T {
    encoded.map(T::decode).unwrap_or_default()
}

/// Implements [`Field`] for types that serde decodes as they are.
macro_rules! scalar_fields {
    ($($type:ty),*) => {$(
        impl $crate::values::Field for $type {
            type Encoded = Self;

            fn decode(encoded: Self) -> Self {
                encoded
            }
        }
    )*};
}
pub(super) use scalar_fields;

scalar_fields!(bool, u64, f64, ByteBuf, Value, Int);

/// Invalid UTF-8 becomes U+FFFD, as in Consul's JSON. A check's output, for one, may begin in the
/// middle of a character.
impl Field for String {
    type Encoded = ByteBuf;

    fn decode(bytes: ByteBuf) -> Self {
        Self::from_utf8_lossy(&bytes).into_owned()
    }
}

impl<T: Field> Field for Option<T> {
    type Encoded = T::Encoded;

    fn decode(encoded: T::Encoded) -> Self {
        Some(T::decode(encoded))
    }
}

impl<T: Field> Field for Vec<T> {
    type Encoded = Vec<Option<T::Encoded>>;

    fn decode(items: Self::Encoded) -> Self {
        items.into_iter().map(or_zero).collect()
    }
}

impl<T: Field> Field for BTreeMap<String, T> {
    type Encoded = BTreeMap<ByteBuf, Option<T::Encoded>>;

    fn decode(pairs: Self::Encoded) -> Self {
        let pairs = pairs.into_iter();
        pairs
            .map(|(key, value)| (String::decode(key), or_zero(value)))
            .collect_map()
    }
}

/// A number that is signed in Go (`int`, `time.Duration`) and unsigned in curia's records.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Int {
    /// 0 for a negative number.
    pub(super) value: u64,
    pub(super) is_negative: bool,
}

impl From<u64> for Int {
    fn from(value: u64) -> Self {
        let is_negative = false;
        Self { value, is_negative }
    }
}

impl Serialize for Int {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.value)
    }
}

impl<'de> Deserialize<'de> for Int {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let number = serde_json::Number::deserialize(deserializer)?;
        if number.is_f64() {
            return Err(de::Error::custom(format!("{number} is not an integer")));
        }
        let value = number.as_u64();
        Ok(Self {
            value: value.unwrap_or(0),
            is_negative: value.is_none(),
        })
    }
}

/// Any value, as JSON has it: with times as text.
pub(super) struct Json(pub(super) Value);

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AnyValue)
    }
}

struct AnyValue;

impl<'de> de::Visitor<'de> for AnyValue {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json(Value::Null))
    }

    fn visit_bool<E>(self, is_so: bool) -> Result<Json, E> {
        Ok(Json(is_so.into()))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Json, E> {
        Ok(Json(number.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Json, E> {
        Ok(Json(number.into()))
    }

    // Widening would turn 66.67 into 66.66999816894531. Go prints the shortest decimal that gives the same `float32`.
    fn visit_f32<E: de::Error>(self, number: f32) -> Result<Json, E> {
        self.visit_f64(number.to_string().parse().map_err(E::custom)?)
    }

    fn visit_f64<E>(self, number: f64) -> Result<Json, E> {
        Ok(Json(number.into()))
    }

    // Bytes and text are the same to Go, and the bytes of a time may be text.
    fn visit_str<E: de::Error>(self, text: &str) -> Result<Json, E> {
        self.visit_bytes(text.as_bytes())
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Json, E> {
        if !consul::is_go_time(bytes) {
            return Ok(Json(String::from_utf8_lossy(bytes).into()));
        }
        Ok(Json(match consul::from_go_time(bytes) {
            0 => Value::Null,
            ns => rfc3339(ns).into(),
        }))
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut items: A) -> Result<Json, A::Error> {
        let mut all = Vec::new();
        while let Some(Json(item)) = items.next_element()? {
            all.push(item);
        }
        Ok(Json(Value::Array(all)))
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut fields: A) -> Result<Json, A::Error> {
        let mut all = Map::new();
        while let Some((Json(key), Json(field))) = fields.next_entry()? {
            all.insert(key_text(key), field);
        }
        Ok(Json(Value::Object(all)))
    }
}

/// The key of a Go map as text. It may be an integer, or a structure, such as the name of a service.
fn key_text(key: Value) -> String {
    if let Value::String(text) = key {
        return text;
    }
    let is_plain =
        |(name, value): (&String, &Value)| name == "Name" || *value == "" || *value == "default";
    match (key["Name"].as_str(), key.as_object()) {
        (Some(name), Some(fields)) if fields.iter().all(is_plain) => name.to_owned(),
        _ => key.to_string(),
    }
}
