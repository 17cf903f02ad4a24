//! Decides when the exchanges that confirm reads may overlap: a leader's heartbeat rounds, and a follower's requests.
//!
//! An exchange confirms only the reads that arrived before it began. With one in flight at a time, a read waits for up
//! to two round trips. That is cheapest between near servers. Between distant ones, the next exchange begins after a
//! part of the round trip.

/// The round trip from which servers count as distant, ns.
pub const DISTANT_ROUND_TRIP_NS_MIN: u64 = 4_000_000;
/// Most exchanges of one kind in flight. A follower's `consistent` request takes two round trips.
pub const EXCHANGES_IN_FLIGHT_MAX: usize = 2 * EXCHANGES_PER_ROUND_TRIP as usize;
const EXCHANGES_PER_ROUND_TRIP: u64 = 8;
/// Least time between two overlapping exchanges, ns: the resolution of the event loop's timer.
const INTERVAL_NS_MIN: u64 = 1_000_000;

/// When an exchange may begin beside `in_flight` others, ns. `None` if it must wait for an answer.
pub fn next_exchange_ns(in_flight: usize, last_began_ns: u64, round_trip_ns: u64) -> Option<u64> {
    let may_overlap =
        round_trip_ns >= DISTANT_ROUND_TRIP_NS_MIN && in_flight < EXCHANGES_IN_FLIGHT_MAX;
    let interval_ns = (round_trip_ns / EXCHANGES_PER_ROUND_TRIP).max(INTERVAL_NS_MIN);
    may_overlap.then_some(last_began_ns + interval_ns)
}
