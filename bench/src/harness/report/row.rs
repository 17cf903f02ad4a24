//! The figures and column names of one report row, which covers one rung (concurrency level).

use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use serde::Serialize;

use super::table::{Cells, Table, cells, ms, number};
use crate::{
    harness::quorum::{quorum, tolerance},
    measure::{
        counters::Cost,
        load::{Consistency, Op, Rung, Shape},
        runner::{median, ratios},
        slice::Slice,
    },
};

/// Latency percentiles, nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Percentiles {
    /// Number of latencies.
    pub count: u64,
    /// Median.
    pub p50_ns: u64,
    /// 90th percentile.
    pub p90_ns: u64,
    /// 99th percentile.
    pub p99_ns: u64,
    /// 99.9th percentile.
    pub p999_ns: u64,
    /// Largest.
    pub max_ns: u64,
}

impl Percentiles {
    /// Reads them off.
    pub fn of(histogram: &Histogram<u64>) -> Self {
        let at = |q| histogram.value_at_quantile(q);
        Self {
            count: histogram.len(),
            p50_ns: at(0.5),
            p90_ns: at(0.9),
            p99_ns: at(0.99),
            p999_ns: at(0.999),
            max_ns: histogram.max(),
        }
    }

    /// Of a subject's slices: the median of their medians, and the tail of all their requests.
    pub fn of_slices(slices: &[Slice]) -> Self {
        let p50_ms = median(slices, Slice::p50_ms).unwrap_or_default();
        Self {
            p50_ns: (p50_ms * 1e6).round() as u64,
            ..Self::of(&Slice::total(slices).outcome.latency)
        }
    }

    /// The five latency cells, milliseconds.
    pub fn cells(&self) -> Cells {
        let cell = |ns| (self.count > 0).then(|| ms(ns));
        cells! {
            "p50" => cell(self.p50_ns),
            "p90" => cell(self.p90_ns),
            "p99" => cell(self.p99_ns),
            "p99.9" => cell(self.p999_ns),
            "max ms" => cell(self.max_ns),
        }
    }
}

/// All figures of one rung.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// Product and protocol.
    pub subject: String,
    /// What each request did.
    pub op: Op,
    /// For reads.
    pub consistency: Consistency,
    /// Cluster size.
    pub servers: usize,
    /// Servers that must agree.
    pub quorum: usize,
    /// Servers that may fail.
    pub tolerance: usize,
    /// Requests in flight.
    pub in_flight: usize,
    /// Number of different keys.
    pub keys: usize,
    /// Length of the keys, bytes.
    pub key_bytes: usize,
    /// Length of the values, bytes.
    pub value_bytes: usize,
    /// Seconds from the first request to the last answer.
    pub elapsed_s: f64,
    /// Successes per second: the median of the slices.
    pub rate: f64,
    /// Latencies of the successes.
    #[serde(flatten)]
    pub latency: Percentiles,
    /// What it cost all servers together, in all slices.
    pub cost: Cost,
    /// Failures by reason.
    pub errors: BTreeMap<String, u64>,
    /// Median of the physical floor measured in turns with this rung, nanoseconds.
    pub floor_p50_ns: Option<u64>,
    /// This rung's p50 divided by the floor's: the median of the rounds.
    pub floor_ratio: Option<f64>,
}

impl Row {
    /// The figures of one rung on `servers` servers.
    pub fn new(
        subject: String,
        servers: usize,
        rung: &Rung,
        shape: Shape,
        slices: &[Slice],
    ) -> Self {
        let total = Slice::total(slices);
        Self {
            subject,
            op: rung.op,
            consistency: rung.consistency,
            servers,
            quorum: quorum(servers),
            tolerance: tolerance(servers),
            in_flight: rung.in_flight,
            keys: shape.keys,
            key_bytes: shape.key_bytes,
            value_bytes: shape.value_bytes,
            elapsed_s: total.outcome.elapsed.as_secs_f64(),
            rate: median(slices, Slice::rate).unwrap_or_default(),
            latency: Percentiles::of_slices(slices),
            cost: total.cost,
            errors: total.outcome.errors,
            floor_p50_ns: None,
            floor_ratio: None,
        }
    }

    /// Enters the `floors` that took turns with its `slices`.
    pub fn set_floor(&mut self, slices: &[Slice], floors: &[Slice]) {
        self.floor_p50_ns = Some(Percentiles::of_slices(floors).p50_ns);
        self.floor_ratio = ratios(slices, floors, Slice::p50_ms).median();
    }

    /// `put`, or `get` and its consistency mode.
    fn op_name(&self) -> String {
        match self.op {
            Op::Put => "put".into(),
            Op::Get => format!("get {:?}", self.consistency).to_lowercase(),
        }
    }

