//! Reads the keys of a snapshot archive, one at a time.
//!
//! Other rows must be well formed, but are not converted, so the memory is that of one row.

use std::io::Read;

use super::{ArchiveError, consul, enterprise, rows::Rows};

/// A key as an archive has it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchivedKey {
    /// Its name, which need not be UTF-8.
    pub key: Vec<u8>,
    /// Its value.
    pub value: Vec<u8>,
    /// Its flags.
    pub flags: u64,
    /// Whether a session held it.
    pub has_session: bool,
    /// The time that it had left, ms; 0 if it has no TTL.
    pub ttl_ms: u64,
}

/// The keys of `state.bin`, in ascending order.
pub struct Keys<'s> {
    rows: Rows<'s>,
    last: Vec<u8>,
}

impl<'s> Keys<'s> {
    /// Reads the header that precedes the rows. `state` needs no buffer.
    pub fn new(state: &'s mut dyn Read) -> Result<Self, ArchiveError> {
        let mut rows = Rows::new(state);
        rows.value::<consul::Header>("header")?;
        Ok(Self {
            rows,
            last: Vec::new(),
        })
    }

    /// The next key; `None` after the last row of any kind.
    pub fn next_key(&mut self) -> Result<Option<ArchivedKey>, ArchiveError> {
        while let Some(kind) = self.rows.next_kind()? {
            if kind >= consul::ENTERPRISE {
                enterprise::read_row(kind, &mut self.rows)?;
                continue;
            }
            let Some(name) = consul::kind_name(kind) else {
                return Err(ArchiveError(format!("Unrecognized msg type {kind}")));
            };
            match kind {
                consul::KVS => return self.key(name).map(Some),
                _ => self.rows.skip(name)?,
            }
        }
        Ok(None)
    }

    fn key(&mut self, name: &str) -> Result<ArchivedKey, ArchiveError> {
        let row: consul::Key = self.rows.value(name)?;
        let key = row.key.into_vec();
        if key <= self.last {
            let key = String::from_utf8_lossy(&key);
            return Err(ArchiveError(format!(
                "{name} row of the snapshot: key {key:?} is out of order"
            )));
        }
        self.last.clone_from(&key);
        Ok(ArchivedKey {
            key,
            value: row.value.into_vec(),
            flags: row.flags,
            has_session: !row.session.is_empty(),
            ttl_ms: row.curia_ttl_ms,
        })
    }
}
