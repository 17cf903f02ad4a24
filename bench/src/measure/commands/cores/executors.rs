//! The rows `put` and `get`: the CPU time of each thread with many executors, against the baseline with one.

use serde_json::json;

use super::{METRICS_SETTLE, REQUEST_MAX, SERVERS, Setup, sample};
use crate::{
    Result,
    harness::{
        cluster::{Cluster, curia::Flags},
        report::table::{cells, number},
    },
    measure::{
        load::{Op, Until, rung},
        run::Run,
        runner::{median, ratios},
        slice::Slice,
        subject::{Protocol, Subject},
    },
};

const CONNECTIONS: usize = 256;
/// Threads that the table of threads lists for each side.
const THREADS_SHOWN: usize = 4;
/// Threads below this share of the busiest one's time are left out of the raw figures.
const LISTED_SHARE_MIN: f64 = 0.01;

struct Side {
    name: String,
    subject: Subject,
    /// Its requests, with those of the warm-up.
    requests: u64,
}

pub(super) fn measure(run: &mut Run<'_>, setup: &Setup<'_>, row: &str, op: Op) -> Result<()> {
    let mut builds = vec![("baseline", setup.baseline(), Flags::default())];
    for &batch in &setup.options.batch {
        let mut flags = vec![format!("-executors={}", setup.options.executors)];
        flags.extend((batch > 0).then(|| format!("-crossing-batch-max={batch}")));
        builds.push(("new", &setup.curia, Flags(flags)));
    }
    let shape = setup.options.shape.shape();
    let mut sides = Vec::new();
    for (nth, (build, product, flags)) in builds.into_iter().enumerate() {
        let mut subject = run.subject(nth, product, &flags, SERVERS, Protocol::Http, shape)?;
        subject.fill(&mut run.progress)?;
        sides.push(Side {
            name: format!("{build}, {flags}"),
            subject,
            requests: 0,
        });
    }
    let rung = rung(op, CONNECTIONS, Until::Time(setup.slice_time));
    let before = Vec::from_iter(
        sides
            .iter_mut()
            .map(|side| crossings(side.subject.cluster())),
    );
    let all = run.alternate(row, setup.runner, &mut sides, |side| {
        let slice = sample(&mut side.subject, &rung)?;
        side.subject.cluster().check_succeeded(&slice.outcome)?;
        side.requests += slice.outcome.succeeded();
        Ok(slice)
    })?;
    for ((side, own), before) in sides.iter_mut().zip(&all).zip(before) {
        let crossed = (crossings(side.subject.cluster()).zip(before))
            .map(|(now, then)| [0, 1].map(|at| (now[at] - then[at]) / side.requests as f64))
            .filter(|[_, batches]| *batches > 0.0);
        record(run, row, &side.name, [own, &all[0]], crossed);
    }
    run.note(format!("{shape}."));
    run.note(
        "The busiest thread's time bounds the rate that more cores could give. It is not a \
         measured rate: `curia-bench hosts` measures that.",
    );
    Ok(())
}

/// The calls and the batches that have crossed between executors, on all servers. `None` if a server does not say.
fn crossings(cluster: &Cluster) -> Option<[f64; 2]> {
    std::thread::sleep(METRICS_SETTLE);
    (0..SERVERS).try_fold([0.0; 2], |[calls, batches], position| {
        let metrics = cluster.metrics(position, REQUEST_MAX).ok()?;
        Some([
            calls + metrics.get("curia.crossing.calls")?,
            batches + metrics.get("curia.crossing.batches")?,
        ])
    })
}

/// Records one side. `crossed` has the calls and the batches between executors, per request.
fn record(
    run: &mut Run<'_>,
    row: &str,
    side: &str,
    [own, first]: [&[Slice]; 2],
    crossed: Option<[f64; 2]>,
) {
    let (rate, p50_ms) = (median(own, Slice::rate), median(own, Slice::p50_ms));
    let busiest_us = median(own, Slice::busiest_thread_us);
    let servers_us = median(own, Slice::cpu_us);
    let generator_us = median(own, Slice::generator_cpu_us);
    let cells = cells! {
        "row" => row,
        "side" => side,
        "per s" => rate,
        "p50 ms" => p50_ms,
        "busiest thread" => busiest_us,
        "all servers" => servers_us,
        "generator" => generator_us,
        "calls per batch" => crossed.map(|[calls, batches]| calls / batches),
        "busiest per batch" => crossed.and_then(|[_, batches]| Some(busiest_us? / batches)),
        "rate ÷ first" => ratios(own, first, Slice::rate).median(),
        "first ÷ busiest" => ratios(first, own, Slice::busiest_thread_us).median(),
        "all ÷ first" => ratios(own, first, Slice::cpu_us).median(),
    };
    let title = "µs of CPU time per request, and ratios to the first side of each row: medians";
    run.row(title, cells);

    let total = Slice::total(own);
    let listed_us_min = LISTED_SHARE_MIN * total.busiest_thread_us().unwrap_or_default();
    let threads_us: Vec<_> = (total.cost.threads.ranked().into_iter())
        .filter_map(|(label, ns)| Some((label, total.us_per_success(ns)?)))
        .filter(|(_, us)| *us >= listed_us_min)
        .collect();
    let shown = threads_us.iter().take(THREADS_SHOWN);
    let shown = Vec::from_iter(shown.map(|(label, us)| format!("{label} {}", number(*us))));
    let shown = shown.join(", ");
    run.progress.line(format!("{row}; {side}: {shown}"));
    let cells = cells! { "row" => row, "side" => side, "mean µs per request" => shown };
    run.row("The busiest threads", cells);
    run.report.raw(&json!({
        "row": row,
        "side": side,
        "figures": {
            "rate": rate, "p50_ms": p50_ms, "threads_us": threads_us, "busiest_us": busiest_us,
            "servers_us": servers_us, "generator_us": generator_us,
        },
        "crossing_calls_per_request": crossed.map(|[calls, _]| calls),
        "crossing_batches_per_request": crossed.map(|[_, batches]| batches),
    }));
}
