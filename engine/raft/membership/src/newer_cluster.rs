//! Recognises a greeting from a cluster that has replaced this server's, by an outage recovery or a rebuild.
//!
//! The state of a server that was left behind is frozen: it lists services that are gone, and accepts revoked tokens.
//! Waiting for a leader would not end that, because the newer cluster exchanges no Raft messages with it.
//!
//! A recovery keeps the cluster's id and raises the count in its epoch. A rebuild draws another id, and so looks like
//! any other cluster. It counts only if it has a leader and answers at the address of a member.
//!
//! A server that was recovered or bootstrapped by mistake sends the same greetings. So none counts while this server has
//! a leader, or for [`LEADERLESS_HOLD`] afterwards.

use wire::PeerSet;
pub use wire::incarnation::LEADERLESS_HOLD;

use crate::{
    Directory, Greeting,
    divergence::{explain_divergence, have_diverged},
    recovery::{count_of, explain_epochs_of},
};

/// The evidence that another cluster has replaced this server's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewerCluster {
    /// Whether it has this cluster's id, and has had more recoveries. Otherwise the greeting does not prove which of
    /// the two is newer, only that the other one works.
    pub is_later_recovery: bool,
    /// What was seen, and the remedy.
    pub explanation: String,
}

impl NewerCluster {
    /// The evidence in a greeting that has passed the checks of the server port, if it has any.
    pub fn find(directory: &Directory, greeting: &Greeting) -> Option<Self> {
        let own = directory.system()?;
        let hello = &greeting.hello;
        let has_leader = !hello.leader.is_empty();
        if hello.cluster_id != own.cluster_id {
            let peers = directory.peers();
            let is_at_member = peers.values().any(|address| *address == hello.address);
            return (is_at_member && has_leader).then(|| Self::rebuilt(greeting));
        }
        let sets = greeting.details.as_ref()?.peer_sets();
        let theirs: &PeerSet = sets.iter().flatten().next()?;
        if have_diverged(own, theirs) {
            return has_leader.then(|| Self {
                is_later_recovery: false,
                explanation: explain_divergence(&hello.name),
            });
        }
        let is_later_recovery = count_of(theirs.epoch) > count_of(own.epoch);
        // A recovery that is repeated with another list keeps its count.
        let is_other_recovery =
            theirs.epoch != own.epoch && count_of(theirs.epoch) == count_of(own.epoch);
        (is_later_recovery || is_other_recovery && has_leader).then(|| Self {
            is_later_recovery,
            explanation: explain_epochs_of(directory.own(), own, hello, theirs),
        })
    }

    fn rebuilt(greeting: &Greeting) -> Self {
        let hello = &greeting.hello;
        let explanation = format!(
            "server {} at {}, the address of a member, is in another cluster ({}), which has a leader. If the cluster \
             was rebuilt, stop this server, move its data directory aside, and start it with an empty one. Otherwise \
             stop {}, and start a majority of this cluster's voters",
            hello.name, hello.address, hello.cluster_id, hello.name
        );
        Self {
            is_later_recovery: false,
            explanation,
        }
    }
}
