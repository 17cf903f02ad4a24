//! Sends the metrics of each interval to StatsD and DogStatsD.
//!
//! Requests only count into the executors' blocks, as they do without a sink. A timer leaves as evenly spaced quantiles
//! of its histogram, with a sample rate that restores its count.

use std::{
    collections::BTreeMap,
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    os::unix::net::UnixDatagram,
    sync::Arc,
    time::{Duration, Instant},
};

use curia_config::options::{StatsdSink, TelemetryOptions};
use curia_gateway::metrics::{COUNTED, Figures};
use curia_http::support::{Context, timers};
use curia_runtime::{
    log_throttle::LogThrottle, resolve::resolve, timer::sleep, worker_thread::WorkerThread,
};

use super::metrics::{Names, Source};

/// Longest packet, bytes. A longer line is left out.
const PACKET_BYTES_MAX: usize = 1400;
/// Values that stand for one timer's interval.
const SAMPLES_MAX: u64 = 20;
/// How often to check whether an interval has ended.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Between two log lines about a sink that cannot be reached.
const WARNING_INTERVAL: Duration = Duration::from_secs(300);

/// Sends metrics for as long as it is polled; returns at once if no sink is configured. One executor calls it.
pub async fn send_metrics(context: &Context) {
    if context.telemetry.borrow().sinks.is_empty() {
        return;
    }
    let (worker, log_throttle) = (
        WorkerThread::new("curia-statsd"),
        LogThrottle::new(WARNING_INTERVAL),
    );
    let mut sent = None;
    loop {
        sleep(POLL_INTERVAL).await;
        let last = context.meter.meters().last();
        if sent.replace(last.begun) == Some(last.begun) {
            continue;
        }
        let source = Source::of(context);
        let all = Arc::new((source.gauges(), last.figures, source.telemetry));
        for sink in all.2.sinks.clone() {
            let (address, all) = (sink.address.clone(), Arc::clone(&all));
            let sending = move || {
                send(
                    &sink.address,
                    &packets(&lines(&sink, &all.2, &all.0, &all.1)),
                )
            };
            if let Err(error) = worker.run(sending).await.flatten()
                && log_throttle.admit(Instant::now()).is_some()
            {
                log::warn!(target: "agent.telemetry", "cannot send metrics: to={address} error={error}");
            }
        }
    }
}

/// Replaces the protocol's delimiters in a name or a tag.
fn sanitize(text: &str, also: &[char]) -> String {
    text.replace(
        |it: char| it.is_control() || "|,#@ ".contains(it) || also.contains(&it),
        "_",
    )
}

fn lines(
    sink: &StatsdSink,
    telemetry: &TelemetryOptions,
    gauges: &BTreeMap<String, f64>,
    figures: &Figures,
) -> Vec<String> {
    // DogStatsD adds the host as a tag itself.
    let names = Names::with_host(telemetry, sink.tags.is_none());
    let line = |name: &str, labels: &[(&str, &str)], value: String| match &sink.tags {
        None => {
            let labels: String = labels
                .iter()
                .map(|(_, value)| format!(".{value}"))
                .collect();
            format!("{}:{value}", sanitize(&format!("{name}{labels}"), &[':']))
        }
        Some(tags) => {
            let labels = labels.iter().map(|(name, value)| format!("{name}:{value}"));
            let tags: Vec<_> = (tags.iter().cloned().chain(labels))
                .map(|tag| sanitize(&tag, &[]))
                .collect();
            let mark = if tags.is_empty() { "" } else { "|#" };
            format!("{}:{value}{mark}{}", sanitize(name, &[':']), tags.join(","))
        }
    };
    let mut lines = Vec::new();
    for gauge in names.gauges(gauges) {
        let labels: Vec<_> = gauge
            .labels
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .collect();
        // In StatsD a signed value is a delta.
        if gauge.value < 0.0 && sink.tags.is_none() {
            lines.push(line(&gauge.name, &labels, "0|g".to_owned()));
        }
        lines.push(line(&gauge.name, &labels, format!("{}|g", gauge.value)));
    }
    for (name, count) in COUNTED
        .iter()
        .zip(figures.counts)
        .filter(|(_, count)| *count > 0)
    {
        lines.extend(
            names
                .shown(name, false)
                .map(|name| line(&name, &[], format!("{count}|c"))),
        );
    }
    for (timer, times) in timers().zip(&figures.times) {
        let Some(name) = names.shown(timer.name, false) else {
            continue;
        };
        let labels = timer
            .route
            .map(|(method, path)| [("method", method), ("path", path)]);
        let samples = times.count.min(SAMPLES_MAX);
        let rate = match samples < times.count {
            true => format!("|@{}", samples as f64 / times.count as f64),
            false => String::new(),
        };
        for ms in
            (0..samples).filter_map(|at| times.quantile_ms((at as f64 + 0.5) / samples as f64))
        {
            lines.push(line(
                &name,
                labels.as_ref().map_or(&[], |it| it),
                format!("{ms}|ms{rate}"),
            ));
        }
    }
    lines
}

