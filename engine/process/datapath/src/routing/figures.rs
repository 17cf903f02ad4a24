//! Measures this server's figures for the [status](curia_membership::status), and collects those of the others.
//!
//! A router answers the probe of a round trip without its shard, so no disk delays it. Everything here runs on the
//! system shard's executor.

use std::time::Instant;

use bytes::Bytes;
use curia_gateway::ClusterView;
use curia_membership::{
    status::{
        Certificate, Figures, KnownLeader, Observation, Refusals, Response, SAMPLE_INTERVAL,
        Sample, quorum_round_trip_ms,
    },
    survey::Topic,
};
use curia_query::json;
use curia_runtime::{clock::unix_time, timer::sleep};
use curia_shard::AGE_UNKNOWN_NS;
use wire::ShardId;

use super::router::Router;
use crate::driver::disk_space::FREE_BYTES_GAUGE;

/// The answered probes from which a round trip is reported. Load could delay all of fewer.
const PROBES_MIN: usize = 5;

impl Router {
    /// Takes a sample in each interval, for ever.
    pub async fn sample_figures(self) {
        let cache = &self.0.event_loop.status_cache;
        let mut begun = Instant::now();
        loop {
            sleep(SAMPLE_INTERVAL.saturating_sub(begun.elapsed())).await;
            begun = Instant::now();
            let probes = self.ask_others(Topic::Probe).await.into_iter();
            // The refusal of an earlier release takes a round trip too.
            let answered = probes.filter(|it| !matches!(it.response, Response::Silent));
            let round_trips_ms =
                answered.map(|it| (it.server.raft_id.0, it.took.as_micros() as f64 / 1e3));
            cache.recent().record(Sample {
                logs: cache.meter().meters().log_writes(),
                refusals: self.refusals(),
                disk_room_bytes: cache.gauge("curia.disk.room_bytes"),
                round_trips_ms: round_trips_ms.collect(),
            });
            self.publish_gauges();
        }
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

    /// Since the start.
    fn refusals(&self) -> Refusals {
        let cache = &self.0.event_loop.status_cache;
        Refusals {
            memory: cache.gauge("curia.memory.writes_refused").unwrap_or(0),
            disk: cache.gauge("curia.disk.writes_refused").unwrap_or(0),
            limits: cache.meter().meters().http_refusals(),
        }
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
        let recent = cache.recent();
        Figures {
            version: self.info().version,
            leaders: shards.map(leader).collect(),
            state_age_ms: age_ns
                .filter(|ns| *ns != AGE_UNKNOWN_NS)
                .map(|ns| ns / 1_000_000),
            flush: recent.flush(),
            round_trips_ms: recent.round_trips_ms(PROBES_MIN),
            state_bytes: gauge("curia.memory.used_bytes"),
            state_capacity_bytes: gauge("curia.memory.capacity_bytes"),
            is_memory_full: gauge("curia.memory.full") > 0,
            disk_free_bytes: cache.gauge(FREE_BYTES_GAUGE),
            disk_room_bytes: recent.disk_room_bytes(),
            is_disk_full: gauge("curia.disk.shards_full") > 0,
            refusals: recent.refusals(self.refusals()),
            certificates: self.certificates(),
            heavy_clients: cache.meter().meters().heavy_clients(),
        }
    }

    fn certificates(&self) -> Vec<Certificate> {
        let now_s = unix_time().as_secs() as i64;
        let validities = self.0.event_loop.peers.greeter().security.validities();
        let certificates = validities.into_iter().map(|it| Certificate {
            left_s: it.not_after_s - now_s,
            is_due: it.warning(now_s).is_some(),
            what: it.what,
        });
        certificates.collect()
    }

    /// The JSON of a [`Survey`](curia_membership::survey::Survey) with an [`Observation`] of each member.
    pub(super) async fn observe_members(&self) -> Bytes {
        let others = self.ask_others(Topic::Status).await;
        let others = others.into_iter().map(|it| Observation {
            id: it.server.raft_id.0,
            name: it.server.name,
            address: it.server.address,
            is_voter: it.server.voter,
            response: it.response.decoded(),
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
        json(&Vec::from_iter(
            others.chain([own]).map(|it| (it.name.clone(), it)),
        ))
        .into()
    }
}
