//! Waits until the leader has created the ACL records that a cluster starts with.
//!
//! Just after its election the leader creates the built-in policies, the initial management token and the
//! anonymous token, in that order (`engine/process/server/src/leader/acl.rs`). A bootstrap request that overtook it
//! would get a management token, and the configured token would be refused. Both wait instead, at most as long
//! as a request waits for a leader.

use std::time::{Duration, Instant};

use curia_acl::ANONYMOUS_SECRET;
use curia_config::acl::AclOptions;
use curia_query::{AclQuery, RecordQuery, acl::Duties};
use wire::{Failure, Index, ReadMode, Wait};

use super::own_reads::{ask, ask_after};
use crate::Cluster;

/// The configured secret of the initial management token; empty for none. The anonymous token's secret
/// counts as none, because every request without a token has it.
pub fn initial_management(options: &AclOptions) -> &str {
    let secret = options.tokens.initial_management.as_ref();
    let secret = secret.map(|secret| secret.expose());
    secret
        .filter(|secret| *secret != ANONYMOUS_SECRET)
        .unwrap_or_default()
}

/// Waits for the anonymous token, which the leader creates last, unless this server has it.
pub(super) async fn anonymous_token<G: Cluster>(gateway: &G) {
    let here = ask::<_, Duties>(gateway, ReadMode::Stale, &initialization_query("")).await;
    if here.is_ok_and(|initialization_query| initialization_query.anonymous) {
        // Without a leader, the request goes on with the records that exist.
        let _ = until(gateway, "", gateway.info().hold, |it| !it.anonymous).await;
    }
}

pub(super) fn initialization_query(initial_management: &str) -> RecordQuery {
    RecordQuery::from(AclQuery::Duties {
        now_ns: 0,
        initial_management: initial_management.to_owned(),
    })
}

/// The leader's pending ACL tasks, once they satisfy `is_done` or `hold` is over.
pub(super) async fn until<G: Cluster>(
    gateway: &G,
    initial_management: &str,
    hold: Duration,
    is_done: impl Fn(&Duties) -> bool,
) -> Result<Duties, Failure> {
    let query = initialization_query(initial_management);
    let begun = Instant::now();
    let mut wait = Wait::default();
    loop {
        let (index, initialization_query): (Index, Duties) =
            ask_after(gateway, ReadMode::Default, wait, &query).await?;
        let left = hold.saturating_sub(begun.elapsed());
        let ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
        if is_done(&initialization_query) || ms == 0 {
            return Ok(initialization_query);
        }
        wait = Wait { index, ms };
    }
}
