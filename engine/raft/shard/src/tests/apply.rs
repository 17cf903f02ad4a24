//! Tests of how much a turn applies.

use curia_consensus::RUN_BYTES_MAX;
use wire::limits::APPLY_BYTES_MAX;

use super::*;

const RUN_ENTRIES: usize = 8;
const VALUE_BYTES: usize = RUN_BYTES_MAX / (RUN_ENTRIES + 1);

/// Commits the entries of `runs` runs at once. Returns the answers of each turn that has any, and
/// whether it asked for another turn.
fn answers_by_turn(runs: usize) -> Vec<(usize, bool)> {
    let mut world = World::new(7, 1, 0, u64::MAX);
    for _ in 0..600 {
        world.step();
    }
    let command = Command::Kv(KvCommand {
        verb: KvVerb::Set,
        key: b"k",
        value: &[0; VALUE_BYTES],
        flags: 0,
        index: 0,
        session: b"",
    });
    let mut events: Vec<_> = (0..(runs * RUN_ENTRIES) as u64)
        .map(|ticket| Event::Request {
            ticket: Ticket(ticket),
            client: Default::default(),
            shard: SHARD,
            request: Request::write(command.encode()),
        })
        .collect();
    let node = &mut world.nodes[0];
    let core = node.core.as_mut().expect("it is up");
    core.log_mut()
        .flush_blocking(&node.log_disk, world.now)
        .unwrap();
    let mut effects = Effects::default();
    core.turn(world.now, &mut events, &mut effects);
    for op in effects.log {
        let done = node.log_disk.execute(op);
        core.log_mut().done(world.now, done).unwrap();
    }
    core.log_mut()
        .flush_blocking(&node.log_disk, world.now)
        .unwrap();
    let turns = std::iter::repeat_with(|| {
        let mut effects = Effects::default();
        core.turn(world.now, &mut Vec::new(), &mut effects);
        assert!(effects.answers.iter().all(|it| it.result.is_ok()));
        (effects.answers.len(), effects.again)
    });
    turns.take_while(|(answers, _)| *answers > 0).collect()
}

#[test]
fn answers_leave_after_each_run() {
    assert_eq!(
        answers_by_turn(3),
        [true, true, false].map(|again| (RUN_ENTRIES, again))
    );
}

#[test]
fn a_turn_applies_several_runs_while_over_apply_bytes_max_wait() {
    let deferred = APPLY_BYTES_MAX / RUN_BYTES_MAX;
    let turns = answers_by_turn(deferred + 2);
    assert_eq!(
        (turns[0], turns.len()),
        ((2 * RUN_ENTRIES, true), 1 + deferred)
    );
}

#[test]
fn a_long_backlog_is_applied_within_the_budget() {
    let runs = APPLY_BYTES_MAX / RUN_BYTES_MAX + 20;
    let answers = answers_by_turn(runs).into_iter().map(|(count, _)| count);
    let most = crate::TURN_UNITS_MAX as usize * crate::work::BYTES_PER_UNIT / VALUE_BYTES;
    assert!(answers.clone().all(|count| count <= most));
    assert_eq!(answers.sum::<usize>(), runs * RUN_ENTRIES);
}
