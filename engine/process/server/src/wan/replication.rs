//! The leader task that copies ACL objects and config entries from the primary datacenter.
//!
//! Each kind has a blocking query on the primary, whose result is compared with the local objects. After a complete
//! round, the next one compares only the buckets that have changed since. Any other round, such as the first of a new
//! leader, compares all objects, so there is no handover. [`curia_fsm::replication`] refuses every copy until
//! the primary is stored as the source, which this task does only if no object is lost by it, or if
//! this datacenter follows that cluster already.

use std::{
    cell::{Cell, RefCell},
    mem,
    rc::Rc,
    time::{Duration, Instant, SystemTime},
};

use curia_datapath::routing::router::Router;
use curia_fsm::replication::{Kind, Replication, Source};
use curia_gateway::{ServerRequests, auth::AccessState};
use curia_link::wan::{ReplicationStatus, Version, Wan};
use curia_runtime::{
    log_throttle::LogThrottle,
    owned_task::OwnedTask,
    timer::{sleep, sleep_aligned},
};
use futures_lite::FutureExt;
use wire::{Failure, FailureKind, ReadMode};

/// Between two checks of leadership and of the source, and the least time between two rounds of a kind.
const PAUSE: Duration = Duration::from_millis(250);
/// Before a failed step is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long an inspection that found losses holds while no local object changes.
const INSPECTION_TTL: Duration = Duration::from_secs(30);
/// After this time all objects are compared again, which repairs a copy that has changed by any other cause.
const FULL_ROUND_PAUSE: Duration = Duration::from_secs(60);
/// Between two warnings about one error.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

const LOG: &str = "agent.server.replication";

/// Replicates whenever `leads` says that this server is the leader; for ever.
pub(crate) async fn keep(router: Router, leads: impl Fn() -> bool) {
    let replicator = Rc::new(Replicator {
        wan: Rc::clone(router.wan()),
        router,
        warned: RefCell::default(),
        is_outdated: Cell::default(),
    });
    let until = async |wanted: bool| {
        while leads() != wanted {
            sleep_aligned(PAUSE).await;
        }
    };
    loop {
        until(true).await;
        replicator.lead().or(until(false)).await;
        *replicator.wan.state.replication() = ReplicationStatus::default();
    }
}

struct Replicator {
    router: Router,
    wan: Rc<Wan>,
    /// The error that was logged last.
    warned: RefCell<Option<(String, LogThrottle)>>,
    /// Whether a round has found that the primary is no longer the source.
    is_outdated: Cell<bool>,
}

