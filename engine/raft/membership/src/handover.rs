//! Decides when a leader gives way because its disk is full or slow.
//!
//! A leader runs ahead of its own disk only by a bounded amount, so a disk that stays slow limits the whole cluster,
//! while a follower's does not. It gives way only if the other voters form a quorum without the problem. When all disks
//! are slow, leadership therefore stays where it is.

use wire::ServerId;

use crate::{Roster, Server, View};

/// A disk is slow if its writes take at least this many times as long as those of another.
pub const SLOW_RATIO_MIN: u64 = 4;
/// They must also take at least this much longer, µs: smaller differences are scheduling noise.
pub const SLOW_US_MIN: u64 = 2000;
/// Consecutive checks that must find the disk slow; there is one per report interval.
pub const SLOW_CHECKS_MIN: u32 = 12;
/// Most doublings of [`SLOW_CHECKS_MIN`]. Each handover doubles it, which damps any oscillation.
const DOUBLINGS_MAX: u32 = 5;
/// Checks as the leader with a normal disk after which the doublings are forgotten.
const CALM_CHECKS: u32 = 240;

/// Consecutive checks that must find the disk low on space. Equal disks fill at the same moment, and the others
/// have reported that by then.
const LOW_CHECKS_MIN: u32 = 3;

/// Watches the leader's disk.
#[derive(Debug, Default)]
pub struct DiskWatch {
    low_checks: u32,
    slow_checks: u32,
    calm_checks: u32,
    doublings: u32,
}

impl DiskWatch {
    /// One check. Returns the voter to hand over to, and the reason for the log.
    pub fn check(&mut self, view: &View) -> Option<(ServerId, String)> {
        let own = view.servers.iter().find(|it| it.member.leader)?.disk;
        self.low_checks = if own.low { self.low_checks + 1 } else { 0 };
        if own.full || self.low_checks >= LOW_CHECKS_MIN {
            let to = successor(view, |it| it.reporting && !(own.low && it.disk.low))?;
            let why = match own.awaits_segment() {
                true => "this server's disk is slow to prepare the next log segment",
                false => "this server's disk is full",
            };
            return Some((to.id(), why.to_owned()));
        }
        let is_faster = |other: &Server| is_much_slower(own.write_us, other.disk.write_us);
        let Some(to) = successor(view, |it| it.reporting && !it.disk.low && is_faster(it)) else {
            // A throttled disk works in bursts, so one good check does not erase the others.
            self.slow_checks = self.slow_checks.saturating_sub(2);
            self.calm_checks = self.calm_checks.saturating_add(1);
            if self.calm_checks >= CALM_CHECKS {
                self.doublings = 0;
            }
            return None;
        };
        self.slow_checks += 1;
        if self.slow_checks < SLOW_CHECKS_MIN << self.doublings {
            return None;
        }
        *self = Self {
            doublings: (self.doublings + 1).min(DOUBLINGS_MAX),
            ..Self::default()
        };
        let why = format!(
            "this server's disk takes {} µs per write, and that of {} takes {} µs",
            own.write_us, to.member.name, to.disk.write_us
        );
        Some((to.id(), why))
    }
}

/// Whether a disk with writes of `write_us` is slow beside one with `other_us`, which is 0 for an idle disk.
pub(crate) fn is_much_slower(write_us: u64, other_us: u64) -> bool {
    other_us != 0 && write_us / SLOW_RATIO_MIN >= other_us && write_us - other_us >= SLOW_US_MIN
}

/// The successor of a leader whose write has been pending for `pending_us`, if the voters whose recent writes were much
/// faster form a quorum. Otherwise an election would only end its reads too.
///
/// After [`SLOW_RATIO_MIN`] election timeouts the disk counts as hung, and only what a voter has reported in that time
/// counts against it. A stalled one may be waiting for entries that this leader cannot read.
pub fn faster_successor(view: &View, roster: &Roster, pending_us: u64) -> Option<ServerId> {
    if curia_fault::mutant!(HungLeaderStays) || curia_fault::planted!(HungLeaderStays) {
        return None;
    }
    let hung_ns = SLOW_RATIO_MIN * roster.election_ns();
    let is_hung = pending_us >= hung_ns / 1000;
    let is_faster = |it: &Server| {
        it.can_append() && roster.slowest_write_us(it.id()) <= pending_us / SLOW_RATIO_MIN
    };
    let has_working_disk =
        |it: &Server| it.is_available() && it.reporting && !roster.had_slow_write(it.id(), hung_ns);
    best_of_quorum(view, |it| is_faster(it) || is_hung && has_working_disk(it)).map(Server::id)
}

/// [`best_of_quorum`] among the voters that take entries now.
fn successor(view: &View, better: impl Fn(&Server) -> bool) -> Option<&Server> {
    best_of_quorum(view, |it| it.can_append() && better(it))
}

/// The most up-to-date of the other voters that are `better`, if those form a quorum.
fn best_of_quorum(view: &View, better: impl Fn(&Server) -> bool) -> Option<&Server> {
    let others = view.voters().filter(|it| !it.member.leader);
    let better: Vec<&Server> = others.filter(|it| better(it)).collect();
    let best = better.iter().max_by_key(|it| it.last_index);
    best.copied().filter(|_| better.len() >= view.quorum())
}
