//! Prints the results of the mutant searches and writes their report.

use std::{fmt::Write as _, fs, path::Path};

use super::{
    Options,
    search::{Control, Hunt},
};
use crate::{
    Context, Result,
    harness::{
        machine::{Machine, command_line, today},
        report::table::Table,
        volume::Volume,
    },
};

/// Longest reason in the table, characters.
const WHY_CHARS_MAX: usize = 110;

/// Maps a fragment of a failure message to the checker that reported it.
const CHECKERS: &[(&str, &str)] = &[
    ("replayed state:", "reads after a restart"),
    (
        "panic: a message that needs batch",
        "effect order (assertion)",
    ),
    ("power cuts", "crash images"),
    ("no order explains", "complete checker"),
    ("panic", "assertion in the engine"),
    ("no end", "time of a seed"),
    ("after a power cut", "promises"),
    ("takes part without", "promises"),
    ("and then drops entry", "promises"),
    ("was committed before it came", "age of reads"),
    ("has voted for", "promises"),
    ("has acknowledged", "promises"),
    ("votes twice", "promises"),
    ("counts entry", "promises"),
    ("takes the log of", "promises"),
    ("stands for election", "promises"),
    ("no quorum of a peer set", "promises"),
    ("the peer set of entry", "peer sets"),
    ("uses a peer set", "peer sets"),
    ("where no change was committed", "peer sets"),
    ("keeps its lease", "leases"),
    ("beyond the budget", "budget of a turn"),
    ("has not heard a quorum", "leases"),
    ("has a lease of term", "leases"),
    ("under a lease that ended", "leases"),
    ("believes that", "leases"),
    ("after its start", "leases"),
    ("after it answered", "leases"),
    ("before it came", "leases"),
    ("answers request", "age of reads"),
    ("has a TTL of", "tenure"),
    ("with a lock-delay of", "tenure"),
    ("in the place of", "log matching"),
    ("no longer in its log", "log matching"),
    ("both lead in term", "election safety"),
    ("sends another entry", "log matching"),
    ("was committed", "committed entries"),
    ("nobody has applied", "committed entries"),
    ("the state of server", "equal digests"),
    (
        "stopped: the state of this server differs",
        "digest checks in the log",
    ),
    ("stopped:", "a server stops"),
    ("nothing has damaged it", "recovery"),
    ("does not start", "recovery"),
    ("no liveness", "liveness"),
    ("is acknowledged at index", "acknowledged is decided"),
    ("was refused as if", "refused is not done"),
    ("restores:", "restores"),
    ("locks: after entry", "holders in several shards"),
    ("fencing tokens:", "fencing tokens"),
    ("client agents:", "client agents"),
    ("replication:", "replication"),
    ("on the wire", "frames"),
    ("carried out twice", "carried out once"),
    ("proposes request", "carried out once"),
    ("has kept request", "cancellations"),
    ("answered twice", "answered once"),
    ("missed a wake-up", "watches"),
    ("woke for nothing", "watches"),
    ("index of", "indexes never fall"),
    ("and may take", "bounds"),
    ("operation", "linear-time checker"),
    (": should be ", "final states"),
];

fn checker(why: &str) -> &'static str {
    let found = CHECKERS.iter().find(|(said, _)| why.contains(said));
    found.map_or("other", |(_, checker)| checker)
}

fn shorten(why: &str) -> String {
    let why = why.replace(['|', '\n'], " ");
    match why.char_indices().nth(WHY_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &why[..end]),
        None => why,
    }
}

/// One search's result as a line, printed while the others continue.
pub fn line(hunt: &Hunt) -> String {
    let name = hunt.mutant.name();
    let seconds = hunt.took.as_secs_f64();
    let mut text = match &hunt.found {
        Some(found) => format!(
            "{name}: found after {} seeds, {seconds:.1} s; SEED={}: {}",
            hunt.seeds,
            found.trial.seed(),
            found.why
        ),
        None => format!("{name}: NOT FOUND in {} seeds, {seconds:.1} s", hunt.seeds),
    };
    for (command, why) in &hunt.unsound {
        let _ = write!(text, "\n  fails without it too: {why}\n    {command}");
    }
    text
}

