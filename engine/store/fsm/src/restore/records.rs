//! What a restore needs to know of each kind of record.

use curia_state::{
    records::{
        AclAuthMethod, AclBindingRule, AclPolicy, AclRole, AclToken, AutopilotConfig, Check,
        ConfigEntry, Coordinate, NOT_BEGUN, Node, PreparedQuery, Record, Service, Session,
        catalog::SERF_HEALTH,
    },
    tree::{Keyed, View},
};

/// A record that an archive holds.
pub(crate) trait Restored: Record {
    /// Sets the create and modify indexes, if the record has them.
    fn set_indexes(&mut self, create: u64, modify: u64);
    /// The create index; 0 if the record has none.
    fn create_index(&self) -> u64;
    /// The name or id that identifies the record in errors. Never a secret.
    fn shown(&self) -> &str;
    /// Clears the fields that the server sets and clients do not see.
    fn forget_ours(&mut self) {}
    /// Makes the TTL start with the next ticks of the lease clock, if the record has one.
    fn restart_ttl(&mut self) {}

    /// A copy with these indexes. It is never inlined, because the code that clones a record is large.
    #[inline(never)]
    fn with_indexes(&self, create: u64, modify: u64) -> Self {
        let mut record = self.clone();
        record.set_indexes(create, modify);
        record
    }
}

macro_rules! restored {
    ($($Record:ident: $shown:expr,)*) => {$(
        impl Restored for $Record {
            fn set_indexes(&mut self, create: u64, modify: u64) {
                (self.create_index, self.modify_index) = (create, modify);
            }
            fn create_index(&self) -> u64 {
                self.create_index
            }
            fn shown(&self) -> &str {
                let shown: fn(&Self) -> &str = $shown;
                shown(self)
            }
        }
    )*};
}

restored! {
    Node: |node| &node.node,
    Service: |service| &service.id,
    Check: |check| &check.check_id,
    ConfigEntry: |entry| &entry.name,
    PreparedQuery: |query| &query.name,
    AutopilotConfig: |_| "",
    AclToken: |token| &token.accessor_id,
    AclPolicy: |policy| &policy.name,
    AclRole: |role| &role.name,
    AclAuthMethod: |method| &method.name,
    AclBindingRule: |rule| &rule.id,
}

impl Restored for Session {
    fn set_indexes(&mut self, create: u64, modify: u64) {
        (self.create_index, self.modify_index) = (create, modify);
    }
    fn create_index(&self) -> u64 {
        self.create_index
    }
    fn shown(&self) -> &str {
        &self.id
    }
    fn forget_ours(&mut self) {
        self.renewed_at_ms = 0;
    }
    fn restart_ttl(&mut self) {
        self.renewed_at_ms = if self.ttl_ms > 0 { NOT_BEGUN } else { 0 };
    }
}

impl Restored for Coordinate {
    fn set_indexes(&mut self, _: u64, _: u64) {}
    fn create_index(&self) -> u64 {
        0
    }
    fn shown(&self) -> &str {
        &self.node
    }
}

/// Whether two records are equal except for their indexes and internal fields.
#[inline(never)]
pub(crate) fn is_same<T: Restored>(a: &T, b: &T) -> bool {
    let comparable = |record: &T| {
        let mut record = record.with_indexes(0, 0);
        record.forget_ours();
        record
    };
    comparable(a) == comparable(b)
}

/// Whether only a failure of its node's `serfHealth` check ends a session.
pub(crate) fn depends_on_gossip(session: &Session) -> bool {
    session.ttl_ms == 0
        && session.service_checks.is_empty()
        && !session.node_checks.is_empty()
        && session.node_checks.iter().all(|id| id == SERF_HEALTH)
}

/// The rows of a view that `is_wanted` accepts.
pub(crate) fn rows<R: Keyed>(view: &View<R>, is_wanted: impl Fn(&R) -> bool) -> Vec<R> {
    let (mut cursor, mut found) = (view.cursor(), Vec::new());
    while cursor.scan(|row| {
        found.extend(is_wanted(row).then(|| row.clone()));
        true
    }) {}
    found
}
