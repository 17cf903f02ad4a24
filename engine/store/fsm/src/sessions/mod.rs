//! Creates, renews and invalidates sessions, and releases their locks.
//!
//! As in Consul, a session belongs to a node. It is invalidated when the node is removed, when a check
//! that it is bound to fails or is removed, or when its TTL expires. Its keys are then released or
//! deleted, and cannot be locked again during its lock-delay, which gives a holder that has not noticed
//! yet time to stop. After a failure, that delay also covers the rest of the TTL.
//!
//! Unlike in Consul, time is part of the state (`clock.rs`), and a renewal is a command: it is acknowledged
//! once it is in the log, and survives a change of leader. Expiry and lock-delays are therefore decided in
//! the state machine, identically on every server, with no gap between a check and the operation that
//! depends on it.

pub(crate) mod clock;
pub mod delays;
pub(crate) mod ends;
pub(crate) mod health;
pub(crate) mod locks;
pub(crate) mod renewal;
mod renewals;
pub mod shards;

use std::collections::VecDeque;

pub(crate) use clock::tick;
pub use clock::{
    BEGUN_PER_TICK_MAX, EXPIRED_PER_TICK_MAX, Tick, delays_are_to_begin, lease_clock_moved,
    lease_clock_ms, needs_lease_clock, next_end_ms, oldest_awaited_index, sessions_are_to_begin,
    shortest_ttl_ms, with_ttl,
};
use curia_state::{
    Tables, Txn,
    canonical::{self, Canonical},
    canonical_struct,
    ends::Cause,
    index::{Arg, IndexError, Key},
    records::{NOT_BEGUN, PreparedQuery, RecordRow, Session, SessionCheck},
    schema::{
        CHECKS_ID, PREPARED_QUERIES_SESSION, PreparedQueries, SESSION_CHECKS_NODE_CHECK,
        SESSION_CHECKS_SESSION, SESSIONS_NODE, SessionChecks, Sessions,
    },
    tree::Keyed,
    txn::PutError,
};
pub use delays::is_delayed;
use ends::Why;
use health::FailedChecks;
pub(crate) use locks::keys_of;
pub use renewals::{RENEWED_AT_ONCE_MAX, Renewals};
use serde::{Deserialize, Serialize};
use wire::{Index, limits};

use crate::{
    Refusal,
    command::{Described, Properties, Sender, growth::Growth},
    rules,
};

/// Longest lock-delay, ns; longer ones are capped (Consul `MaxLockDelay`).
pub const LOCK_DELAY_NS_MAX: u64 = 60 * 1_000_000_000;

/// What a session command does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SessionVerb {
    /// Creates the session.
    Create,
    /// Destroys the session. True whether or not it existed.
    Destroy,
    /// Restarts the session's TTL. False if the session does not exist.
    Renew,
}

impl SessionVerb {
    fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Destroy => "destroy",
            Self::Renew => "renew",
        }
    }
}

impl Canonical for SessionVerb {
    fn pack(&self, out: &mut Vec<u8>) {
        canonical::pack_text(self.name(), out);
    }

    fn unpack(rest: &mut &[u8]) -> Option<Self> {
        let mut verbs = [Self::Renew, Self::Create, Self::Destroy].into_iter();
        verbs.find(|verb| canonical::skip_name(verb.name(), rest).is_some())
    }
}

/// A command about a session. Consul: `structs.SessionRequest`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct SessionRequest {
    /// What to do.
    pub op: SessionVerb,
    /// The session; `Destroy` and `Renew` use only its id.
    pub session: Session,
}

canonical_struct!(SessionRequest {
    op: "Op",
    session: "Session",
});

impl Described for SessionRequest {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| None,
        sender: |_| Sender::Client,
        growth: |request, bytes| Growth::of_session(request.op).with_length(bytes),
        need: |request, classifier| classifier.by_length(Growth::of_session(request.op)),
        expansion: |request, estimate| estimate.session(&request.session),
    };
}

/// Applies a session command at `index`.
pub(crate) fn apply(
    txn: &mut Txn<'_>,
    index: Index,
    request: &SessionRequest,
) -> Result<bool, Refusal> {
    let id = &request.session.id;
    match request.op {
        SessionVerb::Create => create(txn, index, request.session.clone()).map(|()| true),
        SessionVerb::Destroy => {
            invalidate(txn, index, [id], Cause::Destroyed.into());
            Ok(true)
        }
        SessionVerb::Renew => Ok(clock::renew(txn, id)),
    }
}

/// A session by its id.
pub fn get<'t>(tables: &'t Tables, id: &str) -> Option<&'t RecordRow<Session>> {
    let mut key = Key::default();
    key.lower(id);
    tables.sessions.get(key.as_bytes())
}

