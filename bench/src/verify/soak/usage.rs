//! The resources of an agent that the soak samples, and how much each may rise.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use crate::{Context, Error, Result};

/// Size of the servers' log segments, MiB: the least, so that many are recycled.
pub const SEGMENT_MIB: u64 = 2;

/// Something that an agent may leak.
#[derive(Clone, Copy, Debug)]
pub struct Resource {
    /// Its name, with the unit.
    pub name: &'static str,
    /// The rise that the envelope rule accepts, given the 90th percentile of the third quarter.
    pub tolerance: fn(u64) -> u64,
    /// Reads it, given the agent's process id and data directory.
    pub read: fn(i32, &Path) -> Result<u64>,
}

/// All that are sampled.
pub const RESOURCES: [Resource; 3] = [
    Resource {
        name: "memory, KiB",
        tolerance: |before| before / 20,
        read: |pid, _| memory_kib(pid),
    },
    Resource {
        name: "descriptors",
        tolerance: |_| 8,
        read: |pid, _| descriptors(pid),
    },
    Resource {
        name: "disk, KiB",
        // A log that needs another segment once keeps it.
        tolerance: |_| (2 * SEGMENT_MIB + 1) * 1024,
        read: |_, data_dir| Ok(disk_bytes(data_dir) / 1024),
    },
];

/// Resident and swapped memory, without the pages of files: the kernel drops those when other programs need room.
fn memory_kib(pid: i32) -> Result<u64> {
    let path = format!("/proc/{pid}/status");
    let status = fs::read_to_string(&path).context(|| format!("read {path}"))?;
    let field = |name| -> Option<u64> {
        let value = status.lines().find_map(|line| line.strip_prefix(name))?;
        value.split_whitespace().next()?.parse().ok()
    };
    let sum: Option<u64> = ["RssAnon:", "RssShmem:", "VmSwap:"]
        .map(field)
        .into_iter()
        .sum();
    sum.ok_or_else(|| {
        Error::Server(format!(
            "process {pid} has ended: its memory cannot be read"
        ))
    })
}

fn descriptors(pid: i32) -> Result<u64> {
    let path = format!("/proc/{pid}/fd");
    let entries = fs::read_dir(&path).context(|| format!("list {path}"))?;
    Ok(entries.count() as u64)
}

/// The blocks allocated below `path`. A file that the agent removes meanwhile counts as none.
fn disk_bytes(path: &Path) -> u64 {
    let own = fs::symlink_metadata(path).map_or(0, |file| file.blocks() * 512);
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    own + entries.map(|entry| disk_bytes(&entry.path())).sum::<u64>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_and_its_nested_files_are_measured() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("below")).unwrap();
        fs::write(dir.path().join("below/file"), vec![1; 300 * 1024]).unwrap();
        let read = |pid| RESOURCES.map(|resource| (resource.read)(pid, dir.path()).ok());
        let [memory, descriptors, disk] = read(std::process::id() as i32).map(Option::unwrap);
        assert!(memory > 100 && descriptors >= 3, "{memory} {descriptors}");
        assert!((300..400).contains(&disk), "{disk}");
        assert_eq!(read(i32::MAX - 1)[..2], [None, None]);
    }
}
