//! The row `connections`: whether one server keeps its rate of HTTP puts with many connections.
//!
//! Each connection has one put in flight. All numbers of connections take turns, and a ratio is taken within a round.

use serde_json::json;

use super::Setup;
use crate::{
    Result,
    harness::{cluster::curia::Flags, report::table::cells},
    measure::{
        load::{Op, Shape, Until, Unwatched, rung},
        run::Run,
        runner::{median, ratios},
        slice::Slice,
        subject::Protocol,
    },
};

const CONNECTIONS: [usize; 5] = [64, 128, 256, 512, 2_000];
const VALUE_BYTES: usize = 512;

/// Measures the row. With `--baseline`, its server takes turns with that of the build under test.
pub(super) fn measure(run: &mut Run<'_>, setup: &Setup<'_>) -> Result<()> {
    let mut builds = vec![("new", &setup.curia)];
    builds.extend(setup.given.iter().map(|baseline| ("baseline", baseline)));
    let shape = Shape {
        value_bytes: VALUE_BYTES,
        ..setup.options.shape.shape()
    };
    let mut subjects = Vec::new();
    for (nth, (_, product)) in builds.iter().enumerate() {
        let mut subject =
            run.subject(nth, product, &Flags(Vec::new()), 1, Protocol::Http, shape)?;
        subject.fill(&mut run.progress)?;
        subjects.push(subject);
    }

    let slices = setup.runner.run(builds.len() * CONNECTIONS.len(), |step| {
        let connections = CONNECTIONS[step.subject % CONNECTIONS.len()];
        let subject = &mut subjects[step.subject / CONNECTIONS.len()];
        run.progress
            .say(format!("{connections} connections, {step}"));
        // New connections, so that the server places them as it would without the earlier slices.
        subject.switch(Protocol::Http)?;
        let rung = rung(Op::Put, connections, Until::Time(setup.slice_time));
        subject.measure_until_idle(connections, |subject| {
            subject.drive_without_failure(&rung, &mut Unwatched)
        })
    })?;

    let title = format!("HTTP puts of {VALUE_BYTES} bytes on one server with default flags");
    for ((build, _), ladder) in builds.iter().zip(slices.chunks(CONNECTIONS.len())) {
        let rate = |slices: &[Slice]| median(slices, Slice::rate).unwrap_or_default();
        let best = ladder.iter().max_by(|a, b| rate(a).total_cmp(&rate(b)));
        let best = best.expect("the ladder has steps");
        for (connections, own) in CONNECTIONS.into_iter().zip(ladder) {
            let cpu_us = median(own, Slice::cpu_us);
            let of_best = ratios(own, best, Slice::rate).median();
            let cells = cells! {
                "build" => *build,
                "connections" => connections as f64,
                "per s" => rate(own),
                "server µs" => cpu_us,
                "÷ best rate" => of_best,
            };
            run.row(&title, cells);
            run.report.raw(&json!({
                "row": "connections", "side": build, "connections": connections, "rate": rate(own),
                "server_us": cpu_us, "of_best_rate": of_best,
            }));
        }
    }
    Ok(())
}
