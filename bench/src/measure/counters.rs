//! Counts the cost of a slice of load, summed over all servers and the disk.
//!
//! Counters are read before and after the slice, while no request is outstanding, so the difference
//! belongs to the slice's requests. Reading metrics costs each server a request, so the order is:
//! metrics, kernel counters, load, kernel counters, metrics.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    Result,
    harness::{
        cluster::{Cluster, Product},
        process::{ProcessSample, own_cpu_ns},
        volume::{DiskSample, Volume},
    },
    measure::{load::Outcome, slice::Slice, threads::Threads},
};

/// Servers publish their gauges a few times a second: read sooner, they are of the past.
const METRICS_SETTLE: Duration = Duration::from_millis(250);
const METRICS_MAX: Duration = Duration::from_secs(5);
const FORMATTED_GAUGE: &str = "curia.log.zero_fill_bytes";

/// Measures a slice by the kernel's counters. It asks the servers nothing and does not wait.
#[derive(Clone, Debug, Default)]
pub struct Meter {
    servers: Vec<i32>,
    /// The servers' names, if their threads are counted.
    names: Vec<String>,
    volume: Option<Volume>,
}

/// The kernel's counters at one moment.
#[derive(Clone, Debug, Default)]
struct Counters {
    processes: BTreeMap<i32, ProcessSample>,
    threads: Threads,
    disk: Option<DiskSample>,
}

/// A measurement that has begun, for a load that another machine generates.
pub struct Reading {
    meter: Meter,
    before: Counters,
}

impl Reading {
    /// The costs since the beginning.
    pub fn end(self) -> Result<Cost> {
        Ok(self.meter.read()?.since(&self.before))
    }
}

/// The term and the sums of all servers' metrics at one moment. `None` where a server does not say.
#[derive(Clone, Copy, Debug, Default)]
pub struct Metrics {
    term: Option<u64>,
    batches: Option<u64>,
    submitted_bytes: Option<u64>,
    zero_fill_bytes: Option<u64>,
    elections: Option<u64>,
}

/// The costs of a slice. `None`: this was not measured.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Cost {
    /// CPU time of all servers, nanoseconds.
    pub cpu_ns: u64,
    /// The same by thread; empty if that was not measured.
    #[serde(skip)]
    pub threads: Threads,
    /// CPU time of the load generator, nanoseconds.
    pub generator_cpu_ns: u64,
    /// Context switches of all tasks of all servers.
    pub context_switches: u64,
    /// Flushes that the disk completed.
    pub flushes: Option<u64>,
    /// Bytes that the disk wrote, whoever caused it.
    pub disk_bytes: Option<u64>,
    /// Bytes that the servers sent to the block layer, by the kernel's count.
    pub block_layer_bytes: u64,
    /// Batches that the log writers made durable.
    pub log_batches: Option<u64>,
    /// Bytes that the log writers submitted.
    pub log_bytes: Option<u64>,
    /// Bytes of zeros that prepared new segments.
    pub zero_fill_bytes: Option<u64>,
    /// Elections: terms begun, or campaigns counted by the servers if those are more.
    pub elections: Option<u64>,
}

impl Meter {
    /// Counts the servers with these process ids, and this process as the load generator.
    pub fn of(servers: Vec<i32>) -> Self {
        Self {
            servers,
            ..Self::default()
        }
    }

    /// Also counts each thread. `name` gives the name of the server at a position.
    #[must_use]
    pub fn with_threads(self, name: impl Fn(usize) -> String) -> Self {
        let names = (0..self.servers.len()).map(name).collect();
        Self { names, ..self }
    }

    /// Also counts the disk.
    #[must_use]
    pub fn with_disk(self, volume: &Volume) -> Self {
        let volume = Some(volume.clone());
        Self { volume, ..self }
    }

