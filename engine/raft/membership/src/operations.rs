//! Decides an operator's request, or a server's request to join, from the leader's view.

use bytes::Bytes;
use curia_fsm::Feature;
use serde::Serialize;
use wire::{Member, ServerId, Uuid, limits};

use crate::operator::{Candidate, Operation, Selector, StopVerdict};
use crate::{
    Change, MembershipStep, Server, View, autopilot,
    view::{Obstacle, names},
};

/// What the leader does with an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Answers with this JSON, which is empty if the operation has no result.
    Done(Bytes),
    /// Refuses, for this reason.
    Refuse(String),
    /// Decides again later. The text says what it waits for.
    Wait(&'static str),
    /// Takes this step, and answers with its outcome.
    Last(MembershipStep),
    /// Takes this step, and then decides again.
    First(MembershipStep),
}

/// Why an operation has no server to act on.
#[derive(Debug, thiserror::Error)]
enum Impossible {
    #[error("{0} was not found in the Raft configuration")]
    NotFound(Selector),
    #[error(
        "cannot transfer leadership: no other voter is available; see `curia operator autopilot state`"
    )]
    NoOtherVoter,
    #[error("cannot transfer leadership to {0}: {1}; choose another voter")]
    UnfitVoter(String, &'static str),
    #[error("a shard keeps no measurements")]
    Measurement,
}

const SHARDS_LAG: &str = "other shards have not yet followed the previous change of the peer set";

/// Decides an operation. Except for `State` and `StepDown`, every server of `view` must have responded since
/// the operation arrived, or be silent or starting: one that died just before would otherwise count towards the
/// quorum.
pub fn decide(view: &View, term: u64, operation: &Operation) -> Decision {
    let decided = match operation {
        Operation::Join(candidate) => Ok(join(view, candidate)),
        Operation::Remove(selector) => remove(view, selector),
        Operation::ForceLeave { name, prune } => Ok(force_leave(view, name, *prune)),
        Operation::Transfer(selector) => transfer(view, selector.as_ref()),
        Operation::StepDown => Ok(view
            .next_leader()
            .map_or(done(), |to| Decision::Last(MembershipStep::Transfer(to)))),
        Operation::State => Ok(document(&autopilot::state(view, term))),
        Operation::MayStop(selector) => {
            latest(view, selector).map(|server| document(&may_stop(view, server)))
        }
        Operation::Report(_) | Operation::Survey(_) | Operation::Activity { .. } => {
            Err(Impossible::Measurement)
        }
    };
    decided.unwrap_or_else(|why| Decision::Refuse(why.to_string()))
}

fn done() -> Decision {
    Decision::Done(Bytes::new())
}

fn document(result: &impl Serialize) -> Decision {
    let json = serde_json::to_vec(result).expect("a result is plain data");
    Decision::Done(json.into())
}

fn matches(selector: &Selector, member: &Member) -> bool {
    match selector {
        Selector::RaftId(id) => member.raft_id.0 == *id,
        Selector::NodeId(id) => member.node_id.to_string().eq_ignore_ascii_case(id),
        Selector::Name(name) => member.name.eq_ignore_ascii_case(name),
        Selector::Address(address) => member.address == *address,
    }
}

fn latest<'v>(view: &'v View, selector: &Selector) -> Result<&'v Server, Impossible> {
    let found = (view.servers.iter()).rfind(|it| matches(selector, &it.member));
    found.ok_or_else(|| Impossible::NotFound(selector.clone()))
}

/// The decision for a change; `what` names it in a refusal. `last`: the change completes the operation.
fn attempt(view: &View, change: Change, what: &str, last: bool) -> Decision {
    match view.step_towards(change) {
        Ok(step @ MembershipStep::Change(_)) if last => Decision::Last(step),
        Ok(step) => Decision::First(step),
        Err(Obstacle::Refused(why)) => Decision::Refuse(format!("cannot {what}: {why}")),
        Err(Obstacle::ShardsLag) => Decision::Wait(SHARDS_LAG),
    }
}

fn join(view: &View, candidate: &Candidate) -> Decision {
    let member = Member {
        raft_id: ServerId(candidate.raft_id),
        node_id: Uuid(candidate.node_id),
        name: candidate.name.clone(),
        address: candidate.address.clone(),
        voter: false,
        leader: false,
    };
    if view.server(member.raft_id).is_some() {
        return done();
    }
    let what = format!("add server {}", member.name);
    let refuse = |why: String| Decision::Refuse(format!("cannot {what}: {why}"));
    let is_valid = member.raft_id.0 != 0
        && (1..=limits::NAME_BYTES_MAX).contains(&member.name.len())
        && (1..=limits::ADDRESS_BYTES_MAX).contains(&member.address.len());
    if !is_valid {
        return Decision::Refuse("a server needs a raft id, a name and an address to join".into());
    }
    // Below that level a server cannot decode the entry that adds it.
    let mut level = view.level.max(Feature::PeerSetChanges.level());
    if !view.peers.depths.is_empty() {
        level = level.max(Feature::ShardDepths.level());
    }
    if candidate.feature_level < level {
        return refuse(format!(
            "its build knows feature level {}, and the cluster needs level {level}; upgrade it",
            candidate.feature_level
        ));
    }
    let earlier = view.servers.iter();
    let mut earlier = earlier.filter(|it| it.member.is_same_node(&member));
    if let Some(live) = earlier.clone().find(|it| !it.silent) {
        let Member { name, address, .. } = &live.member;
        return refuse(format!(
            "the running member {name} at {address} has the same name or node id; give each server its own \
             -node and -node-id"
        ));
    }
    let is_full = view.servers.len() == limits::MEMBERS_MAX;
    // Autopilot passes the vote of a voter or of a suspended member to its successor.
    match earlier.find(|it| is_full || !it.member.voter && !view.is_suspended(it)) {
        Some(old) => attempt(view, Change::Remove(old.id()), &what, false),
        None if is_full => refuse(format!(
            "the cluster has {} members, which is the limit; remove one first",
            limits::MEMBERS_MAX
        )),
        None => attempt(view, Change::Add(member), &what, true),
    }
}

