//! Samples a server's resident memory, so that admission sees a fragmented heap.
//!
//! Invariant: a sample that lowers the room for writes was taken after the allocator had returned its freed memory.

use std::{
    fs,
    sync::{Arc, OnceLock},
    time::Duration,
};

use curia_runtime::{timer::sleep_aligned, worker_thread::WorkerThread};
use curia_shard::ServerMemory;

/// The time between two samples while the process takes less than half of its limit.
const INTERVAL: Duration = Duration::from_secs(1);
/// The same from half of the limit on.
const SHORT_INTERVAL: Duration = Duration::from_millis(50);

static PURGE: OnceLock<fn()> = OnceLock::new();

/// Makes the servers of this process admit writes by its resident memory too. `purge` returns the allocator's freed
/// memory to the system, and may block. Only the first call counts.
pub fn limit_resident_memory(purge: fn()) {
    PURGE.get_or_init(|| purge);
}

/// Takes samples for ever, if [`limit_resident_memory`] was called.
pub(super) async fn sample(memory: Arc<ServerMemory>) {
    let Some(&purge) = PURGE.get() else {
        return;
    };
    let worker = WorkerThread::new("curia-resident");
    loop {
        let mut resident = resident_bytes();
        if resident.is_some_and(|bytes| memory.would_be_fragmented(bytes)) {
            if worker.run(purge).await.is_err() {
                // The process is at its limit of threads or descriptors.
                purge();
            }
            resident = resident_bytes();
        }
        if let Some(bytes) = resident {
            memory.set_resident_bytes(bytes);
        }
        let is_near = resident.is_some_and(|bytes| (1..=2 * bytes).contains(&memory.limit_bytes()));
        sleep_aligned(if is_near { SHORT_INTERVAL } else { INTERVAL }).await;
    }
}

/// The resident anonymous memory. The kernel can reclaim the rest, which is mostly the program's file.
fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let (_, figure) = status.split_once("RssAnon:")?;
    let kib: u64 = figure.split_whitespace().next()?.parse().ok()?;
    Some(kib << 10)
}
