//! The rules of level 1 for TTLs and templated policies.
//!
//! At feature level 1, a TTL starts at tick 1 after a creation, and at the clock's last value after a renewal.
//! The clock then overcounts by up to three eighths of the TTL (`curia_shard::leader_tasks`), and the session
//! expires after one and a half TTLs.

use std::mem;

use curia_state::{
    Txn,
    records::{AclRole, AclToken, Session},
};

use crate::{acl, sessions::clock::change_pending};

pub(crate) fn restart_ttl(session: &mut Session, now_ms: u64) {
    if session.has_begun() {
        session.renewed_at_ms = now_ms;
    }
}

pub(crate) fn begin_ttls(txn: &mut Txn<'_>, now_ms: u64) {
    change_pending(txn, u64::MAX, &mut |_| {}, |session| {
        session.renewed_at_ms = now_ms
    });
}

/// Templated policies keep their duplicates, and do not enter the hash.
pub(crate) fn finish_token(token: &mut AclToken) {
    let templated = mem::take(&mut token.templated_policies);
    acl::finish_token(token);
    token.templated_policies = templated;
}

/// As [`finish_token`].
pub(crate) fn finish_role(role: &mut AclRole) {
    let templated = mem::take(&mut role.templated_policies);
    acl::finish_role(role);
    role.templated_policies = templated;
}
