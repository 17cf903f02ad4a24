//! Tests of when a leader gives way because of its disk.

use super::{
    blocking::{get, set},
    *,
};

impl World {
    /// Runs for `ms`, in which these servers complete no write.
    fn stall_disks(&mut self, servers: &[usize], ms: u64) {
        let until = self.now + ms * MS;
        while self.now < until {
            for at in servers {
                let writing = self.nodes[*at].writing.iter_mut();
                writing.for_each(|(when, _)| *when = until);
            }
            self.step();
        }
    }
}

#[test]
fn a_leader_whose_disk_alone_hangs_steps_down() {
    let (mut world, leader) = World::led(4);
    world.ask(leader, set("k", b"1"));
    world.stall_disks(&[leader], 130);
    assert!(!world.shard(leader).replica().is_leader());
}

#[test]
fn a_leader_stays_and_answers_reads_while_no_quorum_has_faster_disks() {
    for slow in [2, 3] {
        let (mut world, leader) = World::led(4);
        let term = world.member_term(leader);
        let servers: Vec<usize> = (0..slow).map(|it| (leader + it) % 3).collect();
        for _ in 0..5 {
            world.ask(leader, set("k", b"1"));
            world.stall_disks(&servers, 400);
            let read = world.ask(leader, Request::Read(get("k", ReadMode::Default, 0, 0)));
            world.answer(read).unwrap();
            assert!(world.shard(leader).replica().is_leader());
        }
        assert_eq!(world.member_term(leader), term);
    }
}

#[test]
fn a_transfer_that_gathers_is_abandoned_for_a_slow_successor_and_repeated_after_a_pause() {
    let mut world = World::with_shards(4, 3, 2, 0, u64::MAX);
    world.steps(600);
    let leads = |world: &World, at| world.shard(at).replica().is_leader();
    let leader = (0..3).find(|at| leads(&world, *at)).unwrap();
    let successor = (leader + 1) % 3;
    for at in 0..3 {
        let profile = curia_membership::Profile {
            logs: Some(if at == successor { 2 } else { 1 }),
            ..world.settings(at, false).membership.profile
        };
        world.nodes[at]
            .events
            .push(Event::Profile(Box::new(profile)));
    }
    let mut writes = Vec::new();
    while !world.shard(leader).is_transferring() {
        assert!(writes.len() < 1000, "no transfer begins");
        writes.push(world.ask(leader, set("k", b"1")));
        world.step();
    }
    writes.push(world.ask(leader, set("k", b"deferred")));
    world.stall_disks(&[successor], 110);
    assert!(!world.shard(leader).is_transferring());
    for write in writes {
        world.answer(write).unwrap();
    }
    world.steps(800);
    assert!(leads(&world, leader));
    world.steps(700);
    assert!(leads(&world, successor));
}

#[test]
fn a_completion_that_is_seen_late_is_not_held_against_the_disk() {
    let (mut world, leader) = World::led(4);
    // The next tick is that of a report.
    while (world.wire.iter()).all(|it| it.1 != leader || matches!(it.3, Parcel::Raft(..))) {
        world.step();
    }
    world.steps(44);
    world.ask(leader, set("k", b"1"));
    world.turn(leader);
    world.now += 150 * MS;
    world.complete(leader);
    let mut events = std::mem::take(&mut world.nodes[leader].events);
    assert!(matches!(events[..], [Event::Log(_)]));
    events.push(Event::WriteTime(70_000));
    let effects = world.one_turn(leader, events);
    let reported = effects.transfers.iter().find_map(|it| match &it.2 {
        Transfer::Report(report) => Some(report.disk.write_us),
        _ => None,
    });
    assert_eq!((reported, effects.notices), (Some(70), Vec::new()));
}
