//! Tests of `default` and `consistent` reads that followers answer themselves.

use std::thread;

use crate::cluster::{
    check,
    group::{Group, STEADY},
    network::Network,
    server::Server,
    wait_for,
};

const MODES: [&str; 2] = ["", "&consistent"];
const ANSWERED: &str = "curia.follower_reads.answered";
const FORWARDED: &str = "curia.follower_reads.forwarded";

/// The value, or why the read has failed.
fn current_value(server: &Server, mode: &str) -> Result<String, String> {
    let answer = server.http().get(&format!("/v1/kv/key?raw{mode}"));
    let answer = answer.map_err(|why| format!("{why:?}"))?;
    check(answer.status == 200, || answer.text())?;
    assert_eq!(answer.header("x-consul-lastcontact"), "0");
    assert_eq!(answer.header("x-consul-knownleader"), "true");
    Ok(answer.text())
}

/// Reads until `server` has answered in each mode from its own state. Every answer must be `value`.
fn wait_until_it_answers(server: &Server, value: &str) {
    for mode in MODES {
        let before = server.metric(ANSWERED);
        wait_for("a follower answers a read itself", || {
            assert_eq!(current_value(server, mode)?, value);
            check(server.metric(ANSWERED) > before, || {
                format!("{} were forwarded", server.metric(FORWARDED))
            })
        });
    }
}

#[test]
fn followers_read_every_acknowledged_write_on_their_fronts() {
    let group = Group::formed(3, &["-executors=4", STEADY]);
    let term = group[0].term();
    let followers = group.followers();
    let mut round = 0;
    wait_for("each follower answers 100 reads itself", || {
        for writer in 0..3 {
            for (at, mode) in followers.iter().flat_map(|at| MODES.map(|it| (*at, it))) {
                round += 1;
                group[writer].put_through_elections("/v1/kv/key", round.to_string().as_bytes());
                assert_eq!(current_value(&group[at], mode)?, round.to_string());
            }
        }
        let answered: Vec<_> = (followers.iter().map(|at| group[*at].metric(ANSWERED))).collect();
        check(answered.iter().all(|count| *count >= 100.0), || {
            format!("{answered:?}")
        })
    });

    assert_eq!(group[0].term(), term, "an election without a fault");
}

#[test]
fn reads_wait_for_the_next_leader_while_the_leader_is_paused() {
    let mut group = Group::formed(3, &["-executors=4"]);
    let (leader, followers) = (group.wait_for_leader(), group.followers());
    group[leader].put_through_elections("/v1/kv/key", b"before");
    wait_until_it_answers(&group[followers[0]], "before");
    let forwarded = group[followers[0]].metric(FORWARDED);
    group[leader].pause();
    thread::scope(|scope| {
        for mode in MODES {
            let http = group[followers[0]].http();
            let path = format!("/v1/kv/key?raw{mode}");
            scope.spawn(move || assert_eq!(http.get(&path).unwrap().text(), "before"));
        }
    });
    wait_for("the reads count as forwarded", || {
        let now = group[followers[0]].metric(FORWARDED);
        check(now > forwarded, || format!("{now}"))
    });
    group[followers[1]].put_through_elections("/v1/kv/key", b"after");
    group[leader].resume();
    wait_until_it_answers(&group[leader], "after");
}

/// The old leader still reaches one follower, and the other three have gone on.
#[test]
fn a_follower_that_is_cut_off_with_its_leader_answers_nothing() {
    let Some(network) = Network::enter() else {
        return;
    };
    let group = Group::formed(5, &["-set=performance.rpc_hold_timeout=300ms"]);
    let (leader, followers) = (group.wait_for_leader(), group.followers());
    let (follower, majority) = (&group[followers[0]], &followers[1..]);
    group[leader].put_through_elections("/v1/kv/key", b"before");
    wait_until_it_answers(follower, "before");
    for at in majority {
        network.cut(group[leader].ip, group[*at].ip);
        network.cut(follower.ip, group[*at].ip);
    }
    group[majority[0]].put_through_elections("/v1/kv/key", b"after");
    for mode in MODES {
        let failure = current_value(follower, mode).unwrap_err();
        assert!(failure.contains("No cluster leader"), "{failure}");
    }
    let stale = follower.http().get("/v1/kv/key?raw&stale").unwrap();
    assert_eq!(stale.text(), "before");
    network.heal();
    wait_until_it_answers(follower, "after");
}
