//! What a shard contributes to `curia status` besides its gauges.
//!
//! A snapshot agent has no port to scrape, so the servers report what its checks say.

use curia_fsm::{catalog::checks, sessions::shards::outbox};
use curia_membership::status::{Backups, SNAPSHOT_LOCK_KEY};
use curia_shard::Shard;
use curia_state::{Tables, index::Arg, records::catalog::SERF_HEALTH, schema::CHECKS_SERVICE};
use wire::texts;

/// Most checks that are examined, because the event loop waits meanwhile. An agent has one or two.
const CHECKS_MAX: usize = 256;

/// The conditions of one shard, or of several.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Conditions {
    /// On the leader: how long the oldest uncommitted entry has waited.
    pub(crate) commit_wait_ns: u64,
    /// The number of the first change of sessions that another shard lacks.
    pub(crate) undelivered_session: Option<u64>,
    pub(crate) backups: Backups,
    /// A counter of the applied changes of keys.
    pub(crate) key_changes: u64,
}

impl Conditions {
    pub(super) fn of(shard: &Shard, commit_wait_ns: u64) -> Self {
        let store = shard.fsm().store();
        let (_, lock) = store.kv_get(SNAPSHOT_LOCK_KEY.as_bytes());
        let without_checks = lock.map_or(Backups::Never, |_| Backups::Unregistered);
        let waiting = outbox::get(store.tables()).filter(|it| it.pending() > 0);
        Self {
            commit_wait_ns,
            undelivered_session: waiting.map(|it| it.delivered + 1),
            backups: backups(store.tables()).max(without_checks),
            key_changes: shard.history().changes_total(),
        }
    }

    pub(super) fn combined(self, other: &Self) -> Self {
        Self {
            commit_wait_ns: self.commit_wait_ns.max(other.commit_wait_ns),
            undelivered_session: self.undelivered_session.or(other.undelivered_session),
            backups: self.backups.max(other.backups),
            key_changes: self.key_changes + other.key_changes,
        }
    }

    /// 1 if snapshot agents are registered, and none of them is known to have succeeded.
    pub(super) fn backup_gauge(&self) -> (&'static str, f64) {
        let is_failing = matches!(self.backups, Backups::Pending | Backups::Failed);
        ("curia.backup.failing", f64::from(is_failing))
    }
}

fn backups(tables: &Tables) -> Backups {
    let service = [Arg::Text(texts::SNAPSHOT_SERVICE)];
    let (mut examined, mut all) = (0, Backups::Never);
    tables
        .checks
        .find(&CHECKS_SERVICE, &service, |check| {
            // The checks of a failed node keep their last status.
            let node = checks::get(tables, &check.node, SERF_HEALTH);
            all = all.max(match &*check.status {
                _ if node.is_some_and(|it| it.status == "critical") => Backups::Failed,
                "critical" => Backups::Failed,
                "passing" if check.name == texts::SAVING_SNAPSHOTS => Backups::Saved,
                _ => Backups::Pending,
            });
            examined += 1;
            all != Backups::Saved && examined < CHECKS_MAX
        })
        .expect("the query fits the index");
    all
}
