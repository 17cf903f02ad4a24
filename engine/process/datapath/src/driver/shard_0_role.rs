//! Tells an executor's shards whether this server leads shard 0, so that they can [gather](curia_membership::gather).

use std::rc::Rc;

use curia_shard::Event;
use wire::ShardId;

use super::event_loop::EventLoop;

/// Passes each change on to the core. Start it with the core's first turn, because a repair drops earlier events.
pub async fn pass_on(event_loop: Rc<EventLoop>) {
    let mut led = false;
    loop {
        let seen = event_loop.leader_changes.count();
        let leads = event_loop.leader(ShardId(0)).here;
        if std::mem::replace(&mut led, leads) != leads {
            event_loop.post(Event::LeadsShard0(leads));
        }
        event_loop.leader_changes.observe(seen).await;
    }
}
