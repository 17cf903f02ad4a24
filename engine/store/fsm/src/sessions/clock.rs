//! Advances the lease clock, and starts and ends TTLs and lock-delays by it.
//!
//! The *lease clock* ([`lease_clock_ms`]) counts milliseconds and is advanced by commands in which the leader
//! reports elapsed time ([`Tick`]). No record holds a wall-clock time, and a new leader continues from the
//! last value. A tick includes time from before the commands that were logged while it was in flight:
//!
//! ```text
//!   real time   ├──────── counted by tick 1 ────────┤├──── by tick 2 ────┤
//!   log                            renewal ▲   tick 1 ▲            tick 2 ▲
//! ```
//!
//! Only one tick is in flight at a time, so tick 2 is the first that was certainly proposed after the renewal
//! was applied. A TTL is pending from a creation or renewal until that tick, and a lock-delay from the loss of
//! the lock. No earlier time counts against either. A renewal therefore writes the session's record twice: when it is
//! applied, and when its TTL starts.

use curia_fault::mutant;
use curia_state::{
    RecordRow, Tables, Txn,
    ends::Cause,
    index::{Key, Keys},
    records::{LockDelay, NOT_BEGUN, Session},
    schema::{LOCK_DELAYS_UNTIL, LockDelays, SESSIONS_DEADLINE, SESSIONS_TTL, Sessions},
    tree::Keyed,
};
use serde::{Deserialize, Serialize};
use wire::Index;

use super::{delays, expect_valid_query, invalidate, keys_of, locks, put};
use crate::{
    command::{Described, Properties, Sender, growth::Growth},
    expiry,
    observers::Flush,
    rules,
    system::{LastHolder, LeaseClock},
};

/// Most sessions, and most lock-delays, that expire in one tick. Limits the time that a tick takes.
pub const EXPIRED_PER_TICK_MAX: usize = 256;
/// Locks after which no further session expires in one tick. A session ends with all its locks.
pub(crate) const RELEASED_PER_TICK_MAX: usize = 1024;
/// Most TTLs, and most lock-delays, that start in one tick; the rest wait for the next tick.
pub const BEGUN_PER_TICK_MAX: usize = 4096;
/// TTLs that are looked up together and prefetched. Their rows are still in the CPU's cache when they start.
const BEGUN_TOGETHER: usize = 64;
const _: () = assert!(BEGUN_PER_TICK_MAX.is_multiple_of(BEGUN_TOGETHER));

/// The leader's report of elapsed time, which advances the lease clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Tick {
    /// Elapsed time, ms.
    pub elapsed_ms: u64,
}

/// The lease clock: the elapsed time that leaders have reported, ms.
pub fn lease_clock_ms(tables: &Tables) -> u64 {
    tables.system(LeaseClock).unwrap_or(0)
}

/// Index of the command that moved the lease clock last; 0 for none.
pub fn lease_clock_moved(tables: &Tables) -> u64 {
    tables.system_index(LeaseClock).unwrap_or_default().0
}

