//! The gauge that shows whether the snapshot agents' backups fail.
//!
//! A snapshot agent has no port to scrape, so the servers export what its checks report.

use curia_state::{Tables, index::Arg, schema::CHECKS_SERVICE};
use wire::texts;

/// Most checks that are examined, because the event loop waits meanwhile. An agent has one or two.
const CHECKS_MAX: usize = 256;

/// 1 if snapshot agents are registered, and none of them is known to have succeeded.
pub(super) fn of(tables: &Tables) -> (&'static str, f64) {
    let service = texts::SNAPSHOT_SERVICE;
    let mut examined = 0;
    let mut is_saved = false;
    tables
        .checks
        .find(&CHECKS_SERVICE, &[Arg::Text(service)], |check| {
            examined += 1;
            is_saved = check.name == texts::SAVING_SNAPSHOTS && check.status == "passing";
            !is_saved && examined < CHECKS_MAX
        })
        .expect("the query fits the index");
    ("curia.backup.failing", f64::from(examined > 0 && !is_saved))
}
