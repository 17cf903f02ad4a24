//! Tests of the repair of a log's end.

use super::*;

/// The batch in which a new leader's entries replaced others is unreadable, and a later batch carries a
/// commit index. That index must not be taken to cover the replaced entries: they would be applied, and
/// acknowledged entries would be lost.
#[test]
fn entries_that_a_lost_batch_replaced_are_not_taken_for_committed() {
    let damaged = || {
        let (server, mut log) = Server::with(&[1, 1, 1], 2);
        let state = |commit| HardState {
            term: Term(2),
            vote: A.0,
            commit: Index(commit),
        };
        log.put_hard_state(SHARD, state(2), true);
        let entry = EntryRef {
            index: Index(4),
            term: Term(2),
            kind: 0,
            data: b"x",
        };
        log.append(SHARD, entry);
        server.flush(&mut log);
        log.put_hard_state(SHARD, state(4), true);
        server.flush(&mut log);
        drop(log);
        server.damage(5);
        let log = server.restart();
        (server, log)
    };
    let leader = Peer::leader(2, &[1, 1, 2]);
    heal(
        damaged,
        &[(A, &leader), (B, &Peer::follower(2, &[1, 1]))],
        |_, log| assert_eq!(held(log), (1, vec![1, 1, 2])),
    );
}

/// A tail comes from one leader: not the first entries from one and the rest from its successor, whose
/// log has other entries in their place.
#[test]
fn a_tail_comes_from_one_leader_alone() {
    let (server, mut log, mut shard_repair) = in_doubt();
    let mut take = |from, response| server.take(&mut shard_repair, &mut log, from, response);
    take(B, follower(5));
    assert!(take(A, chunk(5, 2, &[5, 5], 4)));
    // B was elected meanwhile, without the entries that A had alone.
    assert!(!take(B, chunk(6, 4, &[6], 4)), "all of B's log is wanted");
    take(A, follower(6));
    assert!(take(B, chunk(6, 2, &[3, 3, 6], 4)));
    assert_eq!(held(&log), (1, vec![3, 3, 6]));
    assert!(shard_repair.is_whole(&log));
}

/// A leader that was deposed and does not know it yet is not followed.
#[test]
fn a_deposed_leader_repairs_no_tail() {
    let (server, mut log, mut shard_repair) = in_doubt();
    let mut take = |from, response| server.take(&mut shard_repair, &mut log, from, response);
    assert!(!take(A, chunk(5, 2, &[5], 3)), "B was not heard yet");
    take(B, follower(6));
    assert!(!take(A, chunk(5, 2, &[5], 3)));
    assert!(take(B, chunk(6, 2, &[6], 3)));
    // Another election is under way: its winner may know more.
    take(A, follower(7));
    take(B, chunk(6, 3, &[6], 3));
    assert!(!shard_repair.is_whole(&log));
}

/// Its vote at the newest term that anybody knows is its own afterwards: it may have given it away.
#[test]
fn a_lost_tail_is_the_leaders_and_the_vote_is_spent() {
    let leader = Peer::leader(4, &[1, 1, 2, 2, 4, 4, 4]);
    let peers = [(A, &leader), (B, &Peer::follower(4, &[1, 1, 2, 2, 4]))];
    let damaged = || Server::damaged(&[1, 1, 2, 2], 3, 5);
    let (_, log) = damaged();
    assert!(log.hard_state_in_doubt(SHARD), "the last batch is lost");
    heal(damaged, &peers, |_, log| {
        assert_eq!(held(log), (1, vec![1, 1, 2, 2, 4, 4, 4]));
        let state = log.hard_state(SHARD);
        assert_eq!((state.term, state.vote), (Term(4), OWN.0));
    });
}

/// A later record shows how far the log had gone, so only the entries are in doubt. The log is not intact
/// with the first entry that the leader sends: the rest of what it acknowledged must come back too.
#[test]
fn a_lost_tail_of_known_length_is_taken_to_its_end() {
    let damaged = || {
        let (server, mut log) = Server::with(&[1, 1, 2, 2, 2, 2], 3);
        let known = log.recovered(SHARD).unwrap();
        log.put_checkpoint(SHARD, known.checkpoint);
        server.flush(&mut log);
        drop(log);
        for index in 4..=7 {
            server.damage(index);
        }
        let log = server.restart();
        (server, log)
    };
    let (_, log) = damaged();
    let gaps = log.gaps(SHARD);
    assert_eq!(
        (
            gaps.len(),
            gaps[0].last,
            gaps[0].next,
            log.hard_state_in_doubt(SHARD)
        ),
        (1, Some(Index(7)), None, false)
    );
    let leader = Peer::leader(2, &[1, 1, 2, 2, 2, 2]);
    let peers = [(A, &leader), (B, &Peer::follower(2, &[1, 1, 2]))];
    heal(damaged, &peers, |_, log| {
        assert_eq!(held(log), (1, vec![1, 1, 2, 2, 2, 2]));
    });
    // Where the leader has less, what was lost was never committed.
    let shorter = Peer::leader(3, &[1, 1]);
    let peers = [(A, &shorter), (B, &Peer::follower(3, &[1, 1]))];
    heal(damaged, &peers, |_, log| {
        assert_eq!(held(log), (1, vec![1, 1]));
        assert_eq!(log.hard_state(SHARD).term, Term(3));
    });
}
