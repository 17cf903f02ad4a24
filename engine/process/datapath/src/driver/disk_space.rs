//! Measures the disk space that an executor's log and snapshots can use, and tells its core.
//!
//! That space is the executor's part of the free space plus its own files. Unlike the free space alone, the sum
//! does not change while the executor writes, so a measurement stays valid until another program does.

use std::{io, path::PathBuf, rc::Rc, time::Duration};

use curia_io::{Dir, Disk};
use curia_runtime::{timer::sleep_aligned, worker_thread::WorkerThread};
use curia_shard::Event;
use curia_snapshot::names::{SnapshotName, TEMPORARY_SUFFIX};
use wire::ShardId;

use super::event_loop::EventLoop;

/// The time between two measurements.
const INTERVAL: Duration = Duration::from_millis(100);
/// The same while more than [`AMPLE_BYTES`] are free.
const INTERVAL_AMPLE: Duration = Duration::from_secs(1);
const AMPLE_BYTES: u64 = 4 << 30;
/// The gauge of an executor's part of the free space. The parts add up to that of the server.
pub(crate) const FREE_BYTES_GAUGE: &str = "curia.disk.free_bytes";

/// The files of one executor.
#[derive(Clone, Debug)]
pub struct DiskSpace {
    /// The directory of its log.
    pub log: PathBuf,
    /// The directory of all executors' snapshots.
    pub snapshots: PathBuf,
    /// Its shards.
    pub shards: Vec<ShardId>,
    /// The number of executors that share the free space.
    pub logs: u16,
}

impl DiskSpace {
    /// Posts an [`Event::DiskSpace`] now, and another after each measurement from then on.
    pub fn watch(self, event_loop: &Rc<EventLoop>) {
        let publish = |event_loop: &EventLoop, free: u64, usable: Option<u64>| {
            event_loop.post(Event::DiskSpace(usable));
            if usable.is_some() {
                (event_loop.status_cache).set_gauge(FREE_BYTES_GAUGE, free as f64);
            }
        };
        if let Ok((free, usable)) = self.measure() {
            publish(event_loop, free, usable);
        }
        let event_loop = Rc::clone(event_loop);
        let watch = async move {
            // A file system that hangs must not stop the executor.
            let worker = WorkerThread::new("curia-space");
            let mut interval = INTERVAL;
            loop {
                sleep_aligned(interval).await;
                let files = self.clone();
                if let Ok(Ok((free, usable))) = worker.run(move || files.measure()).await {
                    publish(&event_loop, free, usable);
                    interval = match free > AMPLE_BYTES {
                        true => INTERVAL_AMPLE,
                        false => INTERVAL,
                    };
                }
            }
        };
        curia_runtime::spawn_local(watch).detach();
    }

    /// The free and the usable space, bytes. The latter is `None` on a file system that reports no size.
    fn measure(&self) -> io::Result<(u64, Option<u64>)> {
        let before = self.own_bytes()?;
        let found = rustix::io::retry_on_intr(|| rustix::fs::statvfs(&self.log))?;
        if found.f_blocks == 0 {
            return Ok((u64::MAX, None));
        }
        let free = found.f_bavail.saturating_mul(found.f_frsize) / u64::from(self.logs);
        // A file that is written or removed meanwhile must not also count as free space.
        let own = before.min(self.own_bytes()?);
        Ok((free, Some(free.saturating_add(own))))
    }

    fn own_bytes(&self) -> io::Result<u64> {
        let is_own = |file: &str| {
            let name = SnapshotName::parse(file.trim_end_matches(TEMPORARY_SUFFIX));
            name.is_some_and(|name| self.shards.contains(&name.shard))
        };
        let segments = Dir::open(&self.log)?.list()?.into_iter();
        let segments = segments.filter(|(file, _)| !file.ends_with(".cut"));
        let snapshots = Dir::open(&self.snapshots)?.list()?.into_iter();
        let files = segments.chain(snapshots.filter(|(file, _)| is_own(file)));
        Ok(files.map(|(_, bytes)| bytes).sum())
    }
}
