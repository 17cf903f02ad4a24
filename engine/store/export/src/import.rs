//! Checks all of a document, and keeps its entries until they are written.
//!
//! A pipe can be read only once, and a file may change. So the checked entries go to a temporary file:
//!
//! ```text
//!   flags | length of the key | of the value | of the TTL | key | value | TTL      numbers: u64, little-endian
//! ```

use std::{
    collections::HashMap,
    io::{self, BufReader, BufWriter, Read, Seek, Write},
};

use curia_syntax::go_compat::quote;
use tempfile::SpooledTempFile;
use xxhash_rust::xxh3::xxh3_128;

use crate::{Entry, ExportError, PIECE_BYTES, items::Items};

/// A valid document.
pub struct Import {
    spool: SpooledTempFile,
    count: usize,
    prefix: String,
}

impl Import {
    /// Reads a document to its end. Its keys get `prefix` as a folder, unless that is empty. `spool` must be empty.
    ///
    /// # Errors
    /// If the document is invalid anywhere, or on an I/O error.
    pub fn read(
        document: &mut dyn Read,
        prefix: &str,
        spool: SpooledTempFile,
    ) -> Result<Self, ExportError> {
        let mut items = Items::new(document, PIECE_BYTES);
        let mut out = BufWriter::with_capacity(PIECE_BYTES, spool);
        let mut count = 0;
        let mut may_merge = false;
        while let Some(item) = items.next()? {
            count += 1;
            let entry = match Entry::parse(item) {
                Ok(entry) => entry,
                Err(why) => return Err(in_entry(count, &why, items)),
            };
            may_merge |= has_replaced_bytes(&entry.key) || name(&entry.key, prefix) != entry.key;
            write_entry(&mut out, &entry).map_err(ExportError::Spool)?;
        }
        let spool = out.into_inner();
        let mut import = Self {
            spool: spool.map_err(|error| ExportError::Spool(error.into_error()))?,
            count,
            prefix: prefix.to_owned(),
        };
        if may_merge {
            import.refuse_merged_keys()?;
        }
        Ok(import)
    }

    /// The number of entries.
    pub fn count(&self) -> usize {
        self.count
    }

    /// The entries in the order of the document, with the prefix.
    ///
    /// # Errors
    /// Those of the temporary file.
    pub fn entries(&mut self) -> io::Result<impl Iterator<Item = io::Result<Entry>>> {
        let mut from = rewound(&mut self.spool)?;
        let prefix = &self.prefix;
        Ok((0..self.count).map(move |_| read_entry(&mut from, prefix)))
    }

    /// Refuses entries that were different keys, and would now overwrite each other.
    fn refuse_merged_keys(&mut self) -> Result<(), ExportError> {
        // The leading slashes that each name has lost. A digest takes less memory than the name.
        let mut seen = HashMap::with_capacity(self.count);
        let mut from = rewound(&mut self.spool).map_err(ExportError::Spool)?;
        for _ in 0..self.count {
            let key = read_entry(&mut from, "").map_err(ExportError::Spool)?.key;
            let name = name(&key, &self.prefix);
            let slashes = (key.len() - name.len()) as u32;
            let why = match seen.insert(xxh3_128(name.as_bytes()).to_le_bytes(), slashes) {
                Some(others) if others != slashes => {
                    let other = "/".repeat(others as usize) + name;
                    format!("-prefix gives it the name of key {}; rename one", quote(&other))
                }
                Some(_) if has_replaced_bytes(&key) => {
                    "it occurs twice, because the export has replaced bytes that are not UTF-8; rename one".to_owned()
                }
                _ => continue,
            };
            return Err(ExportError::Key(format!("key {}: {why}", quote(&key))));
        }
        Ok(())
    }
}

/// The error of the entry with this number. A syntax error in the `rest` comes first, since it may be the cause.
fn in_entry(number: usize, why: &ExportError, mut rest: Items<'_>) -> ExportError {
    let mut count = number;
    loop {
        match rest.next() {
            Ok(Some(_)) => count += 1,
            Ok(None) => return ExportError::Malformed(format!("entry {number} of {count}: {why}")),
            Err(error) => return error,
        }
    }
}

/// What follows the prefix and its slash.
fn name<'k>(key: &'k str, prefix: &str) -> &'k str {
    if prefix.is_empty() {
        return key;
    }
    key.trim_start_matches('/')
}

fn has_replaced_bytes(key: &str) -> bool {
    !key.is_ascii() && key.contains(char::REPLACEMENT_CHARACTER)
}

fn rewound(spool: &mut SpooledTempFile) -> io::Result<BufReader<&mut SpooledTempFile>> {
    spool.rewind()?;
    Ok(BufReader::with_capacity(PIECE_BYTES, spool))
}

fn write_entry(out: &mut impl Write, entry: &Entry) -> io::Result<()> {
    let ttl = entry.ttl.as_deref().unwrap_or_default();
    let texts = [entry.key.as_str(), entry.value.as_str(), ttl];
    out.write_all(&entry.flags.to_le_bytes())?;
    for text in texts {
        out.write_all(&(text.len() as u64).to_le_bytes())?;
    }
    texts
        .into_iter()
        .try_for_each(|text| out.write_all(text.as_bytes()))
}

fn read_entry(from: &mut BufReader<&mut SpooledTempFile>, prefix: &str) -> io::Result<Entry> {
    let mut numbers = [[0; 8]; 4];
    from.read_exact(numbers.as_flattened_mut())?;
    let [flags, key_bytes, value_bytes, ttl_bytes] = numbers.map(u64::from_le_bytes);
    let mut read_text = |length: u64| {
        let mut bytes = vec![0; length as usize];
        from.read_exact(&mut bytes)?;
        String::from_utf8(bytes).map_err(io::Error::other)
    };
    let mut key = read_text(key_bytes)?;
    if !prefix.is_empty() {
        key = [prefix.trim_end_matches('/'), name(&key, prefix)].join("/");
    }
    Ok(Entry {
        key,
        flags,
        value: read_text(value_bytes)?,
        ttl: Some(read_text(ttl_bytes)?).filter(|ttl| !ttl.is_empty()),
        ..Entry::default()
    })
}
