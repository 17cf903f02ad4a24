//! Gives a row of an archive the indexes that it has after the restore.

use curia_state::{KvRow, RecordRow};
use wire::{Index, KvRowRef};

use super::Progress;
use crate::restore::{
    RestoreError,
    records::{Restored, is_same},
};

impl Progress {
    /// The staged form of a key whose live row is `live`.
    pub(super) fn key(
        &self,
        wanted: KvRowRef<'_>,
        live: Option<&KvRow>,
        scratch: &mut Vec<u8>,
    ) -> Result<KvRow, RestoreError> {
        let with = |create, modify| KvRowRef {
            create_index: Index(create),
            modify_index: Index(modify),
            ..wanted
        };
        let row = match live {
            _ if self.keeps_indexes => with(
                self.kept(wanted.create_index.0)?,
                self.kept(wanted.modify_index.0)?,
            ),
            Some(live) if live.as_ref() == with(live.create_index().0, live.modify_index().0) => {
                return Ok(live.clone());
            }
            Some(live) => with(live.create_index().0, self.index),
            None => with(self.index, self.index),
        };
        Ok(KvRow::new(row, scratch))
    }

    /// The staged form of a record whose live row is `live`.
    pub(super) fn record<T: Restored>(
        &self,
        wanted: &T,
        live: Option<&RecordRow<T>>,
    ) -> Result<RecordRow<T>, RestoreError> {
        let (create, modify) = match live {
            _ if self.keeps_indexes => (
                self.kept(wanted.create_index())?,
                self.kept(wanted.modify_index().0)?,
            ),
            Some(live) if is_same::<T>(wanted, live) => return Ok(live.clone()),
            Some(live) => (live.create_index(), self.index),
            None => (self.index, self.index),
        };
        let mut record = wanted.with_indexes(create, modify);
        record.restart_ttl();
        RecordRow::new(record).map_err(RestoreError::from)
    }

    /// An index of the archive. As in Consul, a missing one is the archive's last.
    pub(super) fn kept(&self, index: u64) -> Result<u64, RestoreError> {
        match index {
            0 => Ok(self.index),
            index if index <= self.index => Ok(index),
            index => Err(RestoreError::Rows(format!(
                "a row has index {index}, which is above the archive's last index {}",
                self.index
            ))),
        }
    }
}