/// The control run in a line.
pub fn control(control: &Control) -> String {
    let mut text = format!(
        "control: {} seeds without a mutant, {} operations, {:.1} s: {} failed",
        control.seeds,
        control.operations,
        control.took.as_secs_f64(),
        control.failures.len()
    );
    for (seed, why) in &control.failures {
        let _ = write!(text, "\n  SEED={seed}: {}", shorten(why));
    }
    text
}

fn rows(hunts: &[Hunt]) -> Table {
    let columns = [
        "mutant",
        "promise",
        "seeds",
        "s",
        "found by",
        "seed",
        "what was seen",
    ];
    let found = hunts.iter().filter(|hunt| hunt.found.is_some()).count();
    let mut table = Table::new(
        format!("{found} of {} mutants found", hunts.len()),
        &columns,
    );
    for hunt in hunts {
        let (by, seed, why) = match &hunt.found {
            Some(found) => (
                checker(&found.why).to_owned(),
                found.trial.seed().to_string(),
                shorten(&found.why),
            ),
            None => ("NOT FOUND".to_owned(), String::new(), String::new()),
        };
        table.row(vec![
            hunt.mutant.name().to_owned(),
            hunt.mutant.promise().to_owned(),
            hunt.seeds.to_string(),
            format!("{:.1}", hunt.took.as_secs_f64()),
            by,
            seed,
            why,
        ]);
    }
    table
}

/// Prints the table.
pub fn table(hunts: &[Hunt]) {
    println!("\n{}", rows(hunts).render());
}

/// Writes `reliability/<date>-<commit>-mutants.md`.
pub fn write(options: &Options, control_run: &Control, hunts: &[Hunt]) -> Result<()> {
    let machine = Machine::describe(&Volume::of(Path::new("."))?);
    let dir = options.report_dir.join("reliability");
    fs::create_dir_all(&dir).context(|| format!("create {}", dir.display()))?;
    let base = format!("{}-{}-mutants", today(), machine.commit);
    let names = (1..).map(|no| match no {
        1 => format!("{base}.md"),
        no => format!("{base}-{no}.md"),
    });
    let mut paths = names.map(|name| dir.join(name));
    let path = paths.find(|path| !path.exists()).expect("there is no last");
    let mut text = format!(
        "# Mutants\n\n    {}\n\nCommit `{}`; {} × {}. Each mutant is one planted fault \
         (`engine/base/fault/src/mutant/planted.rs`); seeds run from {} on, at most {} and {} s for each, {} operations in each \
         seed, {} at a time. A finding counts only if the same seed passes without the mutant. Seconds are wall clock \
         on a machine that did other work as well.\n\n{}\n\n",
        command_line(std::env::args()),
        machine.commit,
        machine.cores,
        machine.cpu,
        options.first,
        options.seeds,
        options.seconds,
        options.operations,
        options.jobs,
        control(control_run),
    );
    text.push_str(&rows(hunts).render());
    text.push_str("\n## What each does wrong\n\n");
    for hunt in hunts {
        let _ = writeln!(text, "- `{}`: {}", hunt.mutant.name(), hunt.mutant.text());
    }
    fs::write(&path, text).context(|| format!("write {}", path.display()))?;
    println!("\nreport: {}", path.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_particular_checker_is_named() {
        assert_eq!(
            checker("server 2 stopped: the state of this server differs from that of most others"),
            "digest checks in the log"
        );
        assert_eq!(checker("shard 0: operation 7: no"), "linear-time checker");
    }

    /// A message that matches no fragment counts as "other", even if it names a server.
    #[test]
    fn what_is_not_known_is_put_down_to_no_checker() {
        let differs = "shard 0: server 1: k: should be None, is Some(..)";
        assert_eq!(checker(differs), "final states");
        assert_eq!(checker("shard 0: server 1 does something new"), "other");
    }
}
