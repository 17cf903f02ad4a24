//! Fuzzes HTTP request bodies: every server can apply the command that a body produces.
//!
//! `{endpoint, body}`. Authorization is based on that command, not on the body, so the names that are
//! authorized need no separate check.

use curia_admin::fuzz;
use curia_fsm::{Fsm, records};
use curia_http::fuzz::Endpoint;
use wire::{Index, Term};

use crate::feed::Feed;

/// Reads a body.
pub fn run(data: &[u8]) {
    let mut feed = Feed::new(data);
    let endpoint = feed.pick(&Endpoint::ALL);
    let Ok(Some(command)) = fuzz::read(endpoint, feed.rest()) else {
        return;
    };
    assert_eq!(records::check(&command), Ok(()));
    let mut fsm = Fsm::new();
    let entries = [1, 2].map(|index| (Index(index), Term(1), command.clone()));
    let applied = fsm.apply_run(&entries, &mut Vec::new());
    applied.expect("what was let in can be applied");
}
