//! Measures this server's figures for the [status](curia_membership::status), and collects those of the others.
//!
//! A router answers the probe of a round trip without its shard, so no disk delays it. Everything here runs on the
//! system shard's executor.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    time::{Duration, Instant},
};

use curia_collections::Collect;
use curia_config::BootstrapMode;
use curia_gateway::ClusterView;
use curia_membership::{
    status::{
        Executors, Figures, KnownLeader, Observation, Probe, Response, SAMPLE_INTERVAL, Sample,
        may_be_handing_over, quorum_round_trip_ms,
    },
    survey::Topic,
};
use curia_runtime::timer::{sleep, sleep_aligned};
use curia_shard::AGE_UNKNOWN_NS;
use futures_lite::future::zip;
use wire::ShardId;

use super::{
    router::Router,
    survey::{Asked, SURVEY_TIMEOUT},
};
use crate::{driver::disk_space::FREE_BYTES_GAUGE, transport::link_limit};

/// How often the members are observed again while a shard may be in a handover.
const HANDOVER_RETRIES_MAX: usize = 3;
/// The pause before that. A handover takes a few round trips and flushes.
const HANDOVER_PAUSE: Duration = Duration::from_millis(100);

/// The age up to which an error of replication is current. One that lasts recurs within 30 s.
const REPLICATION_ERROR_AGE_MAX: Duration = Duration::from_secs(40);

fn probe(asked: &Asked) -> (u64, Probe) {
    let outcome = match asked.response {
        Response::Silent if asked.took >= SURVEY_TIMEOUT => Probe::TimedOut,
        Response::Silent => Probe::Failed,
        // A refusal takes a round trip too.
        Response::Report(_) | Response::Unsupported => {
            Probe::Answered(asked.took.as_micros() as f64 / 1e3)
        }
    };
    (asked.server.raft_id.0, outcome)
}

impl Router {
    /// Takes a sample in each interval, for ever.
    pub async fn sample_figures(self) {
        let cache = &self.0.event_loop.status_cache;
        let meters = cache.meter().meters();
        let mut begun = Instant::now();
        let mut silent = BTreeSet::new();
        loop {
            if begun.elapsed() < SAMPLE_INTERVAL {
                sleep_aligned(SAMPLE_INTERVAL).await;
            }
            begun = Instant::now();
            let pings = self.ask_some(|id| silent.contains(&id), Topic::Ping, SURVEY_TIMEOUT);
            let (probes, pings) = zip(self.ask_others(Topic::Probe, SURVEY_TIMEOUT), pings).await;
            let unanswered = probes.iter().filter(|asked| !asked.is_answered());
            silent = unanswered.map(|asked| asked.server.raft_id).collect();
            let answered_pings = pings.iter().filter(|asked| asked.is_answered());
            let conditions = cache.conditions();
            cache.recent().record(Sample {
                uptime_s: meters.uptime().as_secs(),
                logs: meters.log_writes(),
                commits: meters.commits(),
                refusals: self.process().refusals(),
                disk_room_bytes: cache.gauge("curia.disk.room_bytes"),
                probes: probes.iter().map(probe).collect(),
                answered_pings: answered_pings.map(|asked| asked.server.raft_id.0).collect(),
                has_unhealthy_server: cache.gauge("consul.autopilot.healthy") == Some(0),
                undelivered_session: conditions.undelivered_session,
                backups: conditions.backups,
                archives: meters.archives(),
                key_changes: (0..self.shards())
                    .map(|shard| cache.key_changes(ShardId(shard)))
                    .collect(),
            });
            self.publish_gauges();
        }
    }

    /// Sets [`Figures::lost_address`], also for a client agent.
    pub fn set_lost_address(&self, address: Option<IpAddr>) {
        self.0.event_loop.status_cache.recent().lost_address = address;
    }

    fn publish_gauges(&self) {
        let cache = &self.0.event_loop.status_cache;
        let mut voters = self.status().members;
        voters.retain(|it| it.voter);
        let round_trips_ms = cache.recent().round_trips_ms(1);
        let known_ms = voters
            .iter()
            .filter_map(|it| round_trips_ms.get(&it.raft_id.0).copied());
        cache.set_gauge(
            "curia.raft.round_trip_ms",
            quorum_round_trip_ms(known_ms.collect(), voters.len()),
        );
        cache.set_gauge("curia.log.flush_ms", cache.recent().flush().map(|it| it.ms));
        cache.set_gauge(
            "curia.clients.heavy",
            cache.meter().meters().heavy_clients().len() as f64,
        );
    }

