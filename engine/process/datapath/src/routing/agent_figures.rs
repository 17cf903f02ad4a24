//! Measures the figures of the [status](curia_membership::status) that every agent has, and those of a client agent.
//!
//! A client agent measures its link only when it is asked, because a fleet's periodic probes would load the servers.

use std::time::{Duration, Instant};

use curia_link::Link;
use curia_membership::status::{
    CALLERS_NAMED_MAX, Certificate, ClientAgent, Figures, MemoryUse, Protection, Refusals,
    SAMPLE_INTERVAL, Sample,
};
use curia_runtime::{
    clock::unix_time,
    timer::{self, sleep},
};

use super::{client_router::ClientRouter, process::Process};

/// The round trips of one measurement of a link. Packet loss delays only some.
const ROUND_TRIPS: u32 = 20;
/// The time after which a measurement ends with fewer.
const MEASUREMENT_TIME_MAX: Duration = Duration::from_secs(1);

impl Process {
    /// Since the start.
    pub(super) fn refusals(&self) -> Refusals {
        let cache = &self.event_loop.status_cache;
        let [_, audit_events] = self.audit.totals();
        Refusals {
            memory: cache.gauge("curia.memory.writes_refused").unwrap_or(0),
            disk: cache.gauge("curia.disk.writes_refused").unwrap_or(0),
            limits: cache.meter().meters().http_refusals(),
            failed_writes: cache.meter().meters().failed_writes(),
            audit_events,
        }
    }

    /// The figures of the samples, and those that need no shard.
    pub(super) fn figures(&self) -> Figures {
        let cache = &self.event_loop.status_cache;
        Figures {
            version: self.info.borrow().version.clone(),
            time_ms: unix_time().as_millis() as u64,
            certificates: self.certificates(),
            memory: MemoryUse::from_gauges(|name| cache.gauge(name).unwrap_or(0)),
            protection: self.protection(),
            ignored_settings: self.ignored_settings(),
            refused_registrations: cache.meter().meters().refused_registrations(),
            ..cache.recent().figures(self.refusals())
        }
    }

    fn protection(&self) -> Protection {
        let callers = self
            .event_loop
            .peers
            .greeter()
            .security
            .provisional_callers();
        Protection {
            further_callers: callers.len().saturating_sub(CALLERS_NAMED_MAX),
            provisional_callers: callers.into_iter().take(CALLERS_NAMED_MAX).collect(),
            ..self.info.borrow().protection.clone()
        }
    }

    fn certificates(&self) -> Vec<Certificate> {
        let now_s = unix_time().as_secs() as i64;
        let validities = self.event_loop.peers.greeter().security.validities();
        let certificates = validities.into_iter().map(|it| Certificate {
            left_s: it.not_after_s - now_s,
            is_due: it.is_due(now_s),
            is_verified_by_peers: it.is_verified_by_peers,
            what: it.what,
        });
        certificates.collect()
    }
}

impl ClientRouter {
    /// Takes a sample in each interval, for ever.
    pub async fn sample_figures(&self) {
        let cache = &self.process().event_loop.status_cache;
        loop {
            sleep(SAMPLE_INTERVAL).await;
            cache.recent().record(Sample {
                commits: vec![cache.meter().meters().forwarded_writes()],
                refusals: self.process().refusals(),
                ..Sample::default()
            });
        }
    }

    pub(super) async fn observe(&self) -> ClientAgent {
        let figures = self.process().figures();
        let link = self.upstream().current_link();
        let measure = async move { Some(mean_round_trip_ms(&link?).await) };
        let round_trip_ms = self.round_trip_ms.run(Duration::ZERO, measure).await;
        ClientAgent {
            name: self.process().info.borrow().node_name.clone(),
            standing: self.upstream().standing(),
            round_trip_ms,
            silences: self.upstream().recent_silences(),
            figures,
        }
    }
}

async fn mean_round_trip_ms(link: &Link) -> f64 {
    let (begun, mut answered) = (Instant::now(), 0);
    let all = async {
        while answered < ROUND_TRIPS && link.round_trip().await.is_ok() {
            answered += 1;
        }
    };
    timer::timeout(MEASUREMENT_TIME_MAX, all).await;
    (begun.elapsed() / answered.max(1)).as_micros() as f64 / 1e3
}
