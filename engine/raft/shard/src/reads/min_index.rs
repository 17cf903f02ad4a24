//! Holds reads until their `min_index` is applied.
//!
//! They are ordered by that index, so a turn looks only at those that it releases.

use std::collections::{BTreeMap, BTreeSet};

use wire::{Failure, FailureKind, Index, ReadMode};

use super::{Asked, ReadContext, not_leader};
use crate::event::{Effects, Ticket};

/// Minimum time that a read waits for its `min_index` to be applied, ns: as long as a request waits for a
/// leader. A read whose index is never reached is then refused, which frees its slot.
pub(crate) const MIN_INDEX_TIMEOUT_NS: u64 = 7_000_000_000;

/// Between two searches for reads that have waited too long, ns.
const SWEEP_NS: u64 = 100_000_000;

/// Reads whose `min_index` is not applied yet.
#[derive(Debug, Default)]
pub(super) struct EarlyReads {
    /// With the time at which each is refused, ns.
    reads: BTreeMap<(Index, Ticket), (Asked, u64)>,
    swept_ns: u64,
    /// Whether a read may be here that only a leader answers.
    needs_leader: bool,
}

impl EarlyReads {
    pub(super) fn len(&self) -> usize {
        self.reads.len()
    }

    pub(super) fn hold(&mut self, now_ns: u64, asked: Asked) {
        self.needs_leader |= asked.query.mode != ReadMode::Stale;
        let until_ns = (now_ns + MIN_INDEX_TIMEOUT_NS).max(asked.deadline_ns);
        let key = (asked.query.min_index, asked.ticket);
        self.reads.insert(key, (asked, until_ns));
    }

    /// Takes a read whose `min_index` is at most `applied`.
    pub(super) fn release(&mut self, applied: Index) -> Option<Asked> {
        let first = self.reads.first_entry()?;
        (first.key().0 <= applied).then(|| first.remove().0)
    }

    /// Refuses the reads that have waited too long, or have lost their leader.
    pub(super) fn sweep(&mut self, read_context: ReadContext<'_>, effects: &mut Effects) {
        let (now_ns, replica) = (read_context.now_ns, read_context.replica);
        let is_deposed = !replica.is_leader() && std::mem::take(&mut self.needs_leader);
        if !is_deposed && now_ns < self.swept_ns + SWEEP_NS {
            return;
        }
        self.swept_ns = now_ns;
        self.reads.retain(|(wanted, ticket), (asked, until_ns)| {
            if is_deposed && asked.query.mode != ReadMode::Stale {
                effects.release(*ticket, not_leader(replica), asked.query.waits());
            } else if now_ns > *until_ns {
                effects.fail(*ticket, not_applied(*wanted));
            } else {
                return true;
            }
            false
        });
    }

    pub(super) fn forget(&mut self, gone: &BTreeSet<Ticket>) {
        self.reads.retain(|(_, ticket), _| !gone.contains(ticket));
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Ticket> {
        let reads = std::mem::take(&mut self.reads);
        reads.into_keys().map(|(_, ticket)| ticket)
    }
}

/// Refusal of a read whose `min_index` this server has not applied.
fn not_applied(wanted: Index) -> Failure {
    let why =
        format!("this server has not applied index {wanted} yet; try again, or at the leader");
    Failure::new(FailureKind::Busy, why)
}
