//! Creates, renews and invalidates sessions, and releases their locks.
//!
//! As in Consul, a session belongs to a node. It is invalidated when the node is removed, when a check
//! that it is bound to fails or is removed, or when its TTL expires. Its keys are then released or
//! deleted, and cannot be locked again during its lock-delay, which gives a holder that has not noticed
//! yet time to stop.
//!
//! Unlike in Consul, time is part of the state. The *lease clock* ([`lease_clock_ms`]) counts
//! milliseconds and is advanced by commands in which the leader reports elapsed time ([`Tick`]). No
//! record holds a wall-clock time, and a new leader continues from the last value. A renewal is a
//! command too: it is acknowledged once it is in the log, and survives a change of leader. Expiry and
//! lock-delays are therefore decided in the state machine, identically on every server, with no gap
//! between a check and the operation that depends on it.
//!
//! The clock advances in steps, and a tick includes time from before the commands that were logged
//! while it was in flight:
//!
//! ```text
//!   real time   ├──────── counted by tick 1 ────────┤├──── by tick 2 ────┤
//!   log                          lock lost ▲   tick 1 ▲            tick 2 ▲
//! ```
//!
//! A TTL therefore starts at the first tick after its session was created. A lock-delay starts at the
//! first tick proposed after the lock was lost, which is the second tick after the loss (only one is in
//! flight at a time), so it never ends early. For a renewal the clock overcounts by up to three eighths
//! of the TTL (`curia_shard::leader_tasks`); the deadline, one and a half TTLs after the renewal,
//! allows for that.

use curia_fault::mutant;
use curia_state::{
    KvRow, Tables, Txn,
    index::{Arg, IndexError, Key},
    records::{
        LockDelay, NOT_BEGUN, PreparedQuery, RecordRow, Session, SessionCheck, SystemMetadata,
    },
    schema::{
        CHECKS_ID, KVS_SESSION, Kvs, LOCK_DELAYS_UNTIL, LockDelays, PREPARED_QUERIES_SESSION,
        PreparedQueries, SESSION_CHECKS_NODE_CHECK, SESSION_CHECKS_SESSION, SESSIONS_DEADLINE,
        SESSIONS_NODE, SESSIONS_TTL, SessionChecks, Sessions, SystemMetadatas,
    },
    tree::Keyed,
};
use serde::{Deserialize, Serialize};
use wire::{Index, KvRowRef, limits};

use crate::kv;

/// Longest lock-delay, ns; longer ones are capped (Consul `MaxLockDelay`).
pub const LOCK_DELAY_NS_MAX: u64 = 60 * 1_000_000_000;
/// Most sessions, and most lock-delays, that expire in one tick. Limits the time that a tick takes.
pub const EXPIRED_PER_TICK_MAX: usize = 256;
/// Most TTLs, and most lock-delays, that start in one tick; the rest wait for the next tick.
pub const BEGUN_PER_TICK_MAX: usize = 4096;
/// System metadata key of the lease clock.
const LEASE_CLOCK: &str = "lease-clock-ms";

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

/// A command about a session. Consul: `structs.SessionRequest`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct SessionRequest {
    /// What to do.
    pub op: SessionVerb,
    /// The session; `Destroy` and `Renew` use only its id.
    pub session: Session,
}

/// The leader's report of elapsed time, which advances the lease clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Tick {
    /// Elapsed time, ms.
    pub elapsed_ms: u64,
}

/// Applies a session command at `index`; `Err` is Consul's error message.
pub(crate) fn apply(
    txn: &mut Txn<'_>,
    index: Index,
    request: &SessionRequest,
) -> Result<bool, String> {
    let id = &request.session.id;
    match request.op {
        SessionVerb::Create => create(txn, index, request.session.clone()).map(|()| true),
        SessionVerb::Destroy => {
            if let Some(session) = get(txn.tables(), id).cloned() {
                end(txn, index, &session);
            }
            Ok(true)
        }
        SessionVerb::Renew => Ok(renew(txn, id)),
    }
}

/// A session by its id.
pub fn get<'t>(tables: &'t Tables, id: &str) -> Option<&'t RecordRow<Session>> {
    let mut key = Key::default();
    key.lower(id);
    tables.sessions.get(key.as_bytes())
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

