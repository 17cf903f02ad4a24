//! Makes this server's reports, and collects those of the others.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_gateway::{ClusterView, cluster_events::ClusterEvents};
use curia_membership::{
    operator::Operation,
    survey::{Resources, Topic},
};
use curia_query::json;
use curia_runtime::{memory::resident_bytes, pacing::longest_round, timer};
use wire::{FrameKind, ShardId};

use super::router::Router;
use crate::{
    driver::disk_space::FREE_BYTES_GAUGE,
    reply::forwarded::{Attempt, WriteResult, written},
};

/// How long a survey waits for the other servers.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);

impl Router {
    /// The cluster events that this server has recorded.
    pub fn events(&self) -> &Arc<ClusterEvents> {
        self.0.event_loop.status_cache.events()
    }

    /// This server's report, as JSON. On the system shard's executor.
    pub(super) fn report(&self, topic: Topic) -> Bytes {
        let meters = self.0.event_loop.status_cache.meter().meters();
        Bytes::from(match topic {
            Topic::Resources => json(&self.resources(meters.uptime())),
            Topic::Clients => json(&self.client_agents().versions()),
            Topic::Top => json(&meters.heaviest_clients()),
            Topic::Events => self.events().log().encode(),
            Topic::EndedSessions(lookup) => {
                let ended = self.0.event_loop.status_cache.ended_sessions();
                json(&ended.find(&lookup))
            }
            Topic::Activity { after_s } => json(&meters.activity(&self.info().node_name, after_s)),
        })
    }

    fn resources(&self, uptime: Duration) -> Resources {
        let (info, gauges) = (self.info(), self.process().metrics());
        let gauge = |name: &str| gauges.get(name).map(|value| *value as u64);
        Resources {
            name: info.node_name,
            version: info.version,
            uptime_seconds: uptime.as_secs(),
            memory_bytes: resident_bytes(),
            memory_limit_bytes: gauge("curia.memory.limit_bytes").unwrap_or(0),
            state_bytes: gauge("curia.memory.used_bytes").unwrap_or(0),
            state_capacity_bytes: gauge("curia.memory.capacity_bytes").unwrap_or(0),
            budget_bytes: gauge("curia.memory.budget_bytes").unwrap_or(0),
            budget_used_bytes: (curia_budget::Kind::ALL.into_iter())
                .map(|kind| (kind.name().to_owned(), gauge(kind.gauge()).unwrap_or(0)))
                .collect(),
            disk_free_bytes: gauge(FREE_BYTES_GAUGE),
            longest_turn_ms: longest_round().as_micros() as f64 / 1e3,
        }
    }

    /// The JSON of a [`Survey`](curia_membership::survey::Survey) of all servers. On the system shard's executor.
    pub(super) async fn survey(&self, topic: Topic) -> Bytes {
        let (event_loop, info) = (&self.0.event_loop, self.info());
        let deadline = Instant::now() + SURVEY_TIMEOUT;
        event_loop.follow_directory();
        let (peers, request) = (&event_loop.peers, Operation::Report(topic.clone()).encode());
        let mut asked = Vec::new();
        for server in event_loop.status_cache.status(ShardId(0)).members {
            let (id, request) = (server.raft_id, request.clone());
            let sent = async {
                let sending = peers.forward(id, FrameKind::Event, ShardId(0), request, false);
                match peers.is_first_release(id) {
                    true => None,
                    false => sending.await.ok(),
                }
            };
            if server.node_id.to_string() != info.node_id {
                asked.push((
                    server.name,
                    timer::timeout_at(deadline, sent).await.flatten(),
                ));
            }
        }
        let pair =
            |name: &str, report: &[u8]| [b"[", &json(&name)[..], b",", report, b"]"].concat();
        let mut pairs = vec![pair(&info.node_name, &self.report(topic))];
        for (name, pieces) in asked {
            let report = async {
                match written(pieces?).await {
                    Attempt::Settled(Ok(WriteResult::Document(_, report))) => Some(report),
                    _ => None,
                }
            };
            let report = timer::timeout_at(deadline, report).await.flatten();
            pairs.push(pair(&name, report.as_deref().unwrap_or(b"null")));
        }
        [b"[", &pairs.join(&b',')[..], b"]"].concat().into()
    }
}
