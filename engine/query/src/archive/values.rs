//! Decodes archive values that serde would not accept as Consul writes them.
//!
//! A Go string may hold any bytes, and a time is fifteen bytes. An empty value takes one byte in an
//! archive and up to hundreds in memory, so the number of values is limited, whatever type they are
//! decoded into.

use std::{fmt, io, io::Read};

use curia_state::records::RECORD_BYTES_MAX;
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_bytes::ByteBuf;
use serde_json::{Map, Value};

use super::consul;
use crate::acl::json::rfc3339;

/// How often one row may be read from. A value takes a read for what it is, and mostly another for what it says; no
/// read is of nothing, so a record that can be kept takes fewer than it has bytes.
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

/// Program output or user text, possibly invalid UTF-8. Consul keeps the last bytes of a check's
/// output, which may begin in the middle of a character.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(transparent)]
pub(super) struct Text(pub(super) String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = ByteBuf::deserialize(deserializer)?;
        Ok(Self(String::from_utf8_lossy(&bytes).into_owned()))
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
        while let Some((name, Json(field))) = fields.next_entry::<String, _>()? {
            all.insert(name, field);
        }
        Ok(Json(Value::Object(all)))
    }
}
