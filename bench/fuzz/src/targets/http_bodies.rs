//! Can what a body asks for be done?
//!
//! `{endpoint, body}`. A command that comes of a body must be one that every server can apply. (By
//! which names it is judged is no question any more: what is judged is that command.)

use curia_fsm::{Fsm, records};
use curia_http::{fuzz, fuzz::Endpoint};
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
