//! Session records: sessions, the checks they are bound to, and lock-delays.
//!
//! Times here are readings of the cluster's lease clock: milliseconds in the replicated state, advanced
//! by logged elapsed durations, so that every server agrees on them. No wall-clock time is stored.

use curia_fault::mutant;
use serde::{Deserialize, Serialize};
use wire::Index;

use super::Record;
use crate::index::Key;

/// A check of a service that a session is bound to. Consul: `structs.ServiceCheck`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct ServiceCheck {
    /// The check's id.
    #[serde(rename = "ID")]
    pub id: String,
    /// Consul Enterprise's namespace; empty here.
    pub namespace: String,
}

/// A session: what locks are held by. Consul: `structs.Session`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct Session {
    /// UUID as text.
    #[serde(rename = "ID")]
    pub id: String,
    /// For people.
    pub name: String,
    /// The node it belongs to, and dies with.
    pub node: String,
    /// For how long its keys cannot be locked after it was invalidated, ns.
    pub lock_delay: u64,
    /// What happens to its keys: `release` or `delete`.
    pub behavior: String,
    /// Time to live as Go writes durations; empty for none.
    #[serde(rename = "TTL")]
    pub ttl: String,
    /// Checks of its node that it dies with.
    pub node_checks: Vec<String>,
    /// Checks of services on its node that it dies with.
    pub service_checks: Vec<ServiceCheck>,
    /// Index of the command that made it.
    pub create_index: u64,
    /// Index of the last command that changed it.
    pub modify_index: u64,
    /// `ttl`, ms; 0 for none.
    pub ttl_ms: u64,
    /// When its TTL last began, lease clock, ms; [`NOT_BEGUN`] since it was made.
    pub renewed_at_ms: u64,
}

/// Times from here on are none: what has them waits for the lease clock to move. The clock moves in
/// steps, and a step that comes after something was made began before it.
pub const NOT_BEGUN: u64 = 1 << 63;

impl Session {
    /// Whether its TTL has begun.
    pub fn has_begun(&self) -> bool {
        self.renewed_at_ms < NOT_BEGUN
    }

    /// When it expires if it is not renewed, lease clock, ms: one and a half TTLs after the last
    /// renewal, between the one TTL that is promised to its holder and the two after which others
    /// may count on it. [`NOT_BEGUN`] while that is what it is, `None` without a TTL.
    pub fn deadline_ms(&self) -> Option<u64> {
        (self.ttl_ms > 0).then(|| {
            if !self.has_begun() {
                return NOT_BEGUN;
            }
            if mutant!(SessionEndsEarly) {
                return self.renewed_at_ms + self.ttl_ms / 2;
            }
            self.renewed_at_ms
                .saturating_add(self.ttl_ms)
                .saturating_add(self.ttl_ms / 2)
                .min(NOT_BEGUN - 1)
        })
    }
}

impl Record for Session {
    fn primary_key(&self, key: &mut Key) {
        key.lower(&self.id);
    }
    fn modify_index(&self) -> Index {
        Index(self.modify_index)
    }
}

/// That a session is bound to a check. Consul: `sessionCheck`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct SessionCheck {
    /// The node of both.
    pub node: String,
    /// The check's id.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// The session's id.
    pub session: String,
}

impl Record for SessionCheck {
    fn primary_key(&self, key: &mut Key) {
        key.lower(&self.node)
            .lower(&self.check_id)
            .lower(&self.session);
    }
}

/// That a key cannot be locked for a while, since its holder was invalidated. Ours: Consul keeps
/// these in the memory of each server, and by its clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct LockDelay {
    /// The key in `kvs`.
    #[serde(with = "serde_bytes")]
    pub key: Vec<u8>,
    /// Until when, lease clock, ms; or what [`LockDelay::not_begun`] says.
    pub until_ms: u64,
}

/// Bits of `until_ms` that the length of a delay takes while it has not begun.
const DELAY_BITS: u32 = 16;
/// Of the index of the clock's last move as much is kept as tells two moves apart.
const MOVED_MASK: u64 = (1 << 40) - 1;

impl LockDelay {
    /// A delay of `delay_ms` that came when the command at `moved` was the last to move the lease
    /// clock.
    ///
    /// ```text
    /// until_ms   0x80 │ moved, its last 5 bytes │ delay_ms, 2 bytes
    /// ```
    pub fn not_begun(key: &[u8], moved: u64, delay_ms: u64) -> Self {
        debug_assert!(delay_ms < 1 << DELAY_BITS);
        Self {
            key: key.to_vec(),
            until_ms: NOT_BEGUN | (moved & MOVED_MASK) << DELAY_BITS | delay_ms,
        }
    }

    /// Whether it has begun.
    pub fn has_begun(&self) -> bool {
        self.until_ms < NOT_BEGUN
    }

    /// How long it will be, ms, if it has not begun and the clock has moved since it came: the
    /// command at `moved` was the last to do so.
    pub fn begins_after(&self, moved: u64) -> Option<u64> {
        let since = self.until_ms >> DELAY_BITS & MOVED_MASK;
        let begins = !self.has_begun() && since != moved & MOVED_MASK;
        begins.then_some(self.until_ms & ((1 << DELAY_BITS) - 1))
    }
}

impl Record for LockDelay {
    fn primary_key(&self, key: &mut Key) {
        key.raw(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_expire_after_one_and_a_half_ttls() {
        let session = Session {
            ttl_ms: 10_000,
            renewed_at_ms: 5,
            ..Session::default()
        };
        assert_eq!(session.deadline_ms(), Some(15_005));
        assert_eq!(Session::default().deadline_ms(), None);
        let last = Session {
            ttl_ms: u64::MAX,
            renewed_at_ms: 5,
            ..Session::default()
        };
        assert_eq!(last.deadline_ms(), Some(NOT_BEGUN - 1));
        let new = Session {
            renewed_at_ms: NOT_BEGUN,
            ..last
        };
        assert_eq!(new.deadline_ms(), Some(NOT_BEGUN));
    }

    #[test]
    fn a_delay_begins_once_the_clock_has_moved_since_it_came() {
        let delay = LockDelay::not_begun(b"k", u64::MAX - 7, 60_000);
        assert!(!delay.has_begun() && delay.until_ms >> 56 == 0x80);
        assert_eq!(delay.begins_after(u64::MAX - 7), None);
        assert_eq!(delay.begins_after(u64::MAX - 6), Some(60_000));
        let begun = LockDelay {
            until_ms: 60_000,
            ..delay
        };
        assert!(begun.has_begun() && begun.begins_after(9).is_none());
    }
}
