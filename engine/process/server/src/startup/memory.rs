//! Finds an agent's memory limit, sizes what depends on it, follows its changes, and remembers if it only warns.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use curia_budget::Budget;
use curia_config::{AgentConfig, WATCH_HISTORY_BYTES_MIN};
use curia_runtime::{memory::limit_bytes, timer::sleep_aligned, worker_thread::WorkerThread};
use curia_shard::{Core, Enforcement, ServerMemory, budget_bytes};
use curia_state::HISTORY_BYTES_DEFAULT;
use rustix::thread::transparent_huge_pages_are_disabled;

use super::{
    error::{Context, StartError},
    resident,
};

/// The empty file that marks a data directory whose state was too large for its memory before the upgrade.
const ONLY_WARNS_FILE: &str = "memory-only-warns";
/// The time between two readings of a detected limit.
const INTERVAL: Duration = Duration::from_secs(5);
/// Least and most entries kept in memory for followers that are a little behind, bytes per shard.
const ENTRY_CACHE_BYTES: (u64, u64) = (1 << 20, 16 << 20);
/// Within those bounds, the entry caches of all shards take this fraction of the limit. So do their default histories.
const CACHES_DIVISOR: u64 = 32;
/// What an executor takes by itself, bytes: without huge pages, and with them.
const EXECUTOR_BYTES: [u64; 2] = [2 << 20, 12 << 20];
/// By default the executors take at most this fraction of the limit.
const EXECUTORS_DIVISOR: u64 = 16;
/// The least limit at which a server uses huge pages, bytes. With them a page stays resident for any one block.
const HUGE_PAGES_LIMIT_BYTES_MIN: u64 = 1 << 30;

/// The most that a client agent has as its budget without `limits.memory_mb`, bytes. Nearly all of it is for the
/// connections and requests of the moment, the lists in use and the results for an outage.
const CLIENT_BUDGET_BYTES_MAX: usize = 512 << 20;
/// The part of that which its caches divide for unused entries, bytes. They stay full, on a machine that belongs to applications.
const CLIENT_CACHES_BYTES_MAX: usize = 64 << 20;

/// The huge pages that [`EXECUTOR_BYTES`] allows for. On arm64 with pages of 16 or 64 KiB, they have 32 or 512 MiB.
const HUGE_PAGE_BYTES_MAX: u64 = 2 << 20;
const HUGE_PAGE_SIZE_FILE: &str = "/sys/kernel/mm/transparent_hugepage/hpage_pmd_size";

/// Whether huge pages of this size, as the kernel states it, are too large to use.
fn are_too_large(size: &str) -> bool {
    size.trim()
        .parse()
        .is_ok_and(|bytes: u64| bytes > HUGE_PAGE_BYTES_MAX)
}

/// The configured limit, or else the detected one; 0 for none.
fn limit_of(config: &AgentConfig) -> u64 {
    config.memory_bytes.or_else(limit_bytes).unwrap_or(0)
}

/// How many executors of this size fit into a limit.
fn executors_within(limit_bytes: u64, executor_bytes: u64) -> u16 {
    match limit_bytes {
        0 => u16::MAX,
        limit => (limit / EXECUTORS_DIVISOR / executor_bytes).clamp(1, u16::MAX.into()) as u16,
    }
}

/// Whether an agent has the memory for transparent huge pages.
pub fn uses_huge_pages(config: &AgentConfig) -> bool {
    let limit = limit_of(config);
    !config.is_client
        && !are_too_large(&fs::read_to_string(HUGE_PAGE_SIZE_FILE).unwrap_or_default())
        && !(1..HUGE_PAGES_LIMIT_BYTES_MIN).contains(&limit)
        && config.executors <= executors_within(limit, EXECUTOR_BYTES[1])
}

/// The executors that an agent starts, of which its data directory needs `logs`. Logs a warning if too many were chosen.
pub fn executors(config: &AgentConfig, logs: u16) -> u16 {
    let (limit, wanted) = (limit_of(config), config.executors);
    let fitting = executors_within(limit, EXECUTOR_BYTES[0]);
    if !config.executors_chosen {
        return wanted.min(fitting.max(logs));
    }
    if wanted > fitting {
        log::warn!(
            target: "agent",
            "-executors={wanted}: they take about {} MiB of a memory limit of {} MiB, which leaves less for clients; \
             use -executors={fitting}, or raise the limit",
            (u64::from(wanted) * EXECUTOR_BYTES[0]) >> 20,
            limit >> 20
        );
    }
    wanted
}

