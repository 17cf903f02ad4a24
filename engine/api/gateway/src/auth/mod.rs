//! The authorization layer, shared by HTTP and the native protocol.
//!
//! ```text
//! token ── resolver ──► Principal ──┬── keys ──────────────► reads, writes, listings and watches of keys
//!                                   ├── commands ──────────► commands on records
//!                                   ├── reads ─────────────► native reads, and what their results show
//!                                   ├── prepared_queries ──► visibility of prepared queries
//!                                   └── filter ────────────► visibility of the elements of a JSON result
//! narrowed         the reads of a transaction, limited to readable keys
//! watches          what a watch may see, and when that has changed
//! renewals         the renewals that this server's own state permits
//! derived          what is kept of a shared result for one token
//! endpoints        the endpoints of a service that a token may read
//! config_entries   the permission that a config entry requires
//! agent_sync       the agent's anti-entropy writes to the catalog
//! state            the states of a datacenter and of a client agent
//! bootstrap        who may bootstrap in which state
//! lookups          the latest lookup of each token, on any executor
//! mode             the replicated ACL mode, as this agent knows it
//! secrets          the queries that reveal secrets
//! own_reads        the queries that an agent runs for itself
//! stamps           which tokens a server has seen change
//! ready            waits for the records that a cluster starts with
//! ```
//!
//! Queries and commands are matched without a wildcard, so a new one does not compile until it has an
//! authorization rule. With ACLs off the resolver permits everything, and a request pays only for that check.

mod agent_sync;
mod bootstrap;
mod commands;
mod config_entries;
mod derived;
mod endpoints;
mod filter;
mod held;
mod initial_token;
mod key_ranges;
mod keys;
mod lookups;
mod mode;
mod narrowed;
mod own_reads;
mod prepared_queries;
mod principal;
mod purpose;
mod reads;
mod ready;
mod renewals;
mod resolver;
mod secrets;
mod stamps;
mod state;
#[cfg(test)]
mod tests;
mod watches;

pub use agent_sync::{Bearer, SyncAuthorizer};
pub use bootstrap::{check_bootstrap, with_bootstrap_hint};
pub use commands::{check_command, must_register, wrong_ops};
pub use config_entries::config_entry;
pub use derived::Derived;
pub use endpoints::EndpointsFilter;
pub use filter::{AclFilter, Filtered, sees_all, sees_none};
pub use initial_token::{accessor_of, prepare_token_deletion};
pub use keys::{
    Folders, ListingMarks, check_key, count_visible, list_all, may_read_change, must_change,
    must_read, unreadable_index, unreadable_wait, wrong_keys,
};
pub use lookups::TokenLookups;
pub use mode::ReplicatedMode;
pub use narrowed::{Narrowed, filter_results};
pub use own_reads::ask;
pub use prepared_queries::{
    Executed, ExecutedParts, executed, found, hides_secrets, must_explain, must_see,
};
pub use principal::{Principal, unix_time_ns};
pub use purpose::Purpose;
pub use reads::{AuthorizedRead, Shown, selects_among_hidden};
pub use ready::initial_management;
pub(crate) use renewals::LocalSessions;
pub(crate) use resolver::same as is_same_secret;
pub use resolver::{AclResolver, Rights};
pub use secrets::{has_secrets, reveals_secrets};
pub use stamps::TokenStamps;
pub use state::{AccessState, PrimaryContact};
pub use watches::{WatchScope, scope_changed};
pub use wire::texts::ACL_NOT_FOUND;
use wire::{Failure, FailureKind, RefusalCode, TxnError, TxnErrorCode};

/// The failure for a missing permission.
pub fn forbidden(text: impl Into<String>) -> Failure {
    forbidden_by(RefusalCode::PermissionDenied, text)
}

/// The failure for a request that ACLs refuse.
pub fn forbidden_by(refusal: RefusalCode, text: impl Into<String>) -> Failure {
    Failure {
        refusal,
        ..Failure::new(FailureKind::Forbidden, text)
    }
}

/// The error of a transaction's operation that lacks a permission.
pub fn denied_op(op: u32, what: String) -> TxnError {
    let code = TxnErrorCode::PermissionDenied;
    TxnError { op, what, code }
}

/// The failure for a token that does not exist.
pub fn token_not_found() -> Failure {
    forbidden_by(RefusalCode::TokenNotFound, ACL_NOT_FOUND)
}

fn internal(text: impl Into<String>) -> Failure {
    Failure::new(FailureKind::Internal, text)
}

fn invalid(text: String) -> Failure {
    Failure::new(FailureKind::Invalid, text)
}
