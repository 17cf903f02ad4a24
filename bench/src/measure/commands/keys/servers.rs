//! Three servers, and the load of one verb on their leader.

use std::time::{Duration, Instant};

use wire::Placement;

use super::requests::{Numbered, Requests, Verb};
use crate::{
    Result,
    harness::cluster::{Cluster, Product, curia::Flags, operator, wait_until},
    measure::{
        counters::Meter,
        load::{Load, Mux, Outcome, Until, Unwatched, rung},
        slice::Slice,
        subject::Place,
    },
};

const SERVERS: usize = 3;
/// Requests in flight for each shard.
const IN_FLIGHT: usize = 256;
/// The same for transactions of a whole page.
const PAGES_IN_FLIGHT: usize = 16;
const REQUEST_MAX: Duration = Duration::from_secs(30);
/// How long the keys of a slice may take to expire.
pub const EXPIRY_MAX: Duration = Duration::from_secs(600);
/// A server frees deleted rows from its next tick on.
const RELEASE_DELAY_MAX: Duration = Duration::from_millis(250);
/// Servers publish their metrics a few times a second.
const METRICS_SETTLE: Duration = Duration::from_millis(500);

/// A running cluster in which one server leads all shards.
pub struct Servers {
    pub cluster: Cluster,
    pub leader: usize,
    placement: Placement,
}

impl Servers {
    /// Starts them with an executor for each shard, and waits until they accept the new verbs.
    pub fn start(product: &Product, place: Place<'_>, placement: Placement) -> Result<Self> {
        let shards = placement.shards();
        let mut flags = vec![format!("-executors={shards}"), format!("-shards={shards}")];
        let depths = placement.depths().iter();
        flags.extend(depths.map(|depth| format!("-shard-depth={depth}")));
        let mut cluster = place.start(product.clone(), &Flags(flags), SERVERS)?;
        let leader = wait_until("one leader of all shards", || {
            let leader = cluster.wait_ready()?;
            cluster
                .check_leads_all(leader, shards)
                .map(|()| Some(leader))
        })?;
        wait_until("at the newest feature level", || {
            let level = operator::feature_level(&cluster.nodes()[leader])?;
            Ok((level >= u64::from(curia_fsm::FEATURE_LEVEL)).then_some(()))
        })?;
        Ok(Self {
            cluster,
            leader,
            placement,
        })
    }

    /// A load generator that is connected to the leader.
    pub fn connect(&self, verb: Verb, in_flight: usize) -> Result<Mux<Requests>> {
        let placement = self.placement.clone();
        let leader = self.cluster.server_addresses()[self.leader];
        let mut load = Mux::new(Requests { verb, placement }, vec![leader])?;
        load.connect(in_flight)?;
        Ok(load)
    }

    /// An error if a request has failed, or the leader has changed.
    pub fn check(&self, outcome: &Outcome) -> Result<()> {
        self.cluster.check_succeeded(outcome)?;
        self.cluster
            .check_leads_all(self.leader, self.placement.shards())
    }

    /// Sends so many requests as one slice. Its costs count until their keys have expired and the servers are idle.
    pub fn measure(&mut self, verb: Verb, mut keys: Numbered, requests: u32) -> Result<Slice> {
        let in_flight = match verb {
            Verb::PutPage | Verb::ExpirePage(_) => PAGES_IN_FLIGHT,
            _ => IN_FLIGHT * usize::from(self.placement.shards()),
        };
        let rung = rung(verb.op(), in_flight, Until::Requests(requests.into()));
        self.wait_idle()?;
        let mut load = self.connect(verb, rung.in_flight)?;
        let meter = Meter::of(self.cluster.pids()).with_threads(|at| at.to_string());
        let slice = meter.measure(|| {
            let outcome = load.run(&rung, &mut keys, &mut Unwatched)?;
            if matches!(verb, Verb::PutWithTtl) {
                self.wait_until_empty(keys.prefix)?;
            }
            self.wait_idle()?;
            Ok(outcome)
        })?;
        self.check(&slice.outcome).map(|()| slice)
    }

    /// The heartbeats of several shards can exceed what counts as idle, so only one shard is waited for.
    fn wait_idle(&mut self) -> Result<()> {
        match self.placement.shards() {
            1 => self.cluster.wait_idle(),
            _ => Ok(()),
        }
    }

    /// Waits until the keys below `prefix` have expired.
    pub fn wait_until_empty(&self, prefix: &str) -> Result<()> {
        let deadline = Instant::now() + EXPIRY_MAX;
        while self.request("GET", prefix, "count")?.trim_ascii() != b"0" {
            if Instant::now() > deadline {
                let what = format!("keys below {prefix} have not expired within {EXPIRY_MAX:?}");
                return Err(self.cluster.failure(&what));
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    }

    /// Deletes the keys below `prefix`, and waits until the servers have begun to free them. The next slice then waits
    /// for the end of that, and does not pay for it.
    pub fn delete(&self, prefix: &str) -> Result<()> {
        self.request("DELETE", prefix, "recurse")?;
        std::thread::sleep(RELEASE_DELAY_MAX);
        Ok(())
    }

    fn request(&self, method: &str, prefix: &str, parameter: &str) -> Result<Vec<u8>> {
        let path = format!("/v1/kv/{prefix}?{parameter}");
        operator::request(
            &self.cluster.nodes()[self.leader],
            method,
            &path,
            REQUEST_MAX,
        )
    }

    /// The live bytes of the leader's heap.
    pub fn heap_bytes(&self) -> Result<f64> {
        const GAUGE: &str = "curia.memory.allocated_bytes";
        std::thread::sleep(METRICS_SETTLE);
        let bytes = self.cluster.metrics(self.leader, REQUEST_MAX)?.get(GAUGE);
        bytes.ok_or_else(|| self.cluster.failure(&format!("there is no gauge {GAUGE}")))
    }
}