    /// Runs `load`, whose connections must be open already.
    pub fn measure(&self, load: impl FnOnce() -> Result<Outcome>) -> Result<Slice> {
        let before = self.read()?;
        let generator_before_ns = own_cpu_ns();
        let outcome = load()?;
        let generator_cpu_ns = own_cpu_ns() - generator_before_ns;
        let cost = Cost {
            generator_cpu_ns,
            ..self.read()?.since(&before)
        };
        Ok(Slice { outcome, cost })
    }

    /// Begins to count.
    pub fn begin(self) -> Result<Reading> {
        Ok(Reading {
            before: self.read()?,
            meter: self,
        })
    }

    fn read(&self) -> Result<Counters> {
        let mut counters = Counters::default();
        counters.disk = self.volume.as_ref().and_then(Volume::sample);
        for &pid in &self.servers {
            counters.processes.insert(pid, ProcessSample::of(pid)?);
        }
        let named = self.names.iter().cloned().zip(self.servers.iter().copied());
        counters.threads = Threads::of(named)?;
        Ok(counters)
    }
}

impl Metrics {
    /// Asks the servers, which takes a quarter of a second for curia.
    pub fn of(cluster: &Cluster) -> Self {
        let term = cluster.term();
        if !matches!(cluster.product(), Product::Curia(_)) {
            return Self {
                term,
                ..Self::default()
            };
        }
        std::thread::sleep(METRICS_SETTLE);
        let mut sum = Self {
            term,
            batches: Some(0),
            submitted_bytes: Some(0),
            zero_fill_bytes: Some(0),
            elections: Some(0),
        };
        for position in cluster.running() {
            let metrics = cluster.metrics(position, METRICS_MAX).unwrap_or_default();
            let add = |total: &mut Option<u64>, name: &str| {
                *total = total.zip(metrics.get(name)).map(|(a, b)| a + b as u64);
            };
            add(&mut sum.batches, "curia.log.batches");
            add(&mut sum.submitted_bytes, "curia.log.bytes_submitted");
            add(&mut sum.zero_fill_bytes, FORMATTED_GAUGE);
            add(&mut sum.elections, "curia.raft.elections");
        }
        sum
    }

    /// Enters into `cost` what happened since `earlier`.
    pub fn record_since(&self, earlier: &Self, cost: &mut Cost) {
        cost.log_batches = delta(self.batches, earlier.batches);
        cost.log_bytes = delta(self.submitted_bytes, earlier.submitted_bytes);
        cost.zero_fill_bytes = delta(self.zero_fill_bytes, earlier.zero_fill_bytes);
        cost.elections =
            delta(self.term, earlier.term).max(delta(self.elections, earlier.elections));
    }
}

/// The bytes that a cluster has written to format log segments, if it is curia's. A segment counts when it is complete.
pub fn formatted_bytes(cluster: &Cluster) -> Option<u64> {
    if !matches!(cluster.product(), Product::Curia(_)) {
        return None;
    }
    let of = |position| {
        cluster
            .metrics(position, METRICS_MAX)
            .ok()?
            .get(FORMATTED_GAUGE)
    };
    cluster
        .running()
        .into_iter()
        .map(|position| Some(of(position)? as u64))
        .sum()
}

fn delta(now: Option<u64>, then: Option<u64>) -> Option<u64> {
    Some(now?.saturating_sub(then?))
}

impl Counters {
    fn since(self, earlier: &Self) -> Cost {
        let disk = |f: fn(&DiskSample) -> u64| {
            delta(self.disk.as_ref().map(f), earlier.disk.as_ref().map(f))
        };
        let mut cost = Cost {
            flushes: disk(|d| d.flushes),
            disk_bytes: disk(|d| d.written_bytes),
            threads: self.threads.since(&earlier.threads),
            ..Cost::default()
        };
        let nothing = ProcessSample::default();
        for (pid, now) in &self.processes {
            let then = earlier.processes.get(pid).unwrap_or(&nothing);
            cost.cpu_ns += now.cpu_ns - then.cpu_ns;
            cost.context_switches += now.switches_since(then);
            cost.block_layer_bytes += now.write_bytes - then.write_bytes;
        }
        cost
    }
}

