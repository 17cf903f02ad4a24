//! Tests of the rules for opt-outs, and for the steps of TLS.

use super::*;
use PortStep::{Accept, Dial, Off, Require};

/// The message of the only problem of servers at these steps, of which the first has these callers.
fn problem(steps: [PortStep; 3], callers: &[&str]) -> Option<String> {
    let mut members = cluster(3);
    for (member, step) in members.iter_mut().zip(steps) {
        figures(member).protection.step = step;
    }
    let first = &mut figures(&mut members[0]).protection;
    first.provisional_callers = callers.iter().map(|name| (*name).to_owned()).collect();
    let mut problems = assess("s0", &members, false).problems;
    assert!(problems.iter().all(|problem| problem.kind == "plain-text"));
    problems.pop().map(|problem| problem.message)
}

#[test]
fn the_agents_that_hold_up_the_next_step_are_named() {
    for (steps, callers, end) in [
        (
            [Accept, Off, Off],
            &["s1", "web"][..],
            "not yet accepted by s1, s2",
        ),
        ([Accept; 3], &["web"], "still come from s0, s1, s2, web"),
        ([Dial, Dial, Accept], &[], "still come from s2"),
        ([Dial; 3], &["a.dc2"], "still come from a.dc2"),
        ([Require, Dial, Dial], &[], "still accepted by s1, s2"),
    ] {
        let message = problem(steps, callers).unwrap();
        assert!(message.ends_with(end), "{message}");
    }
    assert_eq!(problem([Require; 3], &[]), None);
    assert_eq!(problem([Off; 3], &[]), None);

    let many: Vec<_> = (0..=CALLERS_NAMED_MAX).map(|at| format!("c{at}")).collect();
    let many: Vec<_> = many.iter().map(String::as_str).collect();
    assert!(problem([Dial; 3], &many).unwrap().ends_with(" and others"));
    assert!(!problem([Dial; 3], &many[1..]).unwrap().contains("others"));
}

#[test]
fn an_opt_out_is_shown_and_is_no_problem() {
    let mut members = cluster(3);
    for at in [2, 0] {
        figures(&mut members[at]).protection.insecure_settings =
            vec!["insecure.server_port".into()];
    }
    let status = assess("s0", &members, false);
    assert_eq!(status.verdict, Verdict::Healthy);
    let [shown] = &status.insecure[..] else {
        panic!("{status:?}");
    };
    assert_eq!(shown.setting, "insecure.server_port");
    assert_eq!(shown.agents, ["s0", "s2"]);
}
