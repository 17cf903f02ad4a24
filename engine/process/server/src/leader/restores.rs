//! The leader task that finishes a restore of several shards, if the server that ran it has failed.
//!
//! The last shard switches first, and only after all shards have loaded their pieces. So each other shard's leader
//! switches too once it finds that the last shard has. A switch may be repeated, so this does not disturb a restore
//! that is still running.
//!
//! Invariant: a shard's timeout aborts its restore only while the last shard is known not to have switched, or after
//! the shard has refused the switch. This task aborts nothing, because a deposed leader's count of pieces may be old.

use std::{rc::Rc, time::Duration};

use curia_datapath::{driver::event_loop::EventLoop, routing::router::Router};
use curia_fsm::restore::piecewise::{self, StagedStep};
use curia_gateway::{
    ClusterView, ServerRequests, restores::replication_state, watermark::position,
};
use curia_runtime::timer::sleep_aligned;
use curia_shard::{Core, Event};
use wire::{Failure, FailureKind, ReadMode, ShardId};

const LOG: &str = "agent.snapshot";
const POLL: Duration = Duration::from_secs(1);

/// A restore that a shard has staged.
#[derive(PartialEq, Eq)]
struct Staged {
    shard: ShardId,
    id: String,
    pieces: u64,
}

/// Runs for the shards of one executor, until it stops. `last` is the cluster's last shard.
pub(crate) async fn finish(router: Router, event_loop: Rc<EventLoop>, last: ShardId) {
    let mut previous = Vec::new();
    let mut refused = Vec::new();
    loop {
        sleep_aligned(POLL).await;
        let Some(mut staged) = event_loop.inspect(staged_on_leaders).await else {
            return;
        };
        refused.retain(|restore| staged.contains(restore));
        staged.retain(|restore| restore.shard != last && !refused.contains(restore));
        // A restore that has made progress since the last poll still has its server.
        let mut idle = std::mem::replace(&mut previous, staged);
        idle.retain(|restore| previous.contains(restore));
        if idle.is_empty() {
            continue;
        }
        let Ok(decided) = replication_state(&router, last).await else {
            for restore in idle {
                event_loop.post(Event::KeepRestore(restore.shard));
            }
            continue;
        };
        idle.retain(|restore| restore.id == decided.last_restore);
        for restore in idle.into_iter().rev() {
            event_loop.post(Event::KeepRestore(restore.shard));
            let Err(failure) = switch(&router, &restore, last).await else {
                continue;
            };
            let why = failure.message;
            if failure.kind == FailureKind::Refused {
                log::error!(
                    target: LOG,
                    "shard {} cannot follow the others into a restore: {why}; restore the snapshot again",
                    restore.shard
                );
                refused.push(restore);
            } else {
                log::debug!(target: LOG, "a restore was not finished, retrying: {why}");
            }
        }
    }
}

fn staged_on_leaders(core: &Core) -> Vec<Staged> {
    let led = core
        .shards()
        .filter(|(_, shard)| shard.replica().reads_ready());
    led.filter_map(|(&shard, state)| {
        let (id, pieces) = piecewise::loaded(state.fsm().store().tables())?;
        Some(Staged { shard, id, pieces })
    })
    .collect()
}

async fn switch(router: &Router, restore: &Staged, last: ShardId) -> Result<(), Failure> {
    let Staged { shard, id, pieces } = restore;
    // Shard 0 goes last: its switch sends the restored sessions to the others.
    if *shard == ShardId(0) {
        for other in (1..last.0).map(ShardId) {
            let other = position(router, other, ReadMode::Default).await?;
            if other.is_restoring {
                return Ok(());
            }
        }
    }
    let members = router.status().members;
    let step = StagedStep::Switch {
        id: id.clone(),
        pieces: *pieces,
        servers: Vec::from_iter(members.iter().map(|member| member.node_id.to_string())),
    };
    while !router.write(*shard, step.encode()).await?.ok {}
    log::info!(target: LOG, "finished a restore that another shard had switched to: shard={shard} restore={id}");
    Ok(())
}
