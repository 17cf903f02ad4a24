//! Benchmark of the bookkeeping by which a call crosses from a front to its shard and back.

use curia_fsm::command::ClassifiedCommand;
use curia_shard::{
    Event, Request,
    crossing::{Batches, Callee, Caller, Origin},
};

use super::{BATCH, KEYS, SHARD, command};
use crate::counters::{Measured, measure};

/// Calls in one message: few, as with many fronts.
const CALLS_PER_BATCH: usize = 8;
const FRONT: u16 = 1;

/// Sends [`BATCH`] calls at a time, and returns each call's number as its answer.
pub fn calls() -> Measured {
    let command = ClassifiedCommand::trusted(command(0));
    let (mut caller, mut callee) = (Caller::new(CALLS_PER_BATCH), Callee::<()>::default());
    let (mut answers, mut events) = (Batches::new(CALLS_PER_BATCH), Vec::new());
    let mut round = || {
        for number in 0..BATCH {
            let (_, full) = caller.ask(
                0,
                Default::default(),
                SHARD,
                Request::Write(command.clone()),
                number,
            );
            let calls = full.into_iter().flatten();
            events.extend(calls.filter_map(|call| callee.take(FRONT, call)));
        }
        assert_eq!(events.len() as u64, BATCH);
        for (number, event) in (0..).zip(events.drain(..)) {
            let Event::Request { ticket, .. } = event else {
                panic!("{event:?} is no request");
            };
            let Some(Origin::Front(front, id)) = callee.finish(ticket) else {
                panic!("{ticket:?} is no front's");
            };
            for (id, number) in answers.push(front, (id, number)).into_iter().flatten() {
                assert_eq!(caller.answered(id), Some(number));
            }
        }
        assert_eq!(caller.pending(), 0);
    };
    round();
    measure(KEYS, || (0..KEYS / BATCH).for_each(|_| round()))
}
