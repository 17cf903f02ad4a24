//! Decides whether a read that may be answered gets its result now, or is parked until the result changes.

use std::cmp::Ordering;

use curia_fault::mutant;
use curia_fsm::restore::{piecewise::replaced_index, restored_index};
use wire::{Failure, FailureKind, Index, QueryBody, ReadMode, WatchFrom};

use super::{
    Asked, ReadContext,
    cost::{self, PARK_UNITS},
    evaluate::{answer, changes, evaluate, index_of},
};
use crate::{
    blocking::BlockingQueries,
    event::{Effects, Proof, ReadBody},
    history::Changes,
};

/// Whether a read need not wait for a change, or no longer. Always true for a watch: [`changes`] decides
/// there.
pub(super) fn has_news(asked: &Asked, read_context: ReadContext<'_>) -> bool {
    !asked.query.waits()
        || asked.deadline_ns <= read_context.now_ns
        || matches!(asked.query.body, QueryBody::KvWatch { .. })
        || is_outdated(asked, read_context)
        || mutant!(WokenForNothing)
}

/// Whether the result has changed since the client got its index. After a restore that may show as a lower
/// index, from which the client starts over, as Consul's documentation requires.
pub(super) fn is_outdated(asked: &Asked, read_context: ReadContext<'_>) -> bool {
    let (seen, tables) = (asked.query.wait.index, read_context.store.tables());
    // An answer reports 1 for a table that was never written.
    let current = index_of(asked, read_context).max(Index(1));
    match current.cmp(&seen) {
        Ordering::Greater => true,
        Ordering::Equal => false,
        // It is an index of the archive's cluster, and the restore did not raise the index offset.
        Ordering::Less if seen > read_context.applied => seen <= restored_index(tables),
        Ordering::Less => seen <= replaced_index(tables),
    }
}

/// Answers a read that may be answered, or parks it if it waits for a change. Returns the units of work.
pub(super) fn settle(
    mut asked: Asked,
    read_context: ReadContext<'_>,
    proof: Proof,
    blocking_queries: &mut BlockingQueries,
    effects: &mut Effects,
) -> u64 {
    let mode = asked.query.mode;
    assert!(
        match proof {
            Proof::None => mode == ReadMode::Stale || mutant!(FollowerAnswersDefault),
            Proof::Lease { .. } => mode == ReadMode::Default || mutant!(ConsistentUnderLease),
            Proof::Quorum(_) | Proof::ReadIndex => true,
            Proof::Parked => false,
        },
        "a {mode:?} read has the proof that its mode needs"
    );
    if !asked.query.waits() && !matches!(asked.query.body, QueryBody::KvWatch { .. }) {
        return answer_now(&mut asked, read_context, proof, effects);
    }
    let changes = match changes(&asked.query, read_context) {
        Ok(changes) => changes,
        Err(failure) => {
            effects.fail(asked.ticket, failure);
            return 1;
        }
    };
    let units = changes.as_ref().map_or(PARK_UNITS, Changes::units);
    // A watch without a cursor is answered even if there are no changes.
    let from_cursor = matches!(
        asked.query.body,
        QueryBody::KvWatch {
            from: WatchFrom::Cursor(_),
            ..
        }
    );
    let is_caught_up = from_cursor && !changes.as_ref().is_some_and(Changes::is_news);
    let waits = asked.query.waits() && asked.deadline_ns > read_context.now_ns;
    if !has_news(&asked, read_context) || waits && is_caught_up {
        // The leadership has ended while the query was queued. Parked here, it could miss changes.
        if matches!(proof, Proof::Lease { .. } | Proof::Quorum(_))
            && !read_context.replica.is_leader()
        {
            asked.refuse(read_context.replica, effects);
            return units;
        }
        match asked.park(blocking_queries) {
            None => return units,
            Some(back) => asked = back,
        }
    }
    let Some(changes) = changes else {
        return answer_now(&mut asked, read_context, proof, effects);
    };
    let (index, body) = (read_context.applied, ReadBody::Changes(changes));
    let answer = answer(asked.query.mode, read_context, index, body);
    effects.read(asked.ticket, answer, proof);
    units
}

/// Answers a read from the present state. Returns the units of work.
fn answer_now(
    asked: &mut Asked,
    read_context: ReadContext<'_>,
    proof: Proof,
    effects: &mut Effects,
) -> u64 {
    let before = curia_query::work::spent();
    let units = match evaluate(&asked.query, asked.record.take(), read_context) {
        Ok(answer) => {
            let units = cost::units_of(&answer.body);
            effects.read(asked.ticket, answer, proof);
            units
        }
        Err(why) => {
            let why = Failure::new(FailureKind::TooLarge, why.to_string());
            effects.fail(asked.ticket, why);
            1
        }
    };
    units + (curia_query::work::spent() - before)
}
