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

use curia_runtime::worker_thread::WorkerThread;
use glommio::timer::sleep;

use super::Executor;

const INTERVAL: Duration = Duration::from_secs(1);
/// The files that count in a directory, which may also hold a log.
const EXTENSIONS: [&str; 5] = ["json", "hcl", "pem", "crt", "cer"];

/// For each file its inode, length and time of change; `None` for one that is missing.
type Versions = Vec<(PathBuf, Option<(u64, u64, i64, i64)>)>;

fn versions(paths: &[PathBuf]) -> Versions {
    let counts = |path: &PathBuf| {
        (path.extension()).is_some_and(|end| EXTENSIONS.iter().any(|it| end == *it))
    };
    let files_at = |path: &PathBuf| match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .map(|it| it.path())
            .filter(counts)
            .collect(),
        Err(_) => vec![path.clone()],
    };
    let version = |path: &Path| {
        let file = fs::metadata(path).ok()?;
        Some((file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
    };
    let files = paths.iter().flat_map(files_at);
    let mut versions: Versions = files.map(|file| (file.clone(), version(&file))).collect();
    versions.sort();
    versions
}

impl Executor {
    /// On the first executor: reloads at each change, for as long as the configuration asks for it.
    pub(super) async fn reload_on_change(self: Rc<Self>) {
        let worker = WorkerThread::new("curia-reload");
        let mut before = None;
        loop {
            let paths = self.watched_paths.borrow().clone();
            if paths.is_empty() {
                before = None;
                self.reconfigured.rung().await;
                continue;
            }
            // Before the reload, so that a change during it causes another.
            if let Ok(now) = worker.run(move || versions(&paths)).await
                && before
                    .replace(now.clone())
                    .is_some_and(|before| before != now)
            {
                log::info!(target: "agent", "auto_reload_config: a file has changed");
                // A failure, such as a certificate whose key is not there yet, is logged and changes nothing.
                let _ = Rc::clone(&self).read_configuration_again().await;
            }
            sleep(INTERVAL).await;
        }
    }
}
