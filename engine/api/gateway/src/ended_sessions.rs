//! Keeps a server's [ring of ended sessions](curia_membership::ended_sessions) within the budget, and logs the ends.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use curia_budget::{Budget, Charge, Kind};
use curia_membership::ended_sessions::{Lookup, Recorded, Ring};
use curia_runtime::log_throttle::BurstThrottle;
use curia_state::ends::{Cause, Ends};

use crate::auth::unix_time_ns;

/// Most memory of the ring, bytes.
const RING_BYTES_MAX: usize = 4 << 20;
/// The ring takes at most the budget divided by this.
const BUDGET_DIVISOR: usize = 32;

/// The ends that this server has recorded, shared by its executors.
#[derive(Debug)]
pub struct EndedSessions(Mutex<State>);

#[derive(Debug)]
struct State {
    ring: Ring,
    charge: Charge,
    lines: BurstThrottle,
}

impl Default for EndedSessions {
    fn default() -> Self {
        Self::within(Budget::process())
    }
}

impl EndedSessions {
    fn within(budget: &Budget) -> Self {
        Self(Mutex::new(State {
            ring: Ring::default(),
            charge: budget.charge(Kind::History, 0),
            lines: BurstThrottle::default(),
        }))
    }

    /// Records that these sessions have ended now.
    pub fn record(&self, ends: Ends) {
        if ends.has_more {
            log::warn!(
                target: "agent.server",
                "more than {} sessions have ended at once; the others are not recorded",
                ends.noted.len()
            );
        }
        let time_ns = unix_time_ns();
        let now = Instant::now();
        let state = &mut *self.state();
        let budget_bytes = state.charge.budget().bytes().unwrap_or(usize::MAX);
        let bytes_max = RING_BYTES_MAX.min(budget_bytes / BUDGET_DIVISOR);
        for end in ends.noted {
            // The line has no key and no name: reading the log needs neither `key:read` nor `session:read`.
            if !matches!(
                end.cause,
                Cause::Destroyed | Cause::RestoreReleased | Cause::Unknown
            ) && let Some(suffix) = state.lines.admit(now)
            {
                log::info!(
                    target: "agent.server",
                    "session {} of node {:?} ended: {}{suffix}",
                    end.id,
                    end.node,
                    end.message()
                );
            }
            state.ring.push(Recorded { time_ns, end }, bytes_max);
        }
        state.charge.set(state.ring.bytes());
    }

    /// See [`Ring::find`].
    pub fn find(&self, lookup: &Lookup) -> Vec<Recorded> {
        self.state().ring.find(lookup)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use curia_state::ends::SessionEnd;

    use super::*;

    #[test]
    fn the_ring_is_charged_up_to_its_share_and_ring_bytes_max() {
        for (budget, most) in [
            (Budget::new(32 << 20), 1 << 20),
            (Budget::default(), RING_BYTES_MAX),
        ] {
            let ended = EndedSessions::within(&budget);
            for cause in [Cause::Ttl, Cause::Destroyed] {
                let mut ends = Ends::default();
                ends.noted = vec![
                    SessionEnd {
                        cause,
                        ..SessionEnd::default()
                    };
                    10_000
                ];
                ended.record(ends);
            }
            assert!((most - 1024..=most).contains(&budget.used_bytes(Kind::History)));
        }
    }
}
