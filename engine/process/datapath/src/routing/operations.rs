//! Routes an operation on the peer set to the leader.

use bytes::Bytes;
use curia_gateway::ClusterView;
use curia_membership::operator::{ClusterState, Operation, Selector};
use curia_runtime::clock::unix_time;
use curia_shard::Request;
use wire::{Failure, FailureKind, FrameKind, ShardId};

use super::router::{Router, stopping};
use crate::reply::forwarded::{Attempt, WriteResult, written};

/// The request in the payload of an operation's frame.
pub(crate) fn operation(payload: &[u8]) -> Result<Request, Failure> {
    match Operation::decode(payload) {
        Ok(operation) => Ok(Request::Operator(Box::new(operation))),
        Err(why) => Err(Failure::new(FailureKind::Invalid, why.to_string())),
    }
}

/// Whether the router answers a request itself, even on the shard's leader.
pub(crate) fn is_for_router(request: &Request) -> bool {
    matches!(request, Request::Operator(it) if matches!(**it, Operation::Activity { .. } | Operation::Report(_)))
}

impl Router {
    /// Runs an operation on the shard's leader, or `StepDown` on this server's own replica.
    pub async fn run_operation(
        &self,
        shard: ShardId,
        operation: &Operation,
    ) -> Result<Bytes, Failure> {
        let to = self.0.event_loop.executor_of(shard);
        let operation = operation.clone();
        let carried = self.channels().ask(to, move |inner| {
            Box::pin(async move { Self(inner).hold_operation(shard, &operation).await })
        });
        carried.await.unwrap_or_else(|| Err(stopping()))
    }

    /// Transfers the leadership of all shards to `target`, or to the voter that shard 0 chooses. Returns the first failure.
    pub(super) async fn transfer_all_shards(
        &self,
        target: Option<Selector>,
    ) -> Result<Bytes, Failure> {
        // Shard 0 goes first, so that an invalid request is refused once.
        self.run_operation(ShardId(0), &Operation::Transfer(target.clone()))
            .await?;
        if self.shards() == 1 {
            return Ok(Bytes::new());
        }
        let target = match target {
            Some(target) => target,
            None => self.ask_for_leader().await?,
        };
        let operation = Operation::Transfer(Some(target));
        let carry = |shard| {
            let (router, operation) = (self.clone(), operation.clone());
            curia_runtime::spawn_local(async move {
                router.run_operation(ShardId(shard), &operation).await
            })
        };
        let mut result = Ok(());
        for (shard, task) in (1..).zip((1..self.shards()).map(carry).collect::<Vec<_>>()) {
            result = result.and(task.await.map(drop).map_err(|failure| Failure {
                message: format!("shard {shard}: {}", failure.message),
                ..failure
            }));
        }
        result.map(|()| Bytes::new())
    }

    /// Asks the leader of shard 0 who it is. This server may not have heard of a new one yet.
    async fn ask_for_leader(&self) -> Result<Selector, Failure> {
        let json = self.run_operation(ShardId(0), &Operation::State).await?;
        let servers = ClusterState::decode(&json).unwrap_or_default().servers;
        let leader = servers.iter().find(|server| server.leader).ok_or_else(|| {
            let why =
                "the new leader's autopilot state cannot be read; repeat the transfer with its id";
            Failure::new(FailureKind::Internal, why)
        })?;
        Ok(Selector::RaftId(leader.raft_id))
    }

    /// On the shard's executor.
    async fn hold_operation(
        &self,
        shard: ShardId,
        operation: &Operation,
    ) -> Result<Bytes, Failure> {
        match operation {
            Operation::Report(topic) => return Ok(Box::pin(self.report(topic.clone())).await),
            Operation::Survey(topic) => return Ok(Box::pin(self.survey(topic.clone())).await),
            _ => {}
        }
        let clients = self.client_agents().catalog();
        if let Operation::ForceLeave { name, .. } = operation
            && (clients.named(name))
                .is_some_and(|(_, it)| clients.has_grace(it, unix_time().as_secs()))
        {
            return self.force_leave_client(name).await;
        }
        let is_repeatable = !matches!(operation, Operation::Remove(_) | Operation::Transfer(_));
        self.hold(shard, || async {
            match self.try_operation(shard, operation).await {
                Attempt::Settled(Err(failure))
                    if is_repeatable && failure.kind == FailureKind::OutcomeUnknown =>
                {
                    Attempt::Again
                }
                attempt => attempt,
            }
        })
        .await
    }

    async fn try_operation(&self, shard: ShardId, operation: &Operation) -> Attempt<Bytes> {
        let event_loop = &self.0.event_loop;
        let leader = event_loop.leader(shard);
        let is_local = *operation == Operation::StepDown;
        let attempt = if is_local && !event_loop.is_running() {
            return Attempt::Settled(Ok(Bytes::new()));
        } else if let (Operation::Activity { after_s }, true) = (operation, leader.here) {
            let meters = event_loop.status_cache.meter().meters();
            let activity = meters.activity(&self.info().node_name, *after_s);
            return Attempt::Settled(Ok(activity.to_string().into()));
        } else if is_local || leader.here {
            let request = Request::Operator(Box::new(operation.clone()));
            event_loop.call(shard, request).await.into_written()
        } else {
            match self
                .forward(FrameKind::Event, shard, operation.encode())
                .await
            {
                Some(pieces) => written(pieces).await,
                None => Attempt::Again,
            }
        };
        match attempt {
            Attempt::Settled(Ok(WriteResult::Document(_, json))) => Attempt::Settled(Ok(json)),
            Attempt::Settled(result) => Attempt::Settled(result.map(|_| Bytes::new())),
            Attempt::Again => Attempt::Again,
        }
    }
}
