//! Tests of how often the lease clock moves at feature level 2, and how soon a session expires.

use curia_fsm::sessions::BEGUN_PER_TICK_MAX;

use super::*;

#[test]
fn a_session_ends_within_a_tenth_after_two_ttls_whenever_it_was_renewed() {
    for after_ms in (0..TTL_MS).step_by(20) {
        let mut cluster = Cluster::new(2);
        cluster.session(SessionVerb::Create, 2);
        cluster.pass(after_ms, 2);
        cluster.session(SessionVerb::Renew, 2);
        let renewed_ns = cluster.now_ns;
        cluster.pass(3 * TTL_MS, 2);
        let lived_ms = (cluster.now_ns - renewed_ns) / MS;
        assert!(
            (2 * TTL_MS..=TTL_MS * 22 / 10).contains(&lived_ms),
            "{lived_ms} ms after a renewal at {after_ms} ms"
        );
    }
}

#[test]
fn the_clock_moves_more_often_only_while_ttls_are_pending() {
    let mut cluster = Cluster::new(2);
    cluster.session(SessionVerb::Create, 0);
    let mut renewals = 0;
    while cluster.now_ns < TTL_MS * MS {
        cluster.pass(20, 0);
        cluster.session(SessionVerb::Renew, 0);
        renewals += 1;
    }
    let moves = cluster.log.len() as u64 - 1 - renewals;
    let expected = 2 * TICKS_PER_TTL..=PENDING_TICKS_PER_TTL;
    assert!(expected.contains(&moves), "{moves} with renewals");
    cluster.pass(TTL_MS / 10, 0);
    let before = cluster.log.len();
    cluster.pass(TTL_MS, 0);
    let moves = (cluster.log.len() - before) as u64;
    assert!((1..=TICKS_PER_TTL).contains(&moves), "{moves} when idle");
}

#[test]
fn ttls_that_a_move_has_no_room_for_start_with_the_next_at_once() {
    let mut cluster = Cluster::new(2);
    for number in 0..2 * BEGUN_PER_TICK_MAX {
        let session = Session {
            id: number.to_string(),
            node: "n".into(),
            ttl_ms: TTL_MS,
            ..Session::default()
        };
        let op = SessionVerb::Create;
        let create = RecordOp::Session(SessionRequest { op, session });
        cluster.commit(create.encode(), 0);
    }
    cluster.session(SessionVerb::Create, 0);
    let mut moves_ms = Vec::new();
    while sessions_are_to_begin(cluster.replicas[0].fsm.store().tables()) {
        let before = cluster.log.len();
        cluster.pass(20, 0);
        moves_ms.extend((cluster.log.len() > before).then_some(cluster.now_ns / MS));
    }
    assert_eq!(moves_ms, [80, 160, 180, 200]);
}