/// The id of a session that may lock this shard's keys, as its record spells it.
pub(crate) fn holder_id(tables: &Tables, id: &str) -> Option<String> {
    let own = get(tables, id).map(|session| session.id.clone());
    own.or_else(|| Some(shards::inbox::known(tables, id)?.id))
}

/// Whether two ids name the same session: case-insensitive, like [`get`].
pub(crate) fn is_same(ours: &[u8], theirs: &[u8]) -> bool {
    let lower = |id: &[u8]| {
        let mut key = Key::default();
        key.lower(std::str::from_utf8(id).ok()?);
        Some(key.as_bytes().to_vec())
    };
    ours == theirs || lower(ours).is_some_and(|ours| lower(theirs) == Some(ours))
}

fn create(txn: &mut Txn<'_>, index: Index, mut session: Session) -> Result<(), Refusal> {
    if session.id.is_empty() {
        return Err("Missing session ID".to_owned().into());
    }
    if session.id.len() > limits::SESSION_BYTES_MAX {
        return Err(format!(
            "session ID of {} bytes is over the limit of {}",
            session.id.len(),
            limits::SESSION_BYTES_MAX
        )
        .into());
    }
    if get(txn.tables(), &session.id).is_some() {
        return Err(format!("session {:?} exists already", session.id).into());
    }
    match &*session.behavior {
        "" => session.behavior = "release".to_owned(),
        "release" | "delete" => {}
        other => return Err(format!("Invalid session behavior: {other}").into()),
    }
    let tables = txn.tables();
    let mut node = Key::default();
    node.lower(&session.node);
    if tables.nodes.get(node.as_bytes()).is_none() {
        return Err(Refusal::MissingNode);
    }
    for id in bound_checks(&session).filter(|_| !rules::outlives_node(txn, &session)) {
        let query: &[Arg<'_>] = &[Arg::Text(&session.node), Arg::Text(id)];
        let check = tables.checks.first(&CHECKS_ID, query);
        match check.map_err(|error| error.to_string())? {
            None => return Err(format!("Missing check '{id}' registration").into()),
            Some(check) if rules::prevents_session(txn, &check) => {
                return Err(format!("Check '{id}' is in critical state").into());
            }
            Some(_) => {}
        }
    }
    (session.create_index, session.modify_index) = (index.0, index.0);
    session.renewed_at_ms = match session.ttl_ms {
        0 => lease_clock_ms(tables),
        _ => NOT_BEGUN,
    };
    if session.ttl_ms > 0 {
        rules::ttl_restart(txn)(&mut session);
    }
    shards::outbox::created(txn, index, &session)?;
    bind(txn, &session)?;
    txn.touch::<SessionChecks>(index);
    put::<Sessions, _>(txn, session.clone())?;
    txn.touch::<Sessions>(index);
    health::pass(txn, index, &session);
    Ok(())
}

/// Ids of the checks that a session is bound to.
fn bound_checks(session: &Session) -> impl Iterator<Item = &str> {
    let of_services = session.service_checks.iter().map(|check| &*check.id);
    session
        .node_checks
        .iter()
        .map(|id| &**id)
        .chain(of_services)
}

/// Binds a session to its checks.
pub(crate) fn bind(txn: &mut Txn<'_>, session: &Session) -> Result<(), PutError> {
    for id in bound_checks(session) {
        let bound = SessionCheck {
            node: session.node.clone(),
            check_id: id.to_owned(),
            session: session.id.clone(),
        };
        put::<SessionChecks, _>(txn, bound)?;
    }
    Ok(())
}

/// [Invalidates](invalidate) sessions and releases their keys, in a restore that may still be rolled back.
pub(crate) fn end<'a>(txn: &mut Txn<'_>, index: Index, ids: impl IntoIterator<Item = &'a String>) {
    let first = txn.changes().len();
    invalidate(txn, index, ids, Cause::Restore.into());
    locks::release_ended(txn, index, first, &mut |_| ());
}

/// Removes those of these sessions that exist, and the sessions that are bound to the checks that follow them.
/// The command must then [release their keys](locks::release_ended).
pub(crate) fn invalidate<'a>(
    txn: &mut Txn<'_>,
    index: Index,
    ids: impl IntoIterator<Item = &'a String>,
    why: Why<'_>,
) {
    let mut failed = FailedChecks::default();
    let mut end_one = |txn: &mut Txn<'_>, id: &str, why: Why<'_>| {
        let Some(mut session) = get(txn.tables(), id).cloned() else {
            return Vec::new();
        };
        if why.0 != Cause::Destroyed {
            session = with_delay_after_failure(txn, session);
        }
        ends::note(txn, index, &session, why);
        remove(txn, index, &session);
        failed.add(txn, session)
    };
    for id in ids {
        // A queue instead of recursion: clients decide how long a chain of sessions and checks is.
        let mut checks = VecDeque::from(end_one(txn, id, why));
        while let Some(check) = checks.pop_front() {
            for bound in bound_to(txn.tables(), &check.node, &check.check_id) {
                let why = Why(Cause::CheckCritical, &check.check_id);
                checks.extend(end_one(txn, &bound.session, why));
            }
        }
    }
    failed.write(txn, index);
}