/// The lease clock: the elapsed time that leaders have reported, ms.
pub fn lease_clock_ms(tables: &Tables) -> u64 {
    clock_row(tables).map_or(0, |row| row.value.parse().expect("written as a number"))
}

/// Index of the command that moved the lease clock last; 0 for none.
pub fn lease_clock_moved(tables: &Tables) -> u64 {
    clock_row(tables).map_or(0, |row| row.modify_index)
}

/// The earliest expiry of a session or lock-delay, lease clock, ms. It may be in the past, because a tick
/// expires only a limited number. `None` if no TTL or lock-delay is running.
pub fn next_end_ms(tables: &Tables) -> Option<u64> {
    let mut next = NOT_BEGUN;
    search(
        tables
            .sessions
            .find_prefix(&SESSIONS_DEADLINE, &0, |session| {
                next = next.min(session.deadline_ms().unwrap_or(next));
                false
            }),
    );
    search(
        tables
            .lock_delays
            .find_prefix(&LOCK_DELAYS_UNTIL, &0, |delay| {
                next = next.min(delay.until_ms);
                false
            }),
    );
    (next < NOT_BEGUN).then_some(next)
}

/// Whether any session's TTL has yet to start.
pub fn sessions_are_to_begin(tables: &Tables) -> bool {
    let mut any = false;
    search(
        tables
            .sessions
            .find_prefix(&SESSIONS_DEADLINE, &NOT_BEGUN, |_| {
                any = true;
                false
            }),
    );
    any
}

/// Whether any lock-delay has yet to start.
pub fn delays_are_to_begin(tables: &Tables) -> bool {
    let mut any = false;
    search(
        tables
            .lock_delays
            .find_prefix(&LOCK_DELAYS_UNTIL, &NOT_BEGUN, |_| {
                any = true;
                false
            }),
    );
    any
}

/// Whether anything in the state waits for the lease clock.
pub fn needs_lease_clock(tables: &Tables) -> bool {
    shortest_ttl_ms(tables).is_some() || !tables.lock_delays.is_empty()
}

/// The shortest TTL of all sessions, ms; `None` where none has one.
pub fn shortest_ttl_ms(tables: &Tables) -> Option<u64> {
    let mut shortest = None;
    search(tables.sessions.find_prefix(&SESSIONS_TTL, &[], |session| {
        shortest = Some(session.ttl_ms);
        false
    }));
    shortest
}

/// Number of sessions that have a TTL.
pub fn with_ttl(tables: &Tables) -> usize {
    tables.sessions.len_of(&SESSIONS_TTL)
}

fn clock_row(tables: &Tables) -> Option<&RecordRow<SystemMetadata>> {
    tables.system_metadata.get(LEASE_CLOCK_KEY)
}

/// The primary key of [`LEASE_CLOCK`].
const LEASE_CLOCK_KEY: &[u8] = b"lease-clock-ms\0";

