//! The heartbeat rounds that a leader starts to confirm reads.

use std::collections::VecDeque;

use super::{
    Confirmation,
    overlap::{EXCHANGES_IN_FLIGHT_MAX, next_exchange_ns},
};

/// How long a round may stay unconfirmed before another is sent, ns.
const ROUND_RETRY_NS: u64 = 50_000_000;

/// Whether a quorum has echoed the heartbeat of `stamp_ns`, or that heartbeat counts as lost.
pub(super) fn is_over(stamp_ns: u64, now_ns: u64, confirmation: Confirmation) -> bool {
    confirmation.is_echoed(stamp_ns) || now_ns > stamp_ns + ROUND_RETRY_NS
}

/// The rounds of one shard's leader.
#[derive(Debug, Default)]
pub(super) struct HeartbeatRounds {
    /// The stamps that no quorum has echoed, oldest first. At most [`EXCHANGES_IN_FLIGHT_MAX`].
    in_flight: VecDeque<u64>,
    /// When a round will begin beside those in flight, for a read that has arrived since, ns.
    pub(super) next_ns: Option<u64>,
}

impl HeartbeatRounds {
    /// Returns whether a round begins now. It is needed to confirm what arrived up to `needed_for_ns`.
    pub(super) fn begin(
        &mut self,
        now_ns: u64,
        needed_for_ns: u64,
        confirmation: Confirmation,
        round_trip_ns: u64,
    ) -> bool {
        self.in_flight
            .retain(|stamp_ns| !confirmation.is_echoed(*stamp_ns));
        if let Some(&last_ns) = self.in_flight.back()
            && !is_over(last_ns, now_ns, confirmation)
        {
            let due_ns = next_exchange_ns(self.in_flight.len(), last_ns, round_trip_ns)
                .filter(|_| needed_for_ns > last_ns);
            if due_ns.is_none_or(|due_ns| due_ns > now_ns) {
                self.next_ns = due_ns;
                return false;
            }
        }
        if self.in_flight.len() == EXCHANGES_IN_FLIGHT_MAX {
            self.in_flight.pop_front();
        }
        self.in_flight.push_back(now_ns);
        true
    }
}
