//! Records when a server last served its state, so that one which returns after days does not answer from it.
//!
//! The record is the modification time of an empty file, which a full disk accepts. The log's
//! own times would not do, because every start changes them.
//!
//! A server that has met a newer cluster sets the time to [`OUTDATED`], so that a restart does not end its refusal.
//!
//! Invariant: a start that serves nothing leaves the time as it is, however often it is repeated.

use std::{
    fs::{self, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use curia_cluster::identity::log_path;
use curia_datapath::{driver::status::StatusCache, transport::greeter::SharedDirectory};
use curia_io::private::FILE_MODE;
use curia_membership::clients::StaleReads;
use curia_runtime::{timer::sleep_aligned, worker_thread::WorkerThread};
use curia_shard::AGE_UNKNOWN_NS;
use wire::ShardId;

const FILE: &str = "last-served";
/// After a longer absence the replayed state answers nothing. It is the default `reconnect_timeout`.
const ABSENCE_MAX: Duration = Duration::from_secs(72 * 3600);
/// The time that marks an outdated state.
const OUTDATED: SystemTime = SystemTime::UNIX_EPOCH;
/// Between two checks of whether the server serves.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Between two updates of the time.
const UPDATE_INTERVAL: Duration = Duration::from_secs(600);

/// The record as the start has found it.
#[derive(Clone, Debug)]
pub struct LastServed {
    path: PathBuf,
    /// `None` for a new server.
    at: Option<SystemTime>,
}

impl LastServed {
    /// Call it before the log is opened, whose last write stands in for the file after an upgrade.
    pub fn read(data_dir: &Path) -> Self {
        let modified = |path: &Path| fs::metadata(path).ok()?.modified().ok();
        let of_log = || {
            let files = fs::read_dir(log_path(data_dir, 0)).ok()?.flatten();
            files.filter_map(|file| modified(&file.path())).max()
        };
        let path = data_dir.join(FILE);
        let at = modified(&path).or_else(of_log);
        Self { path, at }
    }

    /// Whether the replayed state may answer. A time far ahead shows a wrong clock, and so proves nothing.
    pub fn is_recent(&self) -> bool {
        let distance = |at: SystemTime| at.elapsed().unwrap_or_else(|ahead| ahead.duration());
        self.at.is_some_and(|at| distance(at) <= ABSENCE_MAX)
    }

    /// The explanation and the remedy, if the server had met a newer cluster before this start.
    pub fn newer_cluster(&self) -> Option<String> {
        (self.at == Some(OUTDATED)).then(|| {
            format!(
                "it met that cluster before this start. To let it join, stop it, move its data directory aside, and \
                 start it with an empty one. If that cluster is gone, or to read the old data, touch {} and restart it",
                self.path.display()
            )
        })
    }

    /// Keeps the file up to date, for ever.
    pub async fn keep(self, status_cache: StatusCache, directory: SharedDirectory, shards: u16) {
        if let Some(at) = self.at {
            self.store(at).await;
            if !self.is_recent() && at != OUTDATED {
                log::warn!(
                    target: "agent.server",
                    "this server has not served in the last {} hours, so it refuses stale reads until it has a leader; \
                     to read its old data without one, touch {} and restart it",
                    ABSENCE_MAX.as_secs() / 3600, self.path.display()
                );
            }
        }
        let ages = status_cache.ages();
        let has_age = |shard| ages.age_ns(ShardId(shard)) < AGE_UNKNOWN_NS;
        let mut is_marked_outdated = false;
        let mut next_update = Instant::now();
        loop {
            sleep_aligned(POLL_INTERVAL).await;
            if directory.is_outdated() {
                if !std::mem::replace(&mut is_marked_outdated, true) {
                    self.store(OUTDATED).await;
                    next_update = Instant::now();
                }
            } else if Instant::now() >= next_update
                && (ages.stale_reads(shards) == StaleReads::Replayed || (0..shards).all(has_age))
            {
                self.store(SystemTime::now()).await;
                is_marked_outdated = false;
                next_update = Instant::now() + UPDATE_INTERVAL;
            }
        }
    }

    async fn store(&self, at: SystemTime) {
        let path = self.path.clone();
        let stored = WorkerThread::new("curia-served")
            .run(move || set_time(&path, at))
            .await;
        // At the limit of threads, a short wait for the disk is better than an outdated record.
        if let Err(error) = stored.unwrap_or_else(|_| set_time(&self.path, at)) {
            log::warn!(
                target: "agent.server",
                "{}: {error}; make it writable, or this server may refuse stale reads after a restart in an outage",
                self.path.display()
            );
        }
    }
}

/// It needs no flush: a lost update makes the server seem only [`UPDATE_INTERVAL`] older.
fn set_time(path: &Path, at: SystemTime) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.append(true).create(true).mode(FILE_MODE);
    options.open(path)?.set_modified(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_time_within_absence_max_is_recent() {
        let now = SystemTime::now();
        for (at, wanted) in [
            (None, false),
            (Some(now - ABSENCE_MAX - UPDATE_INTERVAL), false),
            (Some(now - ABSENCE_MAX + UPDATE_INTERVAL), true),
            (Some(now + UPDATE_INTERVAL), true),
            (Some(now + ABSENCE_MAX + UPDATE_INTERVAL), false),
        ] {
            let path = PathBuf::new();
            assert_eq!(LastServed { path, at }.is_recent(), wanted, "{at:?}");
        }
    }
}