fn create(txn: &mut Txn<'_>, index: Index, mut session: Session) -> Result<(), String> {
    if session.id.is_empty() {
        return Err("Missing session ID".to_owned());
    }
    if session.id.len() > limits::SESSION_BYTES_MAX {
        return Err(format!(
            "session ID of {} bytes is over the limit of {}",
            session.id.len(),
            limits::SESSION_BYTES_MAX
        ));
    }
    if get(txn.tables(), &session.id).is_some() {
        return Err(format!("session {:?} exists already", session.id));
    }
    match &*session.behavior {
        "" => session.behavior = "release".to_owned(),
        "release" | "delete" => {}
        other => return Err(format!("Invalid session behavior: {other}")),
    }
    let tables = txn.tables();
    let mut node = Key::default();
    node.lower(&session.node);
    if tables.nodes.get(node.as_bytes()).is_none() {
        return Err("Missing node registration".to_owned());
    }
    for id in bound_checks(&session) {
        let query: &[Arg<'_>] = &[Arg::Text(&session.node), Arg::Text(id)];
        let check = tables.checks.first(&CHECKS_ID, query);
        match check.map_err(|error| error.to_string())? {
            None => return Err(format!("Missing check '{id}' registration")),
            Some(check) if check.status == "critical" => {
                return Err(format!("Check '{id}' is in critical state"));
            }
            Some(_) => {}
        }
    }
    (session.create_index, session.modify_index) = (index.0, index.0);
    session.renewed_at_ms = match session.ttl_ms {
        0 => lease_clock_ms(tables),
        _ => NOT_BEGUN,
    };
    bind(txn, &session)?;
    txn.touch::<SessionChecks>(index);
    put::<Sessions, _>(txn, session)?;
    txn.touch::<Sessions>(index);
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

/// Restarts the TTL. No index rises, so a renewal does not wake blocking queries on sessions.
fn renew(txn: &mut Txn<'_>, id: &str) -> bool {
    let tables = txn.tables();
    let Some(session) = get(tables, id) else {
        return false;
    };
    let now_ms = lease_clock_ms(tables);
    if session.renewed_at_ms != now_ms && session.ttl_ms > 0 && session.has_begun() {
        let mut renewed = Session::clone(session);
        renewed.renewed_at_ms = now_ms;
        put::<Sessions, _>(txn, renewed).expect("no longer than it was");
    }
    true
}

/// Rebuilds the `session_checks` table from the sessions.
pub(crate) fn bind_all(txn: &mut Txn<'_>, index: Index) -> Result<(), String> {
    txn.remove_prefix::<SessionChecks>(b"");
    let all = found(|each| {
        let mut cursor = txn.tables().sessions.view().cursor();
        while cursor.scan(&mut *each) {}
    });
    for session in all {
        bind(txn, &session)?;
    }
    txn.touch::<SessionChecks>(index);
    Ok(())
}

fn bind(txn: &mut Txn<'_>, session: &Session) -> Result<(), String> {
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

/// Invalidates a session: releases or deletes its keys, and gives them its lock-delay.
pub(crate) fn end(txn: &mut Txn<'_>, index: Index, session: &Session) {
    let key = RecordRow::new(session.clone()).expect("as it was stored");
    txn.remove::<Sessions>(key.key());
    txn.touch::<Sessions>(index);
    for bound in found(|each| {
        let query: &[Arg<'_>] = &[Arg::Text(&session.id)];
        let tables = txn.tables();
        search(
            tables
                .session_checks
                .find(&SESSION_CHECKS_SESSION, query, each),
        );
    }) {
        txn.remove::<SessionChecks>(bound.key());
        txn.touch::<SessionChecks>(index);
    }
    let held = found(|each| {
        let tables = txn.tables();
        search(tables.kvs.find(&KVS_SESSION, session.id.as_bytes(), each));
    });
    for row in held.iter().filter(|_| !mutant!(SessionKeepsLocks)) {
        let_go(txn, index, session, row);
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
        search(
            tables
                .prepared_queries
                .find(&PREPARED_QUERIES_SESSION, query, each),
        );
    })
}

/// Unwraps a search result: every query in this module matches its index's type.
fn search(found: Result<(), IndexError>) {
    found.expect("a query of its index's type");
}

fn let_go(txn: &mut Txn<'_>, index: Index, session: &Session, row: &KvRow) {
    if session.behavior == "delete" {
        kv::delete(txn, index, row.key());
    } else {
        let released = KvRowRef {
            session: b"",
            modify_index: index,
            ..row.as_ref()
        };
        txn.put::<Kvs>(KvRow::new(released, &mut Vec::new()))
            .expect("no index of kvs can refuse a row");
        txn.touch::<Kvs>(index);
    }
    let delay_ms = session
        .lock_delay
        .min(LOCK_DELAY_NS_MAX)
        .div_ceil(1_000_000);
    if delay_ms > 0 {
        let moved = lease_clock_moved(txn.tables());
        let delay = LockDelay::not_begun(row.key(), moved, delay_ms);
        put::<LockDelays, _>(txn, delay).expect("a key that kvs holds");
    }
}

/// Whether a lock-delay currently prevents locking this key.
pub fn is_delayed(tables: &Tables, key: &[u8]) -> bool {
    let delay = tables.lock_delays.get(key);
    delay.is_some_and(|delay| delay.until_ms > lease_clock_ms(tables)) && !mutant!(LockDelayIgnored)
}

/// Invalidates the sessions that are bound to a check that was removed or became critical.
pub(crate) fn invalidate_for_check(txn: &mut Txn<'_>, index: Index, node: &str, check: &str) {
    let bound = found(|each| {
        let query: &[Arg<'_>] = &[Arg::Text(node), Arg::Text(check)];
        let tables = txn.tables();
        search(
            tables
                .session_checks
                .find(&SESSION_CHECKS_NODE_CHECK, query, each),
        );
    });
    for bound in bound {
        if let Some(session) = get(txn.tables(), &bound.session).cloned() {
            end(txn, index, &session);
        }
    }
}

/// Invalidates the sessions of a removed node.
pub(crate) fn invalidate_for_node(txn: &mut Txn<'_>, index: Index, node: &str) {
    let sessions = found(|each| {
        let query: &[Arg<'_>] = &[Arg::Text(node)];
        search(txn.tables().sessions.find(&SESSIONS_NODE, query, each));
    });
    for session in sessions {
        end(txn, index, &session);
    }
}

/// Advances the lease clock: invalidates expired sessions, the longest overdue first, removes expired
/// lock-delays, and starts pending TTLs and lock-delays.
pub(crate) fn tick(txn: &mut Txn<'_>, index: Index, tick: Tick) -> bool {
    let before = clock_row(txn.tables()).map(|row| SystemMetadata::clone(row));
    let moved = lease_clock_moved(txn.tables());
    let now_ms = lease_clock_ms(txn.tables())
        .saturating_add(tick.elapsed_ms)
        .min(NOT_BEGUN - 1);
    let over = first(EXPIRED_PER_TICK_MAX, |each| {
        let sessions = &txn.tables().sessions;
        search(sessions.find_prefix(&SESSIONS_DEADLINE, &0, |row| {
            row.deadline_ms().is_some_and(|at| at <= now_ms) && each(row)
        }));
    });
    for session in over {
        end(txn, index, &session);
    }
    let over = first(EXPIRED_PER_TICK_MAX, |each| {
        let delays = &txn.tables().lock_delays;
        search(delays.find_prefix(&LOCK_DELAYS_UNTIL, &0, |row| {
            row.until_ms <= now_ms && each(row)
        }));
    });
    for delay in over {
        txn.remove::<LockDelays>(delay.key());
    }
    begin(txn, moved, now_ms);
    let row = SystemMetadata {
        key: LEASE_CLOCK.to_owned(),
        value: now_ms.to_string(),
        create_index: before.map_or(index.0, |row| row.create_index),
        modify_index: index.0,
    };
    put::<SystemMetadatas, _>(txn, row).expect("it is short");
    true
}

/// Starts the TTLs and lock-delays that waited for this tick. `moved` is the index of the previous tick.
fn begin(txn: &mut Txn<'_>, moved: u64, now_ms: u64) {
    let new = first(BEGUN_PER_TICK_MAX, |each| {
        let sessions = &txn.tables().sessions;
        search(sessions.find_prefix(&SESSIONS_DEADLINE, &NOT_BEGUN, each));
    });
    for session in new {
        let mut begun = Session::clone(&session);
        begun.renewed_at_ms = now_ms;
        put::<Sessions, _>(txn, begun).expect("no longer than it was");
    }
    let new = first(BEGUN_PER_TICK_MAX, |each| {
        let delays = &txn.tables().lock_delays;
        search(delays.find_prefix(&LOCK_DELAYS_UNTIL, &NOT_BEGUN, |row| {
            match row.begins_after(moved) {
                Some(_) => each(row),
                None => true,
            }
        }));
    });
    for delay in new {
        let length_ms = delay.begins_after(moved).expect("it was chosen for that");
        let begun = LockDelay {
            key: delay.key.clone(),
            until_ms: now_ms + length_ms,
        };
        put::<LockDelays, _>(txn, begun).expect("no longer than it was");
    }
}

/// All rows that a search finds.
fn found<R: Clone>(search: impl FnOnce(&mut dyn FnMut(&R) -> bool)) -> Vec<R> {
    let mut rows = Vec::new();
    search(&mut |row: &R| {
        rows.push(row.clone());
        true
    });
    rows
}

/// The first `most` rows that a search finds.
fn first<R: Clone>(most: usize, search: impl FnOnce(&mut dyn FnMut(&R) -> bool)) -> Vec<R> {
    let mut rows = Vec::new();
    search(&mut |row: &R| {
        rows.push(row.clone());
        rows.len() < most
    });
    rows
}

fn put<D, T>(txn: &mut Txn<'_>, record: T) -> Result<(), String>
where
    D: curia_state::schema::InSchema<Row = RecordRow<T>>,
    T: curia_state::records::Record,
{
    let row = RecordRow::new(record).map_err(|error| error.to_string())?;
    txn.put::<D>(row).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests;
