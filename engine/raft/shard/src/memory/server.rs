//! The memory limit of a server, and what each of its shards takes.
//!
//! The executors share it. Each shard writes only its own figures, about once a tick.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use curia_budget::Budget;
use curia_fsm::Feature;
use wire::ShardId;

use super::capacity::{Footprint, budget_bytes, capacity_bytes};

/// A state that exceeds the capacity by this fraction was not admitted under it.
pub(crate) const UNADMITTED_DIVISOR: u64 = 8;

/// Whether a limit refuses writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Enforcement {
    /// It does: the operator has set it.
    Always,
    /// It does, unless an earlier release has left too large a state.
    UnlessInherited,
    /// It only warns, because an earlier release has left too large a state.
    Never,
}

#[derive(Debug, Default)]
struct Part {
    state: AtomicU64,
    tombstones: AtomicU64,
    staged: AtomicU64,
    held: AtomicU64,
    is_known: AtomicBool,
}

/// The memory of one server.
#[derive(Debug)]
pub struct ServerMemory {
    limit_bytes: AtomicU64,
    caches_bytes: u64,
    is_configured: bool,
    only_warns: AtomicBool,
    /// The sum of each shard's first figure.
    opened_bytes: AtomicU64,
    parts: Vec<Part>,
    budget: Budget,
    /// What the executors take by themselves.
    executors_bytes: u64,
}

impl ServerMemory {
    /// A limit of 0 is none. `caches_bytes` is the most that the caches of all shards take.
    pub fn new(limit_bytes: u64, enforcement: Enforcement, shards: u16, caches_bytes: u64) -> Self {
        Self {
            limit_bytes: limit_bytes.into(),
            caches_bytes,
            is_configured: enforcement == Enforcement::Always,
            only_warns: (enforcement == Enforcement::Never).into(),
            opened_bytes: 0.into(),
            parts: (0..shards).map(|_| Part::default()).collect(),
            budget: Budget::default(),
            executors_bytes: 0,
        }
        .with_budget(Budget::default(), 0)
    }

    /// The same, which sets the size of `budget`, and whose shards draw on it.
    pub fn with_budget(mut self, budget: Budget, executors_bytes: u64) -> Self {
        (self.budget, self.executors_bytes) = (budget, executors_bytes);
        self.set_limit_bytes(self.limit_bytes());
        self
    }

    /// Follows a change of the limit.
    pub fn set_limit_bytes(&self, bytes: u64) {
        self.limit_bytes.store(bytes, Relaxed);
        self.budget.set_bytes(match bytes {
            0 => usize::MAX,
            _ => budget_bytes(bytes, self.capacity_bytes(), self.executors_bytes) as usize,
        });
    }

    /// The budget of everything but the state.
    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// The limit of the process; 0 for none.
    pub fn limit_bytes(&self) -> u64 {
        self.limit_bytes.load(Relaxed)
    }

    /// What the state may take; 0 without a limit.
    pub fn capacity_bytes(&self) -> u64 {
        capacity_bytes(self.limit_bytes(), self.caches_bytes, self.executors_bytes)
    }

    /// Whether the next start must be with [`Enforcement::Never`].
    pub fn only_warns(&self) -> bool {
        self.only_warns.load(Relaxed)
    }

    /// What all shards take.
    pub fn footprint(&self) -> Footprint {
        let sum =
            |of: fn(&Part) -> &AtomicU64| self.parts.iter().map(|it| of(it).load(Relaxed)).sum();
        Footprint {
            state: sum(|it| &it.state),
            tombstones: sum(|it| &it.tombstones),
            staged: sum(|it| &it.staged),
            held: sum(|it| &it.held),
        }
    }

    pub(crate) fn shards(&self) -> usize {
        self.parts.len()
    }

    /// Whether all shards are open.
    pub(crate) fn is_complete(&self) -> bool {
        self.parts.iter().all(|it| it.is_known.load(Relaxed))
    }

    /// Records what a shard at this feature level takes, and returns the sum of all.
    pub(crate) fn publish(&self, shard: ShardId, level: u32, own: Footprint) -> Footprint {
        let part = &self.parts[usize::from(shard.0)];
        part.state.store(own.state, Relaxed);
        part.tombstones.store(own.tombstones, Relaxed);
        part.staged.store(own.staged, Relaxed);
        part.held.store(own.held, Relaxed);
        if !part.is_known.swap(true, Relaxed) {
            self.opened_bytes.fetch_add(own.state, Relaxed);
        }
        let (all, capacity) = (self.footprint(), self.capacity_bytes());
        // Not all of it, because the state grows before the connections have given way.
        let unused = capacity.saturating_sub(all.state + all.staged + all.held);
        self.budget.lend((unused / 4 * 3) as usize);
        // The second case is a server that joins, or whose leader runs an earlier release.
        let is_inherited = self.opened_bytes.load(Relaxed) >= capacity
            || all.state >= capacity + capacity / UNADMITTED_DIVISOR;
        // An empty shard is at level 1 until it has caught up.
        let is_upgrading = !Feature::MemoryAdmission.is_on(level) && own.state > 0;
        if is_upgrading && is_inherited && capacity > 0 && !self.is_configured {
            self.only_warns.store(true, Relaxed);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_state_from_an_earlier_release_turns_a_detected_limit_into_a_warning() {
        let only_warns = |enforcement, level, percents: &[u64]| {
            let memory = ServerMemory::new(1 << 30, enforcement, 2, 0);
            for (percent, shard) in percents.iter().zip([0, 1, 0]) {
                let state = memory.capacity_bytes() * percent / 100;
                memory.publish(
                    ShardId(shard),
                    level,
                    Footprint {
                        state,
                        ..Footprint::default()
                    },
                );
            }
            memory.only_warns()
        };
        use Enforcement::{Always, Never, UnlessInherited};
        assert!(only_warns(UnlessInherited, 5, &[51, 51]));
        assert!(only_warns(UnlessInherited, 5, &[0, 0, 120]));
        assert!(only_warns(Never, 6, &[1, 1]));
        assert!(!only_warns(UnlessInherited, 5, &[40, 50, 57]));
        assert!(!only_warns(UnlessInherited, 6, &[90, 90]));
        assert!(!only_warns(Always, 5, &[90, 90]));
    }
}