/// A server's memory limit.
#[derive(Debug)]
pub struct MemoryLimit {
    /// The limit at the start; 0 for none.
    bytes: u64,
    enforcement: Enforcement,
    history_bytes: u64,
    executors_bytes: u64,
    marker: PathBuf,
    /// Made once the number of shards is known.
    shared: OnceLock<Arc<ServerMemory>>,
}

impl MemoryLimit {
    /// The configured limit, or else the detected one.
    pub fn find(config: &AgentConfig, data_dir: &Path) -> Result<Self, StartError> {
        let (configured, marker) = (config.memory_bytes, data_dir.join(ONLY_WARNS_FILE));
        let is_marked = marker.try_exists().context(marker.display())?;
        if let Some((configured, actual)) = configured.zip(limit_bytes())
            && configured > actual
        {
            log::warn!(
                target: "agent",
                "limits.memory_mb is {}, but the kernel allows this process only {} MiB, and may kill it; lower the \
                 key or remove it",
                configured >> 20,
                actual >> 20
            );
        }
        let bytes = limit_of(config);
        let has_huge_pages =
            uses_huge_pages(config) && transparent_huge_pages_are_disabled() != Ok(true);
        let executors_bytes =
            u64::from(config.executors) * EXECUTOR_BYTES[usize::from(has_huge_pages)];
        // A server's budget shrinks once its shards are known.
        if bytes > 0 {
            Budget::process().set_bytes(budget_bytes(bytes, 0, executors_bytes) as usize);
            curia_link::fit_response_window(bytes);
        }
        if config.is_client && configured.is_none() {
            let budget = Budget::process();
            budget.set_bytes(CLIENT_BUDGET_BYTES_MAX.min(budget.bytes().unwrap_or(usize::MAX)));
            budget.limit_caches(CLIENT_CACHES_BYTES_MAX);
        }
        Ok(Self {
            bytes,
            executors_bytes,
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
            limit => (limit / CACHES_DIVISOR / u64::from(shards)).clamp(least, most),
        }
    }

    /// The size of each shard's watch history, bytes. Only the default depends on the limit.
    pub fn history_bytes(&self, shards: u16) -> u64 {
        if self.bytes == 0 || self.history_bytes != HISTORY_BYTES_DEFAULT as u64 {
            return self.history_bytes;
        }
        let share = self.bytes / CACHES_DIVISOR / u64::from(shards);
        share.clamp(WATCH_HISTORY_BYTES_MIN as u64, self.history_bytes)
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

    /// What the executors share. The first one that asks also samples the resident memory, and follows a detected limit.
    fn shared(&self, shards: u16) -> &Arc<ServerMemory> {
        self.shared.get_or_init(|| {
            let caches = self.entry_cache_bytes(shards) + self.history_bytes(shards);
            let caches = caches.saturating_mul(shards.into());
            let memory = ServerMemory::new(self.bytes, self.enforcement, shards, caches);
            let memory = Arc::new(memory.with_budget(Budget::process().clone(), self.executors_bytes));
            let (limit, capacity) = (self.bytes >> 20, memory.capacity_bytes() >> 20);
            let budget = memory.budget().bytes().unwrap_or(0) >> 20;
            log::info!(target: "agent.server", "memory: limit_mb={limit} capacity_mb={capacity} budget_mb={budget}");
            curia_runtime::spawn_local(resident::sample(Arc::clone(&memory))).detach();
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
        sleep_aligned(INTERVAL).await;
        if let Ok(Some(bytes)) = worker.run(limit_bytes).await {
            memory.set_limit_bytes(bytes);
        }
    }
}

fn create(path: &Path) -> io::Result<()> {
    fs::File::create(path)?.sync_all()?;
    fs::File::open(path.with_file_name("."))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huge_pages_above_huge_page_bytes_max_are_not_used() {
        let sizes = ["", "2097152\n", "33554432\n", "536870912\n"];
        assert_eq!(sizes.map(are_too_large), [false, false, true, true]);
    }
}
