//! Runs random commands, and compares what admission counts and reserves with what the allocator gives.

#[path = "../../../../../wire/tests/counting/mod.rs"]
mod counting;

use counting::counted;
use curia_fsm::{
    FEATURE_LEVEL,
    command::growth::{Growth, MEMORY_PER_PENDING_BYTE},
    level,
};

use super::*;

/// The first nodes of the trees of all tables and indexes, and the state machine's buffers.
const FIXED_BYTES: isize = 64 << 10;
/// What a command that is never refused may add: the first nodes of some trees, and a lock-delay.
const UNRESERVED_BYTES_MAX: isize = 12 << 10;

proptest! {
    #[test]
    fn no_command_takes_more_than_is_counted_and_reserved(commands in some(400)) {
        let mut fsm = Fsm::new();
        carry_out(&mut fsm, &level::raise(FEATURE_LEVEL));
        let (mut allocated, mut reserved) = (0, 0);
        for command in commands.into_iter().map(command) {
            let (count, ()) = counted(|| {
                carry_out(&mut fsm, &command);
                while fsm.release_some(usize::MAX) {}
            });
            allocated += count.live;
            match Growth::of(&command) {
                Growth::Shrinks | Growth::Keeps => prop_assert!(count.live <= UNRESERVED_BYTES_MAX, "{}", count.live),
                Growth::Coordinates | Growth::Grows => {
                    reserved += MEMORY_PER_PENDING_BYTE as isize * command.len() as isize;
                }
            }
            let counted = fsm.store().memory().live as isize;
            prop_assert!(allocated <= FIXED_BYTES + counted.min(reserved), "{allocated} of {counted} and {reserved}");
        }
    }
}
