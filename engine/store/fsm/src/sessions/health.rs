//! Updates the checks of `Type: "session"` when a session is created or invalidated.
//!
//! As in Consul 1.21, such a check follows the sessions on its node whose name is its `SessionName`. Only those
//! two events change it: a registration or a restore stores the status that it was given.

use std::collections::BTreeMap;

use curia_state::{
    Tables, Txn,
    index::Key,
    records::{Check, RecordRow, Session},
    schema::CHECKS_SESSION,
};
use wire::Index;

use super::{expect_valid_query, found};
use crate::{catalog::checks, rules};

/// Whether a check prevents the creation of a session that is bound to it. A session check does not, because
/// it is critical until its session exists.
pub(crate) fn prevents_session(check: &Check) -> bool {
    check.status == "critical" && !check.is_session_check()
}

/// Makes the checks that follow a new session pass.
pub(super) fn pass(txn: &mut Txn<'_>, index: Index, session: &Session) {
    for check in rules::following_checks(txn, session) {
        let output = format!("Session '{}' in force", session.id);
        checks::set_status(txn, index, &check, "passing", output);
    }
}

/// The checks that follow sessions which end together. Each is written once, however many of them it follows.
#[derive(Default)]
pub(super) struct FailedChecks {
    /// By node and session name: the last session that ended, and the checks.
    by_name: BTreeMap<Key, (RecordRow<Session>, Vec<RecordRow<Check>>)>,
}

impl FailedChecks {
    /// Adds the checks that follow an invalidated session, and returns those that are new.
    pub(super) fn add(
        &mut self,
        txn: &Txn<'_>,
        session: RecordRow<Session>,
    ) -> Vec<RecordRow<Check>> {
        let name = || {
            let mut key = Key::default();
            key.lower(&session.node).text(&session.name);
            key
        };
        if !self.by_name.is_empty()
            && let Some((last, _)) = self.by_name.get_mut(&name())
        {
            *last = session;
            return Vec::new();
        }
        let checks = rules::following_checks(txn, &session);
        if !checks.is_empty() {
            self.by_name.insert(name(), (session, checks.clone()));
        }
        checks
    }

    /// Makes the checks critical.
    pub(super) fn write(self, txn: &mut Txn<'_>, index: Index) {
        for (session, checks) in self.by_name.values() {
            for check in checks {
                let output = format!("Session '{}' is invalid", session.id);
                checks::set_status(txn, index, check, "critical", output);
            }
        }
    }
}

/// The checks that follow a session.
pub(crate) fn following_checks(tables: &Tables, session: &Session) -> Vec<RecordRow<Check>> {
    found(|each| expect_valid_query(tables.checks.find(&CHECKS_SESSION, session, each)))
}
