//! Updates the checks of `Type: "session"` when a session is created or invalidated.
//!
//! As in Consul 1.21, such a check follows the sessions on its node whose name is its `SessionName`. Only those
//! two events change it: a registration or a restore stores the status that it was given.

use curia_state::{
    Tables, Txn,
    index::Arg,
    records::{Check, RecordRow, Session},
    schema::CHECKS_NODE,
};
use wire::Index;

use super::{found, search};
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

/// Makes the checks that follow an invalidated session critical, and returns them.
pub(super) fn fail(txn: &mut Txn<'_>, index: Index, session: &Session) -> Vec<RecordRow<Check>> {
    let failed = rules::following_checks(txn, session);
    for check in &failed {
        let output = format!("Session '{}' is invalid", session.id);
        checks::set_status(txn, index, check, "critical", output);
    }
    failed
}

/// The checks that follow a session.
pub(crate) fn following_checks(tables: &Tables, session: &Session) -> Vec<RecordRow<Check>> {
    found(|each| {
        let query: &[Arg<'_>] = &[Arg::Text(&session.node)];
        search(tables.checks.find(&CHECKS_NODE, query, |check| {
            !check.follows_session(&session.name) || each(check)
        }));
    })
}
