//! The tables of a run on hosts, and the notes that say what limited it.

use std::{iter, time::Duration};

use serde_json::json;

use crate::{
    harness::{
        remote::Prepared,
        report::{
            Report,
            row::{Row, ladder},
            table::{DASH, Table, cells, group, ms},
        },
    },
    measure::pauses::{PAUSE_MIN, Pauses},
};

/// The share of the time in which the generator's thread is runnable, from which the generator is the limit.
const GENERATOR_BUSY_MIN: f64 = 0.9;
const GENERATOR: &str = "generator";

/// What the machines did during the slices of one level.
pub(super) struct Observed {
    /// The time in which the generator ran, or waited for a processor.
    pub(super) generator_runnable: Duration,
    pub(super) generator_pauses: Pauses,
    /// By position in the cluster.
    pub(super) host_pauses: Vec<Pauses>,
}

impl Observed {
    pub(super) fn new(servers: usize) -> Self {
        Self {
            generator_runnable: Duration::ZERO,
            generator_pauses: Pauses::default(),
            host_pauses: vec![Pauses::default(); servers],
        }
    }
}

/// The result of one level of load on one cluster.
pub(super) struct Level {
    pub(super) row: Row,
    /// The position of the leader.
    pub(super) leader: usize,
    pub(super) observed: Observed,
}

impl Level {
    fn generator_busy(&self) -> f64 {
        (self.observed.generator_runnable.as_secs_f64() / self.row.elapsed_s).min(1.0)
    }

    /// The machines whose pauses explain the tail, each with its percentiles. A follower's pause delays no commit
    /// while the others form a quorum.
    fn tail_causes(&self) -> Vec<String> {
        let hosts = self.observed.host_pauses.iter().enumerate();
        let needed =
            hosts.filter(|(position, _)| *position == self.leader || self.row.tolerance == 0);
        let machines = needed.map(|(position, pauses)| (host_label(position), pauses));
        let machines = machines.chain([(GENERATOR.into(), &self.observed.generator_pauses)]);
        let cause = |(name, pauses): (String, &Pauses)| {
            let explained = pauses.explain(&self.row.latency, self.row.in_flight);
            (!explained.is_empty()).then(|| format!("{name}: {}", explained.join(", ")))
        };
        machines.filter_map(cause).collect()
    }
}

/// What a report calls the host at `position`.
pub(super) fn host_label(position: usize) -> String {
    format!("host-{}", position + 1)
}

/// Adds all tables, raw figures and findings.
pub(super) fn describe(prepared: &Prepared, levels: &[Level], report: &mut Report) {
    let rows = Vec::from_iter(levels.iter().map(|level| level.row.clone()));
    report.table(ladder("Commit latency by cluster size", &rows));
    limits(levels, report);
    machines(prepared, report);
    round_trips(prepared, report);
    pauses(prepared.hosts.len(), levels, report);
    let limited = levels
        .iter()
        .filter(|level| level.generator_busy() >= GENERATOR_BUSY_MIN)
        .count();
    if limited > 0 {
        report.note(format!(
            "THE GENERATOR WAS THE LIMIT in {limited} of {} rows, so the cluster can do more than these show. It has \
             one thread: run it on a machine with faster or idle cores.",
            levels.len()
        ));
    }
    let explained = levels
        .iter()
        .filter(|level| !level.tail_causes().is_empty())
        .count();
    if explained > 0 {
        report.note(format!(
            "PAUSES EXPLAIN THE TAIL in {explained} of {} rows: a machine stopped long and often enough to cause \
             these percentiles. Use machines that are not throttled or overcommitted.",
            levels.len()
        ));
    }
    for row in rows.iter().filter(|row| !row.errors.is_empty()) {
        report.note(format!("{}: failures {:?}", row.tag(), row.errors));
    }
    report.note(
        "Costs are per success, of all servers and their disks together. The floor ran on the same hosts and disks, \
         without TLS, in turns with the level of one in flight. curia had mutual TLS on every connection.",
    );
    if cfg!(debug_assertions) {
        report.note("Built with debug assertions: build with --release before comparing figures.");
    }
}

fn limits(levels: &[Level], report: &mut Report) {
    let mut table = Table::new("What limited each row", &[]);
    for level in levels {
        let row = &level.row;
        let busy = level.generator_busy();
        let causes = level.tail_causes();
        table.push(cells! {
            "product" => row.subject,
            "servers" => row.servers,
            "in flight" => row.in_flight,
            "leader" => host_label(level.leader),
            "payload Mbit/s" => row.rate * (row.key_bytes + row.value_bytes) as f64 * 8.0 / 1e6,
            "generator busy %" => format!("{:.0}", (busy * 100.0).floor()),
            "limit" => (busy >= GENERATOR_BUSY_MIN).then_some(GENERATOR),
            "pauses that explain the tail" => (!causes.is_empty()).then(|| causes.join("; ")),
        });
        let mut raw = json!(row);
        raw["leader"] = host_label(level.leader).into();
        raw["generator_busy"] = busy.into();
        raw["pauses_that_explain_the_tail"] = causes.into();
        report.raw(&raw);
    }
    report.table(table);
}