/// Stores the lock-delay that follows a failure in the session's row, from which its keys get it after the removal.
fn with_delay_after_failure(txn: &mut Txn<'_>, session: RecordRow<Session>) -> RecordRow<Session> {
    let lock_delay = rules::delay_after_failure_ns(txn, &session);
    if lock_delay == session.lock_delay {
        return session;
    }
    let longer = Session {
        lock_delay,
        ..Session::clone(&session)
    };
    let longer = RecordRow::new(longer).expect("both delays take 8 bytes");
    txn.put_over::<Sessions>(Some(session), longer.clone())
        .expect("its names are unchanged");
    longer
}

/// Removes a session with its bindings and prepared queries.
fn remove(txn: &mut Txn<'_>, index: Index, session: &RecordRow<Session>) {
    txn.remove::<Sessions>(session.key());
    shards::outbox::ended(txn, index, session);
    txn.touch::<Sessions>(index);
    for bound in found(|each| {
        let query: &[Arg<'_>] = &[Arg::Text(&session.id)];
        let tables = txn.tables();
        expect_valid_query(
            tables
                .session_checks
                .find(&SESSION_CHECKS_SESSION, query, each),
        );
    }) {
        txn.remove::<SessionChecks>(bound.key());
        txn.touch::<SessionChecks>(index);
    }
    for query in queries_of(txn.tables(), &session.id) {
        txn.remove::<PreparedQueries>(query.key());
        txn.touch::<PreparedQueries>(index);
    }
}

/// The prepared queries that are bound to a session.
fn queries_of(tables: &Tables, id: &str) -> Vec<RecordRow<PreparedQuery>> {
    found(|each| {
        let query: &[Arg<'_>] = &[Arg::Text(id)];
        expect_valid_query(
            tables
                .prepared_queries
                .find(&PREPARED_QUERIES_SESSION, query, each),
        );
    })
}

/// Panics if a search has failed, which only a query of another type than its index can.
pub(crate) fn expect_valid_query(found: Result<(), IndexError>) {
    found.expect("a query of its index's type");
}

/// Invalidates the sessions that are bound to a check that was removed or became critical.
pub(crate) fn invalidate_for_check(
    txn: &mut Txn<'_>,
    index: Index,
    node: &str,
    check: &str,
    cause: Cause,
) {
    let bound = bound_to(txn.tables(), node, check);
    if !bound.is_empty() {
        invalidate(
            txn,
            index,
            bound.iter().map(|it| &it.session),
            Why(cause, check),
        );
    }
}

/// The bindings of sessions to a check.
fn bound_to(tables: &Tables, node: &str, check: &str) -> Vec<RecordRow<SessionCheck>> {
    found(|each| {
        let query: &[Arg<'_>] = &[Arg::Text(node), Arg::Text(check)];
        let bindings = &tables.session_checks;
        expect_valid_query(bindings.find(&SESSION_CHECKS_NODE_CHECK, query, each));
    })
}

/// Invalidates the sessions of a removed node, except those that outlive it.
pub(crate) fn invalidate_for_node(txn: &mut Txn<'_>, index: Index, node: &str) {
    let mut sessions = found(|each| {
        let query: &[Arg<'_>] = &[Arg::Text(node)];
        expect_valid_query(txn.tables().sessions.find(&SESSIONS_NODE, query, each));
    });
    sessions.retain(|session| !rules::outlives_node(txn, session));
    let ids = sessions.iter().map(|session| &session.id);
    invalidate(txn, index, ids, Cause::NodeRemoved.into());
}

/// All rows that a search finds.
pub(crate) fn found<R: Clone>(search: impl FnOnce(&mut dyn FnMut(&R) -> bool)) -> Vec<R> {
    let mut rows = Vec::new();
    search(&mut |row: &R| {
        rows.push(row.clone());
        true
    });
    rows
}

fn put<D, T>(txn: &mut Txn<'_>, record: T) -> Result<(), PutError>
where
    D: curia_state::schema::InSchema<Row = RecordRow<T>>,
    T: curia_state::records::Record,
{
    Ok(txn.put::<D>(RecordRow::new(record)?)?)
}

#[cfg(test)]
mod tests;
