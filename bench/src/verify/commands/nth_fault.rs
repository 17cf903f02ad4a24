//! `curia-bench nth-fault`: verifies recovery when the N-th disk operation of a script fails, for every N.

use clap::Args;
use curia_snapshot::fault_tests::fail_each;
use curia_wal::fault_tests::{Tally, Violation, nth_fault::Script};

use crate::{
    Result,
    verify::storage::{Common, Crowd, broken, sum},
};

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    /// Number of steps in the script; each writes at least one batch.
    #[arg(long, default_value_t = 2000)]
    turns: u64,
}

/// Every operation of something that does not know how many it has; returns how many there were.
fn every(
    crowd: &Crowd,
    name: &'static str,
    one: impl Fn(u64) -> std::result::Result<(bool, Tally), Violation>,
) -> std::result::Result<u64, Violation> {
    let mut done = 0;
    loop {
        let mut struck = false;
        crowd.prove(name, || {
            let (strikes, tally) = one(done + 1)?;
            struck = strikes;
            Ok(tally)
        })?;
        if !struck {
            return Ok(done);
        }
        done += 1;
    }
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let script = Script {
        turns: options.turns,
    };
    let fails = |violation| {
        broken(
            &violation,
            &format!("curia-bench nth-fault --turns {}", options.turns),
        )
    };
    let operations = script.operations().map_err(fails)?;
    let left = script.leave().map_err(fails)?;
    let crowd = Crowd::new(options.common.threads(), operations, "failing operations");
    crowd
        .work(1, |nth| {
            if nth > operations {
                return Ok(false);
            }
            crowd.prove("writing", || script.fail_writing(nth))?;
            crowd.advance(1);
            Ok(true)
        })
        .map_err(|(_, violation)| fails(violation))?;
    let recovering = every(&crowd, "recovery", |nth| left.fail_recovering(nth)).map_err(fails)?;
    let of_snapshots = every(&crowd, "snapshots", fail_each).map_err(fails)?;
    let parts = crowd.finish();
    let notes = [format!(
        "each of {operations} operations of writing, {recovering} of recovery and {of_snapshots} of writing and loading a snapshot failed in five ways (EIO, ENOSPC, EIO after it happened, EIO and lost unnoticed, half of it), then the process was killed or the power failed in five ways: {} recoveries, nothing acknowledged was lost.",
        sum(&parts, "recoveries"),
    )];
    options
        .common
        .report("reliability/nth-fault", &parts, &notes)
}
