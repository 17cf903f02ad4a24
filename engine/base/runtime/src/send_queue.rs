//! Orders the tasks that wait to write a frame to one connection.
//!
//! Frames of similar length keep their order, and the lengths take turns. So a thousand large values that wait
//! delay a smaller one by one frame, and no length starves another.

use std::{collections::BTreeMap, task::Waker};

/// What a waiting task counts as at least, bytes: about its own memory.
const WAITER_BYTES_MIN: usize = 1024;

/// A task's position in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    round: u64,
    class: u32,
    bytes: usize,
}

/// The waiting tasks of one connection.
#[derive(Debug, Default)]
pub(crate) struct SendQueue {
    waiters: BTreeMap<Position, Option<Waker>>,
    /// The round of the last arrival, by the binary logarithm of its length.
    last_rounds: BTreeMap<u32, u64>,
    bytes: usize,
}

impl SendQueue {
    /// Adds a task that will write about `bytes`.
    pub(crate) fn join(&mut self, bytes: usize) -> Position {
        let bytes = bytes.max(WAITER_BYTES_MIN);
        let class = bytes.ilog2();
        let current = self.first().map_or(0, |first| first.round);
        let last = self.last_rounds.entry(class).or_default();
        *last = current.max(*last) + 1;
        let position = Position {
            round: *last,
            class,
            bytes,
        };
        self.waiters.insert(position, None);
        self.bytes += bytes;
        position
    }

    /// Removes a task.
    pub(crate) fn leave(&mut self, position: Position) {
        self.waiters.remove(&position);
        self.bytes -= position.bytes;
        if self.waiters.is_empty() {
            self.last_rounds.clear();
        }
    }

    /// The task whose turn is next.
    pub(crate) fn first(&self) -> Option<Position> {
        self.waiters.keys().next().copied()
    }

    /// Bytes that all waiting tasks will write.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Notes how to wake a task.
    pub(crate) fn park(&mut self, position: Position, waker: &Waker) {
        self.waiters.insert(position, Some(waker.clone()));
    }

    /// The waker of the first task, unless it was taken already.
    pub(crate) fn take_first_waker(&mut self) -> Option<Waker> {
        self.waiters.values_mut().next()?.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_take_turns_and_similar_ones_keep_their_order() {
        let mut queue = SendQueue::default();
        let large: Vec<_> = (0..4).map(|at| queue.join(500_000 - at)).collect();
        let small: Vec<_> = (0..2).map(|_| queue.join(1)).collect();
        assert_eq!(queue.bytes(), 2_000_000 - 6 + 2 * WAITER_BYTES_MIN);
        for next in [large[0], small[0], large[1], small[1], large[2], large[3]] {
            assert_eq!(queue.first(), Some(next));
            queue.leave(next);
        }
        assert_eq!((queue.first(), queue.bytes()), (None, 0));
    }
}
