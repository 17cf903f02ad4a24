//! Decides whether an ACL bootstrap may be proposed, for every protocol, and tells a caller that it is missing.
//!
//! A bootstrap needs no token, so it is open only in a primary datacenter that has never held one. Everywhere else
//! it needs the reset index, which an operator writes into a server's data directory.

use curia_fsm::{Refusal, replication::Kind};
use curia_query::acl::Duties;
use wire::{Failure, ReadMode, RefusalCode, texts};

use super::{
    AccessState, ask, forbidden, forbidden_by, internal,
    ready::{initial_management, initialization_query, until},
};
use crate::Cluster;

/// Refuses a bootstrap that is not allowed. `reset_index` is the content of the reset file, or 0 without one.
/// Returns whether the token must be a local one, because replication would delete a global one.
///
/// # Errors
/// `Forbidden` in a secondary datacenter and where the initial management token takes its place, and `Refused`
/// after an earlier bootstrap or for a wrong index.
pub async fn check_bootstrap<G: Cluster>(gateway: &G, reset_index: u64) -> Result<bool, Failure> {
    use AccessState::*;
    let state = gateway.access_state(Kind::Token).await?;
    let required = match state {
        Primary | Promoted => last_bootstrap(gateway).await?,
        Unjoined | Starting | Waiting | Restored | PrimaryReplaced | Following | CutOff => {
            let info = gateway.info();
            let duties = until(gateway, "", info.hold, |duties| !duties.anonymous).await;
            let required = duties.map(|duties| duties.bootstrapped_index.max(1));
            if reset_index == 0 {
                // Without a leader the index is unknown, and the refusal is the same.
                let hint = required.map(|index| format!(" (reset index: {index})"));
                return Err(forbidden(format!(
                    "Permission denied: ACLs are bootstrapped in the primary datacenter, {}{}",
                    info.primary_datacenter,
                    hint.unwrap_or_default()
                )));
            }
            required?
        }
        ClientAttached | ClientCutOff | ClientRestarted => {
            return Err(internal("internal error: a bootstrap on a client agent"));
        }
    };
    let refusal = match reset_index {
        _ if required == 0 || required == reset_index => return Ok(state.is_replicated()),
        0 => Refusal::BootstrapClosed(required),
        given => Refusal::Other(format!(
            "Invalid bootstrap reset index (specified {given}, reset index: {required})"
        )),
    };
    Err(refusal.into())
}

/// Adds Consul's hint to the refusal of an unknown token, on a server of a primary datacenter that awaits its first
/// bootstrap. Scripts match those words. Any other failure is returned as it is.
pub async fn with_bootstrap_hint<G: Cluster>(gateway: &G, failure: Failure) -> Failure {
    if failure.refusal != RefusalCode::TokenNotFound || gateway.client_state().is_some() {
        return failure;
    }
    // This server's state spares the leader a request once there is a token, but it may lag behind the bootstrap.
    for mode in [ReadMode::Stale, ReadMode::Default] {
        let duties = ask::<_, Duties>(gateway, mode, &initialization_query("")).await;
        if !duties.is_ok_and(|duties| duties.bootstrapped_index == 0) {
            return failure;
        }
    }
    let info = gateway.info();
    if info.datacenter != info.primary_datacenter || !initial_management(&info.acl).is_empty() {
        return failure;
    }
    forbidden_by(RefusalCode::NotBootstrapped, texts::NOT_BOOTSTRAPPED)
}

/// The reset index of a primary datacenter; 0 if the first bootstrap is open to any caller.
async fn last_bootstrap<G: Cluster>(gateway: &G) -> Result<u64, Failure> {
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
        0 if duties.anonymous => Err(internal(
            "the built-in policies are not there yet: the leader is still creating them, try again",
        )),
        index => Ok(index),
    }
}
