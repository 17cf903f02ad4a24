//! `/v1/agent/metrics`: this server's metrics, in Consul's formats and with the configured names.
//!
//! ```text
//! gauges     current values                   status cache, the executors' blocks, the process
//! counters   of the last complete interval    curia_gateway::metrics (Prometheus: totals)
//! samples    the same, in ms                  (Prometheus: totals, and quantiles of that interval)
//!
//! consul.<name>    telemetry.metrics_prefix replaces `consul`; in gauges the host name follows it where
//!                  it does in Consul: with a sink (Prometheus) and without disable_hostname
//! curia.<name>     curia's own metrics, always under this name
//! ```
//!
//! `prefix_filter` is matched against the name without the host name. The longest prefix decides, and
//! `filter_default` applies if none matches. `/v1/agent/metrics/stream` sends the same JSON as one line, at
//! once and then every interval, until the client disconnects.
//!
//! Consul metrics that have no meaning here (goroutines, garbage collection, gossip, BoltDB) or are not
//! measured are omitted: an invented value is worse than a gap in a dashboard.

use std::{collections::BTreeMap, fmt::Write, fs, rc::Rc, sync::Arc};

use bytes::Bytes;
use curia_config::options::TelemetryOptions;
use curia_gateway::{
    AgentProcess,
    audit::Auditor,
    dynamic::DynGateway,
    metrics::{COUNTED, Figures, INTERVAL, Interval, Meters, Timer, Times},
};
use curia_http::support::{
    Call, Content, Context, Demand, EventsBody, HttpError, Outcome, Reply, Style, document, timers,
};
use curia_runtime::{
    executor::Backend, monitor::line::escape_controls, pacing::longest_round, timer::sleep,
};
use futures_lite::stream;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use serde::Serialize;

const CONSUL: &str = "consul.";

/// The quantiles of a summary, as in Consul's Prometheus sink.
const QUANTILES: [f64; 3] = [0.5, 0.9, 0.99];

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Gauge {
    pub(super) name: String,
    pub(super) value: f64,
    pub(super) labels: BTreeMap<String, String>,
}

/// A counter or a sample. Consul: `SampledValue`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Sampled {
    name: String,
    count: u64,
    rate: f64,
    sum: f64,
    min: f64,
    max: f64,
    mean: f64,
    stddev: f64,
    labels: BTreeMap<String, String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    timestamp: String,
    gauges: Vec<Gauge>,
    points: [(); 0],
    counters: Vec<Sampled>,
    samples: Vec<Sampled>,
}

/// The prefix and filter of metric names.
pub(super) struct Names<'t> {
    telemetry: &'t TelemetryOptions,
    /// Empty for none.
    host: String,
}

impl<'t> Names<'t> {
    fn new(telemetry: &'t TelemetryOptions) -> Self {
        Self::with_host(telemetry, !telemetry.prometheus_retention_time.is_zero())
    }

    /// Gauges have the host name if `is_wanted`, unless `disable_hostname` is set.
    pub(super) fn with_host(telemetry: &'t TelemetryOptions, is_wanted: bool) -> Self {
        let host = match is_wanted && !telemetry.disable_hostname {
            true => fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default(),
            false => String::new(),
        };
        Self {
            telemetry,
            host: host.trim().to_owned(),
        }
    }

    /// The exported name of the metric `name`; `None` if it is filtered out.
    pub(super) fn shown(&self, name: &str, is_gauge: bool) -> Option<String> {
        let prefix = &self.telemetry.metrics_prefix;
        let Some(rest) = name.strip_prefix(CONSUL) else {
            return self.passes(name).then(|| name.to_owned());
        };
        let full = format!("{prefix}.{rest}");
        if !self.passes(&full) {
            return None;
        }
        Some(match (is_gauge, &*self.host) {
            (false, _) | (_, "") => full,
            (true, host) => format!("{prefix}.{host}.{rest}"),
        })
    }

    fn passes(&self, name: &str) -> bool {
        let fits = self.telemetry.prefix_filter.iter();
        let fits = fits.filter(|(prefix, _)| name.starts_with(&**prefix));
        let longest = fits.max_by_key(|(prefix, _)| prefix.len());
        longest.map_or(self.telemetry.filter_default, |(_, shown)| *shown)
    }