impl Replicator {
    /// Never returns.
    async fn lead(self: &Rc<Self>) {
        loop {
            if let Err(failure) = self.step().await {
                self.report(&failure);
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn step(self: &Rc<Self>) -> Result<(), Failure> {
        let (wan, router) = (&self.wan, &self.router);
        let state = wan.replication_state(router, ReadMode::Default).await?;
        let former = (state.source.as_ref()).filter(|it| it.datacenter != wan.state.own.primary);
        match (wan.state.access_state(&state, Kind::ConfigEntry), former) {
            (AccessState::Primary, _) => return std::future::pending().await,
            (AccessState::Promoted, _) | (_, Some(_)) => {
                router.record(Replication::Unfollow.encode()).await?;
                let former = state.source.map(|it| it.datacenter).unwrap_or_default();
                log::warn!(target: LOG, "stopped replication, because primary_datacenter has changed: former={former}");
                return Ok(());
            }
            (_, None) => {}
        }
        let Some(pending) = wan.inspect(router).await? else {
            // Without a source, an operator's confirmation has arrived in between.
            if let Some(source) = state.source {
                self.replicate(source, &state.last_restore).await;
            }
            return Ok(());
        };
        if pending.losses.is_empty() {
            pending.accept(router).await?;
            return Ok(());
        }
        self.note_error(format!(
            "replication from datacenter {} waits for confirmation, because it would delete or replace {} \
             objects of this datacenter; run `curia operator replication status`",
            pending.source.datacenter,
            pending.losses.len()
        ));
        let inspected = Instant::now();
        while inspected.elapsed() < INSPECTION_TTL
            && wan.replication_state(router, ReadMode::Stale).await? == state
        {
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Whether rounds may go on. They start anew after a restore in either datacenter, and end with another
    /// primary cluster.
    async fn is_current(&self, source: &Source, last_restore: &str) -> bool {
        let stored = (self.wan).replication_state(&self.router, ReadMode::Stale);
        stored.await.is_ok_and(|stored| {
            stored.source.as_ref() == Some(source) && stored.last_restore == last_restore
        }) && !self.is_outdated.get()
    }

    /// Copies all kinds while `source` and this datacenter's `last_restore` are current.
    async fn replicate(self: &Rc<Self>, source: Source, last_restore: &str) {
        let state = &self.wan.state;
        self.is_outdated.set(false);
        if !self.is_current(&source, last_restore).await {
            return sleep(PAUSE).await;
        }
        log::info!(target: LOG, "started replication: primary={}", source.datacenter);
        state.replication().is_running = true;
        let kinds = Kind::replicated(source.acls).iter();
        let _tasks: Vec<_> = kinds
            .map(|kind| OwnedTask::spawn(Rc::clone(self).follow(source.clone(), *kind)))
            .collect();
        while self.is_current(&source, last_restore).await {
            sleep_aligned(PAUSE).await;
        }
        state.replication().is_running = false;
    }

    async fn follow(self: Rc<Self>, source: Source, kind: Kind) {
        let mut copied = Version::default();
        let mut full_round_at = Instant::now();
        loop {
            if full_round_at.elapsed() >= FULL_ROUND_PAUSE {
                copied = Version::default();
                full_round_at = Instant::now();
            }
            match self.round(&source, kind, mem::take(&mut copied)).await {
                Ok(reached) => {
                    copied = reached;
                    sleep(PAUSE).await;
                }
                Err(failure) => {
                    let primary = self.wan.primary_source(&self.router).await;
                    if primary.is_ok_and(|primary| primary != source) {
                        return self.is_outdated.set(true);
                    }
                    self.report(&failure);
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Waits for a change after `copied` in the primary, and copies it. Returns the version to go on from.
    async fn round(
        &self,
        source: &Source,
        kind: Kind,
        copied: Version,
    ) -> Result<Version, Failure> {
        let (version, commands) = self.wan.plan(&self.router, source, kind, copied).await?;
        let mut is_complete = true;
        for command in commands {
            is_complete &= self.router.record(command).await?.ok;
        }
        if !is_complete {
            self.note_error(format!(
                "a global token of datacenter {} is not replicated, because a local token has its AccessorID \
                 or SecretID; delete one of the two",
                source.datacenter
            ));
            return Ok(version.incomplete());
        }
        let mut status = self.wan.state.replication();
        status.indexes.insert(kind, version.index);
        status.last_success = Some(SystemTime::now());
        Ok(version)
    }

    fn report(&self, failure: &Failure) {
        // In a primary datacenter only the check for a former source can fail, during an election.
        if !self.wan.state.is_secondary() {
            return;
        }
        let why = match failure.kind {
            FailureKind::NoLeader => wire::texts::NO_LEADER,
            _ => &failure.message,
        };
        let primary = &self.wan.state.own.primary;
        self.note_error(format!("cannot replicate from datacenter {primary}: {why}"));
    }

    fn note_error(&self, error: String) {
        let mut warned = self.warned.borrow_mut();
        warned.take_if(|(last, _)| *last != error);
        let (_, throttle) =
            warned.get_or_insert_with(|| (error.clone(), LogThrottle::new(WARNING_PAUSE)));
        if throttle.admit(Instant::now()).is_some() {
            log::warn!(target: LOG, "{error}");
        }
        self.wan.state.replication().last_error = Some((SystemTime::now(), error));
    }
}
