//! Lets the shards render the results of blocking queries no faster than their executor sends them.
//!
//! A result that waits for its turn becomes outdated, and its client returns at once for the next. One that is rendered
//! later includes those changes. So the shards take a place in the queue of the blocking queries, and hold further
//! results back until that place is served.

use std::{cell::Cell, rc::Rc};

use curia_runtime::pacing::{self, Work};
use curia_shard::{Core, Event};

use super::event_loop::EventLoop;

/// The place of an executor's shards in that queue, while they have one. It is set when it has been served.
#[derive(Default)]
pub(super) struct Backpressure(Option<Rc<Cell<bool>>>);

impl Backpressure {
    pub(super) fn before_turn(&mut self, core: &mut Core) {
        if self.0.take_if(|is_served| is_served.get()).is_some() {
            core.resume_results();
        }
    }

    /// Call it after a turn that has left work over.
    pub(super) fn after_full_turn(&mut self, core: &mut Core, event_loop: &Rc<EventLoop>) {
        if self.0.is_none() && pacing::has_waiting(Work::BlockingQuery) && core.hold_results() {
            let is_served = Rc::clone(self.0.insert(Rc::default()));
            let event_loop = Rc::clone(event_loop);
            pacing::spawn(Work::BlockingQuery, async move {
                is_served.set(true);
                event_loop.post(Event::Wake);
            });
        }
    }
}
