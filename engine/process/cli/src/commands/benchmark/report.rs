//! The result of a benchmark, as a table or JSON.

use std::collections::BTreeMap;

use curia_load::{
    Consistency, Op,
    benchmark::{Measurement, Protocol, Workload},
    quantile_ms,
};
use curia_runtime::monitor::line::escape_controls;
use serde::Serialize;

use super::keys::Keys;
use crate::format::output::columns;

/// The share of its time beyond which a thread is taken to be the limit.
const BUSY_MAX: f64 = 0.9;
/// The delay of sending that is never worth a warning.
const LATENESS_MS_MAX: f64 = 1.0;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Report<'a> {
    op: Op,
    protocol: Protocol,
    read_mode: Option<Consistency>,
    concurrency: u32,
    target_rate: Option<u32>,
    threads: u32,
    prefixes: &'a [String],
    keys: u32,
    key_bytes: usize,
    value_bytes: usize,
    interrupted: bool,
    seconds: f64,
    succeeded: u64,
    failed: u64,
    rate: f64,
    latency_ms: Option<Latency>,
    errors: &'a BTreeMap<String, u64>,
    generator_busy: f64,
    pub(super) warnings: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Latency {
    p50: f64,
    p90: f64,
    p99: f64,
    p999: f64,
    max: f64,
}

impl Latency {
    fn of(measurement: &Measurement) -> Option<Self> {
        let at = |quantile| quantile_ms(&measurement.outcome.latency, quantile);
        Some(Self {
            p50: at(0.5)?,
            p90: at(0.9)?,
            p99: at(0.99)?,
            p999: at(0.999)?,
            max: at(1.0)?,
        })
    }
}

impl<'a> Report<'a> {
    pub(super) fn new(
        workload: Workload,
        keys: &'a Keys,
        measurement: &'a Measurement,
        interrupted: bool,
    ) -> Self {
        let outcome = &measurement.outcome;
        Self {
            op: workload.op,
            protocol: workload.protocol,
            read_mode: (workload.op == Op::Get).then_some(workload.consistency),
            concurrency: workload.concurrency,
            target_rate: workload.rate,
            threads: workload.threads,
            prefixes: &keys.prefixes,
            keys: keys.count,
            key_bytes: keys.key_bytes,
            value_bytes: keys.value_bytes,
            interrupted,
            seconds: outcome.elapsed.as_secs_f64(),
            succeeded: outcome.succeeded(),
            failed: outcome.failed(),
            rate: outcome.rate(),
            latency_ms: Latency::of(measurement),
            errors: &outcome.errors,
            generator_busy: measurement.busy,
            warnings: warnings(measurement),
        }
    }

    pub(super) fn table(&self) -> String {
        let heading = [
            "Succeeded",
            "Failed",
            "Per second",
            "p50 ms",
            "p90 ms",
            "p99 ms",
            "p99.9 ms",
            "Max ms",
        ];
        let mut cells = vec![
            self.succeeded.to_string(),
            self.failed.to_string(),
            format!("{:.0}", self.rate),
        ];
        if let Some(it) = &self.latency_ms {
            cells.extend([it.p50, it.p90, it.p99, it.p999, it.max].map(|ms| format!("{ms:.3}")));
        }
        cells.resize(heading.len(), "-".into());
        let mut text = columns(&[heading.map(String::from).to_vec(), cells]);
        for (reason, count) in self.errors {
            text += &format!("{count} failed: {}\n", escape_controls(reason));
        }
        text
    }
}

/// The ways in which the figures describe the generator and not the cluster.
fn warnings(Measurement { outcome, busy }: &Measurement) -> Vec<String> {
    let mut warnings = Vec::new();
    if *busy > BUSY_MAX {
        warnings.push(format!(
            "the generator was the limit: one of its threads ran, or waited for a core, {:.0} % of the time. Raise \
             -threads, or use a machine with more idle cores",
            100.0 * busy
        ));
    }
    if let Some(late_ms) = quantile_ms(&outcome.lateness, 0.99)
        && let Some(latency_ms) = quantile_ms(&outcome.latency, 0.99)
        && late_ms > LATENESS_MS_MAX.max(latency_ms / 2.0)
    {
        warnings.push(format!(
            "the generator fell behind -rate: 1 % of the requests were sent {late_ms:.1} ms or more after they were \
             due, which counts as latency. Raise -concurrency. If that does not help, the cluster or this machine \
             cannot keep the rate"
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_busy_or_late_generator_is_reported_and_a_slow_cluster_is_not() {
        for (busy, late_us, latency_us, expected) in [
            (BUSY_MAX, 900, 1000, None),
            (0.1, 2000, 50_000, None),
            (0.95, 1, 1000, Some("was the limit")),
            (0.1, 2000, 3000, Some("fell behind")),
        ] {
            let mut measurement = Measurement {
                busy,
                ..Measurement::default()
            };
            measurement
                .outcome
                .lateness
                .saturating_record(late_us * 1000);
            measurement
                .outcome
                .success(Duration::from_micros(latency_us));
            match (&warnings(&measurement)[..], expected) {
                ([], None) => {}
                ([warning], Some(text)) if warning.contains(text) => {}
                other => panic!("{other:?}"),
            }
        }
    }
}
