//! What a running server waits for before it takes part, and how to end the wait.
//!
//! The waiting server makes the texts, so the server that is asked also shows the waits of a later release.

use serde::{Deserialize, Serialize};
use wire::ShardId;

use super::{Problem, Verdict::Warning};

pub(super) const JOIN_REMEDY: &str =
    "Start the other servers, and check its retry_join and bootstrap_expect.";
const MISSING_VOTERS_REMEDY: &str = "Start these servers, or repair the network. If they are lost for good, remove them \
                                     with `curia force-leave` or, without a quorum, use `curia operator raft recover`.";

/// One wait of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Wait {
    /// What it waits for.
    pub message: String,
    /// How to end the wait.
    pub remedy: String,
}

impl Wait {
    fn new(message: impl Into<String>, remedy: &str) -> Self {
        Self {
            message: message.into(),
            remedy: remedy.to_owned(),
        }
    }

    /// A server without a cluster, in this state of its search. `refusals` are those between it and running servers.
    pub fn for_cluster(state: &str, refusals: &[String]) -> Self {
        let message = format!("it has no cluster yet: {state}");
        if refusals.is_empty() {
            return Self::new(message, JOIN_REMEDY);
        }
        Self::new(
            format!("{message}. {}", refusals.join(". ")),
            "Servers run, but refuse each other. Correct that on the server whose settings differ from the others'.",
        )
    }

    /// A repair whose data is arriving.
    pub fn repair_in_progress() -> Self {
        Self::new(
            "it is repairing its damaged data from the other servers",
            "Leave it running: it takes part once the repair has ended. Then replace its disk.",
        )
    }

    /// A repair for which no server sends the lost entries or the lost snapshot.
    pub fn repair_for_data(shard: ShardId) -> Self {
        Self::new(
            format!("its repair waits for a server with the lost data of shard {shard}"),
            "Start all servers. If this lasts and the cluster has a leader, stop this server, move its data directory \
             aside, and start it again. Without a leader, use `curia operator raft recover` on the servers that do not wait.",
        )
    }

    /// The repair of a lost vote, which these voters have not answered.
    pub fn repair_for_voters(names: &[&str]) -> Self {
        let names = names.join(", ");
        Self::new(
            format!("it may have lost its vote, so its repair waits for an answer from {names}"),
            MISSING_VOTERS_REMEDY,
        )
    }

    /// The repair of a lost vote, while the other voters can elect a leader.
    pub fn repair_for_leader() -> Self {
        Self::new(
            "it may have lost its vote, so its repair waits for a leader",
            "Start all voters, and check that they reach each other. The repair then ends by itself.",
        )
    }

    /// The repair of a lost vote, while the other voters cannot elect a leader. These `names` wait too.
    pub fn repair_without_quorum(names: &[&str]) -> Self {
        let mut message = "it may have lost its vote and its last writes, and its repair waits for a leader that the \
                           other voters are too few to elect"
            .to_owned();
        if !names.is_empty() {
            message += &format!(" without {}", names.join(", "));
        }
        Self::new(
            message,
            "If no repair is in progress, waiting does not help, and acknowledged writes may be lost. Stop all servers, \
             and use `curia operator raft recover` on those that do not wait. Then start the others with empty data directories.",
        )
    }

    /// A server on a copy of its data directory, which these voters have not answered.
    pub fn on_copy(names: &[&str]) -> Self {
        let message = "it runs on a copy of its data directory, and waits for";
        if names.is_empty() {
            return Self::new(
                format!("{message} the entries of the voter with the most complete log"),
                "Start all voters, and check that they reach each other. The wait then ends by itself.",
            );
        }
        Self::new(
            format!("{message} an answer from {}", names.join(", ")),
            MISSING_VOTERS_REMEDY,
        )
    }

    /// The first election after an outage recovery. `why` is from [`may_campaign`](crate::recovery::may_campaign).
    pub fn in_recovery(why: &str) -> Self {
        Self::new(
            format!("outage recovery: {why}"),
            "Start all servers that the recovery lists. If one is lost, run `curia operator raft recover` again without it.",
        )
    }

    pub(super) fn problem(&self) -> Problem {
        Problem::new(
            Warning,
            "server-waiting",
            self.message.clone(),
            &self.remedy,
        )
    }
}