    pub(super) fn gauges(&self, gauges: &BTreeMap<String, f64>) -> Vec<Gauge> {
        let shown = gauges.iter().filter_map(|(name, value)| {
            // A gauge's label follows its name: `name;label=value`.
            let (name, label) = name.split_once(';').unwrap_or((name, ""));
            let label = label.split_once('=');
            Some(Gauge {
                name: self.shown(name, true)?,
                value: *value,
                labels: label
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .into_iter()
                    .collect(),
            })
        });
        shown.collect()
    }

    fn document(&self, gauges: &BTreeMap<String, f64>, last: &Interval) -> Document {
        let begun = humantime::format_rfc3339_seconds(last.begun).to_string();
        let counters = COUNTED.iter().zip(last.figures.counts);
        let samples = timers().zip(&last.figures.times);
        Document {
            timestamp: begun.replace('T', " ").replace('Z', " +0000 UTC"),
            gauges: self.gauges(gauges),
            points: [],
            counters: counters
                .filter(|(_, count)| *count > 0)
                .filter_map(|(name, count)| Some(counter(self.shown(name, false)?, count)))
                .collect(),
            samples: samples
                .filter(|(_, times)| times.count > 0)
                .filter_map(|(timer, times)| {
                    let name = self.shown(timer.name, false)?;
                    Some(sample(name, &timer, times))
                })
                .collect(),
        }
    }

    /// All metrics in Prometheus's text format, version 0.0.4.
    fn prometheus(
        &self,
        gauges: &BTreeMap<String, f64>,
        totals: &Figures,
        last: &Figures,
    ) -> String {
        let mut text = String::with_capacity(gauges.len() * 96);
        // Writing into memory does not fail.
        let mut before = String::new();
        let mut say = |name: &str, kind: &str, lines: &[(&str, String)]| {
            let name = underscored(name);
            if name != before {
                let _ = writeln!(text, "# HELP {name} {name}\n# TYPE {name} {kind}");
            }
            for (suffix, value) in lines {
                let _ = writeln!(text, "{name}{suffix} {value}");
            }
            before = name;
        };
        for gauge in self.gauges(gauges) {
            let labels = gauge.labels.iter();
            let labels: String = labels
                .map(|(name, of)| format!("{{{name}=\"{}\"}}", label_value(of)))
                .collect();
            say(&gauge.name, "gauge", &[(&labels, gauge.value.to_string())]);
        }
        for (name, count) in COUNTED.iter().zip(totals.counts) {
            if let Some(name) = self.shown(name, false) {
                say(&name, "counter", &[("", count.to_string())]);
            }
        }
        for (timer, (times, last)) in timers().zip(totals.times.iter().zip(&last.times)) {
            // A route appears after its first request.
            let is_there = timer.route.is_none() || times.count > 0;
            if let Some(name) = self.shown(timer.name, false).filter(|_| is_there) {
                let lines = summary(&timer, times, last);
                let lines = lines
                    .iter()
                    .map(|(suffix, value)| (&**suffix, value.clone()));
                say(&name, "summary", &lines.collect::<Vec<_>>());
            }
        }
        text
    }
}

/// The suffix and value of each line of a summary.
fn summary(timer: &Timer, times: &Times, last: &Times) -> Vec<(String, String)> {
    let route = timer
        .route
        .map(|(method, path)| format!("method=\"{method}\",path=\"{path}\""));
    let (labels, before) = match &route {
        Some(route) => (format!("{{{route}}}"), format!("{route},")),
        None => (String::new(), String::new()),
    };
    let mut lines: Vec<_> = QUANTILES
        .iter()
        .map(|part| {
            // Prometheus expects NaN for the quantiles of an empty summary.
            let ms = last.quantile_ms(*part).unwrap_or(f64::NAN);
            (format!("{{{before}quantile=\"{part}\"}}"), ms.to_string())
        })
        .collect();
    let sum_ms = times.sum_us as f64 / 1e3;
    lines.push((format!("_sum{labels}"), sum_ms.to_string()));
    lines.push((format!("_count{labels}"), times.count.to_string()));
    lines
}

