//! Keeps the replicated ACL mode in the data directory, so that an agent enforces it from its start.
//!
//! The file holds the record as JSON, or `null` while there is none. So it also tells a data directory of this release
//! from one of 0.9, whose default policy was `allow`.

use std::{
    cell::Cell,
    fs, io,
    path::{Path, PathBuf},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use curia_config::acl::MODE_FILE;
use curia_fsm::acl::mode::ModeRecord;
use curia_gateway::auth::ReplicatedMode;
use curia_io::{Dir, replace_file};
use curia_runtime::{timer::sleep_aligned, worker_thread::WorkerThread};
use curia_state::AclMode;

use super::error::StartError;

/// Between two checks by a server. Its log has the mode meanwhile.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Reads the file, or creates it.
pub(crate) fn load(data_dir: &Path, own: AclMode) -> Result<Option<ModeRecord>, StartError> {
    let path = data_dir.join(MODE_FILE);
    let read: io::Result<Option<ModeRecord>> =
        fs::read(&path).and_then(|json| Ok(serde_json::from_slice(&json)?));
    match read {
        Ok(record) => Ok(record.inspect(|record| warn_if_stricter(*record, own))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            // A full disk must not keep an agent from starting.
            write(data_dir, None).unwrap_or_else(|error| warn_unwritten(&error));
            Ok(None)
        }
        Err(error) => Err(StartError::new(path.display(), error).remedy(
            "make sure that the acl block is right, including default_policy, and then delete the file",
        )),
    }
}

/// The file of a running agent.
pub(crate) struct ModeFile {
    data_dir: PathBuf,
    own: AclMode,
    mode: Arc<ReplicatedMode>,
    /// What the file has, or is about to have.
    stored: Cell<Option<ModeRecord>>,
    has_failed: Cell<bool>,
    writer: Rc<WorkerThread>,
}

impl ModeFile {
    /// Call it before `mode` can change after [`load`].
    pub(crate) fn new(data_dir: &Path, own: AclMode, mode: &Arc<ReplicatedMode>) -> Rc<Self> {
        Rc::new(Self {
            data_dir: data_dir.to_owned(),
            own,
            mode: Arc::clone(mode),
            stored: Cell::new(mode.record()),
            has_failed: Cell::new(false),
            writer: WorkerThread::new("curia-acl-mode"),
        })
    }

    /// On a client agent: takes its server's record, and stores the result.
    pub(crate) fn learn(self: &Rc<Self>, record: ModeRecord, is_current: bool) {
        self.mode.learn(record, is_current);
        let file = Rc::clone(self);
        curia_runtime::spawn_local(async move { file.update().await }).detach();
    }

    /// On a server: stores each change, for ever.
    pub(crate) async fn keep(self: Rc<Self>) {
        loop {
            self.update().await;
            sleep_aligned(POLL_INTERVAL).await;
        }
    }

    async fn update(&self) {
        let Some(record) = self.mode.record() else {
            return;
        };
        if self.stored.replace(Some(record)) != Some(record) {
            log::info!(target: "agent.acl", "the datacenter's ACL mode is {}", record.mode.word());
            warn_if_stricter(record, self.own);
        } else if !self.has_failed.get() {
            return;
        }
        let data_dir = self.data_dir.clone();
        let written = self.writer.run(move || write(&data_dir, Some(record)));
        let written = written.await.flatten();
        if !self.has_failed.replace(written.is_err())
            && let Err(error) = written
        {
            warn_unwritten(&error);
        }
    }
}

fn write(data_dir: &Path, record: Option<ModeRecord>) -> io::Result<()> {
    let json = serde_json::to_vec(&record)?;
    replace_file(&Dir::open(data_dir)?, MODE_FILE, &json)
}

fn warn_unwritten(error: &io::Error) {
    log::warn!(
        target: "agent.acl",
        "cannot write {MODE_FILE} in -data-dir: {error}; the next start may not know the datacenter's ACL mode at once"
    );
}

fn warn_if_stricter(record: ModeRecord, own: AclMode) {
    if record.mode > own {
        log::warn!(
            target: "agent.acl",
            "this agent is configured with the ACL mode {own}, but enforces {mode}, the mode of its datacenter; give \
             it the servers' acl block, or lower the mode with `curia acl mode {own}`",
            own = own.word(),
            mode = record.mode.word(),
        );
    }
}
