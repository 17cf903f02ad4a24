//! Turns the API's listing of keys into a document.
//!
//! The document is indented with tabs, as Consul's. Indexes and sessions belong to the cluster, and are left out.

use std::io::{BufWriter, Read, Write};

use curia_syntax::go_compat::quote;
use serde::{Deserialize, Serializer, ser::SerializeSeq};
use serde_json::{ser::PrettyFormatter, value::RawValue};

use crate::{Entry, ExportError, PIECE_BYTES, items::Items};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Row<'a> {
    #[serde(borrow)]
    key: &'a RawValue,
    flags: u64,
    value: Option<String>,
    #[serde(rename = "TTL")]
    ttl: Option<String>,
}

/// Writes the document for the response of `GET /v1/kv/PREFIX?recurse` to `spool`.
///
/// # Errors
/// If the listing is malformed or cut short, if a key is not UTF-8, or on an I/O error.
pub fn export(listing: &mut dyn Read, spool: &mut dyn Write) -> Result<(), ExportError> {
    let unwritten = |error: serde_json::Error| ExportError::Spool(error.into());
    let mut items = Items::new(listing, PIECE_BYTES);
    let mut out = BufWriter::with_capacity(PIECE_BYTES, spool);
    let format = PrettyFormatter::with_indent(b"\t");
    let mut serializer = serde_json::Serializer::with_formatter(&mut out, format);
    let mut entries = serializer.serialize_seq(None).map_err(unwritten)?;
    while let Some(item) = items.next()? {
        let entry = entry_of(item)?;
        entries.serialize_element(&entry).map_err(unwritten)?;
    }
    entries.end().map_err(unwritten)?;
    let ended = out.write_all(b"\n").and_then(|()| out.flush());
    ended.map_err(ExportError::Spool)
}

fn entry_of(item: &str) -> Result<Entry, ExportError> {
    let malformed = |error: serde_json::Error| ExportError::Malformed(error.to_string());
    let row: Row<'_> = serde_json::from_str(item).map_err(malformed)?;
    let escaped = row.key.get();
    let key: String = serde_json::from_str(escaped).map_err(malformed)?;
    // Servers write each invalid byte as the escape `\ufffd`, and never escape that character itself.
    if !key.is_ascii() && escaped.split(r"\\").any(|part| part.contains(r"\ufffd")) {
        return Err(ExportError::Key(format!(
            "key {} has bytes that are not UTF-8, which JSON cannot hold; export a prefix without \
             it, or use `curia snapshot save` and `curia kv restore`",
            quote(&key)
        )));
    }
    Ok(Entry {
        key,
        flags: row.flags,
        value: row.value.unwrap_or_default(),
        ttl: row.ttl,
        ..Entry::default()
    })
}
