//! Verifies that a peer flushes each write, without which a comparison of commits means nothing.
//!
//! A lone client's writes cannot share a flush. The kernel counts a block for a process each time that it writes one
//! directly or dirties a clean page, so short writes that are flushed count a block each, and others only their
//! length. The device's count of flushes must agree, if it shows curia's. It includes other processes.

use crate::{
    Error, Result,
    harness::{
        quorum::quorum,
        report::table::{number, optional},
    },
    measure::{
        load::{Op, Rung, Until, Unwatched, rung},
        subject::Subject,
    },
};

const LONE_WRITES: Rung = rung(Op::Put, 1, Until::Requests(200));
const BLOCK_BYTES: f64 = 4096.0;
/// The part of the expected counts that must be seen.
const SEEN_MIN: f64 = 0.9;

/// What one write of a lone client causes on all servers.
#[derive(Clone, Copy, Debug)]
struct PerWrite {
    blocks: f64,
    flushes: Option<f64>,
}

impl PerWrite {
    fn of(subject: &mut Subject) -> Result<Self> {
        let slice = subject.measure(&LONE_WRITES, &mut Unwatched)?;
        let cost = slice.cost;
        let writes = slice.outcome.succeeded().max(1);
        Ok(Self {
            blocks: cost.block_layer_bytes as f64 / BLOCK_BYTES / writes as f64,
            flushes: cost.flushes.map(|flushes| flushes as f64 / writes as f64),
        })
    }

    /// Whether these counts show a flush on a quorum; `None` if even those of `curia` do not.
    fn shows_flushes(self, curia: Self, servers: usize) -> Option<bool> {
        let has_blocks = |it: Self| it.blocks >= SEEN_MIN * quorum(servers) as f64;
        let has_flushes = |it: Self| it.flushes >= Some(SEEN_MIN);
        has_blocks(curia).then(|| has_blocks(self) && (has_flushes(self) || !has_flushes(curia)))
    }
}

/// Returns the evidence as a note. A peer that does not flush is an error.
pub(super) fn verify(curia: &mut Subject, peer: &mut Subject, servers: usize) -> Result<String> {
    // Formatting and other background writes would count.
    curia.cluster().wait_idle()?;
    let (ours, theirs) = (PerWrite::of(curia)?, PerWrite::of(peer)?);
    let name = peer.cluster().product().name();
    let counts = format!(
        "with {servers} servers, a lone client's write causes {} block writes and {} flushes of the device \
         (curia: {} and {})",
        number(theirs.blocks),
        optional(theirs.flushes),
        number(ours.blocks),
        optional(ours.flushes),
    );
    match theirs.shows_flushes(ours, servers) {
        Some(true) => Ok(format!("{name} flushes each write: {counts}.")),
        None => Ok(format!(
            "NOT VERIFIED that {name} flushes, since this file system does not count: {counts}."
        )),
        Some(false) => Err(Error::Environment(format!(
            "{name} does not flush each write on a quorum: {counts}. Pass a --peer-binary that does"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_needs_the_counts_that_curia_shows() {
        let counts = |blocks, flushes| PerWrite { blocks, flushes };
        let judged = |peer: PerWrite, curia| peer.shows_flushes(curia, 3);
        let curia = counts(3.0, Some(2.0));
        assert_eq!(judged(counts(2.0, Some(1.0)), curia), Some(true));
        assert_eq!(
            judged(counts(1.2, Some(1.0)), curia),
            Some(false),
            "only the leader"
        );
        assert_eq!(
            judged(counts(3.0, Some(0.1)), curia),
            Some(false),
            "no flush"
        );
        assert_eq!(
            judged(counts(3.0, Some(0.0)), counts(3.0, Some(0.0))),
            Some(true)
        );
        assert_eq!(judged(counts(0.0, None), counts(0.0, None)), None);
    }
}
