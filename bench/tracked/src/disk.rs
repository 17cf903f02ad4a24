//! An in-memory disk that counts flushes and bytes, and whose own work is not measured.

use std::io;

use curia_io::{Disk, FileDone, FileOp, mem::MemDisk};

use crate::counters::{Counter, exclude};

/// A [`MemDisk`] for measured regions.
#[derive(Default)]
pub struct CountingDisk(MemDisk);

impl CountingDisk {
    /// Performs an operation on the file of a Raft snapshot.
    pub fn execute_file(&self, op: FileOp) -> FileDone {
        if let FileOp::Write { bytes, .. } = &op {
            Counter::DiskBytes.add(bytes.len());
        }
        exclude(|| self.0.execute_file(op))
    }
}

impl Disk for CountingDisk {
    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        exclude(|| self.0.list())
    }

    fn read_at(&self, name: &str, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        Counter::DiskBytes.add(buf.len());
        exclude(|| self.0.read_at(name, offset, buf))
    }

    fn write_at(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        Counter::DiskBytes.add(bytes.len());
        exclude(|| self.0.write_at(name, offset, bytes))
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        Counter::Flushes.add(1);
        exclude(|| self.0.sync(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        exclude(|| self.0.rename(from, to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        exclude(|| self.0.remove(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        Counter::Flushes.add(1);
        exclude(|| self.0.sync_dir())
    }
}