fn packets(lines: &[String]) -> Vec<String> {
    let mut packets: Vec<String> = Vec::new();
    for line in lines.iter().filter(|line| line.len() <= PACKET_BYTES_MAX) {
        match packets.last_mut() {
            Some(packet) if packet.len() + 1 + line.len() <= PACKET_BYTES_MAX => {
                packet.extend(["\n", line]);
            }
            _ => packets.push(line.clone()),
        }
    }
    packets
}

/// Resolves the address anew each time, and blocks only this worker thread, for at most a second a packet.
fn send(address: &str, packets: &[String]) -> io::Result<()> {
    let mut packets = packets.iter().map(String::as_bytes);
    if let Some(path) = address.strip_prefix("unix://") {
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(Some(Duration::from_secs(1)))?;
        return packets.try_for_each(|packet| socket.send_to(packet, path).map(drop));
    }
    // As in Go, IPv4 comes first: that is where a daemon on `localhost` usually listens.
    let to = resolve(address)?
        .into_iter()
        .min_by_key(SocketAddr::is_ipv6);
    let to = to.ok_or_else(|| io::Error::other("the name has no address"))?;
    let socket = match to {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
    };
    socket.set_write_timeout(Some(Duration::from_secs(1)))?;
    packets.try_for_each(|packet| socket.send_to(packet, to).map(drop))
}

#[cfg(test)]
mod tests {
    use curia_gateway::metrics::{Counted, Meters, Timed};

    use super::*;

    #[test]
    fn labels_are_tags_or_parts_of_the_name_and_timers_keep_their_count() {
        let meters = Meters::new(1);
        meters.of(0).count(Counted::Request);
        (0..2 * SAMPLES_MAX).for_each(|_| meters.of(0).time(Timed::KvsApply, Instant::now()));
        let telemetry = TelemetryOptions {
            disable_hostname: true,
            metrics_prefix: "p".into(),
            prefix_filter: vec![("p.hidden".into(), false)],
            ..TelemetryOptions::default()
        };
        let gauges = [
            ("consul.a;kind=x|y".to_owned(), 2.0),
            ("consul.hidden".to_owned(), 1.0),
        ]
        .into();
        let of = |tags| {
            let address = String::new();
            lines(
                &StatsdSink { address, tags },
                &telemetry,
                &gauges,
                &meters.totals(),
            )
        };
        let (untagged, tagged) = (of(None), of(Some(vec!["env:prod".to_owned()])));
        assert_eq!(untagged[..2], ["p.a.x_y:2|g", "p.rpc.request:1|c"]);
        assert_eq!(tagged[0], "p.a:2|g|#env:prod,kind:x_y");
        assert_eq!(untagged.len() as u64, 2 + SAMPLES_MAX);
        assert!(
            untagged[2].starts_with("p.kvs.apply:") && untagged[2].ends_with("|ms|@0.5"),
            "{untagged:?}"
        );
    }

    #[test]
    fn a_packet_holds_whole_lines_up_to_its_limit() {
        let lines = [699, 700, 1, PACKET_BYTES_MAX + 1].map(|bytes| "x".repeat(bytes));
        let lengths: Vec<_> = packets(&lines).iter().map(String::len).collect();
        assert_eq!(lengths, [PACKET_BYTES_MAX, 1]);
    }
}
