//! Finds a server's memory limit, follows its changes, and remembers if it only warns.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use curia_config::AgentConfig;
use curia_runtime::{memory::limit_bytes, timer::sleep, worker_thread::WorkerThread};
use curia_shard::{Core, Enforcement, ServerMemory};

/// The empty file that marks a data directory whose state was too large for its memory before the upgrade.
const ONLY_WARNS_FILE: &str = "memory-only-warns";
/// The time between two readings of a detected limit.
const INTERVAL: Duration = Duration::from_secs(5);
/// Least and most entries kept in memory for followers that are a little behind, bytes per shard.
const ENTRY_CACHE_BYTES: (u64, u64) = (1 << 20, 16 << 20);
/// Within those bounds, the entry caches of all shards take this fraction of the limit.
const ENTRY_CACHES_DIVISOR: u64 = 32;

/// A server's memory limit.
#[derive(Debug)]
pub struct MemoryLimit {
    /// The limit at the start; 0 for none.
    bytes: u64,
    enforcement: Enforcement,
    history_bytes: u64,
    marker: PathBuf,
    /// Made once the number of shards is known.
    shared: OnceLock<Arc<ServerMemory>>,
}

impl MemoryLimit {
    /// The configured limit, or else the detected one.
    pub fn find(config: &AgentConfig, data_dir: &Path) -> Result<Self, String> {
        let (configured, marker) = (config.memory_bytes, data_dir.join(ONLY_WARNS_FILE));
        let is_marked = marker
            .try_exists()
            .map_err(|error| format!("{}: {error}", marker.display()))?;
        Ok(Self {
            bytes: configured.or_else(limit_bytes).unwrap_or(0),
            enforcement: match configured {
                Some(_) => Enforcement::Always,
                None if is_marked => Enforcement::Never,
                None => Enforcement::UnlessInherited,
            },
            history_bytes: config.watch_history_bytes as u64,
            marker,
            shared: OnceLock::new(),
        })
    }

    /// The size of each shard's entry cache, bytes.
    pub fn entry_cache_bytes(&self, shards: u16) -> u64 {
        let (least, most) = ENTRY_CACHE_BYTES;
        match self.bytes {
            0 => most,
            limit => (limit / ENTRY_CACHES_DIVISOR / u64::from(shards)).clamp(least, most),
        }
    }

    /// Applies the limit to an executor's opened shards. Their first turn may raise the feature level, after which
    /// only the file tells that the state was too large before.
    pub fn apply(&self, core: &mut Core, shards: u16) {
        let memory = self.shared(shards);
        core.limit_memory(memory);
        if memory.only_warns() {
            // `follow` tries again, and logs a failure.
            let _ = create(&self.marker);
        }
    }

    /// What the executors share. The first one that asks also follows a detected limit.
    fn shared(&self, shards: u16) -> &Arc<ServerMemory> {
        self.shared.get_or_init(|| {
            let caches =
                (self.entry_cache_bytes(shards) + self.history_bytes).saturating_mul(shards.into());
            let memory = Arc::new(ServerMemory::new(
                self.bytes,
                self.enforcement,
                shards,
                caches,
            ));
            let (limit, capacity) = (self.bytes >> 20, memory.capacity_bytes() >> 20);
            log::info!(target: "agent.server", "memory: limit_mb={limit} capacity_mb={capacity}");
            if self.enforcement != Enforcement::Always {
                curia_runtime::spawn_local(follow(Arc::clone(&memory), self.marker.clone()))
                    .detach();
            }
            memory
        })
    }
}

async fn follow(memory: Arc<ServerMemory>, marker: PathBuf) {
    let worker = WorkerThread::new("curia-memory");
    let mut is_marked = false;
    loop {
        if memory.only_warns() && !is_marked {
            let path = marker.clone();
            match worker
                .run(move || create(&path))
                .await
                .and_then(|done| done)
            {
                Ok(()) => is_marked = true,
                Err(error) => {
                    log::warn!(target: "agent.server", "cannot create {}: {error}", marker.display())
                }
            }
        }
        sleep(INTERVAL).await;
        if let Ok(Some(bytes)) = worker.run(limit_bytes).await {
            memory.set_limit_bytes(bytes);
        }
    }
}

fn create(path: &Path) -> io::Result<()> {
    fs::File::create(path)?.sync_all()?;
    fs::File::open(path.with_file_name("."))?.sync_all()
}
