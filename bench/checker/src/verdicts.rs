//! The rules that hold the verdicts of `curia status` and `may-stop` against what became of the clients' writes.
//!
//! Times are on one clock, in nanoseconds. A write belongs to the second in which it was sent, so a single one that
//! hangs is not a lasting outage. Between clients that suffer and a cluster without a fault, any verdict is right.

use std::{collections::BTreeSet, ops::Range};

use crate::liveness::{Observations, Seen};

const MS_NS: u64 = 1_000_000;
const SECOND_NS: u64 = 1000 * MS_NS;
/// Clients *suffer* if a write has failed or was slow in each of so many seconds.
const SUFFERING_SECONDS: u64 = 10;
/// A slow write. This is twice the commit time at which the status warns, because a client also waits for its agent.
const SLOW_NS: u64 = 200 * MS_NS;
/// The host is *busy* if writes without a fault take this long, which is the lowest threshold of the status.
const BUSY_NS: u64 = 50 * MS_NS;
/// The seconds that must have such a write, out of [`BUSY_WINDOW_SECONDS`].
const BUSY_SECONDS: u64 = 3;
/// The 10 s that the status looks back, and the age of its samples.
const BUSY_WINDOW_SECONDS: u64 = 12;

/// The violation of [`judge_suffering`].
pub const FALSE_HEALTH: &str =
    "the status is healthy after its agent's clients have suffered for 10 s";
/// The violation of [`judge_calm`].
pub const FALSE_ALARM: &str = "the status is not healthy without a fault";

/// A client's write.
#[derive(Clone, Debug)]
pub struct Write {
    /// The agent that it was sent to.
    pub agent: String,
    /// The shard of its key.
    pub shard: usize,
    /// From its call to its end.
    pub period: Range<u64>,
    /// Whether it succeeded.
    pub is_served: bool,
}

/// A request for the status.
#[derive(Clone, Debug)]
pub struct Status {
    /// The agent that was asked.
    pub agent: String,
    /// When it was asked.
    pub called_ns: u64,
    /// `Ok` for "healthy". Otherwise the problems, or why there was no verdict.
    pub health: Result<(), String>,
}

/// The statuses to which a rule has applied.
#[derive(Clone, Debug, Default)]
pub struct Judged {
    /// How many were right.
    pub right: usize,
    /// The others.
    pub wrong: Vec<Status>,
    /// Warnings that were not judged, because the host was busy.
    pub excused: usize,
}

impl Judged {
    /// How many were judged.
    pub fn count(&self) -> usize {
        self.right + self.wrong.len()
    }
}

/// Requires that no status is healthy at an agent whose clients suffer.
pub fn judge_suffering(statuses: &[Status], writes: &[Write]) -> Judged {
    let mut judged = Judged::default();
    for status in statuses {
        let own = writes.iter().filter(|it| it.agent == status.agent);
        if bad_seconds(own, SLOW_NS, status.called_ns, SUFFERING_SECONDS) < SUFFERING_SECONDS {
            continue;
        }
        if status.health.is_ok() {
            judged.wrong.push(status.clone());
        } else {
            judged.right += 1;
        }
    }
    judged
}

/// Requires that the statuses of a cluster without a fault are healthy, unless the host was busy.
pub fn judge_calm(statuses: &[Status], writes: &[Write]) -> Judged {
    let mut judged = Judged::default();
    for status in statuses {
        if status.health.is_ok() {
            judged.right += 1;
        } else if bad_seconds(writes, BUSY_NS, status.called_ns, BUSY_WINDOW_SECONDS)
            >= BUSY_SECONDS
        {
            judged.excused += 1;
        } else {
            judged.wrong.push(status.clone());
        }
    }
    judged
}

/// How many of the `seconds` before `at_ns` have a write that failed, or took `slow_ns` or more.
fn bad_seconds<'w>(
    writes: impl IntoIterator<Item = &'w Write>,
    slow_ns: u64,
    at_ns: u64,
    seconds: u64,
) -> u64 {
    let is_bad = |it: &&Write| !it.is_served || it.period.end - it.period.start >= slow_ns;
    let ages = writes
        .into_iter()
        .filter(is_bad)
        .filter_map(|it| at_ns.checked_sub(it.period.start));
    BTreeSet::from_iter(ages.map(|ns| ns / SECOND_NS).filter(|it| *it < seconds)).len() as u64
}

