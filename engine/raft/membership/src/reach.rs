//! Decides when the leader of shard 0 gives way because it does not reach a voter.
//!
//! That leader sends the sessions to the leaders of the other shards, which may be any voters. It hands over only to
//! a voter that reaches more of them, so leadership does not oscillate, and stays when a server is down or slow.

use wire::ServerId;

use crate::{Roster, View};

/// Consecutive checks that must find a better voter; there is one per report interval. A server that starts or
/// resumes is not heard by all at the same moment.
pub const CUT_CHECKS_MIN: u32 = 4;

/// Watches the leader's connections to the other voters.
#[derive(Debug, Default)]
pub struct ReachWatch {
    cut_checks: u32,
}

impl ReachWatch {
    /// One check. Returns the voter to hand over to, and the reason for the log.
    pub fn check(&mut self, view: &View, roster: &Roster) -> Option<(ServerId, String)> {
        let cut_checks = std::mem::take(&mut self.cut_checks) + 1;
        let candidates = view.voters().filter(|it| it.can_append());
        // A leader that alone is low on space would give way again.
        let has_space_elsewhere = view.voters().filter(|it| !it.disk.low).count() >= view.quorum();
        let (to, unreached) = candidates
            .filter(|it| !(it.disk.low && has_space_elsewhere))
            .filter_map(|it| Some((it, roster.reached_only_by(it.id(), &view.peers)?)))
            .max_by_key(|(it, _)| it.last_index)?;
        if cut_checks < CUT_CHECKS_MIN {
            self.cut_checks = cut_checks;
            return None;
        }
        let why = format!(
            "this server and {unreached} do not reach each other, and {to} reaches both; check the network between \
             this server and {unreached}",
            unreached = view.server(unreached)?.member.name,
            to = to.member.name
        );
        Some((to.id(), why))
    }
}
