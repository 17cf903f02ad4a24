//! The row `connections`: whether one server keeps its rate of HTTP puts with many connections.
//!
//! Each connection has one put in flight. All numbers of connections take turns, and a ratio is taken within a round.

use serde_json::json;

use super::run::{ROUNDS, Run};
use crate::{
    Result,
    harness::{
        cluster::{Product, curia::Flags},
        report::table::{Table, number, optional},
    },
    measure::{
        load::{Op, Shape, Unwatched},
        runner::{Runner, median, ratios},
        slice::Slice,
        subject::{Protocol, Subject},
    },
};

const CONNECTIONS: [usize; 5] = [64, 128, 256, 512, 2_000];
const VALUE_BYTES: usize = 512;

/// Measures the row. With a `baseline`, its server takes turns with that of the build under test.
pub(super) fn measure(run: &mut Run<'_>, baseline: Option<&Product>) -> Result<()> {
    let mut builds = vec![("new", run.curia.clone())];
    builds.extend(baseline.map(|baseline| ("baseline", baseline.clone())));
    let shape = Shape {
        value_bytes: VALUE_BYTES,
        ..run.options.shape.shape()
    };
    let mut subjects = Vec::new();
    for (nth, (_, product)) in builds.iter().enumerate() {
        let flags = Flags(Vec::new());
        let place = run.site.place().beside(nth);
        let mut subject =
            Subject::start_with(product.clone(), &flags, Protocol::Http, 1, shape, &place)?;
        subject.fill(&mut run.progress)?;
        subjects.push(subject);
    }

    let runner = Runner::new(ROUNDS as usize).with_warm_up();
    let slices = runner.run(builds.len() * CONNECTIONS.len(), |step| {
        let connections = CONNECTIONS[step.subject % CONNECTIONS.len()];
        let subject = &mut subjects[step.subject / CONNECTIONS.len()];
        run.progress
            .say(format!("{connections} connections, {step}"));
        // New connections, so that the server places them as it would without the earlier slices.
        subject.switch(Protocol::Http)?;
        let rung = run.rung(Op::Put, connections);
        subject.measure_until_idle(connections, |subject| {
            subject.drive_without_failure(&rung, &mut Unwatched)
        })
    })?;

    let columns = ["build", "connections", "per s", "server µs", "÷ best rate"];
    let title = format!("HTTP puts of {VALUE_BYTES} bytes on one server with default flags");
    let mut table = Table::new(title, &columns);
    for ((build, _), ladder) in builds.iter().zip(slices.chunks(CONNECTIONS.len())) {
        let rate = |slices: &[Slice]| median(slices, Slice::rate).unwrap_or_default();
        let best = ladder.iter().max_by(|a, b| rate(a).total_cmp(&rate(b)));
        let best = best.expect("the ladder has steps");
        for (connections, own) in CONNECTIONS.into_iter().zip(ladder) {
            let cpu_us = median(own, Slice::cpu_us);
            let of_best = ratios(own, best, Slice::rate).median();
            table.row(vec![
                (*build).into(),
                number(connections as f64),
                number(rate(own)),
                optional(cpu_us),
                optional(of_best),
            ]);
            run.report.raw(&json!({
                "row": "connections",
                "side": build,
                "connections": connections,
                "rate": rate(own),
                "server_us": cpu_us,
                "of_best_rate": of_best,
            }));
        }
    }
    run.report.table(table);
    Ok(())
}
