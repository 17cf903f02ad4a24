//! What a watch of keys may see, and when that has changed.
//!
//! A watch skips the changes that its token may not read, so its cursor is valid only for the permissions under which
//! it was made. They are therefore part of the watch's origin, and a watch whose origin differs starts over.
//!
//! Invariant: a watch that goes on has shown everything that its token may read now.

use std::time::Duration;

use curia_acl::{Access, Resource};
use curia_runtime::timer::sleep;
use wire::{Failure, FailureKind};

use super::{keys::ListingMarks, principal::Principal};

/// How often the permissions of an idle watch are checked.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Which keys under a watch's prefix its token may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchScope(u64);

impl WatchScope {
    /// The scope of `principal` under `prefix`, or with `exact` for that key alone.
    pub fn of(principal: &Principal, prefix: &[u8], exact: bool) -> Self {
        if exact {
            return Self((!principal.may(Resource::Key, prefix, Access::Read)).into());
        }
        Self(principal.key_visibility(prefix))
    }

    /// Whether any key may be hidden.
    pub fn hides_keys(self) -> bool {
        self.0 != 0
    }

    /// The marks of the watch whose scope this is.
    pub fn marks(self, principal: &Principal, prefix: &[u8]) -> ListingMarks {
        if !self.hides_keys() {
            return ListingMarks::default();
        }
        ListingMarks::of(principal, prefix)
    }

    /// The origin of a shard's history as this scope shows it: the shard's own if no key is hidden. Never 0.
    pub fn origin(self, of_shard: u64) -> u64 {
        (of_shard ^ self.0).max(1)
    }
}

/// Returns once a token that was resolved as `principal` has another scope under `prefix`, or is refused. `resolve`
/// resolves it again. Without ACLs this never returns.
pub async fn scope_changed<F>(
    principal: &Principal,
    prefix: &[u8],
    exact: bool,
    resolve: impl Fn() -> F,
) where
    F: Future<Output = Result<Principal, Failure>>,
{
    if principal.is_anyone() {
        return std::future::pending().await;
    }
    let scope = |principal: &Principal| WatchScope::of(principal, prefix, exact);
    let mut last = principal.clone();
    loop {
        sleep(RECHECK_INTERVAL).await;
        match resolve().await {
            Ok(now) if now.is(&last) => {}
            Ok(now) if scope(&now) == scope(&last) => last = now,
            Ok(_) => return,
            Err(failure) if failure.kind == FailureKind::Forbidden => return,
            Err(_) => {}
        }
    }
}
