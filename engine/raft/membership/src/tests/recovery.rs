//! Tests of `raft/peers.json`, and of the first election after an outage recovery.

use wire::limits::VOTERS_MAX;

use super::{roster::roster, *};
use crate::{
    Report,
    peers_file::{InvalidPeers, Listed},
    recovery::{may_campaign, recovered},
};

/// A file that lists these servers, each at an address of its own.
fn file(text: &str) -> Vec<Listed> {
    let members = peers(text).members.into_iter();
    let listed = members.map(|member| Listed {
        id: member.node_id.to_string(),
        address: format!("127.0.0.1:{}", member.raft_id.0),
        non_voter: !member.voter,
    });
    listed.collect()
}

fn recover(current: &PeerSet, text: &str) -> Result<PeerSet, InvalidPeers> {
    recovered(current, id("a"), &file(text))
}

#[test]
fn the_listed_servers_become_the_peer_set() {
    let current = peers("a; b; c; d nonvoter; set index=9 superseded=c");
    let next = recover(&current, "d; a; b nonvoter").unwrap();
    let members = next
        .members
        .iter()
        .map(|it| (&*it.name, &*it.address, it.voter));
    let expected = [
        ("a", "127.0.0.1:97", true),
        ("b", "127.0.0.1:98", false),
        ("d", "127.0.0.1:100", true),
    ];
    assert_eq!(members.collect::<Vec<_>>(), expected);
    assert!(next.is_recovering() && next.superseded.is_empty());
    assert_eq!(next.departed[0].member.name, "c");
}

#[test]
fn an_invalid_list_is_refused() {
    let others = many("s", VOTERS_MAX - 1, "");
    let current = peers(&format!("a; b; {others}"));
    assert!(recover(&current, &format!("a; {others}")).is_ok());
    for (text, cause) in [
        ("a; x", "is not in this server's peer set"),
        ("a; b; b", "server b is listed twice"),
        ("b", "this server is not listed"),
        ("a nonvoter", "0 voters are listed"),
        (&format!("a; b; {others}"), "10 voters are listed"),
    ] {
        let why = recover(&current, text).unwrap_err().to_string();
        assert!(why.contains(cause), "{text}: {why}");
    }
    for (address, cause) in [
        ("b:8300", "is not IP:PORT"),
        ("127.0.0.1:97", "listed twice"),
    ] {
        let mut listed = file("a; b");
        listed[1].address = address.to_owned();
        assert!(
            recovered(&current, id("a"), &listed)
                .unwrap_err()
                .to_string()
                .contains(cause)
        );
    }
}

#[test]
fn a_node_id_names_this_server_or_else_the_latest_incarnation() {
    let mut current = peers("a; b; a' nonvoter; b' nonvoter");
    for at in [0, 1] {
        current.members[at + 2].node_id = current.members[at].node_id;
    }
    let next = recover(&current, "a; b").unwrap();
    assert!(next.is_voter(id("a")) && next.is_voter(id("b'")));
}

#[test]
fn servers_share_an_epoch_only_if_they_were_given_the_same_list() {
    let current = peers("a; b; c; set index=9");
    let epoch = |current: &PeerSet, text| recover(current, text).unwrap().epoch;
    let first = recover(&current, "a; b").unwrap();
    assert_eq!(epoch(&peers("a; b; d"), "b; a"), first.epoch);
    assert_ne!(epoch(&current, "a; c"), first.epoch);
    assert_ne!(epoch(&current, "a; b nonvoter"), first.epoch);
    // An unconfirmed recovery can be repeated or corrected.
    assert_eq!(recover(&first, "a; b").as_ref(), Ok(&first));
    assert_eq!(epoch(&first, "a; c"), epoch(&current, "a; c"));
    let confirmed = PeerSet {
        index: Index(12),
        ..first.clone()
    };
    assert_ne!(epoch(&confirmed, "a; b"), first.epoch);
    assert!(recover(&confirmed, "a; c").is_err());
}

#[test]
fn only_the_most_complete_log_of_all_listed_servers_campaigns() {
    let set = peers("a; b; c nonvoter; set epoch=7");
    let verdict = |reports: &[(&str, (u64, u64))]| {
        let mut roster = roster("a", &set, 10);
        for &(from, last) in reports {
            roster.take(
                id(from),
                Report {
                    last,
                    ..Report::default()
                },
            );
        }
        may_campaign(&set, id("a"), (2, 5), &roster)
            .err()
            .map_or(String::new(), |why| why.to_string())
    };
    assert_eq!(verdict(&[("b", (2, 5)), ("c", (1, 9))]), "");
    assert!(verdict(&[("b", (2, 5))]).starts_with("waiting for server c at c:8300"));
    assert!(verdict(&[("b", (3, 4)), ("c", (3, 4))]).starts_with("waiting for server b to lead"));
    assert!(verdict(&[("b", (2, 5)), ("c", (2, 6))]).starts_with("the non-voter c has"));
}
