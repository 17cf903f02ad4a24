//! Tests of readiness. The server that is asked is the last one of the system shard's view.

use wire::limits::VOTERS_MAX;

use super::*;
use crate::{
    autopilot::state,
    clients::{ClusterNews, Standing},
    operator::ClusterState,
    readiness::{NotReady, SILENT_MS, ShardFacts, of_client, of_server},
};

fn in_words(verdict: Result<(), NotReady>) -> String {
    match verdict {
        Ok(()) => "ready".to_owned(),
        Err(NotReady::NoLeader(shard)) => format!("no leader @{shard}"),
        Err(NotReady::Behind(shard)) => format!("behind @{shard}"),
        Err(NotReady::AwaitsVote(shard)) => format!("awaits vote @{shard}"),
        Err(NotReady::Predecessor(shard)) => format!("predecessor @{shard}"),
        Err(other) => format!("{other:?}"),
    }
}

/// `|` separates the shards. `leader_state` gets the system shard's view.
fn verdict_with(text: &str, leader_state: impl Fn(View) -> Option<ClusterState>) -> String {
    let views = Vec::from_iter(text.split('|').map(view));
    let own = views[0].servers.last().unwrap().id();
    let shards = Vec::from_iter(views.iter().map(|view| ShardFacts {
        peers: view.peers.clone(),
        has_leader: view.voters().any(|it| it.member.leader),
        is_current: view.server(own).is_some_and(|it| it.healthy),
    }));
    in_words(of_server(
        own,
        &shards,
        leader_state(views[0].clone()).as_ref(),
    ))
}

fn verdict(text: &str) -> String {
    verdict_with(text, |view| Some(state(&view, 2)))
}

#[test]
#[rustfmt::skip]
fn a_voter_is_ready_when_it_is_current_and_has_the_only_vote_of_its_node_in_every_shard() {
    assert_eq!(of_server(id("a"), &[], None), Err(NotReady::NoMember));
    table(&[
        ("a leader", "ready"),
        ("a leader; b failed; c", "ready"),
        ("a leader; b silent; b'; c", "ready"),
        ("a; b; c", "no leader @0"),
        ("a leader; b; c behind", "behind @0"),
        ("a leader; b; c silent; c'", "predecessor @0"),
        ("a leader; b; c nonvoter replica", "NeedsState"),
        ("a leader; b; c | a; b leader; c", "ready"),
        ("a leader; b; c | a leader; b", "NoMember"),
        ("a leader; b; c | a; b; c", "no leader @1"),
        ("a leader; b; c | a leader; b; c behind", "behind @1"),
        ("a leader; b; c | a leader; b; c nonvoter", "awaits vote @1"),
        ("a leader; b; c' | a leader; b; c silent; c'", "predecessor @1"),
    ], |text| verdict_with(text, |_| None));
}

#[test]
#[rustfmt::skip]
fn a_non_voter_is_ready_only_if_autopilot_will_not_promote_it() {
    const AWAITS: &str = "awaits vote @0";
    let all_but_one = format!("a leader; {}", many("v", VOTERS_MAX - 2, ""));
    table(&[
        ("a leader; b; c nonvoter unstable", AWAITS),
        ("a leader; b; c silent; c' nonvoter unstable", AWAITS),
        ("a leader; b; c nonvoter replica", "ready"),
        ("a leader; b; c nonvoter replica behind", "behind @0"),
        ("a leader; b; c failed; c' nonvoter replica", "predecessor @0"),
        // Redundancy zones.
        ("a leader zone=x; b zone=y; c nonvoter zone=y; set zones", "ready"),
        ("a leader zone=x; b zone=y; c nonvoter zone=y", AWAITS),
        ("a leader zone=x; b zone=y; c nonvoter zone=z; set zones", AWAITS),
        ("a leader zone=x; b zone=y; c zone=z failed; d nonvoter zone=z; set zones", AWAITS),
        ("a leader zone=x; b zone=y; c zone=z silent; c' nonvoter zone=z; set zones", AWAITS),
        // Upgrade migration.
        ("a leader; b; c; d nonvoter v=2", "ready"),
        ("a leader; b; c; d nonvoter build=2; set version_tag", "ready"),
        ("a leader; b; c; d nonvoter v=2; set no_migration", AWAITS),
        ("a leader; b; c; d nonvoter v=2 unstable; e nonvoter v=2; f nonvoter v=2 unstable", AWAITS),
        ("a leader; b; c; d nonvoter v=2 behind; e nonvoter v=2; f nonvoter v=2", "ready"),
        ("d leader v=2; e v=2; f v=2; a nonvoter", "ready"),
        ("a leader; b; c silent; c' nonvoter v=2", AWAITS),
        ("a leader; b; c failed; c' nonvoter v=2", AWAITS),
        ("a leader; b; c' nonvoter v=2 unstable; set left=c", AWAITS),
        ("a leader; b; c; d nonvoter v=2 unstable flapping; set superseded=d", AWAITS),
        ("a leader; b; c; d nonvoter absent; e nonvoter v=2; set superseded=d", AWAITS),
        // The limit of voters.
        (&format!("{all_but_one}; b; c nonvoter"), "ready"),
        (&format!("{all_but_one}; b failed; c nonvoter"), AWAITS),
        (&format!("{all_but_one}; b failed; c nonvoter; set no_cleanup"), "ready"),
    ], verdict);
}

