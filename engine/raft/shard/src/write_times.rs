//! How long the log's writes take, for the comparison with the disks of other servers.
//!
//! A busy executor sees a completion late, so the times of turns say nothing about the disk. The device measures a
//! completed write. The age of a pending one is counted in ticks, of which a long turn or a pause gives only a few.

/// Between two warnings about a slow disk, ns.
const WARNING_PAUSE_NS: u64 = 30_000_000_000;

/// The durations of one log's writes.
#[derive(Debug, Default)]
pub(crate) struct WriteTimes {
    /// Sum and number of the durations since the last report, ns.
    completed: (u64, u64),
    /// When the write was issued that was the oldest at the last tick, and its age since its first tick, ns.
    pending: Option<(u64, u64)>,
    quiet_until_ns: u64,
}

impl WriteTimes {
    pub(crate) fn completed(&mut self, took_ns: u64) {
        self.completed = (self.completed.0 + took_ns.max(1), self.completed.1 + 1);
    }

    fn age_ns(&self, oldest_ns: Option<u64>) -> Option<u64> {
        let (issued_ns, age_ns) = self.pending?;
        (oldest_ns == Some(issued_ns)).then_some(age_ns)
    }

    /// Counts ticks of `passed_ns`. Returns the age of the oldest pending write, which was issued at `oldest_ns`.
    pub(crate) fn tick(&mut self, passed_ns: u64, oldest_ns: Option<u64>) -> u64 {
        let age_ns = self.age_ns(oldest_ns).map_or(0, |it| it + passed_ns);
        self.pending = oldest_ns.map(|issued_ns| (issued_ns, age_ns));
        age_ns
    }

    /// The mean since the last call, or the age of the oldest pending write if that is more, µs.
    pub(crate) fn take_us(&mut self, oldest_ns: Option<u64>) -> u64 {
        let (sum_ns, count) = std::mem::take(&mut self.completed);
        let longer_ns = sum_ns.checked_div(count).max(self.age_ns(oldest_ns));
        longer_ns.unwrap_or(0).div_ceil(1000)
    }

    /// The line about a write of this age, unless there was one recently.
    pub(crate) fn warning(&mut self, now_ns: u64, age_ns: u64) -> Option<String> {
        (now_ns >= self.quiet_until_ns).then(|| {
            self.quiet_until_ns = now_ns + WARNING_PAUSE_NS;
            format!(
                "a write to the log has waited {} ms for the disk, which delays writes and elections; check the \
                 load and the I/O limits of the disk that holds the data directory",
                age_ns / 1_000_000
            )
        })
    }
}