    /// Name of its histogram.
    pub fn tag(&self) -> String {
        let name = format!("{} {}", self.subject, self.op_name()).replace(' ', "-");
        format!("{name}-n{}-c{}", self.servers, self.in_flight)
    }

    /// A figure per success; `None` if it was not measured.
    pub fn per_success(&self, total: Option<u64>) -> Option<f64> {
        let n = self.latency.count;
        total.filter(|_| n > 0).map(|total| total as f64 / n as f64)
    }

    /// CPU seconds of all servers per 1,000 successes.
    pub fn cpu_s_per_1000(&self) -> Option<f64> {
        self.per_success(Some(self.cost.cpu_ns)).map(|ns| ns / 1e6)
    }

    /// Its cells in a [`ladder`].
    pub fn cells(&self) -> Cells {
        let cost = &self.cost;
        let generator_ns = self.per_success(Some(cost.generator_cpu_ns));
        let load = cells! {
            "product" => self.subject,
            "servers" => self.servers,
            "quorum" => self.quorum,
            "may fail" => self.tolerance,
            "in flight" => self.in_flight,
            "op" => self.op_name(),
            "per s" => self.rate,
        };
        let costs = cells! {
            "CPU s/1000" => self.cpu_s_per_1000(),
            "generator s/1000" => generator_ns.map(|ns| ns / 1e6),
            "flushes" => self.per_success(cost.flushes),
            "log bytes" => self.per_success(cost.log_bytes),
            "zero-fill" => self.per_success(cost.zero_fill_bytes),
            "disk bytes" => self.per_success(cost.disk_bytes),
            "switches" => self.per_success(Some(cost.context_switches)),
            "elections" => cost.elections,
            "floor p50" => self.floor_p50_ns.map(ms),
            "× floor" => self.floor_ratio,
            "remarks" => self.remarks(),
        };
        [load, self.latency.cells(), costs].concat()
    }

    /// Its rate, median and remarks, for a line that shows progress.
    pub fn summary(&self) -> String {
        let (rate, p50) = (number(self.rate), ms(self.latency.p50_ns));
        format!("{rate}/s, p50 {p50} ms {}", self.remarks())
    }

    /// What makes the row not comparable; empty for a clean one.
    pub fn remarks(&self) -> String {
        let mut remarks = Vec::new();
        if self.cost.elections.is_some_and(|n| n > 0) {
            remarks.push("UNPLANNED ELECTION".to_owned());
        }
        let failed: u64 = self.errors.values().sum();
        if failed > 0 {
            remarks.push(format!("{failed} FAILED"));
        }
        remarks.join(", ")
    }
}

/// A table of rows.
pub fn ladder(title: impl Into<String>, rows: &[Row]) -> Table {
    let mut table = Table::new(title, &[]);
    for row in rows {
        table.push(row.cells());
    }
    table.drop_empty_columns();
    table
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::measure::load::{Outcome, Until, rung};

    fn row(elections: u64, failures: u64) -> Row {
        let mut outcome = Outcome::default();
        for _ in 0..1000 {
            outcome.success(Duration::from_micros(260));
        }
        for _ in 0..failures {
            outcome.failure("503");
        }
        outcome.elapsed = Duration::from_secs(2);
        let cost = Cost {
            cpu_ns: 15_000_000,
            flushes: Some(3000),
            elections: Some(elections),
            ..Cost::default()
        };
        let rung = rung(Op::Put, 256, Until::Requests(1));
        let shape = Shape {
            key_bytes: 64,
            value_bytes: 256,
            keys: 1,
        };
        let slice = Slice { outcome, cost };
        let mut row = Row::new("curia http".into(), 3, &rung, shape, &[slice]);
        row.floor_p50_ns = Some(200_000);
        row
    }

    #[test]
    fn figures_are_per_success() {
        let row = row(0, 0);
        assert_eq!(row.rate, 500.0);
        assert_eq!(row.cpu_s_per_1000(), Some(0.015));
        assert_eq!(row.per_success(row.cost.flushes), Some(3.0));
        assert_eq!(row.per_success(row.cost.log_bytes), None);
        assert!(row.latency.p50_ns.abs_diff(260_000) < 260);
        assert_eq!((row.quorum, row.tolerance), (2, 1));
        assert_eq!(row.tag(), "curia-http-put-n3-c256");
        assert_eq!(row.remarks(), "");
        let text = ladder("", &[row]).render();
        assert!(!text.contains("zero-fill"), "unmeasured columns go: {text}");
    }

    #[test]
    fn a_row_with_an_election_or_failures_is_marked() {
        assert_eq!(row(1, 2).remarks(), "UNPLANNED ELECTION, 2 FAILED");
    }
}