#[test]
#[rustfmt::skip]
fn a_replacement_is_ready_once_it_votes_and_the_stopped_server_does_not() {
    const AWAITS: &str = "awaits vote @0";
    let behind = |ms| format!("a leader; b; c behind contact_ms={ms}; d nonvoter v=2 stable_ms=9000");
    table(&[
        ("a leader; b; c silent; d nonvoter v=2", AWAITS),
        ("a leader v=2; b v=2; c v=2 silent; d nonvoter", AWAITS),
        ("a leader zone=x; b zone=y; c zone=z silent; d nonvoter zone=z; set zones", AWAITS),
        (&format!("a leader; {}; c silent; d nonvoter", many("v", VOTERS_MAX - 2, "")), AWAITS),
        ("a leader; b; c contact_ms=90; d nonvoter v=2 stable_ms=89", AWAITS),
        (&behind(SILENT_MS), AWAITS),
        // Spares that autopilot will not need.
        (&behind(SILENT_MS - 1), "ready"),
        ("a leader; b; c contact_ms=900; d nonvoter v=2 stable_ms=900", "ready"),
        ("a leader; b; c silent; d nonvoter replica", "ready"),
        ("a leader; b; c; d nonvoter silent; e nonvoter v=2", "ready"),
        ("a leader zone=x; b zone=y; c zone=z silent; d nonvoter zone=z; e nonvoter zone=y; set zones", "ready"),
        // After the promotion.
        ("a leader; b; c silent; d; set superseded=c", "predecessor @0"),
        ("a leader; b; c failed; d; set superseded=c zones", "predecessor @0"),
        ("a leader; b; d | a leader; b; c failed; d", "predecessor @1"),
        ("a leader; b; c failed; d; set superseded=c no_cleanup", "ready"),
        ("a leader; b; c; d v=2; set superseded=c", "ready"),
        ("a leader; b; c nonvoter absent; d; set superseded=c | a leader; b; c absent; d", "ready"),
    ], verdict);
}

#[test]
fn a_lack_of_memory_keeps_a_non_voter_but_a_leader_that_knows_too_little_does_not() {
    let after = |change: fn(&mut View)| {
        verdict_with("a leader; b nonvoter", |mut view| {
            change(&mut view);
            Some(state(&view, 2))
        })
    };
    let shrink = |it: &mut View| {
        it.needed_capacity_bytes = 2;
        it.servers[1].capacity_bytes = Some(1);
    };
    assert_eq!(after(shrink), "ready");
    assert_eq!(after(|it| it.servers.truncate(1)), "awaits vote @0");
    assert_eq!(after(|it| it.servers[1].profile = None), "awaits vote @0");
    assert_eq!(after(|it| it.servers[1].healthy = false), "awaits vote @0");
}

#[test]
fn a_client_agent_is_ready_when_it_is_admitted_and_all_shards_have_leaders() {
    assert_eq!(
        of_client(None, &Standing::Admitted),
        Err(NotReady::NoServer)
    );
    for (second_leader, reaches_leader, standing, expected) in [
        ("b:8300", true, Standing::Admitted, "ready"),
        ("", true, Standing::Admitted, "no leader @1"),
        ("b:8300", false, Standing::Admitted, "NoServer"),
        ("b:8300", true, Standing::Pending, "NotAdmitted"),
        (
            "b:8300",
            true,
            Standing::Forbidden("no".into()),
            "NotAdmitted",
        ),
    ] {
        let news = ClusterNews {
            leader: "a:8300".to_owned(),
            further_leaders: vec![second_leader.to_owned()],
            reaches_leader,
            ..ClusterNews::default()
        };
        assert_eq!(in_words(of_client(Some(&news), &standing)), expected);
    }
}
