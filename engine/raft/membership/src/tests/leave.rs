//! Tests of what a server waits for before it leaves.

use super::*;
use crate::leave::wait_before_leave;

/// The wait of `b`. The peer set of a second shard may follow after `|`.
fn wait(text: &str) -> String {
    let system = view(text.split('|').next().unwrap());
    let sets = text.split('|').map(|it| Some(peers(it))).collect();
    let wait = wait_before_leave(id("b"), &crate::autopilot::state(&system, 1), &sets);
    wait.map_or_else(String::new, |it| format!("{} {:?}", it.server, it.limit))
}

#[test]
#[rustfmt::skip]
fn a_voter_waits_only_for_a_server_that_will_vote_again() {
    table(&[
        ("a leader; b; c", ""),
        ("a leader; b", ""),
        ("a leader; b; set left=c", "c 5s"),
        ("a leader; b; d; set left=c", ""),
        ("a leader; b; c' starting; set left=c", "c 30s"),
        ("a leader; b; c' nonvoter v=2; set left=c", "c 30s"),
        ("a leader; b; c'; set left=c | a; b; c' nonvoter", "c 30s"),
        ("a leader; b; c'; set left=c | a; b; c'", ""),
        ("a leader; b; c; d nonvoter; set superseded=d", "d 30s"),
        ("a leader; b; c; d nonvoter", ""),
        ("a leader; b nonvoter; c' nonvoter; set left=c", ""),
        ("a leader; b; c' nonvoter failed; set left=c", ""),
        ("a leader; b; c' nonvoter replica; set left=c", ""),
        ("a leader; b; c' nonvoter v=0.9; set left=c", ""),
        ("a leader zone=1; b; c' nonvoter zone=1; set left=c zones", ""),
    ], wait);
}
