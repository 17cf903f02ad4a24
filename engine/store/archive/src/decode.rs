//! Decodes the rows of a snapshot archive to JSON, one at a time.
//!
//! Rows are shown with all their fields, also those that a restore ignores. MessagePack as Go writes it does
//! not tell text from bytes, so the binary fields are known by name, and shown in Base64 as in Go's JSON.

use std::{fmt, io::Read};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Deserializer, de};
use serde_bytes::ByteBuf;
use serde_json::{Map, Value, json};

use super::{
    ArchiveError, consul,
    rows::Rows,
    values::{Counted, Json},
};

/// Reads the rows of `state.bin`.
pub struct Decoder<'s>(Rows<'s>);

impl<'s> Decoder<'s> {
    /// Reads the header that precedes the rows.
    pub fn new(state: &'s mut dyn Read) -> Result<Self, ArchiveError> {
        let mut rows = Rows::new(state);
        rows.skip("header")?;
        Ok(Self(rows))
    }

    /// The name of the next row's kind, and its fields; `None` at the end.
    pub fn next_row(&mut self) -> Result<Option<(String, Value)>, ArchiveError> {
        let Some(kind) = self.0.next_kind()? else {
            return Ok(None);
        };
        let name = consul::kind_name(kind).map_or_else(|| format!("type {kind}"), str::to_owned);
        let fields = match kind {
            consul::KVS
            | consul::TOMBSTONE
            | consul::ACL_TOKEN
            | consul::ACL_POLICY
            | consul::ACL_ROLE => self.0.value::<WithBytes>(&name)?.0,
            consul::CONFIG_ENTRY => config_entry(&self.0.value::<ByteBuf>(&name)?)
                .map_err(|error| ArchiveError(format!("{name} row of the snapshot: {error}")))?,
            consul::CHUNKING_STATE => {
                let chunks = self.0.value_unless_too_long::<Json>(&name)?;
                chunks.map_or(Value::Null, |chunks| chunks.0)
            }
            _ => self.0.value::<Json>(&name)?.0,
        };
        Ok(Some((name, fields)))
    }
}

/// The bytes of a config entry's row are MessagePack again: its kind, then the request that wrote it.
fn config_entry(bytes: &[u8]) -> Result<Value, rmp_serde::decode::Error> {
    let mut values = rmp_serde::Deserializer::new(Counted::new(bytes));
    let kind = String::deserialize(&mut values)?;
    let mut entry = consul::ConfigRequest::deserialize(&mut values)?.entry.0;
    if let Value::Object(fields) = &mut entry {
        fields.insert("Kind".to_owned(), kind.into());
    }
    Ok(json!({ "Entry": entry }))
}

/// A row whose fields `Value` and `Hash` are binary.
struct WithBytes(Value);

impl<'de> Deserialize<'de> for WithBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Fields)
    }
}

struct Fields;

impl<'de> de::Visitor<'de> for Fields {
    type Value = WithBytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map of fields")
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut fields: A) -> Result<WithBytes, A::Error> {
        let mut all = Map::new();
        while let Some(name) = fields.next_key::<String>()? {
            let value = match &*name {
                "Value" | "Hash" => match fields.next_value::<Option<ByteBuf>>()? {
                    Some(bytes) if !bytes.is_empty() => STANDARD.encode(bytes).into(),
                    _ => Value::Null,
                },
                // A key may look like a time.
                "Key" => String::from_utf8_lossy(&fields.next_value::<ByteBuf>()?).into(),
                _ => fields.next_value::<Json>()?.0,
            };
            all.insert(name, value);
        }
        Ok(WithBytes(Value::Object(all)))
    }
}
