//! Outage recovery: the peer set that `raft/peers.json` forces, and the first election after it.
//!
//! A recovered set begins a new *epoch*. Servers of different epochs exchange no Raft messages, and changes
//! logged in an earlier epoch have no effect. The epoch consists of a count and a hash of the listed servers, so
//! servers that were given different files never mistake each other for peers.

use curia_collections::ColdSort;
use curia_wal::Recovered;
use wire::{Hello, Index, Member, PeerSet, ServerId, ShardId, Uuid, limits};
use xxhash_rust::xxh64::xxh64;

use crate::{
    Roster,
    change::depart,
    peers_file::{InvalidPeers, Listed, PEERS_FILE},
};

/// The peer set that `listed` forces on the server `own`, whose newest peer set is `current`.
pub fn recovered(
    current: &PeerSet,
    own: ServerId,
    listed: &[Listed],
) -> Result<PeerSet, InvalidPeers> {
    let mut members: Vec<Member> = Vec::new();
    for entry in listed {
        let member = look_up(current, own, entry)?;
        let is_twin = |it: &&Member| it.raft_id == member.raft_id || it.address == member.address;
        if let Some(twin) = members.iter().find(is_twin) {
            return Err(InvalidPeers(format!(
                "the id or address of server {} is listed twice",
                twin.name
            )));
        }
        members.push(member);
    }
    members.cold_sort_by_key(|member| member.raft_id);
    let voters = members.iter().filter(|member| member.voter).count();
    if !(1..=limits::VOTERS_MAX).contains(&voters) {
        let max = limits::VOTERS_MAX;
        return Err(InvalidPeers(format!(
            "{voters} voters are listed; list 1 to {max}"
        )));
    }
    if members.iter().all(|member| member.raft_id != own) {
        return Err(InvalidPeers(
            "this server is not listed; list it, or do not start it".to_owned(),
        ));
    }
    let mut next = PeerSet {
        epoch: next_epoch(current, &members),
        members,
        index: Index(0),
        follows: Index(0),
        superseded: Vec::new(),
        ..current.clone()
    };
    for member in &current.members {
        if next.member(member.raft_id).is_none() {
            depart(&mut next, member);
        }
    }
    let departed = std::mem::take(&mut next.departed).into_iter();
    next.departed = departed
        .filter(|it| next.member(it.member.raft_id).is_none())
        .collect();
    assert!(
        next.is_recovering() && (current.is_recovering() || next.epoch != current.epoch),
        "a recovery leaves the epoch that a leader has confirmed"
    );
    Ok(next)
}

fn look_up(current: &PeerSet, own: ServerId, entry: &Listed) -> Result<Member, InvalidPeers> {
    // A failed recovery may have listed too few servers, so its left-out servers can be listed again. A server
    // that has left may hold the last copy of the data.
    let departed = current.departed.iter().map(|it| &it.member);
    let known = departed
        .filter(|it| current.is_recovering() || it.raft_id == own)
        .chain(&current.members);
    let node_id = Uuid::parse(&entry.id);
    let found = known.filter(|member| Some(member.node_id) == node_id);
    let Some(member) = found.max_by_key(|member| member.raft_id == own) else {
        let known = current.members.iter();
        let known: Vec<String> = known
            .map(|member| format!("{} ({})", member.node_id, member.name))
            .collect();
        return Err(InvalidPeers(format!(
            "id {:?} is not in this server's peer set, which has {}; a new server joins after the recovery",
            entry.id,
            known.join(", ")
        )));
    };
    let address: core::net::SocketAddr = (entry.address.parse())
        .map_err(|_| InvalidPeers(format!("address {:?} is not IP:PORT", entry.address)))?;
    Ok(Member {
        address: address.to_string(),
        voter: !entry.non_voter,
        ..member.clone()
    })
}

/// The number of recoveries that an epoch has behind it.
pub(crate) fn count_of(epoch: u64) -> u64 {
    epoch >> 32
}

/// The count stays the same until a leader has confirmed a recovery, so that an interrupted one can be repeated.
fn next_epoch(current: &PeerSet, members: &[Member]) -> u64 {
    let count = count_of(current.epoch) + u64::from(!current.is_recovering());
    let mut listed = Vec::new();
    for member in members {
        listed.extend(member.raft_id.0.to_le_bytes());
        listed.push(u8::from(member.voter));
    }
    count << 32 | xxh64(&listed, 0) >> 32
}

/// A server and its peer set, of which [`explain_epochs`] speaks.
struct Side<'s> {
    /// The server's name for a message.
    name: &'s str,
    id: ServerId,
    peers: &'s PeerSet,
}

