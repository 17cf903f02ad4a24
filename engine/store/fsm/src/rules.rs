//! Selects, by the feature level, each rule that has changed since level 1.
//!
//! The families' modules hold today's rules and do not ask for the level. Where a rule has changed, they call it
//! through this file. What it was before is in [`crate::legacy`], or here if it is trivial.

use curia_fault::mutant;
use curia_state::{
    Feature, KvRow, RecordRow, Store, Txn,
    records::{AclRole, AclToken, Check, Session},
};
use wire::{Index, texts};

use crate::{
    access::{self, Kept},
    acl,
    catalog::{
        self,
        validate::{self, InvalidRequest, MetaCheck, StatusCheck},
    },
    legacy::{
        self, level_1,
        locks::{Lock, Locks},
    },
    observers::Flush,
    prefix_part,
    restore::locks,
    sessions::{
        clock,
        delays::{self, Delayer},
        health,
        shards::{Holder, inbox},
    },
    system::RestoreGrace,
};

/// What a creation or a renewal now does to a session that has a TTL.
pub(crate) fn ttl_restart(txn: &Txn<'_>) -> impl Fn(&mut Session) + use<> {
    let (restart, now): (fn(&mut Session, u64), _) = match txn.has(Feature::TwoTtls) {
        true => (
            Session::await_tick_after,
            clock::lease_clock_moved(txn.tables()),
        ),
        false => (level_1::restart_ttl, clock::lease_clock_ms(txn.tables())),
    };
    move |session| restart(session, now)
}

pub(crate) fn begin_ttls(txn: &mut Txn<'_>, moved: u64, now_ms: u64, flush: Flush<'_>) {
    match txn.has(Feature::TwoTtls) {
        true => clock::begin_ttls(txn, moved, now_ms, flush),
        false => level_1::begin_ttls(txn, now_ms),
    }
}

pub(crate) fn released_per_tick_max(txn: &Txn<'_>) -> usize {
    match txn.has(Feature::BoundedExpiry) {
        true => clock::RELEASED_PER_TICK_MAX,
        false => usize::MAX,
    }
}

pub(crate) fn prevents_session(txn: &Txn<'_>, check: &Check) -> bool {
    match txn.has(Feature::SessionChecks) {
        true => health::prevents_session(check),
        false => check.status == "critical",
    }
}

/// Whether only its TTL ends a session, and not the removal of its node.
pub(crate) fn outlives_node(txn: &Txn<'_>, session: &Session) -> bool {
    txn.has(Feature::OutlivingSessions)
        && session.ttl_ms > 0
        && session.node_checks == [texts::OUTLIVES_NODE]
        && session.service_checks.is_empty()
}

pub(crate) fn following_checks(txn: &Txn<'_>, session: &Session) -> Vec<RecordRow<Check>> {
    match txn.has(Feature::SessionChecks) {
        true => health::following_checks(txn.tables(), session),
        false => Vec::new(),
    }
}

pub(crate) fn tracks_method_changes(txn: &Txn<'_>) -> bool {
    txn.has(Feature::MethodChanges)
}

pub(crate) fn finish_token(txn: &Txn<'_>, token: &mut AclToken) {
    match txn.has(Feature::TemplatedPolicies) {
        true => acl::finish_token(token),
        false => level_1::finish_token(token),
    }
}

pub(crate) fn finish_role(txn: &Txn<'_>, role: &mut AclRole) {
    match txn.has(Feature::TemplatedPolicies) {
        true => acl::finish_role(role),
        false => level_1::finish_role(role),
    }
}

pub(crate) fn meta_check(txn: &Txn<'_>) -> MetaCheck {
    match txn.has(Feature::Locality) {
        true => validate::meta_with_locality,
        false => catalog::check_meta,
    }
}

pub(crate) fn status_check(txn: &Txn<'_>) -> StatusCheck {
    match txn.has(Feature::AnyCheckStatus) {
        true => validate::any_status,
        false => |status| match status {
            "passing" | "warning" | "critical" => Ok(()),
            other => Err(InvalidRequest(format!(
                "Invalid check status {other:?}: must be passing, warning or critical"
            ))),
        },
    }
}

