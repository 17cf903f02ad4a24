//! Gathers the facts for the rule of [`readiness`].
//!
//! Callers need no token, so their number must not decide the work of a shard. A voter reads only what its executors
//! have published, and the callers at a non-voter share one request to the leader per executor and [`STATE_INTERVAL`].

use std::{
    cell::{OnceCell, RefCell},
    rc::Rc,
    time::{Duration, Instant},
};

use curia_gateway::{ServerRequests, auth::AccessState};
use curia_membership::{
    operator::{ClusterState, Operation},
    readiness::{self, NotReady, ShardFacts},
};
use curia_runtime::{latch::Latch, timer::timeout};
use curia_shard::OLD_AFTER_NS;
use wire::ShardId;

use super::{client_router::ClientRouter, router::Router};

/// Least time between two requests for the leader's state, and the longest wait for one.
const STATE_INTERVAL: Duration = Duration::from_secs(1);

/// One request for the leader's state.
#[derive(Default)]
struct StateRequest {
    ended: Latch,
    state: OnceCell<ClusterState>,
}

/// An executor's last request for the leader's state, and when it began.
#[derive(Default)]
pub(super) struct LastStateRequest(RefCell<Option<(Instant, Rc<StateRequest>)>>);

impl LastStateRequest {
    /// The request that a caller waits for, and whether that caller must send it.
    fn share(&self, now: Instant) -> (Rc<StateRequest>, bool) {
        let mut last = self.0.borrow_mut();
        last.take_if(|(begun, _)| now >= *begun + STATE_INTERVAL);
        let is_new = last.is_none();
        let (_, request) = last.get_or_insert_with(|| (now, Rc::default()));
        (Rc::clone(request), is_new)
    }
}

impl Router {
    pub(super) async fn readiness(&self) -> Result<(), NotReady> {
        let verdict = self.readiness_with(None);
        if verdict != Err(NotReady::NeedsState) {
            return verdict;
        }
        let (request, is_new) = self.0.last_state_request.share(Instant::now());
        if is_new {
            // In a task of its own, because the first caller may disconnect.
            curia_runtime::spawn_local(self.clone().ask_leader(Rc::clone(&request))).detach();
        }
        request.ended.wait().await;
        self.readiness_with(request.state.get())
    }

    async fn ask_leader(self, request: Rc<StateRequest>) {
        if let Some(Ok(json)) = timeout(STATE_INTERVAL, self.operate(Operation::State)).await
            && let Some(state) = ClusterState::decode(&json)
        {
            request.state.get_or_init(|| state);
        }
        request.ended.set();
    }

    fn readiness_with(&self, state: Option<&ClusterState>) -> Result<(), NotReady> {
        let event_loop = &self.0.event_loop;
        if let Some(why) = (0..self.shards()).find_map(|it| event_loop.refusal(ShardId(it))) {
            return Err(NotReady::Refusing(why));
        }
        let (own, sets) = event_loop
            .directory()
            .with(|it| (it.own(), it.sets().clone()));
        let shards = (0..).map(ShardId).zip(sets).map(|(shard, peers)| {
            let leader = event_loop.leader(shard);
            ShardFacts {
                peers: peers.unwrap_or_default(),
                has_leader: leader.here || leader.server.is_some(),
                is_current: self.ages().age_ns(shard) < OLD_AFTER_NS,
            }
        });
        readiness::of_server(own, &Vec::from_iter(shards), state)
    }
}

impl ClientRouter {
    pub(super) fn readiness(&self) -> Result<(), NotReady> {
        let upstream = self.upstream();
        let has_server = upstream.state() == AccessState::ClientAttached;
        upstream
            .cluster(|news| readiness::of_client(has_server.then_some(news), &upstream.standing()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_callers_of_one_state_interval_share_a_request() {
        let (last, begun) = (LastStateRequest::default(), Instant::now());
        let calls = [0, 1, 2].map(|halves| last.share(begun + STATE_INTERVAL / 2 * halves));
        assert!(Rc::ptr_eq(&calls[0].0, &calls[1].0));
        assert_eq!(calls.map(|(_, is_new)| is_new), [true, false, true]);
    }
}
