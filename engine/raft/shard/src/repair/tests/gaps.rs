//! Tests of the repair of gaps in a log.

use super::*;

/// Both peers answer for a gap, and the server takes both answers in one wake-up. The follower's answer
/// fills the gap. The leader's must not then be taken for the beginning of its tail, which would cut off
/// the acknowledged entries after it without recording any doubt.
#[test]
fn a_second_answer_for_a_gap_cuts_nothing_off() {
    let terms = [1, 1, 2, 2, 2];
    let (server, mut log) = Server::damaged(&terms, 3, 4);
    let mut shard_repair = ShardRepair::new(
        SHARD,
        OWN,
        &configuration().initial_peer_set(),
        &mut log,
        ROUND,
        false,
    );
    let RepairRequest::Entries(fetch) = shard_repair.question(&log) else {
        panic!("no snapshot is on offer");
    };
    for (from, peer) in [(B, Peer::follower(3, &terms)), (A, Peer::leader(3, &terms))] {
        let answer = PeerResponse::Entries(peer.entries(&fetch));
        server.take(&mut shard_repair, &mut log, from, answer);
        assert!(shard_repair.is_whole(&log));
        assert_eq!(held(&log), (1, terms.to_vec()));
    }
}
curia_fault::pins!(a_second_answer_for_a_gap_cuts_nothing_off: LateAnswerTaken);

#[test]
fn a_gap_is_filled_by_any_server_that_holds_the_entry_behind_it() {
    let peers = [
        (A, &Peer::leader(3, &[1, 1, 2, 2, 2]).compacted(5)),
        (B, &Peer::follower(3, &[1, 1, 2, 2, 2])),
    ];
    let damaged = || Server::damaged(&[1, 1, 2, 2, 2], 3, 4);
    heal(damaged, &peers, |_, log| {
        assert_eq!(held(log), (1, vec![1, 1, 2, 2, 2]), "no snapshot is needed");
        assert_eq!(log.hard_state(SHARD).vote, A.0, "its vote is not in doubt");
    });
}

/// The repair ends even if the entry after the gap was replaced elsewhere and no peer holds it.
#[test]
fn a_gap_in_a_history_that_was_given_up_is_replaced_by_the_leaders_log() {
    let leader = Peer::leader(5, &[1, 1, 3, 5]);
    let peers = [(A, &leader), (B, &Peer::follower(5, &[1, 1, 3]))];
    let damaged = || Server::damaged(&[1, 1, 2, 2, 2], 3, 5);
    heal(damaged, &peers, |_, log| {
        assert_eq!(held(log), (1, vec![1, 1, 3, 5]));
        assert_eq!(log.hard_state(SHARD).vote, OWN.0);
    });
}

#[test]
fn only_a_leader_of_the_newest_term_can_say_that_a_history_was_given_up() {
    let (server, mut log) = Server::damaged(&[1, 1, 2, 2, 2], 3, 5);
    let mut shard_repair = ShardRepair::new(
        SHARD,
        OWN,
        &configuration().initial_peer_set(),
        &mut log,
        ROUND,
        false,
    );
    let mut refuse = |from, term, leader| {
        let refusal = EntriesChunk {
            term: Term(term),
            leader,
            refused: true,
            other_history: true,
            round: ROUND,
            ..EntriesChunk::default()
        };
        server.take(
            &mut shard_repair,
            &mut log,
            from,
            PeerResponse::Entries(refusal),
        )
    };
    assert!(!refuse(A, 5, true), "B was not heard yet");
    assert!(!refuse(B, 6, false), "it may only be behind");
    assert!(!refuse(A, 5, true), "B knows a later term");
    assert!(refuse(A, 6, true));
}
