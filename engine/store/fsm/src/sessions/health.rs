//! Updates the checks of `Type: "session"` when a session is created or invalidated.
//!
//! As in Consul 1.21, such a check follows the sessions on its node whose name is its `SessionName`. Only those
//! two events change it: a registration or a restore stores the status that it was given.

use curia_state::{
    Feature, Txn,
    index::Arg,
    records::{Check, RecordRow, Session},
    schema::CHECKS_NODE,
};
use wire::Index;

use super::{found, search};
use crate::catalog::checks;

/// Whether a check prevents the creation of a session that is bound to it. A session check does not, because
/// it is critical until its session exists.
pub(super) fn prevents_session(txn: &Txn<'_>, check: &Check) -> bool {
    let follows = check.is_session_check() && txn.has(Feature::SessionChecks);
    check.status == "critical" && !follows
}

/// Makes the checks that follow a new session pass.
pub(super) fn pass(txn: &mut Txn<'_>, index: Index, session: &Session) {
    for check in following(txn, session) {
        let output = format!("Session '{}' in force", session.id);
        checks::set_status(txn, index, &check, "passing", output);
    }
}

/// Makes the checks that follow an invalidated session critical, and returns them.
pub(super) fn fail(txn: &mut Txn<'_>, index: Index, session: &Session) -> Vec<RecordRow<Check>> {
    let failed = following(txn, session);
    for check in &failed {
        let output = format!("Session '{}' is invalid", session.id);
        checks::set_status(txn, index, check, "critical", output);
    }
    failed
}

fn following(txn: &Txn<'_>, session: &Session) -> Vec<RecordRow<Check>> {
    if !txn.has(Feature::SessionChecks) {
        return Vec::new();
    }
    found(|each| {
        let query: &[Arg<'_>] = &[Arg::Text(&session.node)];
        search(txn.tables().checks.find(&CHECKS_NODE, query, |check| {
            !check.follows_session(&session.name) || each(check)
        }));
    })
}
