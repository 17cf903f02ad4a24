//! Waits until the leader has created the ACL records that a cluster starts with.
//!
//! Just after its election the leader creates the built-in policies, the initial management token and the
//! anonymous token, in that order (`engine/server/src/leader/acl.rs`). A bootstrap request that overtook it
//! would get a management token, and the configured token would be refused. Both wait instead, at most as long
//! as a request waits for a leader.

use std::time::{Duration, Instant};

use curia_acl::{ANONYMOUS_SECRET, GLOBAL_MANAGEMENT};
use curia_config::acl::AclOptions;
use curia_query::{AclQuery, RecordQuery, acl::Duties};
use wire::{Failure, Index, ReadMode, Wait};

use super::resolver::{ask_after, forbidden, internal};
use crate::Gateway;

const NOT_YET: &str =
    "the built-in policies are not there yet: the leader is still creating them, try again";

/// The configured secret of the initial management token; empty for none. The anonymous token's secret
/// counts as none, because every request without a token has it.
pub fn initial_management(options: &AclOptions) -> &str {
    let secret = options.tokens.initial_management.as_ref();
    let secret = secret.map(|secret| secret.expose());
    secret
        .filter(|secret| *secret != ANONYMOUS_SECRET)
        .unwrap_or_default()
}

/// The log index of the last ACL bootstrap; 0 if the first one is open to any caller.
///
/// # Errors
/// If the leader does not create its records in time, or if the first bootstrap is reserved for the
/// initial management token.
pub async fn last_bootstrap<G: Gateway>(gateway: &G) -> Result<u64, Failure> {
    let info = gateway.info();
    let secret = initial_management(&info.acl);
    let is_decided =
        |duties: &Duties| duties.bootstrapped_index != 0 || !duties.anonymous && !duties.management;
    let duties = until(gateway, secret, info.hold, is_decided).await?;
    match duties.bootstrapped_index {
        0 if !secret.is_empty() => Err(forbidden(
            "Permission denied: ACL bootstrap is not allowed with acl.tokens.initial_management: \
             use that token, and configure it on every server",
        )),
        0 if duties.anonymous => Err(internal(NOT_YET)),
        index => Ok(index),
    }
}

/// Waits for the policy that gives all rights, at most `hold`.
pub async fn wait<G: Gateway>(gateway: &G, hold: Duration) -> Result<(), Failure> {
    let exists = |duties: &Duties| !duties.policies.iter().any(|id| id == GLOBAL_MANAGEMENT.id);
    match exists(&until(gateway, "", hold, exists).await?) {
        true => Ok(()),
        false => Err(internal(NOT_YET)),
    }
}

/// What the leader has left to do, once that satisfies `is_done` or `hold` is over.
pub(super) async fn until<G: Gateway>(
    gateway: &G,
    initial_management: &str,
    hold: Duration,
    is_done: impl Fn(&Duties) -> bool,
) -> Result<Duties, Failure> {
    let question = RecordQuery::from(AclQuery::Duties {
        now_ns: 0,
        initial_management: initial_management.to_owned(),
    });
    let begun = Instant::now();
    let mut wait = Wait::default();
    loop {
        let (index, duties): (Index, Duties) =
            ask_after(gateway, ReadMode::Default, wait, &question).await?;
        let left = hold.saturating_sub(begun.elapsed());
        let ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
        if is_done(&duties) || ms == 0 {
            return Ok(duties);
        }
        wait = Wait { index, ms };
    }
}
