//! CPU time of the servers and of the load generator, and the figures per operation that follow from it.
//!
//! Unlike [`super::counters`], it asks the servers nothing and does not wait, so it suits many short slices.

use std::ops::{AddAssign, Sub};

use serde::Serialize;

use crate::{
    Result,
    harness::{cluster::Cluster, process::own_cpu_ns, report::table::number},
    measure::load::Outcome,
};

/// CPU time, either up to a moment or between two moments.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Of all servers, nanoseconds.
    pub servers_ns: u64,
    /// Of the load generator, nanoseconds.
    pub generator_ns: u64,
}

impl Usage {
    /// Up to now.
    pub fn of(cluster: &Cluster) -> Result<Self> {
        Ok(Self {
            servers_ns: cluster.cpu_ns()?,
            generator_ns: own_cpu_ns(),
        })
    }
}

impl Sub for Usage {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self {
            servers_ns: self.servers_ns - earlier.servers_ns,
            generator_ns: self.generator_ns - earlier.generator_ns,
        }
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        self.servers_ns += other.servers_ns;
        self.generator_ns += other.generator_ns;
    }
}

/// Speed and cost of the successful operations of some load.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Figures {
    /// Number of operations.
    pub count: u64,
    /// Operations per second.
    pub rate: f64,
    /// Median latency, milliseconds.
    pub p50_ms: f64,
    /// 99th percentile of latency, milliseconds.
    pub p99_ms: f64,
    /// CPU time of all servers per operation, microseconds.
    pub cpu_us: f64,
    /// CPU time of the load generator per operation, microseconds.
    pub generator_cpu_us: f64,
}

impl Figures {
    /// Columns of [`Self::cells`].
    pub const COLUMNS: &[&str] = &["per s", "p50 ms", "p99 ms", "CPU µs", "generator µs"];
    /// Columns of [`Self::ratio_cells`].
    pub const RATIO_COLUMNS: &[&str] = &["per s", "p50", "p99", "CPU per op"];

    /// The figures of `outcome`, during which `usage` accrued.
    pub fn new(outcome: &Outcome, usage: Usage) -> Self {
        let count = outcome.succeeded();
        let ms = |quantile| outcome.latency.value_at_quantile(quantile) as f64 / 1e6;
        let us_each = |ns: u64| ns as f64 / 1e3 / count as f64;
        Self {
            count,
            rate: outcome.rate(),
            p50_ms: ms(0.5),
            p99_ms: ms(0.99),
            cpu_us: us_each(usage.servers_ns),
            generator_cpu_us: us_each(usage.generator_ns),
        }
    }

    /// The figures as table cells.
    pub fn cells(&self) -> [String; 5] {
        [
            self.rate,
            self.p50_ms,
            self.p99_ms,
            self.cpu_us,
            self.generator_cpu_us,
        ]
        .map(number)
    }

    /// These figures divided by those of `other`, as table cells.
    pub fn ratio_cells(&self, other: &Self) -> [String; 4] {
        [
            self.rate / other.rate,
            self.p50_ms / other.p50_ms,
            self.p99_ms / other.p99_ms,
            self.cpu_us / other.cpu_us,
        ]
        .map(number)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn figures(count: u32) -> Figures {
        let mut outcome = Outcome::default();
        outcome.elapsed = Duration::from_secs(2);
        for _ in 0..count {
            outcome.success(outcome.elapsed / count);
        }
        let usage = Usage {
            servers_ns: 8_000_000,
            generator_ns: 1_000_000,
        };
        Figures::new(&outcome, usage)
    }

    #[test]
    fn figures_are_per_operation_and_ratios_are_ours_to_theirs() {
        let (ours, theirs) = (figures(1000), figures(250));
        assert_eq!(ours.cells(), ["500.0", "2.00", "2.00", "8.00", "1.00"]);
        assert_eq!(
            ours.ratio_cells(&theirs),
            ["4.00", "0.250", "0.250", "0.250"]
        );
    }
}
