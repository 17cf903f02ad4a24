//! Collects the cluster events of all servers. It needs no leader.

use std::time::Duration;

use bytes::Bytes;
use curia_gateway::{AgentProcess, ClusterView, cluster_events::ClusterEvents};
use curia_link::LocalFuture;
use curia_membership::{
    events::{EventLog, MergedEvents},
    operator::Operation,
};
use futures_lite::{FutureExt, future::zip};
use curia_runtime::timer::sleep;
use wire::{FrameKind, ServerId, ShardId};

use super::router::Router;
use crate::reply::forwarded::{Attempt, WriteResult, written};

/// How long another server may take to send its events.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

impl Router {
    /// The events of this server.
    pub fn events(&self) -> &ClusterEvents {
        self.0.event_loop.status_cache.events()
    }

    /// The [`MergedEvents`] of this server and its peers, as JSON.
    pub(super) async fn merged_events(&self) -> Bytes {
        let event_loop = &self.0.event_loop;
        event_loop.follow_directory();
        let own_id = (event_loop.peers.greeter().hello)().raft_id;
        let own = vec![(self.info().node_name, Some(self.events().log()))];
        let mut logs: LocalFuture<'_, _> = Box::pin(std::future::ready(own));
        for peer in self
            .peer_set()
            .members
            .into_iter()
            .filter(|it| it.raft_id != own_id)
        {
            logs = Box::pin(async move {
                let (mut logs, log) = zip(logs, self.events_of(peer.raft_id)).await;
                logs.push((peer.name, log));
                logs
            });
        }
        curia_query::json(&MergedEvents::of(logs.await)).into()
    }

    /// `None` if the server does not answer, or runs a release without events.
    async fn events_of(&self, server: ServerId) -> Option<EventLog> {
        if self.peers().is_first_release(server) {
            return None;
        }
        let answer = async {
            let request = Operation::Events.encode();
            let sent = (self.peers()).forward(server, FrameKind::Event, ShardId(0), request, false);
            match written(sent.await.ok()?).await {
                Attempt::Settled(Ok(WriteResult::Document(_, json))) => {
                    EventLog::decode(&json).ok()
                }
                _ => None,
            }
        };
        let late = async {
            sleep(ANSWER_TIMEOUT).await;
            None
        };
        answer.or(late).await
    }
}
