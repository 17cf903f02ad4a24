//! The states of a datacenter and of a client agent that decide what a caller may do.
//!
//! `docs/internals/access-states.md` has the table of states, and `engine/tests/acl/access_states.rs`
//! tests each. Matches on [`AccessState`] have no wildcard, so a new state does not compile until each has a rule.

use curia_fsm::replication::{Kind, Source};
use curia_query::wan::ReplicationState;

/// Where an agent's tokens, policies and roles come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessState {
    /// The primary datacenter.
    Primary,
    /// A former secondary that is now the primary. It becomes [`Self::Primary`] when its leader has removed the
    /// stored source.
    Promoted,
    /// A secondary that does not know its primary and is not configured to find it.
    Unjoined,
    /// A secondary without objects of its own, whose replication starts without a confirmation.
    Starting,
    /// A secondary with objects of its own, which replicates nothing until an operator confirms.
    Waiting,
    /// As [`Self::Waiting`], with objects from a snapshot archive that was restored while it followed no primary.
    Restored,
    /// A secondary whose primary is now another cluster. It keeps its copies until an operator confirms.
    PrimaryReplaced,
    /// A secondary that replicates from its primary, also after a restore in either of them.
    Following,
    /// A secondary that follows a primary which it cannot reach.
    CutOff,
    /// A client agent with a link to a server.
    ClientAttached,
    /// A client agent that has lost its servers.
    ClientCutOff,
    /// A client agent that has reached no server since its start.
    ClientRestarted,
}

/// What a server knows of the primary datacenter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrimaryContact {
    /// The primary is this server's datacenter.
    Own,
    /// The server knows none of its servers, and is not configured to find them.
    Unknown,
    /// None of its servers answers as a primary.
    Unreachable,
    /// The primary answers as the cluster with this id.
    Cluster(String),
}

impl AccessState {
    /// The state of a datacenter for one kind of object. `primary` is the name of the primary datacenter, and
    /// `acls` whether ACLs are enabled.
    pub fn of_datacenter(
        stored: &ReplicationState,
        (primary, contact): (&str, &PrimaryContact),
        acls: bool,
        kind: Kind,
    ) -> Self {
        use PrimaryContact::{Cluster, Own, Unknown, Unreachable};
        let named = stored.source.as_ref().filter(|it| it.datacenter == primary);
        let same = named.filter(|it| !matches!(contact, Cluster(id) if *id != it.cluster));
        let covers = |source: Option<&Source>| source.is_some_and(|it| it.covers(kind));
        match contact {
            Own if stored.source.is_some() => Self::Promoted,
            Own => Self::Primary,
            Cluster(_) if covers(same) => Self::Following,
            Unknown | Unreachable if covers(same) => Self::CutOff,
            Unknown => Self::Unjoined,
            _ if stored.own_kinds(same, acls).is_empty() => Self::Starting,
            _ if covers(named) => Self::PrimaryReplaced,
            _ if stored.last_restore.is_empty() => Self::Waiting,
            _ => Self::Restored,
        }
    }

    /// Whether the objects are written in another datacenter, or by another agent.
    pub fn is_replicated(self) -> bool {
        match self {
            Self::Primary | Self::Promoted | Self::Unjoined | Self::Waiting | Self::Restored => {
                false
            }
            Self::Starting
            | Self::PrimaryReplaced
            | Self::Following
            | Self::CutOff
            | Self::ClientAttached
            | Self::ClientCutOff
            | Self::ClientRestarted => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AccessState::*, PrimaryContact::*, *};

    #[test]
    fn the_state_follows_from_the_source_the_objects_and_the_contact() {
        let source = |datacenter: &str, acls| {
            Some(Source {
                datacenter: datacenter.into(),
                cluster: "a".into(),
                acls,
                restore: "earlier".into(),
            })
        };
        let (a, b) = (|| Cluster("a".into()), || Cluster("b".into()));
        for (source, has_tokens, last_restore, contact, state) in [
            (None, true, "r", Own, Primary),
            (source("dc0", true), true, "", Own, Promoted),
            (None, false, "", Unknown, Unjoined),
            (None, true, "r", Unknown, Unjoined),
            (None, false, "", Unreachable, Starting),
            (None, false, "r", a(), Starting),
            (source("dc1", true), false, "", b(), Starting),
            (None, true, "", a(), Waiting),
            (None, true, "", Unreachable, Waiting),
            (source("dc0", true), true, "", a(), Waiting),
            (source("dc1", false), true, "", a(), Waiting),
            (None, true, "r", a(), Restored),
            (source("dc1", true), true, "", b(), PrimaryReplaced),
            (source("dc1", true), true, "", a(), Following),
            (source("dc1", true), true, "r", a(), Following),
            (source("dc1", true), true, "r", Unreachable, CutOff),
            (source("dc1", true), true, "", Unknown, CutOff),
        ] {
            let stored = ReplicationState {
                source,
                populated: Vec::from_iter(has_tokens.then_some(Kind::Token)),
                index: 0,
                last_restore: last_restore.into(),
            };
            let found = AccessState::of_datacenter(&stored, ("dc1", &contact), true, Kind::Token);
            assert_eq!(found, state, "{stored:?} {contact:?}");
        }
    }
}
