//! Tests of the leader's queue of operations on the peer set.

use curia_membership::operator::{Operation, Selector};

use super::*;
use crate::shard::OPERATIONS_QUEUED_MAX;

#[test]
fn operations_beyond_operations_queued_max_are_busy_until_the_queue_drains() {
    let mut world = World::new(5, 3, 0, u64::MAX);
    world.steps(600);
    let leader = world.positions().iter().position(|it| it.3).unwrap();
    for _ in 0..2 {
        for _ in 0..=OPERATIONS_QUEUED_MAX {
            world.next_ticket += 1;
            let operation = Operation::MayStop(Selector::Name("s0".to_owned()));
            world.nodes[leader].events.push(Event::Request {
                ticket: Ticket(world.next_ticket),
                client: Default::default(),
                shard: SHARD,
                request: Request::Operator(Box::new(operation)),
            });
        }
        world.steps(100);
        let mut answers = std::mem::take(&mut world.answers);
        let (ticket, refused) = answers.remove(0);
        assert_eq!(ticket, Ticket(world.next_ticket));
        assert_eq!(refused.unwrap_err().kind, FailureKind::Busy);
        assert_eq!(answers.len(), OPERATIONS_QUEUED_MAX);
        assert!(answers.iter().all(|(_, result)| result.is_ok()));
    }
}
