//! The result of one slice of load, and the figures that follow from a subject's slices.
//!
//! A median hides what happens in few slices, such as a stall or a snapshot. Tail latency and mean costs therefore
//! come from the [total](Slice::total).

use serde::Serialize;

use crate::{
    harness::report::table::{Cells, cells},
    measure::{
        counters::Cost,
        load::{Outcome, quantile_ms},
        runner::{median, ratios},
    },
};

/// What one slice achieved and cost. Its figures are `None` where nothing was measured.
#[derive(Clone, Debug, Default)]
pub struct Slice {
    /// Latencies and failures.
    pub outcome: Outcome,
    /// What it cost.
    pub cost: Cost,
}

impl Slice {
    /// All requests and costs of `slices` together.
    pub fn total(slices: &[Self]) -> Self {
        let mut total = slices.first().cloned().unwrap_or_default();
        for slice in slices.iter().skip(1) {
            total.outcome.merge(&slice.outcome);
            total.cost.merge(&slice.cost);
        }
        total
    }

    /// Successes per second.
    pub fn rate(&self) -> Option<f64> {
        Some(self.outcome.rate())
    }

    /// Median latency, milliseconds.
    pub fn p50_ms(&self) -> Option<f64> {
        quantile_ms(&self.outcome.latency, 0.5)
    }

    /// 99th percentile of latency, milliseconds.
    pub fn p99_ms(&self) -> Option<f64> {
        quantile_ms(&self.outcome.latency, 0.99)
    }

    /// CPU time of all servers per success, microseconds.
    pub fn cpu_us(&self) -> Option<f64> {
        self.us_per_success(self.cost.cpu_ns)
    }

    /// The same of the servers' busiest thread.
    pub fn busiest_thread_us(&self) -> Option<f64> {
        self.us_per_success(self.cost.threads.ranked().first()?.1)
    }

    /// The same of the load generator.
    pub fn generator_cpu_us(&self) -> Option<f64> {
        self.us_per_success(self.cost.generator_cpu_ns)
    }

    /// A count per success.
    pub fn per_success(&self, total: u64) -> Option<f64> {
        let count = self.outcome.succeeded();
        (count > 0).then(|| total as f64 / count as f64)
    }

    /// A time per success, microseconds.
    pub fn us_per_success(&self, total_ns: u64) -> Option<f64> {
        Some(self.per_success(total_ns)? / 1e3)
    }
}

/// Speed and cost of a subject's successful operations: medians of its slices, unless a field says otherwise.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Figures {
    /// Number of operations in all slices.
    pub count: u64,
    /// Operations per second.
    pub rate: Option<f64>,
    /// Median latency, milliseconds.
    pub p50_ms: Option<f64>,
    /// 99th percentile of the latencies in all slices, milliseconds.
    pub p99_ms: Option<f64>,
    /// CPU time of all servers per operation, microseconds.
    pub cpu_us: Option<f64>,
    /// The same as a mean over the operations of all slices.
    pub mean_cpu_us: Option<f64>,
    /// CPU time of the load generator per operation, microseconds.
    pub generator_cpu_us: Option<f64>,
}

impl Figures {
    /// What a report says about its cells.
    pub const NOTE: &str = "Figures are medians of the slices, except that `p99 ms` and the mean cover all \
        requests. A ratio is the median of the rounds' ratios.";

    /// The figures of one subject.
    pub fn of(slices: &[Slice]) -> Self {
        let total = Slice::total(slices);
        Self {
            count: total.outcome.succeeded(),
            rate: median(slices, Slice::rate),
            p50_ms: median(slices, Slice::p50_ms),
            p99_ms: total.p99_ms(),
            cpu_us: median(slices, Slice::cpu_us),
            mean_cpu_us: total.cpu_us(),
            generator_cpu_us: median(slices, Slice::generator_cpu_us),
        }
    }

    /// The figures as table cells.
    pub fn cells(&self) -> Cells {
        cells! {
            "per s" => self.rate,
            "p50 ms" => self.p50_ms,
            "p99 ms" => self.p99_ms,
            "CPU µs" => self.cpu_us,
            "mean CPU µs" => self.mean_cpu_us,
            "generator µs" => self.generator_cpu_us,
        }
    }

    /// The median ratios of `slices` to `base`, as table cells.
    pub fn ratio_cells(slices: &[Slice], base: &[Slice]) -> Cells {
        cells! {
            "per s" => ratios(slices, base, Slice::rate).median(),
            "p50" => ratios(slices, base, Slice::p50_ms).median(),
            "p99" => ratios(slices, base, Slice::p99_ms).median(),
            "CPU per op" => ratios(slices, base, Slice::cpu_us).median(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn slice(count: u32) -> Slice {
        let mut slice = Slice::default();
        slice.outcome.elapsed = Duration::from_secs(2);
        for _ in 0..count {
            slice.outcome.success(slice.outcome.elapsed / count);
        }
        slice.cost.cpu_ns = 8_000_000;
        slice.cost.generator_cpu_ns = 1_000_000;
        slice
    }

    fn texts(cells: Cells) -> Vec<String> {
        cells.into_iter().map(|(_, text)| text).collect()
    }

    #[test]
    fn a_slow_slice_shows_only_in_the_tail_and_the_mean() {
        let ours = [1000, 250, 1000].map(slice);
        let theirs = [250; 3].map(slice);
        assert_eq!(
            texts(Figures::of(&ours).cells()),
            ["500.0", "2.00", "8.00", "8.00", "10.7", "1.00"]
        );
        assert_eq!(
            texts(Figures::ratio_cells(&ours, &theirs)),
            ["4.00", "0.250", "0.250", "0.250"]
        );
    }

    #[test]
    fn a_slice_without_a_success_has_only_a_rate() {
        assert_eq!(
            texts(Figures::of(&[slice(0)]).cells()),
            ["0", "–", "–", "–", "–", "–"]
        );
    }
}
