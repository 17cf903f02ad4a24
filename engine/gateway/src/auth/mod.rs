//! Who asks, and what may they do?
//!
//! One judge for both doors, HTTP and the native protocol:
//!
//! ```text
//! token ── guard ──► Who ──┬── keys ──────► may this key be read, changed, listed, watched?
//!                          ├── commands ──► may what this command on records asks for be done?
//!                          ├── questions ─► may this be asked, and what of the answer is shown?
//!                          ├── queries ───► what of prepared queries may be seen?
//!                          └── sieve ─────► what of a document may be seen?
//! entries   which right a config entry takes
//! judge     may the agent tell the catalog what was registered with it?
//! ready     are the policies there that every cluster has?
//! ```
//!
//! Questions and commands are matched without a wildcard: a new one does not compile until somebody
//! has said who may. With ACLs off there is no guard, and all that a request pays is to see that.

mod agent_sync;
mod commands;
mod config_entries;
mod filter;
mod keys;
mod prepared_queries;
mod reads;
mod ready;
mod resolver;
#[cfg(test)]
mod tests;

pub use agent_sync::{Bearer, SyncAuthorizer};
pub use commands::{check_command, wrong_ops};
pub use config_entries::config_entry;
pub use filter::{AclFilter, Filtered, sees_all};
pub use keys::{
    Folders, Sees, check_key, list_all, may_hear, must_change, must_read, see_rows, wrong_keys,
};
pub use prepared_queries::{executed, found, hides_secrets, must_explain, must_see};
pub use reads::{AuthorizedRead, Shown, selects_among_hidden};
pub use ready::wait as wait_for_policies;
pub use resolver::{AclResolver, Principal, Rights, ask, forbidden, unix_time_ns};
use wire::{Failure, FailureKind};

fn invalid(text: String) -> Failure {
    Failure::new(FailureKind::Invalid, text)
}