fn counter(name: String, count: u64) -> Sampled {
    Sampled {
        name,
        count,
        rate: count as f64 / INTERVAL.as_secs_f64(),
        sum: count as f64,
        min: 1.0,
        max: 1.0,
        mean: 1.0,
        stddev: 0.0,
        labels: BTreeMap::new(),
    }
}

fn sample(name: String, timer: &Timer, times: &Times) -> Sampled {
    let sum_ms = times.sum_us as f64 / 1e3;
    Sampled {
        name,
        count: times.count,
        rate: sum_ms / INTERVAL.as_secs_f64(),
        sum: sum_ms,
        min: times.min_us as f64 / 1e3,
        max: times.max_us as f64 / 1e3,
        mean: times.mean_ms(),
        stddev: times.deviation_ms(),
        labels: match timer.route {
            None => BTreeMap::new(),
            Some((method, path)) => [("method", method), ("path", path)]
                .map(|(label, value)| (label.to_owned(), value.to_owned()))
                .into(),
        },
    }
}

/// Prometheus's text has escapes for backslash, quote and line feed only, and any other fails the scrape.
/// So another control character becomes the text that the log shows for it.
fn label_value(value: &str) -> String {
    let escaped = |line| {
        escape_controls(line)
            .replace('\\', r"\\")
            .replace('"', "\\\"")
    };
    value
        .split('\n')
        .map(escaped)
        .collect::<Vec<_>>()
        .join(r"\n")
}

fn underscored(name: &str) -> String {
    let sanitize = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    name.chars().map(sanitize).collect()
}

/// This process's data and total memory, bytes, from the kernel.
fn memory() -> [(&'static str, f64); 2] {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let bytes = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        let kib = line.and_then(|line| line.split_whitespace().next());
        kib.and_then(|kib| kib.parse::<u64>().ok()).unwrap_or(0) as f64 * 1024.0
    };
    [
        ("consul.runtime.alloc_bytes", bytes("RssAnon:")),
        ("consul.runtime.sys_bytes", bytes("VmRSS:")),
    ]
}

/// The standard `process_*` metrics of Prometheus's client libraries.
fn process() -> String {
    // `USER_HZ`, which is the same on every Linux.
    const TICKS_PER_S: f64 = 100.0;
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let stat = read("/proc/self/stat");
    // The command name may contain parentheses, so the fields follow the last one.
    let fields = stat.rsplit(')').next().unwrap_or_default();
    let fields: Vec<f64> = fields
        .split_whitespace()
        .map(|n| n.parse().unwrap_or(0.0))
        .collect();
    // Counted from the third field, as proc(5) numbers them.
    let field = |number: usize| fields.get(number - 3).copied().unwrap_or(0.0);
    let booted_s = read("/proc/stat")
        .lines()
        .find_map(|line| line.strip_prefix("btime "))
        .and_then(|seconds| seconds.trim().parse::<f64>().ok())
        .unwrap_or(0.0);
    let descriptors = fs::read_dir("/proc/self/fd").map_or(0, Iterator::count) as f64;
    let cpu_s = (field(14) + field(15)) / TICKS_PER_S;
    let mut text = String::new();
    for (name, kind, value) in [
        ("process_cpu_seconds_total", "counter", cpu_s),
        ("process_open_fds", "gauge", descriptors),
        ("process_resident_memory_bytes", "gauge", memory()[1].1),
        (
            "process_start_time_seconds",
            "gauge",
            booted_s + field(22) / TICKS_PER_S,
        ),
        ("process_virtual_memory_bytes", "gauge", field(23)),
    ] {
        // Writing into memory does not fail.
        let _ = writeln!(
            text,
            "# HELP {name} {name}\n# TYPE {name} {kind}\n{name} {value}"
        );
    }
    text
}

