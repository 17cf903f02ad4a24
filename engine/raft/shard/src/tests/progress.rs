//! Tests of a leader whose followers respond to heartbeats and take no entries.

use curia_membership::operator::{Operation, Selector};
use raft::eraftpb::MessageType;

use super::*;
use crate::shard::COMMIT_WAIT_NS_MAX;

impl World {
    /// Runs for `ms`, while no append reaches the servers that `is_stuck` selects.
    fn steps_without_appends(&mut self, ms: u64, is_stuck: impl Fn(usize) -> bool) {
        for _ in 0..ms {
            self.step();
            self.wire.retain(|(_, _, to, parcel)| match parcel {
                Parcel::Raft(_, it) if is_stuck(*to) => {
                    it.message.get_msg_type() != MessageType::MsgAppend
                }
                _ => true,
            });
        }
    }
}

fn settled() -> (World, usize) {
    let mut world = World::new(5, 3, 0, u64::MAX);
    world.steps(600);
    let leader = world.positions().iter().position(|it| it.3).unwrap();
    (world, leader)
}

fn write() -> Request {
    let command = Command::Kv(KvCommand {
        verb: KvVerb::Set,
        key: b"key",
        value: b"value",
        flags: 0,
        index: 0,
        session: b"",
    });
    Request::write(command.encode())
}

#[test]
fn a_write_that_no_quorum_takes_is_answered_after_commit_wait_ns_max() {
    let (mut world, leader) = settled();
    world.ask(leader, write());
    world.steps_without_appends(COMMIT_WAIT_NS_MAX / MS - 100, |_| true);
    assert!(world.answers.is_empty());
    world.steps_without_appends(300, |_| true);
    let failure = world.answers.remove(0).1.unwrap_err();
    assert_eq!(failure.kind, FailureKind::OutcomeUnknown);
    assert!(failure.message.contains("no quorum"), "{}", failure.message);

    world.ask(leader, write());
    world.steps(300);
    assert!(world.answers.remove(0).1.is_ok());
}

#[test]
fn a_follower_that_takes_no_entries_is_unhealthy_and_does_not_count_for_may_stop() {
    let (mut world, leader) = settled();
    let (stuck, other) = ((leader + 1) % 3, (leader + 2) % 3);
    world.ask(leader, write());
    world.steps_without_appends(500, |to| to == stuck);
    let may_stop = Operation::MayStop(Selector::Name(format!("s{other}")));
    world.ask(leader, Request::Operator(Box::new(may_stop)));
    world.steps_without_appends(100, |to| to == stuck);
    let Some((_, Ok(Reply::Document { json, .. }))) = world.answers.pop() else {
        panic!("no verdict");
    };
    let verdict = String::from_utf8_lossy(&json);
    assert!(verdict.contains(&format!("wait for s{stuck}")), "{verdict}");
    let health = |world: &World| {
        let core = world.nodes[leader].core.as_ref().unwrap();
        core.member(SHARD).unwrap().health()
    };
    assert_eq!(health(&world), Some((false, 0)));
    world.steps(300);
    assert_eq!(health(&world), Some((true, 1)));
}
