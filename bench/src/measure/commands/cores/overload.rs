//! The row `overload`: whether the rate of writes holds with more in flight than the limits admit.
//!
//! A refused request is replaced at once, as by a client without a back-off. Afterwards every acknowledged
//! write is read back.

use std::{collections::BTreeMap, time::Duration};

use serde_json::json;

use super::{SERVERS, Setup, sample};
use crate::{
    Result,
    harness::{
        cluster::curia::Flags,
        process::descriptor_limit,
        report::table::{cells, optional},
    },
    measure::{
        load::{Op, Outcome, Until, rung},
        run::Run,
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

pub(super) fn measure(run: &mut Run<'_>, setup: &Setup<'_>) -> Result<()> {
    let connections_max = descriptor_limit().saturating_sub(OTHER_DESCRIPTORS);
    let connections = connections_max.clamp(1, HTTP_IN_FLIGHT);
    let shape = setup.options.shape.shape();
    let until = Until::Time(Duration::from_secs_f64(setup.options.seconds));
    let title = "Puts under overload: HTTP on one executor, native with default flags";
    // HTTP's limit is per executor, and a process may lack the descriptors to exceed several.
    for (protocol, in_flight, flags) in [
        (Protocol::Http, connections, Flags::default()),
        (Protocol::Native, NATIVE_IN_FLIGHT, Flags(Vec::new())),
    ] {
        for (build, product) in [("baseline", setup.baseline()), ("new", &setup.curia)] {
            let mut subject = run.subject(0, product, &flags, SERVERS, protocol, shape)?;
            subject.fill(&mut run.progress)?;
            let admitted = rung(Op::Put, ADMITTED_IN_FLIGHT.min(in_flight), until);
            let admitted = sample(&mut subject, &admitted)?;
            let term = subject.cluster().term();
            let outcome = sample(&mut subject, &rung(Op::Put, in_flight, until))?.outcome;
            // Closes the connections, whose descriptors the next steps need.
            subject.switch(protocol)?;
            let terms = subject.cluster().term().zip(term);
            let elections = terms.map(|(now, then)| now.saturating_sub(then) as f64);
            subject.verify()?;

            let figures = figures(&outcome, admitted.outcome.rate(), elections);
            let mut cells = cells! { "build" => build, "protocol" => protocol.name(), "in flight" => in_flight as f64 };
            cells.extend(figures.map(|(name, figure)| (name, optional(figure))));
            run.row(title, cells);
            run.report.raw(&json!({
                "row": "overload", "side": build, "protocol": protocol, "in_flight": in_flight,
                "figures": BTreeMap::from(figures), "errors": outcome.errors,
            }));
        }
    }
    Ok(())
}

fn figures(
    outcome: &Outcome,
    admitted_rate: f64,
    elections: Option<f64>,
) -> [(&'static str, Option<f64>); 8] {
    let (refused, failed) = (outcome.refusals.len(), outcome.failed());
    let refused_share = refused as f64 / (outcome.succeeded() + failed) as f64;
    let ms = |ns: u64| ns as f64 / 1e6;
    let refusal_ms = |at| (refused > 0).then(|| ms(outcome.refusals.value_at_quantile(at)));
    [
        ("per s", Some(outcome.rate())),
        ("÷ rate at 2,048", Some(outcome.rate() / admitted_rate)),
        ("p99 ms", Some(ms(outcome.latency.value_at_quantile(0.99)))),
        ("% refused", Some(100.0 * refused_share)),
        ("refusal p50 ms", refusal_ms(0.5)),
        ("refusal p99 ms", refusal_ms(0.99)),
        ("other failures", Some((failed - refused) as f64)),
        ("elections", elections),
    ]
}
