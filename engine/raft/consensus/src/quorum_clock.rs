//! Finds the newest stamp of a leader's clock that a quorum has echoed, on which its [lease](crate::lease) rests.

use std::collections::BTreeMap;

use arrayvec::ArrayVec;
use wire::limits::MEMBERS_MAX;

/// The stamps that the voters have echoed to this leader in its current term.
#[derive(Clone, Debug, Default)]
pub struct QuorumClock {
    echoed: BTreeMap<u64, u64>,
}

impl QuorumClock {
    /// Clears all stamps: at each change of term or role.
    pub fn reset(&mut self) {
        self.echoed.clear();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.echoed.is_empty()
    }

    /// Records that `voter` echoed a stamp of this term.
    pub fn echo(&mut self, voter: u64, sent_at_ns: u64) {
        let newest = self.echoed.entry(voter).or_default();
        *newest = (*newest).max(sent_at_ns);
    }

    /// The newest stamp that a server has echoed.
    pub fn echoed_ns(&self, server: u64) -> Option<u64> {
        self.echoed.get(&server).copied()
    }

    /// The newest stamp that a quorum has echoed, the leader itself counting as echoing `now_ns`.
    /// `None` when no quorum has echoed anything. `is_quorum` tests a set of voters.
    pub fn quorum_stamp_ns(
        &self,
        own: u64,
        now_ns: u64,
        voters: &[u64],
        is_quorum: impl Fn(&[u64]) -> bool,
    ) -> Option<u64> {
        // Every `default` read calls this, so it does not allocate. The arrays are filled and read in place:
        // a leader runs this in most turns.
        let mut stamps = ArrayVec::<(u64, u64), MEMBERS_MAX>::new();
        for &voter in voters {
            let stamp = match voter == own {
                true => Some(now_ns),
                false => self.echoed_ns(voter),
            };
            stamps.extend(stamp.map(|stamp| (stamp, voter)));
        }
        stamps.sort_unstable_by(|a, b| b.cmp(a));
        let mut set = ArrayVec::<u64, MEMBERS_MAX>::new();
        for &(stamp, voter) in &stamps {
            set.push(voter);
            if is_quorum(&set) {
                return Some(stamp);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn majority_of(n: usize) -> impl Fn(&[u64]) -> bool {
        move |set| set.len() > n / 2
    }

    #[test]
    fn the_stamp_is_that_of_the_slowest_member_of_the_fastest_quorum() {
        let voters = [1, 2, 3, 4, 5];
        let mut clock = QuorumClock::default();
        assert_eq!(clock.quorum_stamp_ns(1, 100, &voters, majority_of(5)), None);
        clock.echo(2, 50);
        assert_eq!(clock.quorum_stamp_ns(1, 100, &voters, majority_of(5)), None);
        clock.echo(3, 40);
        assert_eq!(
            clock.quorum_stamp_ns(1, 100, &voters, majority_of(5)),
            Some(40)
        );
        clock.echo(4, 60);
        assert_eq!(
            clock.quorum_stamp_ns(1, 100, &voters, majority_of(5)),
            Some(50)
        );
        clock.echo(4, 10);
        assert_eq!(
            clock.quorum_stamp_ns(1, 100, &voters, majority_of(5)),
            Some(50),
            "stamps only rise"
        );
        clock.reset();
        assert_eq!(clock.quorum_stamp_ns(1, 100, &voters, majority_of(5)), None);
    }

    #[test]
    fn a_sole_voter_is_its_own_quorum() {
        let clock = QuorumClock::default();
        assert_eq!(clock.quorum_stamp_ns(1, 77, &[1], majority_of(1)), Some(77));
    }

    #[test]
    fn an_echo_of_a_server_that_is_no_voter_does_not_count() {
        let mut clock = QuorumClock::default();
        clock.echo(9, 99);
        assert_eq!(
            clock.quorum_stamp_ns(1, 100, &[1, 2, 3], majority_of(3)),
            None
        );
    }
}
