//! The counters and gauges of the HTTP API, `curia.http.*`.
//!
//! Each executor writes its own, and also reads them for admission control. A scrape sums those of all executors.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::Meters;

/// A number that one executor writes and all may read. It needs no atomic read-modify-write, so it costs as
/// much as a `Cell`.
#[derive(Debug, Default)]
pub struct Figure(AtomicUsize);

impl Figure {
    /// The value.
    #[inline]
    pub fn get(&self) -> usize {
        self.0.load(Relaxed)
    }

    /// Only the owning executor calls this.
    #[inline]
    pub fn set(&self, value: usize) {
        self.0.store(value, Relaxed);
    }

    /// Only the owning executor calls this.
    #[inline]
    pub fn update(&self, change: impl FnOnce(usize) -> usize) {
        self.set(change(self.get()));
    }
}

/// One executor's figures, on cache lines of their own.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct HttpFigures {
    /// Open connections.
    pub connections: Figure,
    /// Connections that were refused, total.
    pub connections_refused: Figure,
    /// Short requests in flight.
    pub requests: Figure,
    /// Blocking queries, which are not among `requests`.
    pub waiters: Figure,
    /// Watches, which are not among `requests` either.
    pub watchers: Figure,
    /// Snapshot saves and restores in progress.
    pub archives: Figure,
    /// Requests, total.
    pub requests_total: Figure,
    /// Requests that met a limit, total.
    pub requests_refused: Figure,
    /// Requests for keys that client agents have sent as commands or queries, total.
    pub kv_commands: Figure,
    /// Bytes of the bodies in flight.
    pub body_bytes: Figure,
    /// Clients that timed out, total.
    pub late: Figure,
}

impl HttpFigures {
    fn named(&self) -> [(&'static str, &Figure); 10] {
        [
            ("curia.http.connections", &self.connections),
            ("curia.http.connections_refused", &self.connections_refused),
            ("curia.http.requests", &self.requests_total),
            ("curia.http.kv_commands", &self.kv_commands),
            ("curia.http.requests_in_flight", &self.requests),
            ("curia.http.requests_waiting", &self.waiters),
            ("curia.http.watches", &self.watchers),
            ("curia.http.requests_refused", &self.requests_refused),
            ("curia.http.body_bytes_in_flight", &self.body_bytes),
            ("curia.http.clients_late", &self.late),
        ]
    }
}

impl Meters {
    /// The requests and connections that all executors have refused at a limit.
    pub fn http_refusals(&self) -> u64 {
        let all = self.blocks.iter().map(|block| &block.http);
        all.map(|it| (it.requests_refused.get() + it.connections_refused.get()) as u64)
            .sum()
    }

    /// The figures of the HTTP API by name, summed over all executors.
    pub fn http(&self) -> [(&'static str, f64); 10] {
        let mut sums = self.blocks[0].http.named().map(|(name, _)| (name, 0.0));
        for block in &self.blocks {
            for ((_, sum), (_, figure)) in sums.iter_mut().zip(block.http.named()) {
                *sum += figure.get() as f64;
            }
        }
        sums
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_figure_is_the_sum_of_all_executors() {
        let meters = Meters::new(3);
        for (executor, weight) in [(0, 1), (1, 10), (2, 100)] {
            let figures = meters.of(executor).http();
            for (at, (_, figure)) in figures.named().into_iter().enumerate() {
                figure.set(at * weight);
            }
        }
        for (at, (name, sum)) in meters.http().into_iter().enumerate() {
            assert_eq!(sum, at as f64 * 111.0, "{name}");
        }
    }
}
