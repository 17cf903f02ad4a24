//! Verifies the newest snapshot of a shard in the background.
//!
//! A damaged snapshot is put in doubt, so it is written again from memory. As at a start, it counts as damaged
//! only after two failed readings, and never after an error that says nothing about the data.

use std::io;

use bytes::Bytes;
use curia_io::FileOp;
use curia_snapshot::{format::SnapshotVerifier, names::SnapshotName, stored::StoredError};
use curia_wal::ScrubStep;

use super::{Purpose, Snapshots};
use crate::event::Effects;

/// The scrub of one shard's snapshots.
#[derive(Debug, Default)]
pub(super) struct Scrub {
    pass: Option<Pass>,
    /// Whether a read is under way.
    reading: bool,
    /// Whether the newest snapshot is damaged.
    pub damaged: bool,
    /// A description of the damage, until it is reported.
    found: Option<String>,
}

#[derive(Debug)]
struct Pass {
    name: SnapshotName,
    bytes: u64,
    offset: u64,
    /// `None` once the pass has ended.
    verifier: Option<SnapshotVerifier>,
    failed_once: bool,
}

impl Scrub {
    /// Ends what concerned the previous snapshot, whose file may just have been replaced.
    pub fn snapshot_replaced(&mut self) {
        self.damaged = false;
        if let Some(pass) = &mut self.pass {
            pass.verifier = None;
        }
    }

    /// Takes the result of a read.
    pub fn read(&mut self, result: io::Result<Bytes>) {
        self.reading = false;
        let Some(pass) = &mut self.pass else { return };
        let Some(mut verifier) = pass.verifier.take() else {
            return;
        };
        let verified = result.map_err(StoredError::from).and_then(|bytes| {
            pass.offset += bytes.len() as u64;
            verifier.push(&bytes)?;
            match bytes.is_empty() || pass.offset >= pass.bytes {
                true => verifier.finish()?,
                false => pass.verifier = Some(verifier),
            }
            Ok(())
        });
        match verified {
            Err(error) if error.is_damage() && pass.failed_once => {
                self.damaged = true;
                self.found = Some(format!("Raft snapshot {}: {error}", pass.name.file_name()));
            }
            Err(error) if error.is_damage() => {
                (pass.offset, pass.failed_once) = (0, true);
                pass.verifier = Some(SnapshotVerifier::default());
            }
            _ => {}
        }
    }
}

impl Snapshots {
    /// Issues the next read of the scrub, of at most `bytes_max`.
    pub fn scrub(&mut self, bytes_max: usize, effects: &mut Effects) -> ScrubStep {
        let scrub = &mut self.scrub;
        if scrub.reading {
            return ScrubStep::Waiting;
        }
        if scrub.pass.is_none() && !scrub.damaged {
            scrub.pass = self.kept.last().map(|&(name, bytes)| Pass {
                name,
                bytes,
                offset: 0,
                verifier: Some(SnapshotVerifier::default()),
                failed_once: false,
            });
        }
        scrub.pass.take_if(|pass| pass.verifier.is_none());
        let Some(pass) = &scrub.pass else {
            return ScrubStep::Done;
        };
        let (name, offset) = (pass.name.file_name(), pass.offset);
        let expected = (pass.bytes - offset).min(bytes_max as u64);
        scrub.reading = true;
        let token = self.token(Purpose::Scrub);
        effects.files.push(FileOp::Read {
            name,
            offset,
            length: bytes_max,
            token,
        });
        ScrubStep::Reading(expected)
    }

    /// The damage that the scrub has found since the last call.
    pub fn take_damage(&mut self) -> Option<String> {
        self.scrub.found.take()
    }

    /// Whether the newest snapshot is known to be damaged.
    pub fn is_damaged(&self) -> bool {
        self.scrub.damaged
    }
}