impl Cost {
    /// Adds another slice's cost; what either could not measure stays unmeasured.
    pub fn merge(&mut self, other: &Self) {
        let add = |a: &mut Option<u64>, b: Option<u64>| *a = a.zip(b).map(|(a, b)| a + b);
        self.cpu_ns += other.cpu_ns;
        self.generator_cpu_ns += other.generator_cpu_ns;
        self.context_switches += other.context_switches;
        self.block_layer_bytes += other.block_layer_bytes;
        self.threads.merge(&other.threads);
        add(&mut self.flushes, other.flushes);
        add(&mut self.disk_bytes, other.disk_bytes);
        add(&mut self.log_batches, other.log_batches);
        add(&mut self.log_bytes, other.log_bytes);
        add(&mut self.zero_fill_bytes, other.zero_fill_bytes);
        add(&mut self.elections, other.elections);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counters(
        cpu_ns: u64,
        flushes: u64,
        submitted: Option<u64>,
        term: u64,
    ) -> (Counters, Metrics) {
        let process = ProcessSample {
            cpu_ns,
            ..Default::default()
        };
        let counters = Counters {
            processes: BTreeMap::from([(1, process.clone()), (2, process)]),
            disk: Some(DiskSample {
                flushes,
                ..Default::default()
            }),
            ..Default::default()
        };
        let metrics = Metrics {
            submitted_bytes: submitted,
            term: Some(term),
            ..Default::default()
        };
        (counters, metrics)
    }

    fn between(then: (Counters, Metrics), now: (Counters, Metrics)) -> Cost {
        let mut cost = now.0.since(&then.0);
        now.1.record_since(&then.1, &mut cost);
        cost
    }

    #[test]
    fn a_meter_counts_what_it_was_asked_for() {
        let own = vec![std::process::id() as i32];
        let cost = |meter: Meter| {
            let load = || {
                let before_ns = own_cpu_ns();
                while own_cpu_ns() < before_ns + 1_000_000 {}
                Ok(Outcome::default())
            };
            meter.measure(load).unwrap().cost
        };
        let plain = cost(Meter::of(own.clone()));
        assert!((1_000_000..=plain.cpu_ns).contains(&plain.generator_cpu_ns));
        assert!(plain.threads.ranked().is_empty());
        assert_eq!(plain.flushes, None);
        let detailed = cost(Meter::of(own).with_threads(|at| format!("server-{at}")));
        assert!(detailed.threads.ranked()[0].0.starts_with("server-0 "));
    }

    #[test]
    fn costs_are_summed_over_servers_and_unmeasured_is_not_zero() {
        let a = counters(100, 5, Some(1000), 3);
        let b = counters(400, 11, Some(9192), 3);
        let cost = between(a, b);
        assert_eq!(cost.cpu_ns, 600);
        assert_eq!(cost.flushes, Some(6));
        assert_eq!(cost.log_bytes, Some(8192));
        assert_eq!(cost.zero_fill_bytes, None);
        assert_eq!(cost.elections, Some(0));
        assert_eq!(
            between(counters(1, 5, Some(1), 3), counters(1, 5, None, 4)).log_bytes,
            None
        );
    }

    #[test]
    fn slices_add_up_and_one_without_a_figure_takes_it_from_the_sum() {
        let mut sum = between(
            counters(100, 5, Some(1000), 3),
            counters(400, 11, Some(9192), 4),
        );
        sum.merge(&between(
            counters(400, 11, Some(9192), 4),
            counters(500, 12, Some(9193), 4),
        ));
        assert_eq!(
            (sum.cpu_ns, sum.flushes, sum.log_bytes),
            (800, Some(7), Some(8193))
        );
        assert_eq!(sum.elections, Some(1));
        sum.merge(&Cost::default());
        assert_eq!(sum.flushes, None);
    }
}
