//! Reads a renewal without decoding its body.
//!
//! Every server applies each renewal, and those of the HTTP API differ only in the session's id. Any other form is
//! decoded like other commands, and has the same outcome.

use curia_state::canonical::unpack_text;
use wire::{Command, RecordKind};

/// The canonical bytes of a [`SessionRequest`](super::SessionRequest) that renews a session, before its id.
const BEFORE_ID: &[u8] = b"\x82\xa2Op\xa5renew\xa7Session\x8c\xa2ID";
/// Those after the id, if the session has no other field.
const AFTER_ID: &[u8] = b"\xa4Name\xa0\xa4Node\xa0\xa9LockDelay\x00\xa8Behavior\xa0\xa3TTL\xa0\
    \xaaNodeChecks\x90\xadServiceChecks\x90\xabCreateIndex\x00\xabModifyIndex\x00\xa5TtlMs\x00\xabRenewedAtMs\x00";

/// The session's id, if `command` is a renewal in the usual form. The id may not be UTF-8.
#[inline]
pub(crate) fn renewed_id<'a>(command: &Command<'a>) -> Option<&'a [u8]> {
    let Command::Record(record) = command else {
        return None;
    };
    let mut rest = record.body.strip_prefix(BEFORE_ID)?;
    let id = unpack_text(&mut rest)?;
    (record.kind == RecordKind::Session && rest == AFTER_ID).then_some(id)
}
