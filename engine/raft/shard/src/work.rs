//! The work budget of a turn, which keeps Raft running whatever clients ask.
//!
//! The core has no clock, so it counts units: a row visited or changed, or 256 bytes rendered or applied. A unit is
//! meant to take about a microsecond. Work is done in steps, such as one read or one command, which are not divided.
//! Raft's messages, proposals and the lease clock are outside the budget, and so always come first.
//!
//! Invariants: a step begins only while the turn is within its budget, so a turn exceeds it by less than one step.
//! Nothing starves: each kind has only a share, and work that got no step in two turns has the first step of a later one.

use std::fmt;

use wire::ShardId;

/// The budget of a turn, units.
pub const TURN_UNITS_MAX: u64 = 4096;
/// Bytes that are rendered or applied for one unit.
pub(crate) const BYTES_PER_UNIT: usize = 256;

/// What a turn spends its budget on. The reads come first, in the order in which they are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkKind {
    /// Reads of one key, and the start of a listing of keys.
    KeyRead,
    /// Reads of records that other requests depend on, such as a session or a token.
    Lookup,
    /// Reads whose cost grows with their result.
    LongRead,
    /// Blocking queries and watches that had to be queued, and whose results are likely to be short.
    ShortBlockingRead,
    /// Other blocking queries whose cost grows with their result.
    BlockingRead,
    /// Parked queries that are woken, have timed out or have lost their leader.
    WakeUp,
    /// Committed entries, and the search for the queries that they wake.
    Apply,
    /// The reaping of tombstones.
    LeaderTask,
    /// Freeing the rows of closed views and removed prefixes.
    Release,
}

impl WorkKind {
    const ALL: [Self; 9] = [
        Self::KeyRead,
        Self::Lookup,
        Self::LongRead,
        Self::ShortBlockingRead,
        Self::BlockingRead,
        Self::WakeUp,
        Self::Apply,
        Self::LeaderTask,
        Self::Release,
    ];

    #[inline]
    fn share_of(self, units: u64) -> u64 {
        match self {
            Self::KeyRead | Self::Apply => units.div_ceil(2),
            _ => units.div_ceil(4),
        }
    }
}

impl fmt::Display for WorkKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::KeyRead => "reading keys",
            Self::Lookup => "looking up sessions, tokens and agents",
            Self::LongRead => "rendering results",
            Self::ShortBlockingRead | Self::BlockingRead => "rendering results of blocking queries",
            Self::WakeUp => "waking blocking queries",
            Self::Apply => "applying commands",
            Self::LeaderTask => "reaping tombstones",
            Self::Release => "freeing rows",
        })
    }
}

/// One kind of work of one shard.
type Claim = (ShardId, WorkKind);

/// The work of one turn.
#[derive(Debug, Default)]
pub struct TurnWork {
    units_max: u64,
    total: u64,
    last_step: u64,
    spent: [u64; WorkKind::ALL.len()],
    /// By kind, if any was spent: the shard that took the last step.
    spender: [ShardId; WorkKind::ALL.len()],
    /// The shard that is working.
    pub(crate) shard: ShardId,
    /// No other work begins before this has taken a step.
    first: Option<Claim>,
    /// Work that got no step.
    passed_over: Vec<Claim>,
    is_left: bool,
}

impl TurnWork {
    /// The units that the turn has spent.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Whether the turn was within its budget when its last step began.
    pub fn kept_budget(&self) -> bool {
        self.total - self.last_step < self.units_max
    }

    /// Whether work was put off to the next turn.
    pub fn is_left(&self) -> bool {
        self.is_left
    }

    /// The kind on which the turn has spent most.
    pub fn heaviest(&self) -> Option<WorkKind> {
        let kinds = WorkKind::ALL.into_iter().filter(|_| self.total > 0);
        kinds.max_by_key(|kind| self.spent[*kind as usize])
    }

    /// The units within which steps of this kind may still begin.
    #[inline]
    pub(crate) fn room(&self, kind: WorkKind) -> u64 {
        if self.first.is_some_and(|first| first != (self.shard, kind)) {
            return 0;
        }
        let of_share = (kind.share_of(self.units_max)).saturating_sub(self.spent[kind as usize]);
        of_share.min(self.units_max.saturating_sub(self.total))
    }

    /// Whether a step that is due may begin. If not, another turn follows, in which the caller must ask again.
    #[inline]
    pub(crate) fn grants(&mut self, kind: WorkKind) -> bool {
        let has_room = self.room(kind) > 0;
        if !has_room {
            self.put_off(kind);
        }
        has_room
    }

    #[cold]
    fn put_off(&mut self, kind: WorkKind) {
        self.is_left = true;
        if self.spent[kind as usize] == 0 || self.spender[kind as usize] != self.shard {
            self.passed_over.push((self.shard, kind));
        }
    }

    /// Counts a step.
    #[inline]
    pub(crate) fn spend(&mut self, kind: WorkKind, units: u64) {
        self.total += units;
        self.spent[kind as usize] += units;
        self.spender[kind as usize] = self.shard;
        (self.last_step, self.first) = (units, None);
    }
}

/// The budget of an executor's turns, and the work that they have passed over.
#[derive(Debug)]
pub(crate) struct TurnBudget {
    units_max: u64,
    /// Longest wait first.
    passed_over: Vec<Claim>,
    /// What has the first step of the next turn.
    first: Option<Claim>,
}

impl TurnBudget {
    pub(crate) fn new(units_max: u64) -> Self {
        assert!(units_max > 0, "a turn takes at least one step");
        Self {
            units_max,
            passed_over: Vec::new(),
            first: None,
        }
    }

    /// The shard that has waited longest, with which a turn begins.
    pub(crate) fn first_shard(&self) -> Option<ShardId> {
        self.passed_over.first().map(|(shard, _)| *shard)
    }

    #[inline]
    pub(crate) fn begin_turn(&self, work: &mut TurnWork) {
        *work = TurnWork {
            units_max: self.units_max,
            first: self.first,
            ..TurnWork::default()
        };
    }

    #[inline]
    pub(crate) fn end_turn(&mut self, work: &TurnWork) {
        if self.passed_over.is_empty() && work.passed_over.is_empty() {
            return;
        }
        self.passed_over.retain(|it| work.passed_over.contains(it));
        // Every other turn keeps the normal order, in which writes come before long reads.
        self.first = (self.passed_over.first().copied()).filter(|_| self.first.is_none());
        for claim in &work.passed_over {
            if !self.passed_over.contains(claim) {
                self.passed_over.push(*claim);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_work_of_every_kind_and_shard_keeps_the_budget_and_starves_none() {
        let of_shard = |shard| WorkKind::ALL.map(|kind| (ShardId(shard), kind));
        let claims: Vec<Claim> = (0..3).flat_map(of_shard).collect();
        for (units_max, step) in [(1, 1), (64, 1), (64, 20), (64, 1000)] {
            let (mut budget, mut work) = (TurnBudget::new(units_max), TurnWork::default());
            let mut served = vec![0; claims.len()];
            for turn in 0..200 {
                budget.begin_turn(&mut work);
                for (&(shard, kind), served) in claims.iter().zip(&mut served) {
                    work.shard = shard;
                    while work.grants(kind) {
                        work.spend(kind, step);
                        *served = turn;
                    }
                    assert!(turn - *served <= 2 * claims.len(), "{kind} of {shard}");
                }
                assert!(work.is_left() && (1..units_max + step).contains(&work.total()));
                budget.end_turn(&work);
            }
        }
    }
}