/// The earliest expiry of a session or lock-delay, lease clock, ms. It may be in the past, because a tick
/// expires only a limited number. `None` if no TTL or lock-delay is running.
pub fn next_end_ms(tables: &Tables) -> Option<u64> {
    if delays::has_free_keys(tables) {
        return Some(0);
    }
    let mut next = NOT_BEGUN;
    expect_valid_query(
        tables
            .sessions
            .find_prefix(&SESSIONS_DEADLINE, &0, |session| {
                next = next.min(session.deadline_ms().unwrap_or(next));
                false
            }),
    );
    expect_valid_query(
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
    oldest_awaited_index(tables).is_some()
}

/// The lowest [`Session::awaited_index`] of all sessions.
pub fn oldest_awaited_index(tables: &Tables) -> Option<u64> {
    let mut oldest = None;
    let sessions = &tables.sessions;
    expect_valid_query(
        sessions.find_prefix(&SESSIONS_DEADLINE, &NOT_BEGUN, |session| {
            oldest = session.awaited_index();
            false
        }),
    );
    oldest
}

/// Whether any lock-delay has yet to start.
pub fn delays_are_to_begin(tables: &Tables) -> bool {
    let mut any = false;
    expect_valid_query(
        tables
            .lock_delays
            .find_prefix(&LOCK_DELAYS_UNTIL, &NOT_BEGUN, |_| {
                any = true;
                false
            }),
    );
    any
}

/// Whether a session or a lock-delay waits for the lease clock.
pub fn needs_lease_clock(tables: &Tables) -> bool {
    shortest_ttl_ms(tables).is_some()
        || !tables.lock_delays.is_empty()
        || delays::has_free_keys(tables)
}

/// The shortest TTL of all sessions, ms; `None` where none has one.
pub fn shortest_ttl_ms(tables: &Tables) -> Option<u64> {
    let mut shortest = None;
    expect_valid_query(tables.sessions.find_prefix(&SESSIONS_TTL, &[], |session| {
        shortest = Some(session.ttl_ms);
        false
    }));
    shortest
}

/// Number of sessions that have a TTL.
pub fn with_ttl(tables: &Tables) -> usize {
    tables.sessions.len_of(&SESSIONS_TTL)
}

/// Restarts a session's TTL, if it has one; false without that session. No index rises, so a renewal wakes no
/// blocking query.
pub(crate) fn renew(txn: &mut Txn<'_>, id: &str) -> bool {
    renewer(txn)(txn, id)
}

/// [`renew`] for the sessions of one command, which share the reading of the clock.
pub(crate) fn renewer(txn: &Txn<'_>) -> impl FnMut(&mut Txn<'_>, &str) -> bool + use<> {
    let restart = rules::ttl_restart(txn);
    let mut key = Key::default();
    move |txn: &mut Txn<'_>, id: &str| {
        key.clear();
        set_deadline(txn, key.lower(id).as_bytes(), |session| {
            if session.ttl_ms > 0 {
                restart(session);
            }
        })
    }
}

/// Changes `renewed_at_ms` of the session with this primary key; false if there is none. No value makes the record
/// longer than it was while its TTL was pending.
fn set_deadline(txn: &mut Txn<'_>, key: &[u8], set: impl Fn(&mut Session)) -> bool {
    txn.amend::<Sessions, _>(key, &SESSIONS_DEADLINE, |session| {
        let before = session.renewed_at_ms;
        set(session);
        session.renewed_at_ms != before
    })
}

impl Described for Tick {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| None,
        sender: |_| Sender::Leader("LeaseClock"),
        growth: |_, bytes| Growth::Keeps.with_length(bytes),
        need: |_, classifier| classifier.by_length(Growth::Keeps),
        expansion: |_, _| {},
    };
}

/// Advances the lease clock: invalidates expired sessions, the longest overdue first, removes expired
/// lock-delays, and starts pending TTLs and lock-delays. [`expiry`] does the same for keys.
pub(crate) fn tick(txn: &mut Txn<'_>, index: Index, tick: Tick, flush: Flush<'_>) {
    let moved = lease_clock_moved(txn.tables());
    let now_ms = lease_clock_ms(txn.tables())
        .saturating_add(tick.elapsed_ms)
        .min(NOT_BEGUN - 1);
    let over = expired(txn.tables(), now_ms, rules::released_per_tick_max(txn));
    let unreleased = txn.changes().len();
    let ids = over.iter().map(|session| &session.id);
    invalidate(txn, index, ids, Cause::Ttl.into());
    locks::release_ended(txn, index, unreleased, flush);
    let over = first(EXPIRED_PER_TICK_MAX, |each| {
        let delays = &txn.tables().lock_delays;
        expect_valid_query(delays.find_prefix(&LOCK_DELAYS_UNTIL, &0, |row| {
            row.until_ms <= now_ms && each(row)
        }));
    });
    for delay in over {
        txn.remove::<LockDelays>(delay.key());
        txn.remove_system(LastHolder(&delay.key));
    }
    rules::begin_ttls(txn, moved, now_ms, flush);
    // Until shard 0 has switched too, it renews the sessions that a restore has taken keys from.
    if !rules::awaits_restored_sessions(txn) || mutant!(DelayRunsBetweenSwitches) {
        begin_delays(txn, moved, now_ms);
    }
    txn.set_system(LeaseClock, &now_ms, index);
    delays::remove_free_keys(txn);
    // Last, because the keys that are deleted after its mark count as expired.
    if txn.tables().has_ttls() {
        expiry::tick(txn, index, moved, now_ms, flush);
    }
}

