//! Tests of peer admission, and of the addresses at which peers are reached.

use wire::{Hello, Role, ShardId};

use super::*;
use crate::{Admission, Directory, Greeting, LEADERLESS_HOLD};

fn directory(own: &str, process: u64, set: &PeerSet) -> Directory {
    let mut directory = Directory::new(id(own), process);
    directory.learn(ShardId(0), set);
    directory
}

/// The greeting of the server that `text` describes, after encoding and decoding.
fn greeting(text: &str, process: u64, set: &PeerSet) -> Greeting {
    let server = server(text);
    let hello = Hello {
        role: Role::Peer,
        raft_id: server.id(),
        name: server.member.name.clone(),
        address: server.profile.as_ref().unwrap().address.clone(),
        ..Hello::default()
    };
    let greeting = directory(&label(server.id()), process, set).greeting(hello);
    Greeting::decode(&greeting.frame()).unwrap()
}

#[test]
fn a_server_that_missed_changes_accepts_a_new_member() {
    let mut a = directory("a", 1, &peers("a; b; c"));
    let newer = peers("a; b; d; set index=9 left=c");
    assert_eq!(
        a.take_greeting(&greeting("d", 2, &newer)),
        Admission::Accept
    );
    assert_eq!(
        a.peers().into_keys().collect::<Vec<_>>(),
        [id("b"), id("d")]
    );
    let generation = a.generation();
    assert_eq!(
        a.take_greeting(&greeting("b", 3, &peers("a; b; c"))),
        Admission::Accept
    );
    assert_eq!((a.system(), a.generation()), (Some(&newer), generation));
}

#[test]
fn a_removed_server_learns_it_from_a_greeting() {
    let mut c = directory("c", 1, &peers("a; b; c"));
    assert!(!c.is_removed());
    c.take_greeting(&greeting("a", 2, &peers("a; b; set index=9 left=c")));
    assert!(c.is_removed() && !c.is_listed() && c.peers().is_empty());
}

#[test]
fn only_a_member_that_can_take_other_writes_is_of_another_cluster() {
    let foreign = |text| PeerSet {
        cluster_id: Uuid([9; 16]),
        ..peers(text)
    };
    let a = directory("a", 1, &peers("a"));
    for (sender, process, set, leader, is_other) in [
        ("b", 2, foreign("b"), "", true),
        ("b", 2, foreign("c"), "", false),
        ("b", 2, peers("a; b; set index=9"), "a", false),
        ("a", 1, peers("a"), "a", false),
        ("a", 2, peers("a"), "a", true),
        ("b", 2, peers("b; set epoch=7"), "b", true),
        ("b", 2, peers("a; b; set epoch=7"), "", false),
    ] {
        let mut theirs = greeting(sender, process, &set);
        theirs.hello.leader = leader.to_owned();
        assert_eq!(a.is_of_other_cluster(&theirs), is_other, "{theirs:?}");
    }
    assert!(!a.is_of_other_cluster(&Greeting::anonymous()));
}

#[test]
fn refusals_name_their_cause() {
    let set = peers("a; b; set index=5 left=c");
    let foreign = PeerSet {
        cluster_id: Uuid([9; 16]),
        ..peers("a; b; set index=9")
    };
    for (sender, cause) in [
        (greeting("b", 2, &foreign), "is of cluster"),
        (
            greeting("b", 2, &peers("b; set epoch=7 index=9")),
            "recovery epoch 7",
        ),
        (greeting("a", 2, &set), "this server's own raft id"),
        (greeting("c", 2, &peers("a; b; c")), "it was removed"),
    ] {
        let mut a = directory("a", 1, &set);
        let admission = a.take_greeting(&sender);
        assert!(
            matches!(&admission, Admission::Refuse(why) if why.contains(cause)),
            "{admission:?}"
        );
        assert_eq!(a.system(), Some(&set));
    }
    let admission = Directory::new(id("a"), 1).take_greeting(&greeting("b", 2, &set));
    assert!(matches!(admission, Admission::Refuse(why) if why.contains("no cluster yet")));
}

fn assert_too_old(admission: Admission) {
    let is_told =
        |why: &str| why.starts_with("server b at ") && why.contains("upgrade to 0.10 first");
    assert!(
        matches!(&admission, Admission::Refuse(why) if is_told(why)),
        "{admission:?}"
    );
}