/// Whether `Accept` names a format of Prometheus; the version is Consul's misprint.
fn wants_open_metrics(headers: &HeaderMap) -> bool {
    let accept = headers.get(header::ACCEPT);
    let accept = accept.and_then(|value| value.to_str().ok()).unwrap_or("");
    accept.split(',').any(|kind| {
        let mut parts = kind.split(';').map(str::trim);
        let name = parts.next().unwrap_or("").to_lowercase();
        name == "application/openmetrics-text"
            || name == "text/plain" && parts.next() == Some("version=0.4.0")
    })
}

/// `/v1/agent/metrics`.
pub(crate) async fn answer(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let context = call.context;
    let source = Source::of(context);
    let names = Names::new(&source.telemetry);
    if call.params.get("format") != Some("prometheus") && !wants_open_metrics(&call.parts.headers) {
        let figures = names.document(&source.gauges(), &source.meters.last());
        let document = document(&figures, context.style(call.params.pretty));
        return Ok(Reply::json(Content::Whole(document)));
    }
    if source.telemetry.prometheus_retention_time.is_zero() {
        return Err(HttpError::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "Prometheus is not enabled since its retention time is not positive; set telemetry.prometheus_retention_time",
        ));
    }
    let (totals, last) = (source.meters.totals(), source.meters.last());
    let gauges = source.gauges();
    let text = names.prometheus(&gauges, &totals, &last.figures) + &process();
    let kind = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    let reply = Reply::new(StatusCode::OK, Content::Whole(text.into()));
    Ok(reply.header(header::CONTENT_TYPE, kind))
}

/// `/v1/agent/metrics/stream`.
pub(crate) async fn streamed(call: &mut Call<'_>) -> Outcome {
    call.acquire_for(Demand::Watch)?;
    let source = Source::of(call.context);
    let initial = (source, call.lifeline(), false);
    let body = stream::unfold(initial, |(source, lifeline, begun)| async move {
        if begun {
            lifeline.until(sleep(INTERVAL)).await?;
        }
        let line = source.line();
        Some((Ok(line), (source, lifeline, true)))
    });
    Ok(Reply::events(EventsBody::of(body), "application/json"))
}

/// The source of every format. It reports the whole process, on whichever executor it is read.
pub(super) struct Source {
    gateway: DynGateway,
    pub(super) telemetry: TelemetryOptions,
    meters: Arc<Meters>,
    auditor: Option<Rc<Auditor>>,
}

impl Source {
    pub(super) fn of(context: &Context) -> Self {
        Self {
            gateway: context.gateway.clone(),
            telemetry: context.telemetry.borrow().clone(),
            meters: Arc::clone(context.meter.meters()),
            auditor: context.auditor.get().cloned(),
        }
    }

    pub(super) fn gauges(&self) -> BTreeMap<String, f64> {
        let on_io_uring = f64::from(Backend::current() == Backend::IoUring);
        let longest_turn_ms = longest_round().as_micros() as f64 / 1e3;
        let executors = [
            ("curia.executor.io_uring", on_io_uring),
            ("curia.executor.longest_turn_ms", longest_turn_ms),
        ];
        let audit = self.auditor.iter().filter_map(|it| it.metrics()).flatten();
        let more = (self.meters.http().into_iter().chain(executors)).chain(memory());
        let mut gauges = self.gateway.metrics();
        gauges.extend(
            more.chain(audit)
                .map(|(name, value)| (name.to_owned(), value)),
        );
        gauges
    }

    /// One line of a stream.
    fn line(&self) -> Bytes {
        let names = Names::new(&self.telemetry);
        let figures = names.document(&self.gauges(), &self.meters.last());
        let mut line = document(&figures, Style::Compact).to_vec();
        line.push(b'\n');
        line.into()
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use curia_gateway::metrics::{Meter, Timed};

    use super::*;

    fn names(telemetry: &TelemetryOptions) -> Names<'_> {
        Names {
            telemetry,
            host: "h1".to_owned(),
        }
    }

    #[test]
    fn names_are_the_operators() {
        let telemetry = TelemetryOptions {
            metrics_prefix: "acme".into(),
            ..TelemetryOptions::default()
        };
        let shown = |name, is_gauge| names(&telemetry).shown(name, is_gauge).unwrap();
        assert_eq!(
            shown("consul.server.isLeader", true),
            "acme.h1.server.isLeader"
        );
        assert_eq!(shown("consul.kvs.apply", false), "acme.kvs.apply");
        assert_eq!(shown("curia.log.batches", true), "curia.log.batches");
    }

