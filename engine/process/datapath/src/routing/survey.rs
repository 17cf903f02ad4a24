//! Makes this server's reports, and collects those of the others.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_gateway::{ClusterView, cluster_events::ClusterEvents};
use curia_membership::{
    operator::Operation,
    status::{Observation, Response},
    survey::{Resources, Topic},
};
use curia_query::json;
use curia_runtime::{memory::resident_bytes, pacing::longest_round, timer};
use wire::{FailureKind, FrameKind, Member, ServerId, ShardId};

use super::router::Router;
use crate::{
    driver::disk_space::FREE_BYTES_GAUGE,
    reply::forwarded::{Attempt, WriteResult, written},
};

/// How long a survey waits for the other servers.
pub(super) const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);
/// The padding of a probe's answer. It exceeds Ethernet's MTU, so a path that drops only full packets shows.
const PROBE_BYTES: usize = 2048;

/// Another server's response to the request for a report.
pub(super) struct Asked {
    pub(super) server: Member,
    pub(super) response: Response<Bytes>,
    pub(super) took: Duration,
}

impl Asked {
    pub(super) fn is_answered(&self) -> bool {
        !matches!(self.response, Response::Silent)
    }
}

impl Router {
    /// The cluster events that this server has recorded.
    pub fn events(&self) -> &Arc<ClusterEvents> {
        self.0.event_loop.status_cache.events()
    }

    /// This server's report, as JSON. On the system shard's executor.
    pub(super) async fn report(&self, topic: Topic) -> Bytes {
        let meters = self.0.event_loop.status_cache.meter().meters();
        Bytes::from(match topic {
            Topic::Resources => json(&self.resources(meters.uptime())),
            Topic::Status => self.figures().encode(),
            Topic::Probe => json(&" ".repeat(PROBE_BYTES)),
            Topic::Ping => json(&()),
            Topic::SelfTest => json(&self.self_test().await),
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
            flush_ms: gauges.get("curia.log.flush_ms").copied(),
        }
    }

    /// The JSON of a [`Survey`](curia_membership::survey::Survey) of all servers. On the system shard's executor.
    pub(super) async fn survey(&self, topic: Topic) -> Bytes {
        if topic == Topic::Status {
            return Observation::encode_survey(&self.observe_members().await).into();
        }
        let info = self.info();
        let pair =
            |name: &str, report: &[u8]| [b"[", &json(&name)[..], b",", report, b"]"].concat();
        let mut pairs = vec![pair(&info.node_name, &self.report(topic.clone()).await)];
        for Asked {
            server, response, ..
        } in self.ask_others(topic, SURVEY_TIMEOUT).await
        {
            match response {
                Response::Report(report) => pairs.push(pair(&server.name, &report)),
                // This server has replaced that member.
                _ if server.node_id.to_string() == info.node_id => {}
                _ => pairs.push(pair(&server.name, b"null")),
            }
        }
        [b"[", &pairs.join(&b',')[..], b"]"].concat().into()
    }

    pub(super) fn raft_id(&self) -> ServerId {
        (self.0.event_loop.peers.greeter().hello)().raft_id
    }

    /// Asks all other members at once, so that one that hangs takes no time from the others.
    pub(super) async fn ask_others(&self, topic: Topic, timeout: Duration) -> Vec<Asked> {
        self.ask_some(|_| true, topic, timeout).await
    }

    /// As [`Self::ask_others`], for the members that `is_asked` selects.
    pub(super) async fn ask_some(
        &self,
        is_asked: impl Fn(ServerId) -> bool,
        topic: Topic,
        timeout: Duration,
    ) -> Vec<Asked> {
        self.0.event_loop.follow_directory();
        let ask = |server: Member| {
            let router = self.clone();
            let topic = topic.clone();
            curia_runtime::spawn_local(async move {
                let begun = Instant::now();
                let response =
                    timer::timeout(timeout, router.ask_for_report(server.raft_id, topic)).await;
                Asked {
                    server,
                    response: response.unwrap_or(Response::Silent),
                    took: begun.elapsed(),
                }
            })
        };
        let own = self.raft_id();
        let others = self
            .peer_set()
            .members
            .into_iter()
            .filter(|it| it.raft_id != own && is_asked(it.raft_id));
        let mut asked = Vec::new();
        for task in Vec::from_iter(others.map(ask)) {
            asked.push(task.await);
        }
        asked
    }

    async fn ask_for_report(&self, server: ServerId, topic: Topic) -> Response<Bytes> {
        let peers = &self.0.event_loop.peers;
        // A ping tests the path while a lost answer blocks the connection for reports.
        let is_ping = topic == Topic::Ping;
        let request = Operation::Report(topic).encode();
        let sent = if is_ping {
            peers
                .forward(server, FrameKind::Event, ShardId(0), request)
                .await
        } else {
            peers.ask_for_report(server, request).await
        };
        let Ok(pieces) = sent else {
            return Response::Silent;
        };
        match written(pieces).await {
            Attempt::Settled(Ok(WriteResult::Document(_, report))) => Response::Report(report),
            Attempt::Settled(Err(failure)) if failure.kind == FailureKind::Invalid => {
                Response::Unsupported
            }
            _ => Response::Silent,
        }
    }
}
