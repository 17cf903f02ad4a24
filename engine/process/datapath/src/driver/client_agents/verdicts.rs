//! The task that follows the catalog's client agents and, on the leader, commits the verdicts on silent ones.

use std::{rc::Rc, time::Instant};

use curia_membership::{
    clients::{Liveness, Scan, TICK, Timeouts, Verdict, backoff::BackoffPolicy},
    events::{EventKind, Occurrence},
};
use curia_runtime::{clock::unix_time, reactor::let_others_run, timer::sleep_aligned};
use curia_shard::Request;

use super::{ClientAgents, SYSTEM};
use crate::{
    driver::event_loop::EventLoop,
    reply::{
        forwarded::WriteResult,
        response::{Response, Whole},
    },
};

/// Slices of a scan between two yields.
const SCAN_SLICES_AT_ONCE: usize = 8;

impl ClientAgents {
    /// Runs for ever.
    pub(super) async fn fail_silent(&self, timeouts: Timeouts) {
        let (mut last, mut attaching_since) = (Instant::now(), None);
        loop {
            let is_current = self.is_current(SYSTEM);
            self.scan().await;
            let catalog = self.catalog();
            let backoff_policy = BackoffPolicy::of(catalog.live(), timeouts.failed_after);
            self.backoff_policy
                .set(backoff_policy.provisional(!is_current));
            let passed = std::mem::replace(&mut last, Instant::now()).elapsed();
            let mut slice = self.as_leader(|liveness| {
                liveness.note_own_server(&self.presence.borrow());
                liveness.tick(passed, &catalog, timeouts, unix_time().as_secs())
            });
            while let Some(verdicts) = slice {
                self.commit(verdicts).await;
                // A mass failure must not hold up the clocks and the scans.
                if last.elapsed() >= TICK {
                    break;
                }
                slice = self.as_leader(Liveness::next_slice).flatten();
            }
            self.log_attaching(&mut attaching_since);
            if last.elapsed() < TICK {
                sleep_aligned(TICK).await;
            }
        }
    }

    /// Brings the list of clients up to date with the catalog.
    async fn scan(&self) {
        let (known, directory) = (self.catalog(), self.event_loop.directory().clone());
        let started = self.event_loop.inspect(move |core| {
            let shard = core.shard(SYSTEM)?;
            // In the same turn as the tables, so that a new server is not taken for a client.
            let peers = directory.with(|it| it.system().cloned())?;
            let changed = shard.catalog_cache().take_changed_nodes();
            Scan::since(&known, changed, shard.fsm().store().tables(), &peers)
        });
        let Some(mut scan) = started.await.flatten() else {
            return;
        };
        let catalog = loop {
            match (0..SCAN_SLICES_AT_ONCE).find_map(|_| scan.advance()) {
                Some(catalog) => break catalog,
                None => let_others_run().await,
            }
        };
        self.event_loop.status_cache.set_client_nodes(catalog);
        self.attachments.set_catalog(self.catalog()).await;
    }

    /// Commits the verdicts of one slice. Other tasks run meanwhile, also if there is none.
    async fn commit(&self, verdicts: Vec<Verdict>) {
        if verdicts.is_empty() {
            return let_others_run().await;
        }
        let spawn = |it| curia_runtime::spawn_local(propose(Rc::clone(&self.event_loop), it));
        for task in Vec::from_iter(verdicts.into_iter().map(spawn)) {
            task.await;
        }
    }

    /// Logs when the leader begins and ceases to wait for the fleet. `since` is the time of the first line.
    fn log_attaching(&self, since: &mut Option<Instant>) {
        let Some(fleet) = self.fleet() else {
            *since = None;
            return;
        };
        let (attached, live) = (fleet.attached, fleet.live);
        if since.is_none() && fleet.is_attaching && attached < live {
            *since = Some(Instant::now());
            log::info!(target: "agent.server", "client agents are attaching, failure detection is delayed: attached={attached} alive={live}");
        } else if let Some(since) = since.take_if(|_| !fleet.is_attaching) {
            let took_s = since.elapsed().as_secs();
            log::info!(target: "agent.server", "failure detection of client agents is no longer delayed: attached={attached} alive={live} duration={took_s}s");
        }
    }
}

async fn propose(event_loop: Rc<EventLoop>, verdict: Verdict) {
    // Not through the router: a deposed leader must not forward its verdict to the next one.
    let write = Request::write(verdict.command().encode());
    let Response::Whole(Whole::Write(result)) = event_loop.call(SYSTEM, write).await else {
        return;
    };
    let (what, client) = match &verdict {
        Verdict::Fail(client) => ("failed, marking health critical", client),
        Verdict::Reap(client) => ("reaped, deregistering it", client),
    };
    log::info!(target: "agent.server", "member {what}: member={}", client.name);
    // A verdict fails if the client's health has changed since the scan.
    if !matches!(&result, WriteResult::Document(_, json) if curia_query::txn::is_failure(json)) {
        let (kind, what) = match verdict {
            Verdict::Fail(_) => (EventKind::NodeFailed, "does not respond"),
            Verdict::Reap(_) => (EventKind::Leave, "was removed after reconnect_timeout"),
        };
        let events = event_loop.status_cache.events();
        events.record(Occurrence::of_client(kind, &client.name, what));
    }
}
