//! Notices that a server starts on a copy of its data directory, and keeps earlier copies recognisable while it runs.
//!
//! Invariant: the [origin](curia_cluster::origin) of a copy is replaced only after all shards of its log have caught up,
//! so a restart does not end the wait.

use std::{collections::BTreeSet, io, path::PathBuf, rc::Rc, time::Duration};

use curia_cluster::origin;
use curia_datapath::driver::event_loop::EventLoop;
use curia_runtime::{
    latch::Latch,
    timer::{sleep, sleep_aligned},
    worker_thread::WorkerThread,
};
use curia_shard::{Core, OpenedShard, Shard};
use futures_lite::FutureExt;

use super::error::StartError;

/// Between two checks of whether the shards have caught up.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Polls between two warnings of the wait.
const WARNED_EVERY_POLLS: u32 = 100;
/// Between two renewals of an origin. A copy from this short before a crash can be written back unnoticed.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

/// The origin of one log.
pub struct Origin {
    path: PathBuf,
    /// Whether the shards have yet to catch up after a start on a copy.
    is_waiting: bool,
    /// Whether this process has written the file.
    is_recorded: bool,
    /// Whether the last write has failed, and the log says so.
    has_failed: bool,
}

impl Origin {
    /// Holds back the shards if the origin at `path` is a copy, and otherwise renews it.
    pub(super) fn check(path: PathBuf, shards: &mut OpenedShard) -> Result<Self, StartError> {
        // A file that cannot be read proves nothing.
        if origin::is_copy(&path).unwrap_or(true) {
            shards.values_mut().for_each(Shard::start_on_copy);
        }
        let mut origin = Self {
            path,
            is_waiting: shards.values().any(may_have_forgotten),
            is_recorded: false,
            has_failed: false,
        };
        if origin.is_waiting {
            log::warn!(
                target: "agent.server",
                "{} shows that the data directory is a copy, which may lack this server's last votes and writes; it takes \
                 part once all other voters have answered",
                origin.path.display()
            );
        } else {
            origin.settle(origin::record(&origin.path))?;
        }
        Ok(origin)
    }

    /// Renews the origin periodically, and a last time once `stopping` is set. The result is that of the last time.
    pub(crate) async fn keep(
        mut self,
        event_loop: Rc<EventLoop>,
        stopping: Latch,
    ) -> Result<(), StartError> {
        let stopped = || async {
            stopping.wait().await;
            false
        };
        if self.is_waiting && !has_caught_up(&event_loop).or(stopped()).await {
            return Ok(());
        }
        let mut is_due = self.is_waiting;
        loop {
            if !is_due {
                sleep_aligned(RENEWAL_INTERVAL).or(stopping.wait()).await;
            }
            is_due = false;
            let (is_last, had_failed) = (stopping.is_set(), self.has_failed);
            match self.renew().await {
                renewed if is_last => return renewed,
                // Stopping would make an outage of a fault that all servers share.
                Err(error) if !had_failed => log::error!(target: "agent.server", "{error}"),
                _ => {}
            }
        }
    }

    async fn renew(&mut self) -> Result<(), StartError> {
        let (path, is_recorded) = (self.path.clone(), self.is_recorded);
        let renew = move || {
            // A copy that was written over the running server's files must show at the next start.
            if is_recorded && origin::is_copy(&path)? {
                return Ok(());
            }
            origin::record(&path)
        };
        let renewed = WorkerThread::new("curia-origin").run(renew.clone()).await;
        // At the limit of threads, a short wait for the disk is better than an unnoticed copy.
        self.settle(renewed.unwrap_or_else(|_| renew()))
    }

    /// A lack of space or descriptors passes, and a server must start and stop in spite of it. Other errors count.
    fn settle(&mut self, written: io::Result<()>) -> Result<(), StartError> {
        let had_failed = std::mem::replace(&mut self.has_failed, written.is_err());
        let Err(error) = written else {
            self.is_recorded = true;
            return Ok(());
        };
        let is_shortage = matches!(
            error.raw_os_error(),
            Some(libc::ENOSPC | libc::EDQUOT | libc::EMFILE | libc::ENFILE)
        );
        let error = StartError::new(
            format_args!("cannot replace {}", self.path.display()),
            error,
        );
        if !is_shortage {
            return Err(error.remedy(
                "the server needs that file to notice a copy of its data directory, so let it create and rename \
                 files there",
            ));
        }
        if !had_failed {
            log::warn!(
                target: "agent.server",
                "{error}; this server keeps trying, and until then may not notice a copy of its data directory"
            );
        }
        Ok(())
    }
}

fn may_have_forgotten(shard: &Shard) -> bool {
    shard.replica().may_have_forgotten()
}

/// Waits until all shards have caught up; false if the server stops first.
async fn has_caught_up(event_loop: &EventLoop) -> bool {
    let mut polls = 0_u32;
    loop {
        let unheard = match event_loop.inspect(unheard_voters).await {
            None => return false,
            Some(None) => return true,
            Some(Some(unheard)) => unheard,
        };
        polls += 1;
        if polls.is_multiple_of(WARNED_EVERY_POLLS) {
            let awaited = if unheard.is_empty() {
                "the entries of the voter with the most complete log".to_owned()
            } else {
                Vec::from_iter(unheard).join(", ")
            };
            log::warn!(
                target: "agent.server",
                "this server runs on a copy of its data directory, and waits for {awaited}; start all voters, or else \
                 remove the lost ones with `curia force-leave` or, without a quorum, `curia operator raft recover`"
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The names of the voters that have not reported; `None` once all shards have caught up.
fn unheard_voters(core: &Core) -> Option<BTreeSet<String>> {
    let shards = || core.shards().map(|(_, shard)| shard);
    let voters = shards().flat_map(|shard| shard.unheard_voters());
    let is_waiting = shards().any(may_have_forgotten);
    is_waiting.then(|| voters.map(|voter| voter.name.clone()).collect())
}
