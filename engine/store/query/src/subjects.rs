//! Subjects: what a blocking query waits for, and which of them a change touches.
//!
//! A subject is a table, or a name within a table: a session id, a node, a service. A change derives
//! its subjects from both the old and the new row, so a query also wakes for a service that does not
//! exist yet, or no longer exists.

use bytes::Bytes;
use curia_fsm::{
    sessions::shards::outbox::is_change as is_outbox_change,
    system::{MigrationAttempt, SystemRow},
};
use curia_state::{
    records::{Record, RecordRow},
    schema::{AclAuthMethods, AclBindingRules, AutopilotConfigs, Change, RowChange},
    table::TableDef,
};

use crate::{acl, catalog, config, coordinates, migration, outbox, prepared, sessions, usage};

/// What a blocking query waits for, as bytes: a letter for the namespace, and the name in lower case.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Subject(Bytes);

impl Subject {
    /// Everything in the table with this number.
    pub fn table(id: u16) -> Self {
        Self([&b"t"[..], &id.to_be_bytes()].concat().into())
    }

    /// What the table with this number holds under a name.
    pub fn named(id: u16, name: &str) -> Self {
        let name = name.to_lowercase();
        Self(
            [&b"n"[..], &id.to_be_bytes(), name.as_bytes()]
                .concat()
                .into(),
        )
    }

    /// The bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The bytes, shared.
    pub fn into_bytes(self) -> Bytes {
        self.0
    }
}

/// Calls `each` with the subjects of a change. A row may be written twice at one index, by one
/// transaction. [`crate::catalog::Elsewhere`] finds the other subjects that show a catalog row.
pub fn touched(change: &Change, each: &mut dyn FnMut(Subject)) {
    match change {
        Change::AclTokens(change) => rows_of(change, |row| acl::touched_token(row, each)),
        Change::AclPolicies(change) => rows_of(change, |row| acl::touched_policy(row, each)),
        Change::AclRoles(change) => rows_of(change, |row| acl::touched_role(row, each)),
        Change::AclAuthMethods(_) => each(Subject::table(AclAuthMethods::ID)),
        Change::AclBindingRules(_) => each(Subject::table(AclBindingRules::ID)),
        Change::AutopilotConfigs(change) => {
            rows_of(change, |_| each(Subject::table(AutopilotConfigs::ID)));
        }
        Change::Indexes(change) => catalog::touched_index(change, each),
        Change::Nodes(change) => rows_of(change, |row| catalog::touched_node(row, each)),
        Change::Services(change) => catalog::touched_services(change, each),
        Change::Checks(change) => rows_of(change, |row| catalog::touched_check(row, each)),
        Change::ConfigEntries(change) => rows_of(change, |row| config::touched(row, each)),
        Change::Coordinates(change) => coordinates::touched(change, each),
        Change::PreparedQueries(change) => rows_of(change, |row| prepared::touched(row, each)),
        // Its TTL begins anew, which is shown nowhere.
        Change::Sessions(RowChange::Put {
            old: Some(old),
            new,
        }) if old.modify_index == new.modify_index => {}
        Change::Sessions(change) => rows_of(change, |row| sessions::touched(row, each)),
        Change::Usages(change) => rows_of(change, |row| usage::touched(row, each)),
        Change::SystemMetadatas(_) if is_outbox_change(change) => each(outbox::subject()),
        Change::SystemMetadatas(_) if MigrationAttempt.is_set_by(change) => {
            each(migration::subject())
        }
        // Keys have watches of their own; no query shows the other tables.
        _ => {}
    }
}

/// Calls `each` with the row before a change and the row since.
pub(crate) fn rows_of<T: Record>(change: &RowChange<RecordRow<T>>, mut each: impl FnMut(&T)) {
    match change {
        RowChange::Put { old, new } => {
            old.iter().for_each(|old| each(old));
            each(new);
        }
        RowChange::Removed { old } => each(old),
        RowChange::PrefixRemoved { prefix, before } => {
            let mut gone = before.prefix(prefix);
            while gone.scan(|row| {
                each(row);
                true
            }) {}
        }
    }
}
