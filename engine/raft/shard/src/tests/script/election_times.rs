//! Compares the time of elections with and without the wait for a more complete log, over many election timeouts.

use curia_fault::mutant::{Mutant, choose};

use super::cluster::Cluster;
use crate::tests::{MS, SHARD};

const SEEDS: u64 = 12;
/// A round of reports.
const ROUND_MS: u64 = 50;

/// The time from the end of these statements until a leader is elected, ms.
fn election_ms(statements: &str, seed: u64, mutant: Option<Mutant>) -> u64 {
    choose(mutant);
    let mut cluster = Cluster::new(3, 1, None);
    cluster.world.seed = 10 * seed;
    cluster.network.passes_pre_votes = true;
    for statement in statements.split(';') {
        cluster.execute(&Vec::from_iter(statement.split_whitespace()));
    }
    let began = cluster.world.now;
    assert!(cluster.leader(SHARD).is_none(), "{statements}");
    assert!(cluster.run_until(2000, |it| it.leader(SHARD).is_some()));
    choose(None);
    (cluster.world.now - began) / MS
}

/// The most that the wait adds to an election, ms.
fn growth_ms(statements: &str, mutant: Option<Mutant>) -> u64 {
    let growths = (0..SEEDS).map(|seed| {
        let without = election_ms(statements, seed, Some(Mutant::ReportedLogIgnored));
        let with = election_ms(statements, seed, mutant);
        println!("{statements}: seed {seed}: {with} ms, and {without} ms without the wait");
        with.saturating_sub(without)
    });
    growths.max().unwrap()
}

#[test]
fn a_cold_start_grows_by_at_most_a_round_of_reports() {
    let one_is_ahead = "crash b c; put k 1; crash a; start b c a";
    for statements in [
        one_is_ahead,
        "crash a b c; start a b c",
        "crash c; put k 1; crash a b; start c b a",
        "crash c; put k 1; crash b; put k 2; crash a; start c b a",
        "crash b c; put k 1; wait 300ms; start b c",
    ] {
        assert!(growth_ms(statements, None) <= ROUND_MS, "{statements}");
    }
    assert!(growth_ms(one_is_ahead, Some(Mutant::AwaitedVoterIdles)) > ROUND_MS);
}

#[test]
fn a_failover_does_not_grow() {
    let restarts = "crash b; put k 1; start b; wait 30ms; crash c; put k 2; start c; wait 120ms";
    for end in ["crash a", "crash a; reset a>*"] {
        let statements = format!("{restarts}; drop a>* appends; put k 3; wait 60ms; {end}");
        assert_eq!(growth_ms(&statements, None), 0, "{statements}");
    }
}