pub(crate) fn raise_floor(txn: &mut Txn<'_>, index: Index) {
    if txn.has(Feature::SpanningPrefixes) {
        prefix_part::raise_floor(txn, index);
    }
}

pub(crate) fn switch_state(txn: &mut Txn<'_>, restored: Store, from: Index, to: Index) {
    if !txn.has(Feature::RestoreLockDelays) || mutant!(RestoreFreesLocks) {
        legacy::locks::switch_at_level_3(txn, restored, from, to);
    } else if txn.has(Feature::LiveLocks) {
        locks::switch_state(txn, restored, from, to);
    } else {
        legacy::locks::switch_state(txn, restored, from, to);
    }
}

/// Whether this shard has switched to a restore whose sessions shard 0 does not have yet.
pub(crate) fn awaits_restored_sessions(txn: &Txn<'_>) -> bool {
    txn.has(Feature::LiveLocks) && inbox::awaits_restore(txn.tables())
}

#[inline]
pub(crate) fn lock_index_after_set(txn: &Txn<'_>, row: &KvRow) -> u64 {
    if txn.has(Feature::KeptLockIndex) && !mutant!(SetResetsLockIndex) {
        row.lock_index()
    } else {
        0
    }
}

/// The lock-delay of a session that a check, a node or a restore ends now, ns.
pub(crate) fn delay_after_failure_ns(txn: &Txn<'_>, session: &Session) -> u64 {
    if txn.has(Feature::TtlLockDelay) {
        delays::after_failure_ns(session, clock::lease_clock_ms(txn.tables()))
    } else {
        session.lock_delay
    }
}

/// What the other shards learn of a new session.
pub(crate) fn new_holder(txn: &Txn<'_>, session: &Session) -> Holder {
    if txn.has(Feature::TtlLockDelay) {
        Holder::of_live(session)
    } else {
        Holder::of(session)
    }
}

pub(crate) fn kept_in_restore(txn: &Txn<'_>) -> Kept {
    match txn.has(Feature::SecondaryRestore) {
        true => Kept::before_restore(txn),
        false => Kept::default(),
    }
}

pub(crate) fn note_tokens(txn: &mut Txn<'_>, index: Index) {
    if txn.has(Feature::BootstrapRecord) {
        access::note_tokens(txn, index);
    }
}

pub(crate) fn note_deleted_token(txn: &mut Txn<'_>, index: Index, token: &AclToken) {
    if txn.has(Feature::DeletedInitialToken) {
        acl::initial::note_deletion(txn, index, token);
    }
}

pub(crate) fn secondary_may_bootstrap(txn: &Txn<'_>, token: &AclToken) -> bool {
    txn.has(Feature::LocalBootstrap) && token.local
}

pub(crate) fn refuses_replicated_id(txn: &Txn<'_>, id: &str) -> bool {
    txn.has(Feature::ReplicatedIdCheck) && acl::id_key(id).is_none()
}

pub(crate) fn delay_key(
    txn: &mut Txn<'_>,
    delayer: &mut Delayer,
    session: &str,
    key: &[u8],
    delay_ms: u64,
) {
    match txn.has(Feature::SharedLockDelays) {
        true => delayer.share(txn, session, key, delay_ms),
        false => legacy::locks::delay_key(txn, session, key, delay_ms),
    }
}

pub(crate) fn lost_delayed_key(txn: &Txn<'_>, before: &Locks, lock: &Lock, row: &KvRow) -> bool {
    match txn.has(Feature::LastHolder) {
        true => locks::lost_delayed_key(txn.tables(), row),
        false => legacy::locks::lost_delayed_key(txn.tables(), before, lock, row),
    }
}

/// Whether the servers in the archive of `restore` may return as client agents.
pub(crate) fn awaits_former_servers(txn: &Txn<'_>, restore: &str) -> bool {
    let grace = txn.tables().system(RestoreGrace);
    txn.has(Feature::GraceForServers) && grace.is_some_and(|it| it.restore == restore)
}
