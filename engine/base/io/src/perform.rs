//! Executes I/O operations synchronously on a blocking disk.
//!
//! This is the blocking counterpart of the ring, for startup, tools, the background threads and tests.

use std::io;

use curia_fault::mutant;

use crate::{Disk, LogDone, LogOp, format_pace::FormatPace, prepare_paced};

/// Gives a snapshot its final name ([`FileOp::Publish`](crate::FileOp::Publish)): after a power failure, a
/// file with that name is complete. The background thread, the simulator and the fault tests all use this
/// function.
///
/// # Errors
/// What the disk reports.
pub fn publish(disk: &dyn Disk, from: &str, to: &str) -> io::Result<()> {
    if !mutant!(SnapshotNotFlushed) {
        disk.sync(from)?;
    }
    disk.rename(from, to)
}

/// Carries out one op on a blocking disk.
pub fn perform(disk: &dyn Disk, op: LogOp) -> LogDone {
    perform_paced(disk, op, &FormatPace::unlimited())
}

pub(crate) fn perform_paced(disk: &dyn Disk, op: LogOp, pace: &FormatPace) -> LogDone {
    match op {
        LogOp::Write {
            segment,
            offset,
            buf,
            length,
            token,
        } => {
            let name = segment.file_name();
            let result = disk
                .write_at(&name, offset, &buf[..length])
                .and_then(|()| disk.sync(&name));
            LogDone {
                token,
                buf: Some(buf),
                result,
                formatted_bytes: 0,
            }
        }
        LogOp::Read {
            segment,
            offset,
            mut buf,
            length,
            token,
        } => {
            let result = disk.read_at(&segment.file_name(), offset, &mut buf[..length]);
            LogDone {
                token,
                buf: Some(buf),
                result,
                formatted_bytes: 0,
            }
        }
        LogOp::Prepare {
            segment,
            recycle,
            bytes,
            key,
            token,
        } => {
            let result = prepare_paced(disk, segment, recycle, bytes, key, pace);
            let formatted_bytes = *result.as_ref().unwrap_or(&0);
            LogDone {
                token,
                buf: None,
                result: result.map(|_| ()),
                formatted_bytes,
            }
        }
        LogOp::Remove { segment, token } => {
            let result = disk.remove(&segment.file_name());
            LogDone {
                token,
                buf: None,
                result,
                formatted_bytes: 0,
            }
        }
    }
}
