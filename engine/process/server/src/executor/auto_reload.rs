//! Reloads the configuration when its files or the TLS files change (`auto_reload_config`).
//!
//! The files are compared once a second by what `stat` says after following links. So a file that is replaced by
//! a rename, or through a link as in a Kubernetes volume, counts like one that is written to.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    rc::Rc,
    time::Duration,
};

use curia_collections::ColdSort;
use curia_config::watched::files_at;
use curia_runtime::{timer::sleep, worker_thread::WorkerThread};

use super::Executor;

const INTERVAL: Duration = Duration::from_secs(1);
/// Intervals until a failed reload is repeated. The new configuration may name a file that is not watched yet.
const RETRY_INTERVALS: u32 = 10;

/// For each file its inode, length and time of change; `None` for one that is missing.
type Versions = Vec<(PathBuf, Option<(u64, u64, i64, i64)>)>;

fn versions(paths: &[PathBuf]) -> Versions {
    let version = |path: &Path| {
        let file = fs::metadata(path).ok()?;
        Some((file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
    };
    let files = paths.iter().flat_map(|path| files_at(path));
    let mut versions: Versions = files.map(|file| (file.clone(), version(&file))).collect();
    versions.cold_sort();
    versions
}

impl Executor {
    /// On the first executor: reloads at each change, for as long as the configuration asks for it.
    pub(super) async fn reload_on_change(self: Rc<Self>) {
        let worker = WorkerThread::new("curia-reload");
        let (mut before, mut retry_in) = (None, None);
        loop {
            let paths = self.watched_paths.borrow().clone();
            if paths.is_empty() {
                (before, retry_in) = (None, None);
                self.reconfigured.notified().await;
                continue;
            }
            // Before the reload, so that a change during it causes another.
            if let Ok(now) = worker.run(move || versions(&paths)).await
                && before
                    .replace(now.clone())
                    .is_some_and(|before| before != now)
            {
                log::info!(target: "agent", "auto_reload_config: a file has changed");
                retry_in = Some(0);
            }
            retry_in = match retry_in {
                // A failure, such as a certificate whose key is not there yet, is logged and changes nothing.
                Some(0) => {
                    let reloaded = Rc::clone(&self).read_configuration_again().await;
                    reloaded.is_err().then_some(RETRY_INTERVALS)
                }
                later => later.map(|intervals| intervals - 1),
            };
            sleep(INTERVAL).await;
        }
    }
}
