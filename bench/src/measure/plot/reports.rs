//! Reads stored reports, and selects the figures of the latency, throughput and workload plots.
//!
//! A plot uses only the reports that share commit and machine with the newest report of their kind, and
//! only writes that were measured without a failure or an election.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use serde::Deserialize;
use serde_json::Value;

use super::{
    axis::Axis,
    chart::{Chart, Panel, Series},
};
use crate::{
    Context, Error, Result,
    harness::machine::Machine,
    measure::commands::{hosts, workloads},
};

/// The levels of requests in flight that the latency plot shows.
const LATENCY_IN_FLIGHT: [usize; 2] = [1, 256];
/// The cluster size that the throughput plot shows.
const THROUGHPUT_SERVERS: usize = 3;

/// A percentile's name, and its nanoseconds in a row.
type Percentile = (&'static str, fn(&Row) -> u64);
const P50: Percentile = ("p50", |row| row.p50_ns);
const P90: Percentile = ("p90", |row| row.p90_ns);
const P99: Percentile = ("p99", |row| row.p99_ns);
const P999: Percentile = ("p99.9", |row| row.p999_ns);

/// One `raw.json`.
#[derive(Debug, Deserialize)]
pub struct Stored {
    #[serde(default)]
    kind: String,
    machine: Machine,
    started: String,
    #[serde(default)]
    settings: BTreeMap<String, String>,
    rows: Vec<Value>,
}

#[derive(Debug, Deserialize)]
struct Row {
    subject: String,
    servers: usize,
    in_flight: usize,
    rate: f64,
    p50_ns: u64,
    p90_ns: u64,
    p99_ns: u64,
    p999_ns: u64,
}

impl Stored {
    /// The clean rows of writes by subject, whose name includes its flags or version.
    fn writes(&self) -> BTreeMap<String, Vec<Row>> {
        let clean = |row: &&Value| {
            row["op"] == "put"
                && row["errors"]
                    .as_object()
                    .is_some_and(|errors| errors.is_empty())
                && row["cost"]["elections"].as_u64().unwrap_or(0) == 0
        };
        let rows = self.rows.iter().filter(clean);
        let mut subjects: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for row in rows.filter_map(|row| Row::deserialize(row).ok()) {
            subjects
                .entry(self.name(&row.subject))
                .or_default()
                .push(row);
        }
        subjects
    }

    fn name(&self, subject: &str) -> String {
        let (product, protocol) = subject.split_once(' ').unwrap_or((subject, ""));
        // A report of `hosts` adds the number of shards.
        if let Some((protocol, shards)) = protocol.split_once(' ') {
            return format!("{}, {shards}", self.name(&format!("{product} {protocol}")));
        }
        let protocol = match (product, protocol) {
            ("etcd" | "oxia", "native") => "gRPC",
            (_, "http") => "HTTP",
            (_, protocol) => protocol,
        };
        match (product, self.settings.get(product)) {
            (_, None) => format!("{product}, {protocol}"),
            ("curia", Some(flags)) => format!("curia, {protocol}, {flags}"),
            (_, Some(version)) => format!("{}, {protocol}", version.replace(" Version:", "")),
        }
    }

    /// Whether the servers ran on other machines than the one that the report's head describes.
    fn has_hosts(&self) -> bool {
        self.kind == hosts::KIND
    }

    fn origin(&self) -> String {
        let Machine {
            commit,
            cores,
            cpu,
            kernel,
            ..
        } = &self.machine;
        let day = self.started.split('T').next().unwrap_or_default();
        if self.has_hosts() {
            return format!("Commit {commit}, {day}. The report describes the hosts.");
        }
        format!("Commit {commit}, {day}. {cores} × {cpu}, {kernel}.")
    }
}

/// The reports in `dir` with the commit and machine of the newest one, oldest first.
pub fn read_current(dir: &Path) -> Result<Vec<Stored>> {
    let mut reports = Vec::new();
    let runs = fs::read_dir(dir).into_iter().flatten().flatten();
    for path in runs
        .map(|run| run.path().join("raw.json"))
        .filter(|path| path.is_file())
    {
        let bytes = fs::read(&path).context(|| format!("read {}", path.display()))?;
        reports.push(serde_json::from_slice(&bytes).map_err(|e| {
            let path = path.display();
            Error::Environment(format!("{path} is not a report: {e}; remove its folder"))
        })?);
    }
    Ok(current(reports))
}

fn current(mut reports: Vec<Stored>) -> Vec<Stored> {
    reports.sort_by(|a, b| a.started.cmp(&b.started));
    let newest = reports.last().map(|report| report.machine.clone());
    reports.retain(|report| Some(&report.machine) == newest.as_ref());
    reports
}

/// For each subject, the rows that `keep` accepts, from the report that has most of them, or from the newest
/// such report. A line needs two rows, and is never pieced together from several runs.
fn lines(reports: &[Stored], keep: impl Fn(&Row) -> bool) -> BTreeMap<String, Vec<Row>> {
    let mut lines: BTreeMap<String, Vec<Row>> = BTreeMap::new();
    for (name, mut rows) in reports.iter().flat_map(Stored::writes) {
        rows.retain(&keep);
        rows.sort_by_key(|row| (row.servers, row.in_flight));
        if rows.len() >= lines.get(&name).map_or(2, Vec::len) {
            lines.insert(name, rows);
        }
    }
    lines
}

fn ms(ns: u64) -> f64 {
    ns as f64 / 1e6
}

/// Latency percentiles by cluster size, from reports of `commit-latency`; `None` if none has two sizes.
pub fn latency(reports: &[Stored]) -> Option<Chart> {
    let mut panels = BTreeMap::new();
    for in_flight in LATENCY_IN_FLIGHT {
        let lines = lines(reports, |row| row.in_flight == in_flight);
        let all = || lines.values().flatten();
        let largest = all().map(|row| row.servers).max().unwrap_or(0);
        let sizes: Vec<String> = (1..=largest).map(|size| size.to_string()).collect();
        let extremes = all().flat_map(|row| [ms(row.p50_ns), ms(row.p999_ns)]);
        for (name, rows) in &lines {
            let series = [P50, P90, P99, P999].map(|(name, ns)| Series {
                name: name.into(),
                points: rows
                    .iter()
                    .map(|row| (row.servers as f64 - 1.0, ms(ns(row))))
                    .collect(),
                labels: Vec::new(),
            });
            let panel = Panel {
                title: format!("{name}: {in_flight} in flight"),
                x: Axis::named("servers", &sizes),
                y: Axis::logarithmic("latency, ms (log scale)", extremes.clone()),
                series: series.into(),
            };
            panels.insert((name.clone(), in_flight), panel);
        }
    }
    (!panels.is_empty()).then(|| Chart {
        title: "Latency of a durable write by cluster size".into(),
        panels: panels.into_values().collect(),
        footer: vec![
            if reports[0].has_hosts() {
                "Each server has its own host. Mutual TLS, closed loop.".into()
            } else {
                "All servers and the load generator share one machine. Closed loop.".into()
            },
            reports[0].origin(),
        ],
    })
}

/// Latency against throughput, from reports of `compare`; `None` if none has two levels on three servers.
pub fn throughput(reports: &[Stored]) -> Option<Chart> {
    throughput_on(reports, THROUGHPUT_SERVERS)
}

fn throughput_on(reports: &[Stored], servers: usize) -> Option<Chart> {
    let lines = lines(reports, |row| row.servers == servers);
    if lines.is_empty() {
        return None;
    }
    let mut lines: Vec<_> = lines.into_iter().collect();
    lines.sort_by_key(|(name, _)| !name.starts_with("curia"));
    let all = || lines.iter().flat_map(|(_, rows)| rows);
    let extremes = all().flat_map(|row| [ms(row.p50_ns), ms(row.p99_ns)]);
    let panel = |(percentile, ns): Percentile| Panel {
        title: format!("{percentile} latency"),
        x: Axis::logarithmic("writes per second (log scale)", all().map(|row| row.rate)),
        y: Axis::logarithmic("latency, ms (log scale)", extremes.clone()),
        series: Vec::from_iter(lines.iter().map(|(name, rows)| Series {
            name: name.clone(),
            points: rows.iter().map(|row| (row.rate, ms(ns(row)))).collect(),
            labels: rows.iter().map(|row| row.in_flight.to_string()).collect(),
        })),
    };
    let levels: BTreeSet<usize> = all().map(|row| row.in_flight).collect();
    Some(Chart {
        title: format!(
            "Durable writes on {servers} server{}: latency against throughput",
            if servers == 1 { "" } else { "s" }
        ),
        panels: [P50, P99].map(panel).into(),
        footer: vec![
            format!(
                "Lower and further right is better. Points are labelled with their requests in flight, {} \
                 to {}. {}",
                levels.first()?,
                levels.last()?,
                if reports[0].has_hosts() {
                    ""
                } else {
                    "Servers and load share one machine."
                }
            ),
            reports[0].origin(),
        ],
    })
}

/// The rate by cluster size at the most requests in flight; `None` without two sizes.
fn rate(reports: &[Stored], in_flight: usize) -> Option<Chart> {
    let lines = lines(reports, |row| row.in_flight == in_flight);
    let all = || lines.values().flatten();
    let sizes =
        Vec::from_iter((1..=all().map(|row| row.servers).max()?).map(|size| size.to_string()));
    Some(Chart {
        title: "Durable writes per second by cluster size".into(),
        panels: vec![Panel {
            title: format!("{in_flight} in flight"),
            x: Axis::named("servers", &sizes),
            y: Axis::logarithmic("writes per second (log scale)", all().map(|row| row.rate)),
            series: Vec::from_iter(lines.iter().map(|(name, rows)| Series {
                name: name.clone(),
                points: Vec::from_iter(rows.iter().map(|row| (row.servers as f64 - 1.0, row.rate))),
                labels: Vec::new(),
            })),
        }],
        footer: vec![reports[0].origin()],
    })
}

/// The file name and the chart of each plot that a report of `hosts` has enough rows for.
pub fn of_hosts(report: Stored) -> Vec<(&'static str, Chart)> {
    let rows = Vec::from_iter(report.writes().into_values().flatten());
    let most = |figure: fn(&Row) -> usize| rows.iter().map(figure).max().unwrap_or(0);
    let reports = [report];
    let plots = [
        ("latency.svg", latency(&reports)),
        ("rate.svg", rate(&reports, most(|row| row.in_flight))),
        (
            "throughput.svg",
            throughput_on(&reports, most(|row| row.servers)),
        ),
    ];
    plots
        .into_iter()
        .filter_map(|(name, chart)| Some((name, chart?)))
        .collect()
}

/// The peers' CPU time by workload, from the newest report of `workloads` that has a peer.
pub fn workloads(reports: &[Stored]) -> Option<Chart> {
    let has_peer = |report: &&Stored| {
        ["etcd", "consul"]
            .iter()
            .any(|it| report.settings.contains_key(*it))
    };
    let report = reports.iter().rfind(has_peer)?;
    let rows = report
        .rows
        .iter()
        .filter_map(|row| workloads::Row::deserialize(row).ok());
    let rows = Vec::from_iter(rows.filter(|row| row.subject != workloads::BEFORE));
    // The first workload is at the top.
    let mut titles = Vec::from_iter(rows.iter().rev().map(|row| row.workload.as_str()));
    titles.dedup();
    let mut series: Vec<Series> = Vec::new();
    for row in &rows {
        let name = match report.settings.get(&row.subject) {
            Some(version) if row.subject != workloads::CURIA => version.replace(" Version:", ""),
            _ => row.subject.clone(),
        };
        let at = titles.iter().position(|title| *title == row.workload)?;
        let point = (row.ratio?, at as f64);
        match series.iter_mut().find(|it| it.name == name) {
            Some(known) => known.points.push(point),
            None => series.push(Series {
                name,
                points: vec![point],
                labels: Vec::new(),
            }),
        }
    }
    let ratios = rows.iter().filter_map(|row| row.ratio);
    Some(Chart {
        title: "The servers' CPU time for one operation".into(),
        panels: vec![Panel {
            title: String::new(),
            x: Axis::logarithmic("CPU time ÷ curia's (log scale)", ratios),
            y: Axis::categories(&titles),
            series,
        }],
        footer: vec![
            "Further left is better. curia and Consul over HTTP, etcd over gRPC. Servers and load share one machine.".into(),
            report.origin(),
        ],
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn row(subject: &str, servers: usize, in_flight: usize) -> Value {
        json!({
            "subject": subject, "op": "put", "servers": servers, "in_flight": in_flight,
            "rate": 1000 * in_flight, "errors": {}, "cost": {"elections": 0},
            "p50_ns": 1_000_000 * servers, "p90_ns": 7_000_000, "p99_ns": 8_000_000, "p999_ns": 9_000_000,
        })
    }

    fn report(commit: &str, day: u32, rows: &[Value]) -> Stored {
        let report = json!({
            "machine": {
                "cpu": "Some CPU", "cores": 2, "memory_mib": 1, "kernel": "Linux 6",
                "virtualised": true, "data_on": "ext4", "commit": commit,
            },
            "started": format!("2026-01-0{day}T00:00:00Z"),
            "settings": {"curia": "default flags", "etcd": "etcd Version: 3.5.1"},
            "rows": rows,
        });
        serde_json::from_value(report).unwrap()
    }

    #[test]
    fn the_latency_plot_shows_clean_writes_of_the_newest_commit() {
        let sizes = [1, 2, 3, 4, 5].map(|servers| row("curia http", servers, 1));
        let mut spoiled = sizes.clone();
        spoiled[1]["errors"] = json!({"503": 1});
        spoiled[3]["cost"]["elections"] = 1.into();
        spoiled[4]["op"] = "get".into();
        let reports = current(vec![report("new", 2, &spoiled), report("old", 1, &sizes)]);
        let chart = latency(&reports).unwrap();
        assert_eq!(chart.panels.len(), 1);
        assert_eq!(chart.panels[0].series[0].points, [(0.0, 1.0), (2.0, 3.0)]);
        let svg = chart.svg();
        for needed in [
            "p99.9",
            "latency, ms",
            "Commit new, 2026-01-02. 2 × Some CPU",
        ] {
            assert!(svg.contains(needed), "{needed} in {svg}");
        }
        assert!(latency(&[report("new", 1, &sizes[..1])]).is_none());
    }

    #[test]
    fn the_throughput_plot_takes_each_line_from_the_run_with_most_levels() {
        let run = |day, subjects: [&str; 2], levels: &[usize]| {
            let rows = levels.iter().flat_map(|n| subjects.map(|s| row(s, 3, *n)));
            report("new", day, &Vec::from_iter(rows))
        };
        let reports = [
            run(1, ["curia native", "etcd native"], &[256, 1, 16]),
            run(2, ["curia http", "etcd native"], &[1, 256]),
        ];
        let chart = throughput(&reports).unwrap();
        let series = chart.panels[0].series.iter();
        let lines = Vec::from_iter(series.map(|s| format!("{}: {}", s.name, s.labels.join(" "))));
        let expected = [
            "curia, HTTP, default flags: 1 256",
            "curia, native, default flags: 1 16 256",
            "etcd 3.5.1, gRPC: 1 16 256",
        ];
        assert_eq!(lines, expected);
        assert!(throughput(&[]).is_none());
    }
}
