//! The rules of level 1 for TTLs and templated policies.
//!
//! At feature level 1, a TTL starts at tick 1 after a creation, and at the clock's last value after a renewal.
//! The clock then overcounts by up to three eighths of the TTL (`curia_shard::leader_tasks`), and the session
//! expires after one and a half TTLs.

use std::mem;

use curia_state::{
    Tables, Txn,
    records::{AclRole, AclToken, Session},
    schema::Sessions,
};

use crate::{
    acl,
    sessions::{clock::pending_ttls, lease_clock_ms},
};

pub(crate) fn restart_ttl(tables: &Tables, session: &mut Session) {
    if session.has_begun() {
        session.renewed_at_ms = lease_clock_ms(tables);
    }
}

pub(crate) fn begin_ttls(txn: &mut Txn<'_>, now_ms: u64) {
    for session in pending_ttls(txn.tables(), u64::MAX) {
        let begun = Session {
            renewed_at_ms: now_ms,
            ..Session::clone(&session)
        };
        txn.put_record::<Sessions, _>(begun)
            .expect("no longer than it was");
    }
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
