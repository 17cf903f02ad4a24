//! Converts the keys of an archive, one at a time.

use curia_fsm::restore::stage;
use curia_state::{
    KvRow,
    row::SESSION_BYTES_MAX,
    schema::{Kvs, PendingTtls},
    ttl::PendingTtl,
};
use wire::{Index, KvRowRef, limits};

use super::{Found, InvalidRow};
use crate::consul;

/// What to do about a key that curia cannot hold.
const REMEDY: &str = "delete it in Consul and save the snapshot again";
/// Most characters that an error shows of a key that is too long.
const SHOWN_KEY_CHARS_MAX: usize = 64;

impl Found {
    /// Sets `last_key`, and `row` to its staged form, with that of its TTL.
    pub(super) fn key(&mut self, given: consul::Key) -> Result<(), InvalidRow> {
        let (key, value, session) = (&given.key[..], &given.value[..], &given.session[..]);
        let shown = || String::from_utf8_lossy(key).into_owned();
        if key.is_empty() {
            return Err(InvalidRow::Malformed("a key of 0 bytes".to_owned()));
        }
        if key.len() > limits::KEY_BYTES_MAX {
            return Err(InvalidRow::Malformed(format!(
                "a key of {} bytes (limit: {} bytes) begins with {:?}; {REMEDY}",
                key.len(),
                limits::KEY_BYTES_MAX,
                shown()
                    .chars()
                    .take(SHOWN_KEY_CHARS_MAX)
                    .collect::<String>()
            )));
        }
        if key <= &self.last_key[..] {
            return Err(InvalidRow::Malformed(format!(
                "key {:?} is out of order",
                shown()
            )));
        }
        if session.len() > SESSION_BYTES_MAX {
            return Err(InvalidRow::Malformed(format!(
                "key {:?}: its session id is too long",
                shown()
            )));
        }
        let ttl_ms = given.curia_ttl_ms;
        if ttl_ms > limits::KEY_TTL_MS_MAX || ttl_ms > 0 && !session.is_empty() {
            return Err(InvalidRow::Malformed(format!(
                "key {:?}: its TTL is over 365 days, or it is also locked",
                shown()
            )));
        }
        let row = KvRowRef {
            key,
            value,
            flags: given.flags,
            create_index: Index(given.create_index),
            modify_index: Index(given.modify_index),
            lock_index: given.lock_index,
            session,
        };
        self.row.clear();
        let row = KvRow::new(row, &mut self.scratch);
        stage::<Kvs>(&row, &mut self.row);
        // No longer than a write could have made it: it has to fit into a Raft snapshot, and into an
        // entry.
        if self.row.len() > limits::COMMAND_BYTES_MAX {
            return Err(InvalidRow::Malformed(format!(
                "key {:?}: its value of {} bytes is too long (limit: about {} bytes); {REMEDY}",
                shown(),
                value.len(),
                limits::COMMAND_BYTES_MAX - key.len()
            )));
        }
        if ttl_ms > 0 {
            stage::<PendingTtls>(&PendingTtl::new(row, Index(0), ttl_ms), &mut self.row);
        }
        if let Some(held) = self
            .gossip_sessions
            .held_by(&String::from_utf8_lossy(session))
        {
            held.keys += 1;
        }
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        self.last_index = self
            .last_index
            .max(given.create_index)
            .max(given.modify_index);
        Ok(())
    }
}