#[test]
fn a_member_that_greets_with_a_lower_level_than_the_oldest_peer_is_refused() {
    let set = peers("a; b");
    let mut a = directory("a", 1, &set);
    let mut b = greeting("b", 2, &set);
    b.details.as_mut().unwrap().feature_level = 10;
    assert_eq!(a.take_greeting(&b), Admission::Accept);
    b.details.as_mut().unwrap().feature_level = 9;
    assert_too_old(a.take_greeting(&b));
    b.details = None;
    assert_too_old(a.take_greeting(&b));
}

#[test]
fn a_new_address_is_taken_unless_another_process_answers_at_the_old_one() {
    let set = peers("a; b; c");
    let moved = greeting("b address=new:1", 2, &set);
    for (found, is_taken) in [
        (None, true),
        (Some(greeting("c address=b:8300", 3, &set)), true),
        (Some(moved.clone()), true),
        (Some(greeting("b", 3, &set)), false),
    ] {
        let mut a = directory("a", 1, &set);
        assert_eq!(
            a.take_greeting(&moved),
            Admission::Verify("b:8300".to_owned())
        );
        assert_eq!(a.verified(&moved, found.as_ref()).is_ok(), is_taken);
        assert_eq!(a.take_greeting(&moved) == Admission::Accept, is_taken);
        let address = if is_taken { "new:1" } else { "b:8300" };
        assert_eq!(a.address_of(id("b")), Some(address));
        assert_eq!(
            a.greeting(Hello::default()).hello.members[1].address,
            address
        );
    }
}

#[test]
fn a_peer_of_any_shard_is_admitted_and_a_joiner_waits_for_all_shards() {
    let system = peers("a; c nonvoter; set shards=2 index=5");
    let mut a = directory("a", 1, &system);
    let admits = |a: &Directory| a.greeting(Hello::default()).admits(id("c"));
    assert_eq!(admits(&a), None);
    a.learn(ShardId(1), &peers("a; b; set shards=2"));
    assert_eq!(
        a.take_greeting(&greeting("b", 2, &system)),
        Admission::Accept
    );
    assert_eq!(admits(&a), None);
    let followed = peers("a; c nonvoter; set shards=2 index=3");
    a.learn(ShardId(1), &followed);
    assert_eq!(admits(&a), Some(vec![system, followed]));
    assert_eq!(a.address_of(id("b")), None);
}

#[test]
fn a_moved_server_searches_until_its_address_is_committed() {
    let mut a = directory("a", 1, &peers("a; b; c"));
    assert!(!a.needs_search("a:8300", true));
    assert!(a.needs_search("new:1", true));
    let mut updated = peers("a; b; c; set index=5");
    updated.members[0].address = "new:1".to_owned();
    a.learn(ShardId(0), &updated);
    assert!(!a.needs_search("new:1", true));
    assert!(a.needs_search("new:1", false));
    a.learn(ShardId(0), &peers("b; c; set index=6"));
    assert!(!a.needs_search("new:1", false));
}

#[test]
fn addresses_are_kept_only_for_members() {
    let set = peers("a; b; c");
    let moved = |label| greeting(&format!("{label} address=new:1"), 2, &set);
    let mut a = directory("a", 1, &set);
    a.verified(&moved("b"), None).unwrap();
    a.learn(ShardId(0), &peers("a; c; set index=5"));
    a.learn(ShardId(0), &peers("a; b; set index=6"));
    assert_eq!(a.address_of(id("b")), Some("b:8300"));
    a.verified(&moved("c"), None).unwrap();
    a.learn(ShardId(0), &peers("a; b; c; set index=7"));
    assert_eq!(a.address_of(id("c")), Some("c:8300"));
}

#[test]
fn nothing_is_learned_from_a_copy_of_this_server() {
    let set = peers("a; set index=5");
    let mut a = directory("a", 1, &set);
    let copy = greeting("a address=new:1", 2, &peers("a; b; set index=9"));
    assert!(matches!(a.take_greeting(&copy), Admission::Refuse(_)));
    assert_eq!(a.system(), Some(&set));
}

#[test]
fn servers_of_different_epochs_get_the_same_advice_and_none_that_deletes_data() {
    let (first, other_first) = ((1u64 << 32) + 1, (1u64 << 32) + 2);
    let unrecovered = peers("a; b; c; set index=5");
    let recovered = |text: &str| peers(&text.replace("set", &format!("set epoch={first}")));
    let differently = peers(&format!("a; b; c; set epoch={other_first}"));
    for (of_a, of_b, advice) in [
        (
            recovered("a; b; set"),
            &unrecovered,
            "recover -data-dir=DIR a b` on it",
        ),
        (recovered("a; c; set"), &unrecovered, "Keep b stopped"),
        (
            recovered("a; set index=9"),
            &unrecovered,
            "move its data directory aside",
        ),
        (recovered("a; b; set"), &differently, "with the same list"),
        (recovered("a; set index=9"), &differently, "Choose the one"),
    ] {
        let at_a = directory("a", 1, &of_a).take_greeting(&greeting("b", 2, of_b));
        assert_eq!(
            directory("b", 2, of_b).take_greeting(&greeting("a", 1, &of_a)),
            at_a
        );
        assert!(
            matches!(&at_a, Admission::Refuse(why) if why.contains(advice) && !why.contains("delete")),
            "{at_a:?}"
        );
    }
}

