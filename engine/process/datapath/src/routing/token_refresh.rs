//! A client agent's task that looks up again the cached tokens that a change may concern.
//!
//! A server announces only which tokens may have changed. Without this task, a token that is deleted and not used
//! again before the servers are lost would stay valid for the whole outage, by `acl.down_policy`.

use std::{
    rc::Rc,
    time::{Duration, Instant},
};

use curia_gateway::{
    ClusterView,
    auth::{AccessState, AclResolver},
};
use curia_runtime::timer::{self, sleep};
use wire::FailureKind;

use super::client_router::ClientRouter;

/// Most lookups without a pause.
const LOOKUPS_AT_ONCE_MAX: u32 = 64;
/// Between further lookups, so that frequent changes cost the servers one request per client in this time.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

/// Runs for ever.
pub async fn keep(router: ClientRouter, resolver: Rc<AclResolver>) {
    let upstream = router.upstream();
    let (started, mut pace) = (Instant::now(), Pace::default());
    loop {
        let outdated = match upstream.state() {
            AccessState::ClientAttached => resolver.outdated(router.acl_index()),
            _ => Vec::new(),
        };
        if outdated.is_empty() {
            // A lookup that was in progress during the change is found at the next interval.
            timer::timeout(LOOKUP_INTERVAL, upstream.changed()).await;
        }
        for secret in outdated {
            sleep(pace.delay(started.elapsed())).await;
            // The resolver keeps the result, and a failed lookup is repeated.
            let resolved = resolver.bearer_of(&router, &secret).await;
            if resolved.is_err_and(|failure| failure.kind == FailureKind::Forbidden) {
                log::debug!(target: "agent.acl", "a cached token no longer exists");
            }
        }
    }
}

/// A token bucket, as the time at which it is full again.
#[derive(Default)]
struct Pace(Duration);

impl Pace {
    /// How long a lookup that is due at `now` must wait.
    fn delay(&mut self, now: Duration) -> Duration {
        self.0 = self.0.max(now) + LOOKUP_INTERVAL;
        (self.0).saturating_sub(now + LOOKUP_INTERVAL * LOOKUPS_AT_ONCE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beyond_lookups_at_once_max_each_lookup_waits_for_the_interval() {
        let mut pace = Pace::default();
        for now in [Duration::ZERO, LOOKUP_INTERVAL * 1000] {
            assert!((0..LOOKUPS_AT_ONCE_MAX).all(|_| pace.delay(now).is_zero()));
            assert_eq!(pace.delay(now), LOOKUP_INTERVAL);
            assert_eq!(pace.delay(now + LOOKUP_INTERVAL), LOOKUP_INTERVAL);
        }
    }
}