    #[test]
    fn the_hosts_name_is_there_with_a_sink_only() {
        let mut telemetry = TelemetryOptions::default();
        assert_eq!(Names::new(&telemetry).host, "");
        telemetry.prometheus_retention_time = Duration::from_secs(60);
        assert_ne!(Names::new(&telemetry).host, "");
        telemetry.disable_hostname = true;
        assert_eq!(Names::new(&telemetry).host, "");
    }

    #[test]
    fn the_longest_prefix_decides() {
        let telemetry = TelemetryOptions {
            filter_default: false,
            prefix_filter: vec![
                ("consul.raft".into(), true),
                ("consul.raft.wal".into(), false),
            ],
            ..TelemetryOptions::default()
        };
        let shown = |name| names(&telemetry).shown(name, false).is_some();
        assert!(shown("consul.raft.last_index"));
        assert!(!shown("consul.raft.wal.log_appends"));
        assert!(!shown("consul.kvs.apply") && !shown("curia.log.batches"));
    }

    #[test]
    fn figures_have_consuls_shapes() {
        let telemetry = TelemetryOptions::default();
        let meter = Meter::default();
        for ms in [1, 3] {
            meter.took(Timed::KvsApply, Duration::from_millis(ms), 1);
            meter.answered(0, Duration::from_millis(ms));
        }
        let mut figures = meter.meters().totals();
        figures.counts[0] = 5;
        let last = Interval {
            begun: SystemTime::UNIX_EPOCH,
            figures: figures.clone(),
        };
        let gauges = [("consul.server.isLeader".to_owned(), 1.0)].into();
        let document = names(&telemetry).document(&gauges, &last);
        let document = serde_json::to_value(&document).unwrap();
        assert_eq!(document["Timestamp"], "1970-01-01 00:00:00 +0000 UTC");
        assert_eq!(
            document["Samples"][0],
            serde_json::json!({
                "Name": "consul.kvs.apply", "Count": 2, "Rate": 0.4, "Sum": 4.0, "Min": 1.0,
                "Max": 3.0, "Mean": 2.0, "Stddev": 2f64.sqrt(), "Labels": {},
            })
        );
        let request = &document["Samples"][1];
        assert_eq!(request["Name"], "consul.api.http");
        assert_eq!(
            request["Labels"],
            serde_json::json!({"method": "GET", "path": ""})
        );
        assert_eq!(document["Counters"][0]["Name"], "consul.rpc.request");
        assert_eq!(document["Counters"][0]["Rate"], 0.5);
        let text = names(&telemetry).prometheus(&gauges, &figures, &figures);
        for line in [
            "# TYPE consul_h1_server_isLeader gauge\nconsul_h1_server_isLeader 1\n",
            "# TYPE consul_rpc_request counter\nconsul_rpc_request 5\n",
            "# TYPE consul_kvs_apply summary\nconsul_kvs_apply{quantile=\"0.5\"} 1",
            "consul_kvs_apply{quantile=\"0.99\"} 2.944\nconsul_kvs_apply_sum 4\nconsul_kvs_apply_count 2\n",
            "consul_txn_apply{quantile=\"0.9\"} NaN\n",
            "consul_api_http{method=\"GET\",path=\"\",quantile=\"0.99\"} 2.944\n",
            "consul_api_http_count{method=\"GET\",path=\"\"} 2\n",
        ] {
            assert!(text.contains(line), "{text}");
        }
    }

    #[test]
    fn label_values_are_escaped_for_prometheus() {
        let telemetry = TelemetryOptions::default();
        let figures = Meter::default().meters().totals();
        let gauges = [("curia.x;peer=a\"} 1\nb\\c\r\x1bü".to_owned(), 2.0)].into();
        let text = names(&telemetry).prometheus(&gauges, &figures, &figures);
        let line = r#"curia_x{peer="a\"} 1\nb\\c\\r\\x1bü"} 2"#;
        assert!(text.lines().any(|found| found == line), "{text}");
    }
}
