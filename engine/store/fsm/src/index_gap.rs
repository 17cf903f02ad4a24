//! Leaves a gap in the client index after an outage recovery or a rebuild, where writes may have been lost.
//!
//! Clients still hold the indexes of those writes, as fencing tokens and in blocking queries. No server knows the
//! greatest of them, so the gap has a fixed size. It only decides the arguments of commands, not their outcomes.

use bytes::Bytes;
use curia_fault::mutant;
use curia_state::{
    Store,
    schema::{Change, RowChange},
    system::{Codec, Decimal, SkippedIndexes, SystemRow},
};
use wire::Index;

use crate::{
    Feature,
    records::RecordOp,
    restore::{
        RestoreStep,
        piecewise::{self, RESTORED_INDEX_MAX},
    },
    watermark::IndexRaise,
};

/// Indexes that a gap leaves out.
pub const GAP_INDEXES: u64 = 1_000_000_000;

/// The commands that leave the gap after an outage recovery, if they follow the client index `last`. `None` below
/// [`Feature::Watermark`], where no command can.
pub fn for_recovery(store: &Store, last: Index) -> Option<Vec<Bytes>> {
    if !store.has(Feature::Watermark) || mutant!(RecoveryRepeatsIndexes) {
        return None;
    }
    // A staged restore would refuse the raise. It cannot continue anyway, because all servers have restarted.
    let staged = store.tables().restore_pieces.get(&0u64.to_be_bytes());
    let staged = staged.filter(|_| !mutant!(RestoreRefusesGap));
    let abort = |id| RecordOp::Restore(RestoreStep::Abort { id }).encode();
    let mut commands = Vec::from_iter(staged.map(|it| abort(it.restore.clone())));
    let own_index = last.0 + commands.len() as u64 + 1;
    // The lost servers may have switched to that restore.
    let from = own_index.max(piecewise::planned_index(store.tables()).unwrap_or(0));
    commands.push(IndexRaise::To(from + GAP_INDEXES).encode());
    Some(commands)
}

/// Whether a change marks a raise by at least a gap.
#[inline]
pub fn is_gap(change: &Change) -> bool {
    let Change::SystemMetadatas(RowChange::Put { old, new }) = change else {
        return false;
    };
    let skipped = |value: &str| Decimal::decode(value).unwrap_or(0);
    SkippedIndexes.is_set_by(change)
        && skipped(&new.value) >= old.as_ref().map_or(0, |it| skipped(&it.value)) + GAP_INDEXES
}

/// What is known of the indexes that clients hold before a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeldIndexes {
    /// They are this cluster's, unless the archive is ahead of it.
    Unknown,
    /// Some may be from the archive's cluster, as in a restore with a grace period.
    AlsoForeign,
    /// All are from the archive's cluster, as in a migration.
    OnlyForeign,
}

/// The `last_index` of a restore's [`Open`](piecewise::StagedStep::Open), and what to add to its `reserve`.
///
/// A gap in `last_index` makes an archive seem ahead, and its rows then keep their indexes. In a cluster that is
/// ahead, that would lower indexes which clients hold.
pub fn for_restore(archive_index: u64, cluster_index: u64, held: HeldIndexes) -> (u64, u64) {
    match (archive_index > cluster_index, held) {
        (true, _) | (_, HeldIndexes::OnlyForeign) => {
            ((archive_index + GAP_INDEXES).min(RESTORED_INDEX_MAX), 0)
        }
        (false, HeldIndexes::AlsoForeign) => (archive_index, GAP_INDEXES),
        (false, HeldIndexes::Unknown) => (archive_index, 0),
    }
}

#[cfg(test)]
mod tests {
    use wire::Term;

    use super::{HeldIndexes::*, *};
    use crate::{Fsm, level, restore::piecewise::StagedStep};

    /// Applies commands. Returns the last client index, and whether a change marked a gap.
    fn run(fsm: &mut Fsm, commands: &[Bytes]) -> (u64, bool) {
        let entries = (fsm.applied().0.0 + 1..).zip(commands);
        let entries = Vec::from_iter(entries.map(|(index, it)| (Index(index), Term(1), it)));
        let mut has_gap = false;
        let mut watch = |_, changes: &[_]| has_gap |= changes.iter().any(is_gap);
        fsm.apply_run_watched(&entries, &mut Vec::new(), Some(&mut watch))
            .unwrap();
        (fsm.client_index(fsm.applied().0).0, has_gap)
    }

    fn recover(fsm: &mut Fsm) -> Option<(u64, bool)> {
        let commands = for_recovery(fsm.store(), fsm.client_index(fsm.applied().0))?;
        Some(run(fsm, &commands))
    }

    #[test]
    fn a_recovery_leaves_a_gap_from_level_6_and_a_shorter_raise_is_none() {
        let mut fsm = Fsm::new();
        run(&mut fsm, &[level::raise(5)]);
        assert_eq!(recover(&mut fsm), None);
        run(&mut fsm, &[level::raise(6)]);
        assert_eq!(recover(&mut fsm), Some((GAP_INDEXES + 3, true)));
        let to = 2 * GAP_INDEXES + 3;
        assert_eq!(run(&mut fsm, &[IndexRaise::To(to).encode()]), (to, false));
    }

    #[test]
    fn the_gap_begins_above_the_switch_of_a_staged_restore() {
        let open = StagedStep::Open {
            id: "r".to_owned(),
            last_index: 5 * GAP_INDEXES,
            cluster_index: 0,
            reserve: 0,
        };
        let mut fsm = Fsm::new();
        run(&mut fsm, &[level::raise(6), open.encode()]);
        assert_eq!(recover(&mut fsm), Some((6 * GAP_INDEXES, true)));
    }

    #[test]
    fn a_gap_makes_an_archive_seem_ahead_only_in_a_migration() {
        for held in [Unknown, AlsoForeign, OnlyForeign] {
            assert_eq!(for_restore(8, 7, held), (8 + GAP_INDEXES, 0));
            let at_limit = for_restore(RESTORED_INDEX_MAX, 7, held);
            assert_eq!(at_limit, (RESTORED_INDEX_MAX, 0));
        }
        assert_eq!(for_restore(7, 7, Unknown), (7, 0));
        assert_eq!(for_restore(7, 7, AlsoForeign), (7, GAP_INDEXES));
        assert_eq!(for_restore(7, 7, OnlyForeign), (7 + GAP_INDEXES, 0));
    }
}
