//! The rules for programs that bypass the hold: those at Consul's servers, and those in other datacenters.
//!
//! Only the fence stops them. It ends Consul's commits and leaves the leader running, which alone is sure to have
//! every acknowledged write. A lock holder at a killed server notices at once. One at the leader does not: its
//! blocking query stays parked. A program is taken to use the agent of its session's node.

use std::time::Duration;

use curia_collections::Collect;

use crate::{
    inventory::{Nodes, Session},
    names::named,
};

/// How far the log of one of Consul's servers has come.
#[derive(Clone, Copy, Debug, Default)]
pub struct Log {
    /// The term of its last entry.
    pub last_term: u64,
    /// Its commit index, which is 0 after a restart without a quorum.
    pub commit_index: u64,
}

/// Why a server that was the leader with the log `before` may lack an acknowledged write `after` the fence.
pub fn lacks_writes(before: Log, after: Log) -> Option<&'static str> {
    if after.commit_index < before.commit_index {
        return Some("the server at -consul-addr has restarted, and shows an earlier state");
    }
    (after.last_term != before.last_term)
        .then_some("Consul has had an election, so another server may have later writes")
}

/// Consul's servers, as the one at `-consul-addr` sees them.
#[derive(Clone, Debug, Default)]
pub struct Servers {
    /// That server's log.
    pub log: Log,
    /// The leader's address, if that is another server.
    pub other_leader: Option<String>,
    /// The live servers apart from that one, which the fence kills.
    pub followers: Nodes,
    /// The names of the other datacenters.
    pub other_datacenters: Vec<String>,
}

/// The sessions whose renewals no standby sees.
pub fn sessions<'s>(all: impl Iterator<Item = &'s Session>, standbys: &Nodes) -> Vec<&'s Session> {
    all.filter(|it| !standbys.contains(&it.node)).collect()
}

fn nodes(sessions: &[&Session]) -> String {
    named(sessions.iter().map(|session| &session.node).collect_set())
}

/// Why a switch could lose writes or give a lock two holders. `sessions` are those that bypass the hold.
pub fn obstacles(has_fence: bool, servers: &Servers, sessions: &[&Session]) -> Vec<String> {
    let mut found = Vec::new();
    if has_fence && let Some(leader) = &servers.other_leader {
        found.push(format!(
            "-consul-addr is not Consul's leader, so it may lack the last writes before the fence; name the HTTP \
             address of the server at {leader}, and let -fence stop all others"
        ));
    }
    let (killed, others): (Vec<_>, Vec<_>) =
        (sessions.iter().copied()).partition(|it| servers.followers.contains(&it.node));
    if !has_fence && !killed.is_empty() {
        found.push(format!(
            "these servers of Consul's have sessions, whose locks would get a second holder in curia; add -fence, \
             or move their applications to a client agent: {}",
            nodes(&killed)
        ));
    }
    if !others.is_empty() {
        found.push(format!(
            "these nodes have sessions, no standby and no server that a fence kills, so their locks would get a \
             second holder in curia; stop their applications, or move them to a client agent: {}",
            nodes(&others)
        ));
    }
    if !has_fence && !servers.other_datacenters.is_empty() {
        found.push(format!(
            "Consul's servers would go on acknowledging the writes that these datacenters send with ?dc=; add \
             -fence: {}",
            named(&servers.other_datacenters)
        ));
    }
    found
}

/// Why a lock may have two holders, if the fence has ended `overlap` after the switch, or not at all.
/// curia keeps a session that bypasses the hold for its TTL, and its node for `grace`.
pub fn second_holders(
    servers: &Servers,
    sessions: &[&Session],
    overlap: Option<Duration>,
    grace: Duration,
) -> Option<String> {
    let lasts = |session: &Session| session.ttl.map_or(grace, |ttl| ttl.min(grace));
    let mut outlived = sessions.to_vec();
    outlived.retain(|it| {
        !servers.followers.contains(&it.node) || overlap.is_none_or(|overlap| overlap >= lasts(it))
    });
    (!outlived.is_empty()).then(|| {
        format!(
            "the sessions of these nodes may last longer in Consul than in curia, so their locks may have two \
             holders; kill all servers of Consul's at once: {}",
            nodes(&outlived)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(node: &str, ttl_s: Option<u64>) -> Session {
        Session {
            node: node.into(),
            ttl: ttl_s.map(Duration::from_secs),
            deletes: false,
        }
    }

    #[test]
    fn whatever_bypasses_the_hold_needs_a_fence_that_leaves_the_leader() {
        let all = [session("app", None), session("server", None)];
        let bypassing = sessions(all.iter(), &["app".to_owned()].into());
        let servers = Servers {
            log: Log::default(),
            other_leader: Some("10.0.0.2:8300".into()),
            followers: ["server".to_owned()].into(),
            other_datacenters: vec!["dc2".into()],
        };
        let found = obstacles(false, &servers, &bypassing);
        assert!(found[0].ends_with(r#"["server"]"#) && found[1].ends_with(r#"["dc2"]"#));
        assert_eq!(found.len(), 2);
        let found = obstacles(true, &servers, &bypassing);
        assert!(found.len() == 1 && found[0].contains("10.0.0.2:8300"));
        let at_leader = obstacles(true, &Servers::default(), &bypassing);
        assert!(at_leader.len() == 1 && at_leader[0].contains("no server that a fence kills"));
        assert!(obstacles(false, &Servers::default(), &[]).is_empty());
    }

    #[test]
    fn only_the_leader_of_the_same_term_that_has_kept_running_has_every_write() {
        let log = |last_term, commit_index| Log {
            last_term,
            commit_index,
        };
        assert_eq!(lacks_writes(log(2, 50), log(2, 50)), None);
        assert!(lacks_writes(log(2, 50), log(3, 60)).is_some());
        assert!(lacks_writes(log(2, 50), log(2, 0)).is_some());
    }

    #[test]
    fn a_lock_has_one_holder_if_the_fence_ends_before_its_session() {
        let (short, long) = (session("a", Some(10)), session("b", None));
        let servers = &Servers {
            followers: ["a", "b"].map(String::from).into(),
            ..Servers::default()
        };
        let said = |overlap_s: Option<u64>| {
            let overlap = overlap_s.map(Duration::from_secs);
            second_holders(servers, &[&short, &long], overlap, Duration::from_secs(60))
        };
        assert_eq!(said(Some(9)), None);
        assert!(said(Some(10)).unwrap().ends_with(r#"["a"]"#));
        for overlap_s in [Some(60), None] {
            assert!(said(overlap_s).unwrap().ends_with(r#"["a", "b"]"#));
        }
        let (at_leader, at_once) = (session("c", None), Some(Duration::ZERO));
        assert!(second_holders(servers, &[&at_leader], at_once, Duration::MAX).is_some());
        assert_eq!(second_holders(servers, &[], None, Duration::ZERO), None);
    }
}
