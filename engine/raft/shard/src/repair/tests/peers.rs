//! Tests of a repair while the peer set differs from the one that the damaged log knows.

use wire::{PeerSet, PeerSetStatus};

use super::*;
use crate::open::stored_peer_set;

const C: ServerId = ServerId(3);

/// The peer set after C has replaced B.
fn replaced() -> PeerSet {
    let mut peers = configuration().initial_peer_set();
    let old = peers.members.iter_mut().find(|it| it.raft_id == B);
    old.unwrap().raft_id = C;
    peers.index = Index(3);
    peers
}

fn status(committed: PeerSet, changing: bool) -> PeerSetStatus {
    PeerSetStatus {
        committed,
        changing,
    }
}

/// A few rounds in which only these servers answer; A leads. Returns whether the repair is complete.
fn rounds(
    (server, log, repair): &mut (Server, Log, ShardRepair),
    answering: &[(ServerId, &PeerSetStatus)],
) -> bool {
    for &(from, status) in answering.iter().cycle().take(4 * answering.len()) {
        let RepairRequest::Entries(fetch) = repair.question(log) else {
            panic!("no snapshot was offered");
        };
        let peer = Peer {
            leader: from == A,
            ..Peer::leader(3, &[1, 3])
        };
        if !repair.take_peers(log, from, status, from == A) {
            let answer = PeerResponse::Entries(peer.entries(&fetch));
            server.take(repair, log, from, answer);
        }
    }
    repair.is_whole(log)
}

#[test]
fn an_added_voter_is_awaited_and_a_removed_one_is_not() {
    let (mut damaged, new) = (in_doubt(), status(replaced(), false));
    assert!(!rounds(&mut damaged, &[(A, &new), (B, &new)]));
    assert!(rounds(&mut damaged, &[(A, &new), (C, &new)]));
    assert_eq!(held(&damaged.1), (1, vec![1, 3]));
    let restarted = damaged.0.restart();
    assert_eq!(stored_peer_set(&restarted, SHARD), Some(replaced()));
}

/// A leader of a later term may have been elected by voters that this server does not know.
#[test]
fn a_voter_with_an_older_set_or_a_pending_change_does_not_count() {
    let new = status(replaced(), false);
    let old = status(configuration().initial_peer_set(), false);
    for unsettled in [old, status(replaced(), true)] {
        let mut damaged = in_doubt();
        assert!(!rounds(&mut damaged, &[(A, &new), (C, &unsettled)]));
        assert!(rounds(&mut damaged, &[(A, &new), (C, &new)]));
    }
}

#[test]
fn a_non_voter_is_not_awaited() {
    let mut peers = replaced();
    peers.members.push(Member {
        raft_id: ServerId(4),
        ..Member::default()
    });
    let new = status(peers, false);
    assert!(rounds(&mut in_doubt(), &[(A, &new), (C, &new)]));
}

#[test]
fn a_doubtful_vote_needs_the_peers_although_no_entry_is_lost() {
    let (server, mut log) = Server::with(&[1], 2);
    log.doubt_hard_state(SHARD);
    server.flush(&mut log);
    let found = Log::peek(&server.log_disk, IDENTITY).unwrap();
    assert_eq!(found.shards[&SHARD].gaps, []);
    assert_eq!(shards_to_repair(&found, &[SHARD]), [SHARD]);
}
curia_fault::pins!(a_doubtful_vote_needs_the_peers_although_no_entry_is_lost: DoubtForgotten);

/// The system shard has replaced B by C, and this shard has not followed. With C, its quorums would be others.
#[test]
fn a_shard_that_has_lost_its_peer_set_takes_its_leaders_and_not_the_system_shards() {
    let (shard, own) = (ShardId(1), configuration().initial_peer_set());
    let server = Server::default();
    let mut log = Log::create(&server.log_disk, log_config(), IDENTITY).unwrap();
    log.put_hard_state(shard, HardState::default(), true);
    let mut repair = ShardRepair::new(shard, OWN, &replaced(), &mut log, ROUND, false);
    assert!(!repair.is_whole(&log));
    // Another server under repair may have guessed as well.
    assert!(!repair.take_peers(&mut log, C, &status(own.clone(), false), false));
    assert!(repair.take_peers(&mut log, A, &status(own.clone(), false), true));
    server.flush(&mut log);
    assert_eq!(stored_peer_set(&server.restart(), shard), Some(own));
}
