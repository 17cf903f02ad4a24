//! Resumes the transfer of a snapshot after an interruption or a restart of the receiver.
//!
//! The temporary file of an interrupted transfer stays. When the same snapshot is offered again, the file is read
//! into a new loader, and only the rest is requested. The sender needs no support for this.
//!
//! Invariant: stored bytes are verified like received ones, so a torn file costs a new transfer and nothing else.

use std::io;

use bytes::Bytes;
use curia_io::FileOp;
use curia_snapshot::{format::SnapshotLoader, names::SnapshotName};
use wire::{Index, limits};

use super::{Purpose, Snapshots};
use crate::event::{Effects, Notice};

impl Snapshots {
    /// Records that the temporary file of `name` holds the first `bytes` of that snapshot.
    pub fn set_partial(&mut self, name: SnapshotName, bytes: u64) {
        self.partial = Some((name, bytes));
    }

    /// Ends the transfer under way, and keeps its file.
    pub(super) fn interrupt(&mut self) {
        if let Some(receiving) = self.receiving.take() {
            self.set_partial(receiving.name, receiving.offset.max(receiving.stored));
        }
    }

    /// Removes the file of an interrupted transfer.
    pub(super) fn drop_partial(&mut self, effects: &mut Effects) {
        if let Some((name, _)) = self.partial.take() {
            self.remove(name.temporary_name(), effects);
        }
    }

    /// Removes that file if the log has been committed up to its snapshot.
    pub fn drop_partial_up_to(&mut self, commit: Index, effects: &mut Effects) {
        if self.partial.is_some_and(|(name, _)| name.index <= commit) {
            self.drop_partial(effects);
        }
    }

    /// The bytes of `name` that need not be transferred again. The last byte is requested in any case, because the
    /// answer tells the length of the snapshot.
    pub(super) fn take_partial(&mut self, name: SnapshotName, effects: &mut Effects) -> u64 {
        let same = self.partial.take_if(|(partial, _)| *partial == name);
        self.drop_partial(effects);
        same.map_or(0, |(_, bytes)| bytes.saturating_sub(1))
    }

    /// Reads the next piece of the stored bytes, or continues with the sender when there is none.
    pub(super) fn reload(&mut self, now_ns: u64, effects: &mut Effects) {
        let Some(receiving) = &mut self.receiving else {
            return;
        };
        let (offset, attempt) = (receiving.offset, receiving.attempt);
        if offset >= receiving.stored {
            receiving.requested = offset;
            return self.ask(now_ns, effects);
        }
        receiving.storing += 1;
        let name = receiving.name.temporary_name();
        let length =
            (receiving.stored - offset).min(limits::SNAPSHOT_CHUNK_BYTES_MAX as u64) as usize;
        let token = self.token(Purpose::Reload(attempt));
        effects.files.push(FileOp::Read {
            name,
            offset,
            length,
            token,
        });
    }

    /// Takes a piece of the stored bytes.
    pub(super) fn reloaded(&mut self, now_ns: u64, read: io::Result<Bytes>, effects: &mut Effects) {
        let Some(receiving) = &mut self.receiving else {
            return;
        };
        receiving.storing -= 1;
        let bytes = read.unwrap_or_default();
        receiving.offset += bytes.len() as u64;
        let (shard, index) = (self.shard, receiving.name.index);
        if bytes.is_empty() || receiving.loader.push(&bytes).is_err() {
            (receiving.offset, receiving.stored) = (0, 0);
            receiving.loader = SnapshotLoader::new();
            effects.notices.push(Notice::Info(format!(
                "shard {shard}: the stored part of the snapshot at index {index} is unusable; fetching all of it"
            )));
        } else if receiving.offset == receiving.stored {
            effects.notices.push(Notice::Info(format!(
                "shard {shard}: resuming the transfer of the snapshot at index {index} at byte {}",
                receiving.offset
            )));
        }
        self.reload(now_ns, effects);
    }
}
