//! `curia-bench nemesis --handovers`: disturbs the leaders of several shards under load, until the first violation.

use std::{path::Path, time::Instant};

use super::{Options, first_line, register_node};
use crate::{
    Error, Result,
    harness::{cluster::Product, command::Site, guard::Scratch, report::table::Table},
    verify::nemesis::{
        handovers::{Cluster, Load, Step},
        network::Place,
    },
};

/// Plays the bootstrap, and then rounds of the other steps for at least `--seconds`.
pub(super) fn run(options: &Options, binary: &Path, site: &Site, seed: u64) -> Result<()> {
    if options.shards == 1 {
        return Err(Error::Usage(
            "--handovers needs several shards: add --shards 4".into(),
        ));
    }
    let mut report = options.common.report("reliability/handovers", site);
    report.setting("curia", Product::Curia(binary.to_owned()).version());
    report.setting("shards", options.shards);
    if let Some(previous) = &options.previous {
        report.setting("previous", Product::Curia(previous.clone()).version());
    }
    report.note(format!("Servers lived in {}.", Place::enter().describe()));
    let mut home = Scratch::create(site.data_dir(), "nemesis", options.common.keep_data)?;
    let load = Load {
        shards: options.shards,
        clients: options.clients,
        seed,
    };
    let columns = ["step", "gathered after, ms", "handovers", "operations"];
    let mut table = Table::new("Handovers without a failed request", &columns);
    let previous = options.previous.as_deref();
    let result = Cluster::start(binary, previous, home.path(), site.network(), load)
        .and_then(|mut cluster| play(&mut cluster, options.seconds, &mut table));
    if let Err(error) = &result {
        report.note(format!("Ended early. {}", first_line(error, home.path())));
        home.keep();
    }
    report.table(table);
    let written = options.common.finish(&report);
    result.and(written)
}

fn play(cluster: &mut Cluster, seconds: u64, table: &mut Table) -> Result<()> {
    let began = Instant::now();
    register_node(&cluster.servers)?;
    let mut steps = [&[Step::Bootstrap], &Step::ROUND[..]].concat();
    loop {
        for step in steps {
            let outcome = cluster
                .play(step)
                .inspect_err(|_| println!("{step:?}: FAILED"))?;
            if step == Step::TransferToSmall && outcome.handovers == 0 {
                let why = "the server with one log has lost its shards without a handover";
                return Err(Error::Violation(why.into()));
            }
            let gathered_ms = outcome.gathered_after.as_millis();
            println!("{step:?}: gathered after {gathered_ms} ms");
            table.row(vec![
                format!("{step:?}"),
                gathered_ms.to_string(),
                outcome.handovers.to_string(),
                outcome.counts.operations.to_string(),
            ]);
        }
        if began.elapsed().as_secs() >= seconds {
            return Ok(());
        }
        steps = Step::ROUND.to_vec();
    }
}