#[test]
fn peer_sets_beyond_the_limit_of_shards_are_ignored() {
    let set = peers("a; b; c");
    let mut long = greeting("b", 2, &set);
    let sets = &mut long.details.as_mut().unwrap().peer_sets;
    sets.resize(usize::from(u16::MAX) + 2, Default::default());
    assert_eq!(
        directory("a", 1, &set).take_greeting(&long),
        Admission::Accept
    );
}

/// The epoch after so many recoveries, of which the last had the list with this hash.
fn epoch(count: u64, hash: u64) -> u64 {
    count << 32 | hash
}

/// The greeting of the only server of a cluster with this id and epoch.
fn greeting_of_cluster(sender: &str, cluster: Uuid, epoch: u64, has_leader: bool) -> Greeting {
    let set = PeerSet {
        cluster_id: cluster,
        epoch,
        ..peers(&format!("{sender}; set index=9 left=a left=c"))
    };
    let mut theirs = greeting(sender, 2, &set);
    if has_leader {
        theirs.hello.leader = theirs.hello.address.clone();
    }
    theirs
}

#[test]
fn only_a_later_recovery_or_a_working_cluster_in_a_members_place_makes_a_state_outdated() {
    let set = PeerSet {
        epoch: epoch(1, 5),
        ..peers("a; b; c")
    };
    let same = set.cluster_id;
    let other = Uuid([9; 16]);
    // The last column is `is_later_recovery`, if the greeting is evidence.
    for (sender, cluster, epoch, has_leader, wanted) in [
        ("b", same, epoch(2, 1), false, Some(true)),
        ("d", same, epoch(2, 1), true, Some(true)),
        ("a", same, epoch(2, 1), true, Some(true)),
        ("b", same, epoch(1, 5), true, None),
        ("b", same, epoch(0, 0), true, None),
        ("b", same, epoch(1, 1), true, Some(false)),
        ("b", same, epoch(1, 9), false, None),
        ("b", other, epoch(0, 0), true, Some(false)),
        ("b", other, epoch(2, 1), false, None),
        ("d", other, epoch(2, 1), true, None),
    ] {
        let mut a = directory("a", 1, &set);
        let theirs = greeting_of_cluster(sender, cluster, epoch, has_leader);
        a.look_for_newer_cluster(&theirs, 0);
        let found = a.newer_cluster().map(|newer| newer.is_later_recovery);
        assert_eq!(found, wanted, "{theirs:?}");
        assert_eq!(a.system(), Some(&set));
    }
}

#[test]
fn a_state_is_outdated_until_its_own_cluster_has_a_leader() {
    let set = peers("a; b; c");
    for theirs in [
        greeting_of_cluster("b", set.cluster_id, epoch(1, 1), true),
        greeting_of_cluster("b", Uuid([9; 16]), 0, true),
    ] {
        let mut a = directory("a", 1, &set);
        a.look_for_newer_cluster(&theirs, 0);
        a.look_for_newer_cluster(&greeting("c", 3, &set), 0);
        a.set_has_leader(false, 0);
        assert!(a.newer_cluster().is_some());

        a.set_has_leader(true, 0);
        a.look_for_newer_cluster(&theirs, 0);
        assert_eq!(a.newer_cluster(), None);
        a.set_has_leader(false, 0);
        assert_eq!(a.newer_cluster(), None);
    }
}

#[test]
fn a_server_that_has_had_a_leader_waits_for_the_next_before_it_believes_in_a_newer_cluster() {
    let hold_ns = LEADERLESS_HOLD.as_nanos() as u64;
    let set = peers("a; b; c");
    for theirs in [
        greeting_of_cluster("b", set.cluster_id, epoch(1, 1), true),
        greeting_of_cluster("b", Uuid([9; 16]), 0, true),
    ] {
        let mut a = directory("a", 1, &set);
        for lost_ns in [hold_ns, 5 * hold_ns] {
            a.set_has_leader(true, lost_ns - 1);
            a.set_has_leader(false, lost_ns);
            a.set_has_leader(false, lost_ns + 1);
            a.look_for_newer_cluster(&theirs, lost_ns + hold_ns - 1);
            assert_eq!(a.newer_cluster(), None);
            a.look_for_newer_cluster(&theirs, lost_ns + hold_ns);
            assert!(a.newer_cluster().is_some());
        }
    }
}

