//! A server's measurements of the last ten seconds.
//!
//! Load delays some probes and a slow network delays all, so the round trip is the least of the samples. The flush
//! time is their median, which a single slow write does not move.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use super::{Flush, Refusals};

/// The time between two samples.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The samples that are kept.
pub(super) const SAMPLES_MAX: usize = 10;

/// The durable writes of one log since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogWrites {
    /// Those that were submitted.
    pub begun: u64,
    /// Those that have completed.
    pub completed: u64,
    /// The time that the device took for them.
    pub took_us: u64,
}

/// One reading of a server's counters.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// By executor.
    pub logs: Vec<LogWrites>,
    /// Since the start.
    pub refusals: Refusals,
    /// The new data that is certain to fit on the disk.
    pub disk_room_bytes: Option<u64>,
    /// The probes that were answered, by raft id.
    pub round_trips_ms: BTreeMap<u64, f64>,
}

/// The last samples.
#[derive(Clone, Debug, Default)]
pub struct Recent {
    /// Oldest first, each with the flush time of the slowest log since the one before.
    samples: VecDeque<(Sample, Option<f64>)>,
    /// The refusals before the first of them.
    refused_before: Refusals,
    /// The consecutive intervals in which a log had writes pending, and completed none.
    hung_intervals: u32,
}

impl Recent {
    /// Adds the sample of an interval.
    pub fn record(&mut self, sample: Sample) {
        let before = self.samples.back().map_or(&[][..], |(it, _)| &it.logs);
        let mut logs = before.iter().zip(&sample.logs);
        let means_ms = logs.clone().filter_map(|(before, now)| {
            let mean_us =
                (now.took_us - before.took_us).checked_div(now.completed - before.completed)?;
            Some(mean_us as f64 / 1e3)
        });
        let hangs = logs
            .any(|(before, now)| before.begun > now.completed && before.completed == now.completed);
        self.hung_intervals = if hangs { self.hung_intervals + 1 } else { 0 };
        let hung_ms = hangs.then_some((SAMPLE_INTERVAL * self.hung_intervals).as_millis() as f64);
        let flush_ms = means_ms.chain(hung_ms).reduce(f64::max);
        if self.samples.len() == SAMPLES_MAX
            && let Some((oldest, _)) = self.samples.pop_front()
        {
            self.refused_before = oldest.refusals;
        }
        self.samples.push_back((sample, flush_ms));
    }

    /// The flush time. A write that hangs counts with the time that it has waited.
    pub fn flush(&self) -> Option<Flush> {
        let mut all = Vec::from_iter(self.samples.iter().filter_map(|(_, ms)| *ms));
        all.sort_by(f64::total_cmp);
        Some(Flush {
            ms: all[all.len().checked_sub(1)? / 2],
            samples: all.len(),
        })
    }

    /// The least round trip to each server that has answered at least `probes_min` probes, by raft id.
    pub fn round_trips_ms(&self, probes_min: usize) -> BTreeMap<u64, f64> {
        let mut all = BTreeMap::<u64, (usize, f64)>::new();
        for (id, ms) in self.samples.iter().flat_map(|(it, _)| &it.round_trips_ms) {
            let (probes, least) = all.entry(*id).or_insert((0, *ms));
            *probes += 1;
            *least = least.min(*ms);
        }
        let known = all
            .into_iter()
            .filter(|(_, (probes, _))| *probes >= probes_min);
        known.map(|(id, (_, least))| (id, least)).collect()
    }

    /// The recent part of `total`, the refusals since the start.
    pub fn refusals(&self, total: Refusals) -> Refusals {
        Refusals {
            memory: total.memory.saturating_sub(self.refused_before.memory),
            disk: total.disk.saturating_sub(self.refused_before.disk),
            limits: total.limits.saturating_sub(self.refused_before.limits),
        }
    }

    /// The most room that the disk has had. It has little for a moment while a segment is prepared.
    pub fn disk_room_bytes(&self) -> Option<u64> {
        self.samples
            .iter()
            .filter_map(|(it, _)| it.disk_room_bytes)
            .max()
    }
}