/// The longest time within `period` for which new writes to a shard succeeded at no agent.
pub fn outage_ns(writes: &[Write], shard: usize, period: &Range<u64>) -> u64 {
    let mut all = Observations::default();
    for write in writes
        .iter()
        .filter(|it| it.shard == shard && period.contains(&it.period.start))
    {
        all.add(shard, write.period.clone(), Seen::Served(write.is_served));
    }
    // Without any write, nothing shows that writes went on.
    all.down_ns(&shard, period)
        .unwrap_or(period.end - period.start)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A write in the middle of each of these seconds.
    fn writes(agent: &str, seconds: Range<u64>, took_ns: u64, is_served: bool) -> Vec<Write> {
        let sent = seconds.map(|it| it * SECOND_NS + 500 * MS_NS);
        Vec::from_iter(sent.map(|at_ns| Write {
            agent: agent.into(),
            shard: 0,
            period: at_ns..at_ns + took_ns,
            is_served,
        }))
    }

    /// The numbers of right, wrong and excused verdicts for one status at the agent `a`, in second 20.
    fn counts(
        judge: fn(&[Status], &[Write]) -> Judged,
        is_healthy: bool,
        writes: &[Write],
    ) -> [usize; 3] {
        let status = Status {
            agent: "a".into(),
            called_ns: 20 * SECOND_NS,
            health: is_healthy.then_some(()).ok_or_else(|| "warning".into()),
        };
        let judged = judge(&[status], writes);
        [judged.right, judged.wrong.len(), judged.excused]
    }

    #[test]
    fn healthy_is_wrong_after_ten_seconds_of_slow_or_failed_writes() {
        for bad in [
            writes("a", 10..20, SLOW_NS, true),
            writes("a", 10..20, 1, false),
        ] {
            let all = [bad, writes("a", 0..30, 1, true)].concat();
            assert_eq!(counts(judge_suffering, true, &all), [0, 1, 0]);
            assert_eq!(counts(judge_suffering, false, &all), [1, 0, 0]);
        }
    }

    #[test]
    fn less_suffering_or_that_at_another_agent_is_not_judged() {
        for all in [
            Vec::new(),
            writes("a", 11..30, 1, false),
            writes("a", 0..19, 1, false),
            [writes("a", 0..15, 1, false), writes("a", 16..20, 1, false)].concat(),
            writes("a", 10..20, SLOW_NS - 1, true),
            writes("a", 10..11, 60 * SECOND_NS, false),
            writes("b", 10..20, 1, false),
        ] {
            assert_eq!(counts(judge_suffering, true, &all), [0, 0, 0], "{all:?}");
        }
    }

    #[test]
    fn only_recent_slow_writes_excuse_a_warning_without_a_fault() {
        let busy = writes("b", 8..11, BUSY_NS, true);
        assert_eq!(counts(judge_calm, false, &busy), [0, 0, 1]);
        assert_eq!(counts(judge_calm, true, &busy), [1, 0, 0]);
        for all in [
            writes("b", 0..10, BUSY_NS, true),
            writes("b", 18..30, BUSY_NS, true),
            writes("b", 0..20, BUSY_NS - 1, true),
        ] {
            assert_eq!(counts(judge_calm, false, &all), [0, 1, 0], "{all:?}");
        }
    }

    #[test]
    fn an_outage_lasts_until_any_agent_serves_that_shard() {
        let outage_ms =
            |all: &[Write], shard| outage_ns(all, shard, &(10 * SECOND_NS..20 * SECOND_NS)) / MS_NS;
        // The server still takes writes while it shuts down.
        let mut all = [writes("a", 0..12, 1, true), writes("a", 12..30, 1, false)].concat();
        assert_eq!(outage_ms(&all, 0), 7500);
        all.extend(writes("b", 14..30, MS_NS, true));
        assert_eq!(outage_ms(&all, 0), 2001);
        assert_eq!(outage_ms(&all, 1), 10_000);
    }
}
