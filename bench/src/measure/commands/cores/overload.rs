//! The row `overload`: whether the rate of writes holds with more in flight than the limits admit.
//!
//! A refused request is replaced at once, as by a client without a back-off. Afterwards every acknowledged
//! write is read back.

use std::time::Duration;

use serde_json::json;

use super::{SERVERS, run::Run, side::Sampled};
use crate::{
    Result,
    harness::{
        cluster::{Product, curia::Flags},
        process::descriptor_limit,
        report::table::{Table, number, optional},
    },
    measure::{
        load::{Op, Outcome, Rung, Until},
        subject::Protocol,
    },
};

/// Requests in flight that saturate a cluster, and that no limit refuses.
const ADMITTED_IN_FLIGHT: usize = 2_048;
/// Twice an executor's limit.
const HTTP_IN_FLIGHT: usize = 16_384;
/// Four times a server's limit.
const NATIVE_IN_FLIGHT: usize = 65_536;
/// Descriptors that this process and a server need besides the load's connections.
const OTHER_DESCRIPTORS: usize = 1_000;

const COLUMNS: &[&str] = &[
    "build",
    "protocol",
    "in flight",
    "per s",
    "÷ rate at 2,048",
    "p99 ms",
    "% refused",
    "refusal p50 ms",
    "refusal p99 ms",
    "other failures",
    "elections",
];

pub(super) fn measure(run: &mut Run<'_>, baseline: &Product) -> Result<()> {
    let connections_max = descriptor_limit().saturating_sub(OTHER_DESCRIPTORS);
    let curia = run.curia.clone();
    let mut table = Table::new(
        "Puts under overload: HTTP on one executor, native with default flags",
        COLUMNS,
    );
    // HTTP's limit is per executor, and a process may lack the descriptors to exceed several.
    for (protocol, in_flight, flags) in [
        (
            Protocol::Http,
            connections_max.clamp(1, HTTP_IN_FLIGHT),
            Flags::ONE_EXECUTOR,
        ),
        (Protocol::Native, NATIVE_IN_FLIGHT, "default"),
    ] {
        for build in [("baseline", baseline), ("new", &curia)] {
            let mut side = run.start(0, build, flags, SERVERS, protocol)?;
            side.subject.fill(&mut run.progress)?;
            let until = Until::Time(Duration::from_secs_f64(run.options.seconds));
            let rung = |in_flight| Rung {
                until,
                ..run.rung(Op::Put, in_flight)
            };
            let admitted = side.sample(&rung(ADMITTED_IN_FLIGHT.min(in_flight)))?;
            let term = side.subject.cluster().term();
            let outcome = side.sample(&rung(in_flight))?.outcome;
            // Closes the connections, whose descriptors the next steps need.
            side.subject.switch(protocol)?;
            let terms = side.subject.cluster().term().zip(term);
            let elections = terms.map(|(now, then)| now.saturating_sub(then) as f64);
            let leader = side.subject.aim_at_leader()?;
            side.subject.verify(leader)?;

            let figures = figures(&outcome, admitted.outcome.rate(), elections);
            let mut cells = vec![build.0.into(), protocol.name().into()];
            cells.push(number(in_flight as f64));
            cells.extend(figures.map(optional));
            table.row(cells);
            let named = COLUMNS[3..].iter().zip(figures);
            run.report.raw(&json!({
                "row": "overload",
                "side": build.0,
                "protocol": protocol,
                "in_flight": in_flight,
                "figures": std::collections::BTreeMap::from_iter(named),
                "errors": outcome.errors,
            }));
        }
    }
    run.report.table(table);
    Ok(())
}

/// The figures under [`COLUMNS`], from the rate on.
fn figures(outcome: &Outcome, admitted_rate: f64, elections: Option<f64>) -> [Option<f64>; 8] {
    let (refused, failed) = (outcome.refusals.len(), outcome.failed());
    let ms = |ns: u64| ns as f64 / 1e6;
    let refusal_ms = |at| (refused > 0).then(|| ms(outcome.refusals.value_at_quantile(at)));
    [
        Some(outcome.rate()),
        Some(outcome.rate() / admitted_rate),
        Some(ms(outcome.latency.value_at_quantile(0.99))),
        Some(100.0 * refused as f64 / (outcome.succeeded() + failed) as f64),
        refusal_ms(0.5),
        refusal_ms(0.99),
        Some((failed - refused) as f64),
        elections,
    ]
}
