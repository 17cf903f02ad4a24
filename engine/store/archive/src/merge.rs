//! Merges the archive rows of several shards into those of one archive.
//!
//! Only the first shard has records. Keys are merged in key order, which a restore requires. Each row of the
//! archive's index table is the greatest of any shard.

use std::{
    collections::BTreeMap,
    io::{Read, Write},
};

use serde::de::IgnoredAny;

use super::{ArchiveError, consul, rows::Rows, write::pack};

/// The rows of one shard, and its next row as kind and encoded value.
struct Shard<'r> {
    rows: Rows<'r>,
    next: Option<(u8, Vec<u8>)>,
    /// The next row's key, if it is a KV row.
    key: Option<Vec<u8>>,
}

impl Shard<'_> {
    fn advance(&mut self) -> Result<(), ArchiveError> {
        (self.next, self.key) = match self.rows.next_kind()? {
            None => (None, None),
            Some(consul::KVS) => {
                let (row, bytes) = self.rows.value_and_bytes::<consul::Key>("KVS")?;
                (Some((consul::KVS, bytes)), Some(row.key.into_vec()))
            }
            Some(kind) => {
                let name = consul::kind_name(kind).unwrap_or("unknown");
                let (_, bytes) = self.rows.value_and_bytes::<IgnoredAny>(name)?;
                (Some((kind, bytes)), None)
            }
        };
        Ok(())
    }

    fn kind(&self) -> Option<u8> {
        self.next.as_ref().map(|(kind, _)| *kind)
    }

    /// Writes the next row.
    fn copy(&mut self, out: &mut dyn Write) -> Result<(), ArchiveError> {
        if let Some((kind, bytes)) = &self.next {
            out.write_all(&[*kind])?;
            out.write_all(bytes)?;
        }
        self.advance()
    }
}

/// Writes one `state.bin` from those of all shards, in shard order. `last_index` replaces those of their headers.
///
/// # Errors
/// Those of reading and writing, and for a malformed row.
pub fn merge<R: Read>(
    states: Vec<R>,
    last_index: u64,
    out: &mut dyn Write,
) -> Result<(), ArchiveError> {
    merge_rows(states.into_iter().map(Rows::new).collect(), last_index, out)
}

fn merge_rows(
    states: Vec<Rows<'_>>,
    last_index: u64,
    out: &mut dyn Write,
) -> Result<(), ArchiveError> {
    let mut shards = Vec::new();
    for mut rows in states {
        rows.value::<consul::Header>("header")?;
        let (next, key) = (None, None);
        let mut shard = Shard { rows, next, key };
        shard.advance()?;
        shards.push(shard);
    }
    let mut packed = Vec::new();
    pack(&consul::Header { last_index }, &mut packed);
    out.write_all(&packed)?;

    for shard in &mut shards {
        let precedes_keys = |kind| !matches!(kind, consul::KVS | consul::TOMBSTONE | consul::INDEX);
        while shard.kind().is_some_and(precedes_keys) {
            shard.copy(out)?;
        }
    }
    while let Some(least) = (shards.iter_mut())
        .filter(|shard| shard.key.is_some())
        .min_by(|a, b| a.key.cmp(&b.key))
    {
        least.copy(out)?;
    }
    let mut indexes = BTreeMap::<String, u64>::new();
    for shard in &mut shards {
        while let Some((kind, bytes)) = &shard.next {
            if *kind != consul::INDEX {
                shard.copy(out)?;
                continue;
            }
            let row: consul::IndexEntry = Rows::new(&bytes[..]).value("Index")?;
            let greatest = indexes.entry(row.key).or_default();
            *greatest = row.value.max(*greatest);
            shard.advance()?;
        }
    }
    for (key, value) in indexes {
        packed = vec![consul::INDEX];
        pack(&consul::IndexEntry { key, value }, &mut packed);
        out.write_all(&packed)?;
    }
    Ok(())
}