#[test]
fn a_cluster_that_was_met_before_the_state_was_last_current_is_a_second_one() {
    const MINUTE_NS: u64 = 60_000_000_000;
    let set = peers("a; b; c");
    let mut a = directory("a", 1, &set);
    a.look_for_newer_cluster(&greeting_with_leader("c", &set), 1);
    let theirs = greeting_of_cluster("b", set.cluster_id, epoch(1, 1), true);
    for at_ns in [5, MINUTE_NS] {
        a.look_for_newer_cluster(&theirs, at_ns);
    }
    assert_eq!(a.servers_of_other_clusters(MINUTE_NS), ["b at b:8300"]);
    assert_eq!(a.servers_of_other_clusters(2 * MINUTE_NS), [""; 0]);
    assert_eq!(a.second_clusters(5), [""; 0]);
    assert_eq!(a.second_clusters(6), [theirs.incarnation().encode()]);
    let told = a.affiliation(6).unwrap();
    assert_eq!((told.voters, told.voter), (3, a.own()));
    assert_eq!(told.second_clusters, [theirs.incarnation()]);
}

/// The greeting of a server that knows a leader.
fn greeting_with_leader(sender: &str, set: &PeerSet) -> Greeting {
    let mut theirs = greeting(sender, 2, set);
    theirs.hello.leader = theirs.hello.address.clone();
    theirs
}

#[test]
fn the_higher_index_of_an_old_copy_removes_no_server() {
    let real = peers("a; b; c; set index=9");
    for copy in [
        "a; set index=9",
        "a; set index=50",
        "a; b nonvoter; set index=50",
    ] {
        let mut b = directory("b", 1, &real);
        let admission = b.take_greeting(&greeting_with_leader("a", &peers(copy)));
        let is_refused = matches!(&admission, Admission::Refuse(why) if why.contains("old copy"));
        assert!(is_refused, "{copy}: {admission:?}");
        assert_eq!((b.system(), b.missed_change()), (Some(&real), None));
    }
}

#[test]
fn a_sole_voter_has_missed_a_change_if_a_working_cluster_has_members_that_it_never_had() {
    let real = peers("a; b; c; set index=9");
    for (own, theirs, missed) in [
        (
            "a; set index=50",
            greeting_with_leader("b", &real),
            Some(Index(9)),
        ),
        ("a; set index=50", greeting("b", 2, &real), None),
        (
            "a; set index=50 left=b left=c",
            greeting_with_leader("b", &real),
            None,
        ),
    ] {
        let mut a = directory("a", 1, &peers(own));
        assert!(matches!(a.take_greeting(&theirs), Admission::Refuse(_)));
        assert_eq!(a.missed_change(), missed, "{own}");
    }
}

#[test]
fn an_old_copy_learns_the_newer_set_and_a_server_that_has_joined_it_is_outdated() {
    let copy = peers("a; d nonvoter; set index=5");
    let real = peers("a; b; c; set index=9");
    let theirs = greeting_with_leader("b", &real);
    let mut a = directory("a", 1, &copy);
    assert_eq!(a.take_greeting(&theirs), Admission::Accept);
    assert_eq!(a.system(), Some(&real));

    let mut d = directory("d", 1, &copy);
    d.look_for_newer_cluster(&theirs, 0);
    assert!(d.newer_cluster().is_some());
}

#[test]
fn a_server_learns_of_a_removal_that_the_list_of_departed_servers_has_dropped() {
    let later = (1..=wire::limits::DEPARTED_MAX).map(|number| format!("left=x{number}"));
    let later = Vec::from_iter(later).join(" ");
    let set = peers(&format!("a; set index=50 left=c {later}"));
    let mut c = directory("c", 1, &peers("a; c; set index=9"));
    c.take_greeting(&greeting_with_leader("a", &set));
    assert!(c.is_removed());
}

#[test]
fn a_further_shard_keeps_the_set_that_follows_the_later_system_set() {
    let real = peers("a; b; set shards=2 index=4 follows=9");
    let copy = peers("a; set shards=2 index=50 follows=5");
    for sets in [[&real, &copy], [&copy, &real]] {
        let mut b = directory("b", 1, &peers("a; b; set shards=2 index=9"));
        for set in sets {
            b.learn(ShardId(1), set);
        }
        assert_eq!(b.sets()[1].as_ref(), Some(&real));
    }
}
