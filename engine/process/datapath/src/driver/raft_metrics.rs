//! Measures commit and snapshot times, the leader's last contact with peers, and role changes.
//!
//! The shard has no clock, so it is observed from outside after each turn, with the machine's clock. A
//! commit's time therefore runs from the end of the turn that proposed it to the end of the turn that
//! learned of its quorum. Consul's leader measures the same three things where it checks its lease.

use std::{collections::VecDeque, time::Duration};

use curia_consensus::Replica;
use curia_gateway::metrics::{Counted, Meter, Timed};
use wire::Index;

/// Between two samples of the last contact with peers, ns. Consul uses a fraction of its lease timeout.
const CONTACTS_EVERY_NS: u64 = 500_000_000;

/// A replica's observed state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Seen {
    leads: bool,
    /// Whether a leader is known, which may be this replica.
    is_led: bool,
    term: u64,
    last_index: u64,
    commit: u64,
    elections: u64,
}

/// Entries that were proposed in one turn and are not committed yet.
#[derive(Clone, Copy, Debug)]
struct UnderWay {
    last_index: u64,
    entries: u32,
    since_ns: u64,
}

/// The last observations of one shard's replica.
#[derive(Clone, Debug, Default)]
pub struct RaftMetrics {
    before: Option<Seen>,
    under_way: VecDeque<UnderWay>,
    contacts_ns: u64,
    /// Number of entries in the last commit.
    committed: u64,
    /// The last entry of the snapshot that is being written, and since when, ns.
    snapshot: Option<(Index, u64)>,
}

impl RaftMetrics {
    /// Observes a replica after a turn.
    pub fn observe(&mut self, now_ns: u64, replica: &Replica, meter: &Meter) {
        let seen = Seen {
            leads: replica.is_leader(),
            is_led: replica.leader().is_some(),
            term: replica.term().0,
            last_index: replica.last_index().0,
            commit: replica.commit().0,
            elections: replica.elections(),
        };
        if self.before != Some(seen) {
            self.changed(now_ns, seen, meter);
        }
        if seen.leads && now_ns >= self.contacts_ns + CONTACTS_EVERY_NS {
            self.contacts_ns = now_ns;
            let members = replica.configuration().members.iter();
            for other in members.filter(|member| member.raft_id != replica.id()) {
                // A peer that has not answered in this term has no last contact.
                if let Some(echoed_ns) = replica.echoed_ns(other.raft_id) {
                    let ago = Duration::from_nanos(now_ns.saturating_sub(echoed_ns));
                    meter.took(Timed::LastContact, ago, 1);
                }
            }
        }
    }

    /// Observes, after a turn, the last index of the snapshot being written and of the newest one.
    pub fn observe_snapshots(
        &mut self,
        now_ns: u64,
        written: Option<Index>,
        newest: Index,
        meter: &Meter,
    ) {
        if self.snapshot.map(|(index, _)| index) == written {
            return;
        }
        let before = std::mem::replace(&mut self.snapshot, written.map(|index| (index, now_ns)));
        // An aborted snapshot has not become the newest.
        if let Some((index, since_ns)) = before
            && newest >= index
        {
            let took = Duration::from_nanos(now_ns.saturating_sub(since_ns));
            meter.took(Timed::SnapshotWritten, took, 1);
            meter.took(Timed::SnapshotTaken, took, 1);
        }
    }

    /// On the leader: the number of entries in the last commit.
    pub fn committed(&self) -> u64 {
        self.committed
    }

    /// On the leader: how long the oldest uncommitted entry has waited, ns.
    pub fn commit_wait_ns(&self, now_ns: u64) -> u64 {
        self.under_way.front().map_or(0, |it| now_ns - it.since_ns)
    }

