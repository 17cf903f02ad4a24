//! The rare endpoints of the HTTP API: the management of ACLs, of the cluster and of the agent, snapshots and migration.
//!
//! They are a crate of their own so that they can be optimised for size. Their routes are rows of the table in
//! `curia-http`, which admits and authorizes each request before it calls [`answer`].
//!
//! Internal to curia: this API may change in any release.

mod acl;
mod activity;
mod agent;
mod autopilot;
mod cluster_events;
mod config;
mod coordinates;
mod ended_sessions;
#[cfg(feature = "fuzzing")]
pub mod fuzz;
mod migration;
mod operator_kv;
mod raft;
mod readiness;
mod replication;
mod snapshot;
mod status;
mod summaries;
mod survey;
mod usage;

pub use acl::management_token;
pub use agent::statsd::send_metrics;
use curia_acl::Access::{Read, Write};
use curia_http::{
    served_routes,
    support::{Call, CallHandler, Outcome},
    truncated_routes,
};
use curia_runtime::LocalFuture;

use crate::acl::Object;

/// Makes the pattern of each row of the route table, with its handler if that is below `admin::`.
macro_rules! handlers {
    (@handler admin::$($function:ident)::+ $(($($argument:expr),+))?) => {
        Some::<CallHandler>(|call| Box::pin($($function)::+(call $($(, $argument)+)?)))
    };
    (@handler $($other:tt)+) => { None };
    ($($group:ident { $(
        $pattern:literal $methods:tt $need:expr
            => $($handler:ident)::+ $(($($argument:expr),+))? $(, $rule:ident: $value:expr)*;
    )+ })+) => {
        &[$($(($pattern, handlers!(@handler $($handler)::+ $(($($argument),+))?)),)+)+]
    };
}

static HANDLERS: [&[(&str, Option<CallHandler>)]; 2] =
    [served_routes!(handlers), truncated_routes!(handlers)];

/// Answers a request whose route has its handler in this crate.
///
/// # Panics
/// For any other route.
pub fn answer<'a>(call: &'a mut Call<'_>) -> LocalFuture<'a, Outcome> {
    let mut rows = HANDLERS.iter().copied().flatten();
    let row = rows.find(|(pattern, _)| *pattern == call.target.route.pattern);
    let handler = row.and_then(|(_, handler)| *handler);
    handler.expect("the row names a handler in this crate")(call)
}