fn machines(prepared: &Prepared, report: &mut Report) {
    let mut table = Table::new("Hosts", &[]);
    for (position, machine) in prepared.machines.iter().enumerate() {
        table.push(cells! {
            "host" => host_label(position),
            "cores" => machine.cores,
            "CPU" => format!("{}{}", machine.cpu, if machine.virtualised { " (virtual)" } else { "" }),
            "memory MiB" => group(machine.memory_mib as i64),
            "kernel" => machine.kernel,
            "disk" => machine.data_on,
        });
        report.raw(&json!({"host": host_label(position), "machine": machine}));
    }
    report.table(table);
}

fn round_trips(prepared: &Prepared, report: &mut Report) {
    let hosts = Vec::from_iter((0..prepared.hosts.len()).map(host_label));
    let targets = || hosts.iter().map(String::as_str);
    let columns = Vec::from_iter(iter::once("from").chain(targets()));
    let mut table = Table::new("Round trips: the median TCP handshake, ms", &columns);
    for (from, times) in iter::once(GENERATOR)
        .chain(targets())
        .zip(&prepared.round_trips)
    {
        let times_ns = Vec::from_iter(times.iter().map(|time| time.as_nanos() as u64));
        let cells = targets()
            .zip(&times_ns)
            .map(|(to, ns)| if to == from { DASH.into() } else { ms(*ns) });
        table.row(iter::once(from.to_owned()).chain(cells).collect());
        report.raw(&json!({"from": from, "round_trips_ns": times_ns}));
    }
    report.table(table);
}

fn pauses(hosts: usize, levels: &[Level], report: &mut Report) {
    let mut totals = vec![Pauses::default(); 1 + hosts];
    for Level { observed, .. } in levels {
        let all = iter::once(&observed.generator_pauses).chain(&observed.host_pauses);
        totals
            .iter_mut()
            .zip(all)
            .for_each(|(total, pauses)| total.merge(pauses));
    }
    let title = format!("Pauses of {} ms or more, under load", PAUSE_MIN.as_millis());
    let mut table = Table::new(title, &[]);
    let names = iter::once(GENERATOR.to_owned()).chain((0..hosts).map(host_label));
    for (name, pauses) in names
        .zip(totals)
        .filter(|(_, pauses)| !pauses.observed.is_zero())
    {
        let paused: Duration = pauses.lengths.iter().sum();
        let longest_ns = pauses
            .lengths
            .iter()
            .max()
            .map(|length| length.as_nanos() as u64);
        report.raw(&json!({
            "pauses_of": name,
            "observed_s": pauses.observed.as_secs_f64(),
            "pauses": pauses.lengths.len(),
            "paused_s": paused.as_secs_f64(),
            "longest_ns": longest_ns,
        }));
        table.push(cells! {
            "machine" => name,
            "observed s" => pauses.observed.as_secs_f64(),
            "pauses" => pauses.lengths.len(),
            "% of the time" => 100.0 * paused.div_duration_f64(pauses.observed),
            "longest ms" => longest_ns.map(ms),
        });
    }
    report.table(table);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        harness::machine::Machine,
        measure::{
            load::{Consistency, Op, Rung, Shape, Until},
            slice::Slice,
        },
    };

    /// One second in which 2 of 100 requests took 15 ms, and the last host paused twice. The first host leads.
    fn level(servers: usize, generator_ms: u64) -> Level {
        let mut slice = Slice::default();
        slice.outcome.elapsed = Duration::from_secs(1);
        for request in 0..100 {
            slice
                .outcome
                .success(Duration::from_millis(if request < 2 { 15 } else { 1 }));
        }
        let rung = Rung {
            op: Op::Put,
            consistency: Consistency::Default,
            in_flight: 1,
            until: Until::Requests(100),
        };
        let shape = Shape {
            key_bytes: 16,
            value_bytes: 16,
            keys: 1,
        };
        let mut observed = Observed::new(servers);
        observed.generator_runnable = Duration::from_millis(generator_ms);
        observed.host_pauses[servers - 1].lengths = vec![Duration::from_millis(14); 2];
        Level {
            row: Row::new("curia".into(), servers, &rung, shape, &[slice]),
            leader: 0,
            observed,
        }
    }

    #[test]
    fn a_followers_pauses_explain_the_tail_only_if_the_quorum_needs_it() {
        assert_eq!(level(1, 0).tail_causes(), ["host-1: p99, p99.9"]);
        assert_eq!(level(2, 0).tail_causes(), ["host-2: p99, p99.9"]);
        assert!(level(3, 0).tail_causes().is_empty());
    }

    #[test]
    fn the_report_says_when_the_generator_or_pauses_were_the_limit() {
        let notes = |level: Level| {
            let prepared = Prepared {
                hosts: Vec::new(),
                machines: Vec::new(),
                round_trips: Vec::new(),
            };
            let mut report = Report::new("hosts", Machine::hardware(String::new()));
            describe(&prepared, &[level], &mut report);
            let notes = report.json()["notes"].to_string();
            ["THE GENERATOR WAS THE LIMIT", "PAUSES EXPLAIN THE TAIL"]
                .map(|note| notes.contains(note))
        };
        assert_eq!(notes(level(3, 900)), [true, false]);
        assert_eq!(notes(level(1, 899)), [false, true]);
    }
}
