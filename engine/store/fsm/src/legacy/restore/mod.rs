//! The restore of levels 1 and 2, which replaces the state in one command.
//!
//! The rows arrive in pieces and are staged in a table of their own, so that Raft snapshots and digests include
//! them, until one command installs them:
//!
//! ```text
//!   Begin ──► Stage 1 ──► … ──► Stage n ──► Commit {n, digest}        or Abort
//! ```
//!
//! A restore writes everything that differs. An identical row is left alone, with its indexes. A row
//! that differs is written at the current index, whatever index the archive gives it. A row that the
//! archive lacks is deleted at the current index. So no index falls or lies in the future, a
//! check-and-set with an index from before a change fails as it should, and a watch receives every
//! change to a key. (Consul adopts the archive's indexes, and a query that is blocked on a greater
//! index misses the restore.) Clients of the archive's source cluster hold such greater indexes, so the
//! state records how great they can be ([`restored_index`]).
//!
//! The lease clock, which keeps running, and the tombstones are not taken from the archive. Restored
//! sessions that only Consul's gossip would invalidate are invalidated at once.

mod keys;
mod records;
mod staged;

use curia_fault::mutant;
use curia_state::{
    Feature, Txn,
    schema::{Indexes, Kvs, RestorePieces, SessionChecks},
    table::TableDef,
};
use records::Records;
use staged::Staged;
use wire::Index;

use crate::{
    acl,
    command::{Described, Properties, growth::Growth, need::Need},
    legacy::locks::Locks,
    restore::{
        RestoreError, RestoreStep, abort, is_under_way, keep, piecewise, restored_index, was_last,
    },
    rules, sessions,
    system::{LastRestore, RestoredIndex},
    usage,
};

impl Described for RestoreStep {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| None,
        sender: |_| piecewise::SENDER,
        growth: |step, _| Growth::shrinks_if(matches!(step, Self::Abort { .. })),
        need: |step, _| match step {
            Self::Abort { .. } => Need::Nothing,
            _ => Need::Data,
        },
        expansion: |step, estimate| {
            if let Self::Commit { .. } = step {
                estimate.replace_services();
            }
        },
    };
}

/// Applies a step at `index`. The transaction must be settled. On an error the caller must roll back.
pub(crate) fn apply(
    txn: &mut Txn<'_>,
    index: Index,
    step: &RestoreStep,
) -> Result<bool, RestoreError> {
    match step {
        RestoreStep::Begin { id } => {
            txn.remove_prefix::<RestorePieces>(b"");
            keep(txn, id, 0, Vec::new())?;
        }
        RestoreStep::Stage { id, number, bytes } => {
            if !is_under_way(txn.tables(), id) || *number == 0 {
                return Err(RestoreError::Step(format!(
                    "restore {id} is not under way: another has begun"
                )));
            }
            keep(txn, id, *number, bytes.clone())?;
        }
        // A caller that missed the reply retries the commit.
        RestoreStep::Commit { id, .. } if was_last(txn.tables(), id) => {}
        RestoreStep::Commit {
            id,
            pieces,
            digest,
            servers,
            last_index,
        } => {
            let mut staged = Staged::new(txn.tables(), id, *pieces, *digest)?;
            txn.remove_prefix::<RestorePieces>(b"");
            if Index(*last_index) > restored_index(txn.tables()) {
                txn.set_system(RestoredIndex, last_index, index);
            }
            let kept = rules::kept_in_restore(txn);
            commit(txn, index, id, servers, &mut staged)?;
            kept.put_back(txn, index);
        }
        RestoreStep::Abort { id } => abort(txn, id),
    }
    Ok(true)
}

fn commit(
    txn: &mut Txn<'_>,
    index: Index,
    id: &str,
    servers: &[String],
    staged: &mut Staged,
) -> Result<(), RestoreError> {
    txn.try_set_system(LastRestore, &id, index)?;
    // The level may have been raised since `Begin`.
    let protects = txn.has(Feature::RestoreLockDelays) && !mutant!(RestoreFreesLocks);
    let locks = protects.then(|| Locks::of(txn.tables()));
    let mut records = Records::default();
    let mut bootstrapped = false;
    while staged.next()? {
        match staged.table {
            Kvs::ID => break,
            Indexes::ID => bootstrapped = true,
            _ => records.take(staged.table, &staged.row)?,
        }
    }
    records.replace(txn, index, servers)?;
    bind_all(txn, index)?;
    txn.remove_ttls(b"");
    keys::replace(txn, index, staged)?;
    if let Some(locks) = locks {
        locks.protect(txn, index, &mut |_| ());
    }
    records::end_endless(txn, index, servers);
    usage::recount(txn, index);
    records::raise_names(txn, index)?;
    match (acl::bootstrapped_index(txn.tables()).0 > 0, bootstrapped) {
        (false, true) => txn.touch_named(acl::BOOTSTRAPPED, index),
        (true, false) => txn.forget_named(acl::BOOTSTRAPPED),
        _ => {}
    }
    // The next command may be in the same run, and must see it.
    txn.settle();
    Ok(())
}

/// Rebuilds the `session_checks` table from the sessions.
fn bind_all(txn: &mut Txn<'_>, index: Index) -> Result<(), RestoreError> {
    txn.remove_prefix::<SessionChecks>(b"");
    let all = sessions::found(|each| {
        let mut cursor = txn.tables().sessions.view().cursor();
        while cursor.scan(&mut *each) {}
    });
    for session in all {
        sessions::bind(txn, &session)?;
    }
    txn.touch::<SessionChecks>(index);
    Ok(())
}