fn remove(view: &View, selector: &Selector) -> Result<Decision, Impossible> {
    let found = view.servers.iter();
    let found = found.filter(|it| matches(selector, &it.member));
    match found.min_by_key(|it| !it.silent) {
        Some(server) => Ok(remove_member(view, server)),
        // A server that leaves repeats its request after an unknown outcome.
        None if matches!(selector, Selector::RaftId(_)) => Ok(done()),
        None => Err(Impossible::NotFound(selector.clone())),
    }
}

/// A server that is told of its removal gives up its Raft id. So a running one first loses its vote in every shard,
/// wherever that may need the vote: another shard commits the change later, and the last voter may lose the knowledge
/// that it is committed. If all servers stop meanwhile, this one starts again as a member.
fn remove_member(view: &View, server: &Server) -> Decision {
    let (id, what) = (server.id(), format!("remove server {}", server.member.name));
    let may_be_needed = view.peers.shards > 1 || view.voters().count() == 2;
    if !server.silent && may_be_needed && Feature::SuspendedVoters.is_on(view.level) {
        if server.member.voter {
            return attempt(view, Change::Suspend(id), &what, false);
        }
        if view.lagging.contains(&id) {
            return Decision::Wait(SHARDS_LAG);
        }
    }
    attempt(view, Change::Remove(id), &what, true)
}

fn force_leave(view: &View, name: &str, prune: bool) -> Decision {
    let what = format!("remove server {name}");
    let is_named = |member: &Member| member.name.eq_ignore_ascii_case(name);
    let members = view.servers.iter().filter(|it| is_named(&it.member));
    let departed = view.peers.departed.iter().filter(|it| is_named(&it.member));
    if let Some(server) = members.clone().find(|it| it.silent) {
        attempt(view, Change::Remove(server.id()), &what, false)
    } else if members.clone().any(|it| it.starting) {
        Decision::Refuse(format!(
            "cannot {what}: it is a new member and may still be starting; wait until it counts as failed, or \
             use `curia operator raft remove-peer`"
        ))
    } else if let Some(left) = departed.clone().find(|it| prune && !it.pruned) {
        attempt(view, Change::Prune(left.member.raft_id), &what, false)
    } else if members.count() > 0 {
        document(&true)
    } else if departed.count() == 0 {
        Decision::Refuse(format!("agent: No node found with name '{name}'"))
    } else {
        done()
    }
}

fn transfer(view: &View, selector: Option<&Selector>) -> Result<Decision, Impossible> {
    let Some(selector) = selector else {
        let to = view.next_leader().ok_or(Impossible::NoOtherVoter)?;
        return Ok(Decision::Last(MembershipStep::Transfer(to)));
    };
    let server = latest(view, selector)?;
    let why = match server {
        _ if server.member.leader => return Ok(done()),
        _ if !server.member.voter => "it is not a voter",
        _ if !server.alive => "it does not respond",
        _ if server.disk.awaits_segment() => "its next log segment is still being prepared",
        _ if server.disk.full => "its disk is full",
        _ if server.stalled => "it takes no new entries",
        _ if server.stopping => "it is shutting down",
        _ => return Ok(Decision::Last(MembershipStep::Transfer(server.id()))),
    };
    Err(Impossible::UnfitVoter(server.member.name.clone(), why))
}

fn may_stop(view: &View, server: &Server) -> StopVerdict {
    let others = view.voters().filter(|it| it.id() != server.id());
    // If full logs have ended all writes, a stop for a larger disk costs nothing more.
    let has_room =
        |voter: &&Server| voter.alive && (!voter.disk.full || voter.disk.awaits_segment());
    let needs_room = view.voters().filter(has_room).count() >= view.quorum();
    let only_lacks_room = |voter: &Server| !needs_room && voter.alive && voter.disk.full;
    let is_available =
        |it: &&Server| !it.stopping && (it.healthy && it.can_append() || only_lacks_room(it));
    let (available, quorum) = (others.clone().filter(is_available).count(), view.quorum());
    let count = format!("{available} healthy voters remain, and the quorum is {quorum}");
    let unavailable = names(others.filter(|it| !is_available(it)));
    let (safe, reason) = match available >= quorum {
        _ if !view.lagging.is_empty() => (false, SHARDS_LAG.to_owned()),
        _ if !server.member.voter => (true, "it is not a voter".to_owned()),
        true if !needs_room => (
            true,
            "full disks have already stopped all writes".to_owned(),
        ),
        true => (true, count),
        false if unavailable.is_empty() => (false, format!("{count}; add a server first")),
        false => (false, format!("{count}; wait for {unavailable}")),
    };
    StopVerdict {
        name: server.member.name.clone(),
        safe,
        reason,
    }
}