/// [`explain_epochs`] for the server `own` with the peer set `peers`, and the sender of `hello` with `theirs`.
pub(crate) fn explain_epochs_of(
    own: ServerId,
    peers: &PeerSet,
    hello: &Hello,
    theirs: &PeerSet,
) -> String {
    let member = peers.member(own);
    let name = member.map_or_else(|| own.to_string(), |member| member.name.clone());
    let side = |name, id, peers| Side { name, id, peers };
    explain_epochs([
        side(&name, own, peers),
        side(&hello.name, hello.raft_id, theirs),
    ])
}

/// Why two servers of different epochs refuse each other, and the remedy. Both log the same text. Either may hold
/// the only copy of some writes, so the remedy never deletes anything.
fn explain_epochs(mut sides: [Side<'_>; 2]) -> String {
    sides.cold_sort_by_key(|side| side.peers.epoch);
    let [old, new] = &sides;
    let (name, recovered) = (old.name, new.name);
    let list: Vec<&str> = new.peers.members.iter().map(|it| &*it.name).collect();
    let list = list.join(" ");
    let is_same_count = count_of(old.peers.epoch) == count_of(new.peers.epoch);
    let explanation = match (is_same_count, new.peers.is_recovering()) {
        (true, true) if old.peers.is_recovering() => {
            "they were recovered with different lists. Stop both, run `curia operator raft recover` on each \
             with the same list, and start them again"
                .to_owned()
        }
        (true, _) => "they were recovered with different lists, and each may hold writes that the other lacks. \
             Choose the one to continue with; stop the other, move its data directory aside, and start it with an \
             empty one"
            .to_owned(),
        (false, true) if new.peers.member(old.id).is_some() => format!(
            "the recovery of {recovered} lists {name}, which was not recovered. Keep the data of {name}: stop it, \
             run `curia operator raft recover -data-dir=DIR {list}` on it, and start it again"
        ),
        (false, true) => format!(
            "the recovery of {recovered} leaves out {name}, and has elected no leader yet. Keep {name} stopped, or \
             run `curia operator raft recover` on all survivors with a list that includes it"
        ),
        (false, false) => format!(
            "the cluster of {recovered} was recovered without the data of {name}, which may hold writes that the \
             cluster lacks. To let {name} join again, stop it, move its data directory aside, and start it with an \
             empty one"
        ),
    };
    format!(
        "server {name} is in recovery epoch {:x}, and {recovered} in recovery epoch {:x}: {explanation}",
        old.peers.epoch, new.peers.epoch
    )
}

/// What a server waits for before it campaigns in a recovered set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Awaited {
    /// The report of the server with this name and address.
    #[error(
        "waiting for server {0} at {1}, which {PEERS_FILE} lists; recover it with the same list and start it"
    )]
    Report(String, String),
    /// The election of this voter.
    #[error("waiting for server {0} to lead, which has the most complete log")]
    Leader(String),
    /// Another recovery, because this non-voter is ahead.
    #[error(
        "the non-voter {0} has the most complete log; recover again, with it as a voter or without it"
    )]
    Recovery(String),
}

/// Whether `own` may campaign in a recovered set that no leader has confirmed. A quorum of the listed servers may
/// lack committed entries that another listed server has, so only the most complete log of all may win. `last` is
/// the term and index of the last entry.
pub fn may_campaign(
    peers: &PeerSet,
    own: ServerId,
    last: (u64, u64),
    roster: &Roster,
) -> Result<(), Awaited> {
    let others = peers.members.iter().filter(|it| it.raft_id != own);
    let reported = others.map(|member| (roster.last_entry(member.raft_id), member));
    if let Some((_, member)) = reported.clone().find(|(theirs, _)| theirs.is_none()) {
        return Err(Awaited::Report(member.name.clone(), member.address.clone()));
    }
    let ahead = reported.filter(|(theirs, _)| *theirs > Some(last));
    match ahead.max_by_key(|(theirs, member)| (*theirs, member.voter)) {
        None => Ok(()),
        Some((_, member)) if member.voter => Err(Awaited::Leader(member.name.clone())),
        Some((_, member)) => Err(Awaited::Recovery(member.name.clone())),
    }
}

/// The system shard's peer set in a log, or a stand-in if the log has lost it.
pub fn newest_peer_set(recovered: &Recovered, joined: &PeerSet) -> PeerSet {
    match first_stored(recovered) {
        Some((ShardId(0), peers)) => peers,
        // Only another shard still knows the epoch. Its index means nothing in the system shard, and would
        // spread to the peers as a newer set.
        Some((_, other)) if other.epoch != joined.epoch => PeerSet {
            index: Index(0),
            follows: Index(0),
            ..other
        },
        _ => joined.clone(),
    }
}

/// The lowest shard of a log whose peer set is intact, and that set.
pub fn first_stored(recovered: &Recovered) -> Option<(ShardId, PeerSet)> {
    recovered.shards.iter().find_map(|(shard, found)| {
        let peers = PeerSet::decode(&found.checkpoint.configuration).ok()?;
        Some((*shard, peers))
    })
}