/// The longest overdue sessions, as many as one tick ends. The last is the one that reaches `locks_max`.
fn expired(tables: &Tables, now_ms: u64, locks_max: usize) -> Vec<RecordRow<Session>> {
    let mut locks = 0;
    first(EXPIRED_PER_TICK_MAX, |each| {
        expect_valid_query(tables.sessions.find_prefix(&SESSIONS_DEADLINE, &0, |row| {
            row.deadline_ms().is_some_and(|at| at <= now_ms) && each(row) && {
                locks += keys_of(tables, row).len();
                locks < locks_max
            }
        }));
    })
}

/// Calls `begin` with the longest pending TTLs that await no tick after the one at index `moved`, as many as one tick
/// starts. It must start each, or let it await a later tick.
pub(crate) fn change_pending(
    txn: &mut Txn<'_>,
    moved: u64,
    flush: Flush<'_>,
    begin: impl Fn(&mut Session),
) {
    let (mut keys, mut latest) = (Keys::default(), Key::default());
    latest.unsigned(NOT_BEGUN | moved);
    for _ in 0..BEGUN_PER_TICK_MAX / BEGUN_TOGETHER {
        keys.clear();
        let add = |deadline: &[u8], session: &[u8]| {
            deadline <= latest.as_bytes() && {
                keys.add(|key| _ = key.raw(session));
                keys.len() < BEGUN_TOGETHER
            }
        };
        let sessions = &txn.tables().sessions;
        expect_valid_query(sessions.find_entries(&SESSIONS_DEADLINE, &NOT_BEGUN, add));
        sessions.prefetch_from_tree(&Vec::from_iter(keys.iter()));
        for key in keys.iter() {
            set_deadline(txn, key, &begin);
            flush(txn);
        }
        if keys.len() < BEGUN_TOGETHER {
            return;
        }
    }
}

/// Starts the TTLs that waited for this tick. `moved` is the index of the previous tick.
pub(crate) fn begin_ttls(txn: &mut Txn<'_>, moved: u64, now_ms: u64, flush: Flush<'_>) {
    change_pending(txn, moved, flush, |session| match session.awaited_index() {
        // Restored, possibly while this tick was in flight.
        Some(0) => session.await_tick_after(moved),
        _ => session.begin(now_ms),
    });
}

/// As [`begin_ttls`], for lock-delays.
fn begin_delays(txn: &mut Txn<'_>, moved: u64, now_ms: u64) {
    let new = first(BEGUN_PER_TICK_MAX, |each| {
        let delays = &txn.tables().lock_delays;
        expect_valid_query(delays.find_prefix(&LOCK_DELAYS_UNTIL, &NOT_BEGUN, |row| {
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

/// The first `most` rows that a search finds.
fn first<R: Clone>(most: usize, search: impl FnOnce(&mut dyn FnMut(&R) -> bool)) -> Vec<R> {
    let mut rows = Vec::new();
    search(&mut |row: &R| {
        rows.push(row.clone());
        rows.len() < most
    });
    rows
}
