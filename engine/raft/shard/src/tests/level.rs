//! Tests of a shard below the feature level at which it serves.

use curia_fsm::level::SERVING_MIN;
use curia_membership::{
    hold,
    operator::{Operation, Selector},
};
use curia_query::{AclQuery, RecordQuery};

use super::{
    blocking::{get, set},
    *,
};

fn leader(world: &World) -> usize {
    let leads =
        |at: &usize| world.nodes[*at].core.is_some() && world.shard(*at).replica().is_leader();
    (0..world.nodes.len()).find(leads).expect("a leader")
}

fn outcome(world: &mut World, at: usize, request: Request) -> Result<Reply, wire::Failure> {
    let ticket = world.ask(at, request);
    world.answer(ticket)
}

fn read(body: QueryBody) -> Request {
    Request::Read(Query {
        body,
        ..get("", ReadMode::Default, 0, 0)
    })
}

/// Three servers at the level below, as with old data before the raise. The last one holds it there.
fn held() -> World {
    let mut world = World::new(5, 3, 0, u64::MAX);
    let level = SERVING_MIN - 1;
    world.nodes[2].meta = [(hold::KEY.to_owned(), level.to_string())].into();
    world.start(2, false);
    world.steps(600);
    assert_eq!(world.shard(0).fsm().feature_level(), level);
    world
}

#[test]
fn below_the_serving_level_every_request_of_a_client_is_refused_as_in_an_election() {
    let mut world = held();
    let leader = leader(&world);
    let modes = [ReadMode::Default, ReadMode::Consistent, ReadMode::Stale];
    let last_index = world.shard(leader).replica().last_index();
    for at in 0..3 {
        let records = read(QueryBody::Record(RecordQuery::Autopilot.encode()));
        let reads = modes.map(|mode| Request::Read(get("k", mode, 0, 0)));
        for request in reads.into_iter().chain([records, set("k", b"v")]) {
            let failure = outcome(&mut world, at, request).unwrap_err();
            assert_eq!(failure.kind, FailureKind::NotLeader);
            assert!(at != leader || failure.message.contains("at feature level 8"));
        }
    }
    assert_eq!(world.shard(leader).replica().last_index(), last_index);
    assert!(!world.shard(leader).runs_leader_tasks());
}

#[test]
fn an_operator_removes_the_dead_member_that_holds_up_the_raise() {
    let mut world = held();
    world.crash(2, 60_000);
    world.steps(1_000);
    let leader = leader(&world);
    assert!(outcome(&mut world, leader, set("k", b"v")).is_err());

    let token = RecordQuery::from(AclQuery::Resolve {
        secret: "operator".to_owned(),
        datacenter: String::new(),
    });
    let duties = RecordQuery::from(AclQuery::Duties {
        now_ns: 0,
        initial_management: String::new(),
    });
    for at in 0..2 {
        for query in [&token, &duties] {
            outcome(&mut world, at, read(QueryBody::Record(query.encode()))).unwrap();
        }
    }
    outcome(&mut world, leader, read(QueryBody::Status)).unwrap();
    let removal = Operation::Remove(Selector::RaftId(3));
    outcome(&mut world, leader, Request::Operator(Box::new(removal))).unwrap();
    world.steps(100);
    world.written(leader, "k", b"v");
}

#[test]
fn a_new_cluster_serves_although_a_server_has_never_reported() {
    let mut world = World::new(5, 3, 0, u64::MAX);
    world.crash(2, 2_000);
    world.steps(1_500);
    let leader = leader(&world);
    world.written(leader, "k", b"v");
    assert_eq!(world.shard(leader).fsm().feature_level(), SERVING_MIN);

    world.steps(1_500);
    assert_eq!(
        world.shard(2).fsm().feature_level(),
        curia_fsm::FEATURE_LEVEL
    );
}