    fn changed(&mut self, now_ns: u64, seen: Seen, meter: &Meter) {
        // Every server begins as a follower.
        let before = self.before.replace(seen).unwrap_or_else(|| {
            meter.count(Counted::Follower);
            Seen {
                leads: false,
                elections: 0,
                ..seen
            }
        });
        let elections = seen.elections.saturating_sub(before.elections);
        meter.count_many(Counted::Candidate, elections);
        if before.leads != seen.leads {
            let role = match seen.leads {
                true => Counted::Leader,
                false => Counted::Follower,
            };
            meter.count(role);
            self.under_way.clear();
        }
        // A later term would have come from another server.
        if before.is_led && !seen.is_led && before.term == seen.term {
            meter.count(match before.leads {
                true => Counted::GaveUp,
                false => Counted::LeaderSilent,
            });
        }
        if !seen.leads {
            return;
        }
        if seen.commit > before.commit {
            self.committed = seen.commit - before.commit;
        }
        let entries = seen.last_index.saturating_sub(before.last_index);
        if entries > 0 {
            meter.count_many(Counted::Proposal, entries);
            self.under_way.push_back(UnderWay {
                last_index: seen.last_index,
                entries: u32::try_from(entries).unwrap_or(u32::MAX),
                since_ns: now_ns,
            });
        }
        while let Some(first) = self.under_way.front()
            && first.last_index <= seen.commit
        {
            let took = Duration::from_nanos(now_ns - first.since_ns);
            meter.took(Timed::Commit, took, first.entries);
            self.under_way.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use curia_gateway::metrics::Figures;

    use super::*;

    fn seen(leads: bool, last_index: u64, commit: u64) -> Seen {
        Seen {
            leads,
            is_led: true,
            term: 1,
            last_index,
            commit,
            elections: u64::from(last_index > 7),
        }
    }

    #[test]
    fn a_commit_takes_from_its_proposal_to_its_quorum() {
        let meter = Meter::default();
        let mut raft_metrics = RaftMetrics::default();
        const MS: u64 = 1_000_000;
        for (at, seen) in [
            (0, seen(false, 7, 7)),
            (10, seen(true, 8, 7)),
            (12, seen(true, 11, 8)),
            (13, seen(true, 11, 8)),
            (16, seen(true, 11, 11)),
            // Proposals that are lost with the leadership do not count as its commits.
            (20, seen(true, 12, 11)),
            (30, seen(false, 12, 12)),
        ] {
            raft_metrics.changed(at * MS, seen, &meter);
        }
        let Figures { times, counts } = meter.meters().totals();
        let commits = &times[Timed::Commit as usize];
        assert_eq!((commits.count, commits.sum_us), (4, 2_000 + 3 * 4_000));
        let counted = |what: Counted| counts[what as usize];
        assert_eq!(counted(Counted::Proposal), 5);
        assert_eq!(counted(Counted::Candidate), 1);
        assert_eq!(
            (counted(Counted::Leader), counted(Counted::Follower)),
            (1, 2)
        );
        assert_eq!(raft_metrics.committed(), 3);
    }

    /// The metrics show a leader that falls silent, and how long snapshots take.
    #[test]
    fn lost_leaders_and_snapshots_are_measured() {
        let meter = Meter::default();
        let mut raft_metrics = RaftMetrics::default();
        let at = |leads, is_led, term| Seen {
            leads,
            is_led,
            term,
            ..Seen::default()
        };
        for seen in [
            at(false, true, 1),
            // The leader fell silent.
            at(false, false, 1),
            at(true, true, 2),
            // The leader lost its quorum.
            at(false, false, 2),
            at(false, true, 3),
            // Another server campaigns.
            at(false, false, 4),
        ] {
            raft_metrics.changed(0, seen, &meter);
        }
        for (now_ns, written, newest) in [
            (1_000, None, 0),
            (2_000, Some(7), 0),
            (4_000, Some(7), 0),
            (9_000, None, 7),
            (10_000, Some(9), 7),
            // The disk was full.
            (11_000, None, 7),
        ] {
            raft_metrics.observe_snapshots(now_ns, written.map(Index), Index(newest), &meter);
        }
        let Figures { times, counts } = meter.meters().totals();
        let counted = |what: Counted| counts[what as usize];
        assert_eq!(
            (counted(Counted::LeaderSilent), counted(Counted::GaveUp)),
            (1, 1)
        );
        let snapshots = &times[Timed::SnapshotWritten as usize];
        assert_eq!((snapshots.count, snapshots.sum_us), (1, 7));
    }
}