    pub(super) fn figures(&self) -> Figures {
        let cache = &self.0.event_loop.status_cache;
        let gauge = |name| cache.gauge(name).unwrap_or(0);
        let shards = (0..self.shards()).map(ShardId);
        let leader = |shard| {
            let status = cache.status(shard);
            let leader = status.members.iter().find(|it| it.leader)?;
            Some(KnownLeader {
                term: status.term.0,
                raft_id: leader.raft_id.0,
            })
        };
        let age_ns = shards.clone().map(|it| self.ages().age_ns(it)).max();
        Figures {
            leaders: shards.map(leader).collect(),
            state_age_ms: age_ns
                .filter(|ns| *ns != AGE_UNKNOWN_NS)
                .map(|ns| ns / 1_000_000),
            state_bytes: gauge("curia.memory.used_bytes"),
            state_capacity_bytes: gauge("curia.memory.capacity_bytes"),
            is_memory_full: gauge("curia.memory.full") > 0,
            disk_free_bytes: cache.gauge(FREE_BYTES_GAUGE),
            is_disk_full: gauge("curia.disk.shards_full") > 0,
            heavy_clients: cache.meter().meters().heavy_clients(),
            commit_wait_ms: cache.conditions().commit_wait_ns / 1_000_000,
            failovers: self.events().recent_failovers(),
            expects_peers: self.expects_peers(),
            is_stopping: cache.is_stopping(),
            damaged_files: gauge("curia.scrub.damaged"),
            repaired_files: gauge("curia.scrub.repaired"),
            replication_error: self.replication_error(),
            fleet: self.client_agents().fleet(),
            links_max: link_limit::capacity(),
            is_removed: self.0.event_loop.directory().is_removed(),
            outdated: self.0.event_loop.directory().outdated(),
            servers_of_other_clusters: self.0.event_loop.directory().servers_of_other_clusters(),
            feature_level: cache.feature_level(),
            held_level: self.process().control().held_level(),
            executors: Executors {
                total: self.0.event_loop.channels.count(),
                with_shards: self.0.event_loop.logs(),
            },
            waits: cache.waits(),
            refused_peers: self.0.event_loop.peers.refusals(),
            ..self.process().figures()
        }
    }

    fn expects_peers(&self) -> bool {
        let departed = self.peer_set().departed.into_iter();
        let former = departed.filter(|it| it.member.voter && !it.pruned);
        // One former voter may be a single server that this one has replaced.
        former.map(|former| former.member.name).collect_set().len() > 1
            || matches!(self.info().bootstrap, BootstrapMode::Expect(_))
    }

    fn replication_error(&self) -> Option<String> {
        let status = self.wan().state.replication();
        let (at, error) = status.last_error.as_ref()?;
        let is_recent = at
            .elapsed()
            .is_ok_and(|age| age < REPLICATION_ERROR_AGE_MAX);
        (is_recent && status.last_success < Some(*at)).then(|| error.clone())
    }

    /// An observation of each member. It waits out a leadership transfer, which would look like a shard without a leader.
    pub(super) async fn observe_members(&self) -> Vec<Observation> {
        for _ in 0..HANDOVER_RETRIES_MAX {
            let members = self.observe_members_once().await;
            if !may_be_handing_over(&members) {
                return members;
            }
            sleep(HANDOVER_PAUSE).await;
        }
        self.observe_members_once().await
    }

    async fn observe_members_once(&self) -> Vec<Observation> {
        let others = self.ask_others(Topic::Status, SURVEY_TIMEOUT).await;
        let others = others.into_iter().map(|it| Observation {
            id: it.server.raft_id.0,
            name: it.server.name,
            address: it.server.address,
            is_voter: it.server.voter,
            response: it.response.figures(),
        });
        let info = self.info();
        let id = self.raft_id();
        let own = Observation {
            id: id.0,
            name: info.node_name,
            address: info.server_address,
            is_voter: self.peer_set().is_voter(id),
            response: Response::Report(Box::new(self.figures())),
        };
        others.chain([own]).collect()
    }
}
