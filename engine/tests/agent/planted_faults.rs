//! Tests that a binary with the simulator's planted faults does not serve.

use crate::cli_support::{curia, finish};

#[test]
fn a_binary_with_planted_faults_refuses_to_start_a_server() {
    // A data directory that cannot exist stops the binary that passes the check for planted faults.
    let mut agent = curia(&["agent", "-server", "-bootstrap", "-bind=127.0.0.1"]);
    agent.args([
        "-data-dir=/dev/null/data",
        "-http-port=-1",
        "-server-port=-1",
    ]);
    agent.env_remove("CURIA_ALLOW_PLANTED_FAULTS");
    let outcome = finish(agent, "");
    let cause = match curia_fault::COMPILED_IN {
        true => "contains the simulator's planted faults",
        false => "/dev/null/data",
    };
    assert_eq!(outcome.code, Some(1), "{}", outcome.err);
    assert!(outcome.err.contains(cause), "{}", outcome.err);
}
