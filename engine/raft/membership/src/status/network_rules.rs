//! The rules for the paths between servers: those that are refused, are cut, lose packets or are slow.

use curia_collections::ColdSort;

use super::{Observation, Probes, Problem, Verdict::Warning, cluster::Cluster, ms_text};

/// The round trip from which a network is slow.
pub(super) const SLOW_ROUND_TRIP_MS: f64 = 50.0;
/// The consecutive unanswered probes from which a path is cut.
pub(super) const CUT_PROBES_MIN: usize = 3;
/// The consecutive samples with an answered ping and an unanswered probe from which a path drops full packets.
pub(super) const ONLY_PINGS_MIN: usize = 2;
/// The late probes among the 20 of two servers from which their path is lossy.
pub(super) const LATE_PROBES_MIN: usize = 4;

/// The round trip in which a server reaches a quorum of `voters`, from the known ones to the other voters. One distant
/// server thus raises only its own figure.
pub fn quorum_round_trip_ms(mut known_ms: Vec<f64>, voters: usize) -> Option<f64> {
    known_ms.cold_sort_by(f64::total_cmp);
    known_ms.truncate((voters / 2).max(1));
    known_ms.pop()
}

/// Each direction is measured by its own server, which load may delay.
fn round_trip_between(one: &Observation, other: &Observation) -> Option<f64> {
    let measured = |(from, to): (&Observation, &Observation)| {
        from.figures()?.round_trips_ms.get(&to.id).copied()
    };
    [(one, other), (other, one)]
        .into_iter()
        .filter_map(measured)
        .reduce(f64::min)
}

fn probes(from: &Observation, to: &Observation) -> Option<Probes> {
    from.figures()?.probes.get(&to.id).copied()
}

/// Whether the recent probes of `from` do not reach `to`, although `to` has run for that long.
fn is_cut(from: &Observation, to: &Observation) -> bool {
    let is_new = to
        .figures()
        .is_some_and(|figures| figures.samples < CUT_PROBES_MIN);
    !is_new && probes(from, to).is_some_and(|it| it.unanswered >= CUT_PROBES_MIN)
}

/// The probes between two servers that were late or lost, in both directions.
pub(super) fn late_probes(one: &Observation, other: &Observation) -> usize {
    let both = probes(one, other).into_iter().chain(probes(other, one));
    both.map(|it| it.late).sum()
}

/// The problem of a slow round trip `to` one or more servers.
pub(super) fn slow_network(round_trip_ms: f64, to: &str) -> Option<Problem> {
    let message = format!("a round trip to {to} takes {}", ms_text(round_trip_ms));
    let remedy = "Check the network for delay, congestion and packet loss, and keep a datacenter in one region.";
    let problem = Problem::new(Warning, "slow-network", message, remedy);
    (round_trip_ms >= SLOW_ROUND_TRIP_MS).then(|| problem.with_figure(round_trip_ms, "ms"))
}

impl Cluster<'_> {
    /// The problems of the paths to a member, without its name.
    pub(super) fn network_problems(&self, member: &Observation) -> impl Iterator<Item = Problem> {
        let slow = self
            .round_trip_ms(member)
            .and_then(|ms| slow_network(ms, "other servers"));
        let broken = self
            .refusal(member)
            .or_else(|| self.loses_full_packets(member))
            .or_else(|| self.unreachable(member))
            .or_else(|| self.packet_loss(member));
        broken.into_iter().chain(slow)
    }

    /// The names of the responding members that `is_named` selects, if there are any.
    fn names(&self, is_named: impl Fn(&Observation) -> bool) -> Option<String> {
        let named = self
            .members
            .iter()
            .filter(|it| it.responds() && is_named(it));
        let names = Vec::from_iter(named.map(|it| &*it.name));
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// The problem of a member at whose address a server answers, but is refused or refuses.
    pub(super) fn refusal(&self, member: &Observation) -> Option<Problem> {
        let cause_at = |caller: &Observation| {
            // The refusal of a member that responds may be from before its last start.
            let is_current = !member.responds() || is_cut(caller, member);
            let cause = caller.figures()?.refused_peers.get(&member.id)?;
            is_current.then(|| cause.clone())
        };
        let cause = self.members.iter().find_map(cause_at)?;
        let callers = self.names(|caller| cause_at(caller).as_ref() == Some(&cause))?;
        let message = format!(
            "a server answers at its address, but has no connection from {callers}: {cause}"
        );
        let remedy = "Correct that on the server whose settings or data differ from the others'. The logs of both sides have the cause.";
        Some(Problem::new(Warning, "server-refused", message, remedy))
    }

    /// The problem of a member that runs, although its probes and reports do not arrive.
    pub(super) fn loses_full_packets(&self, member: &Observation) -> Option<Problem> {
        let callers = self.names(|caller| {
            probes(caller, member)
                .is_some_and(|counts| counts.only_pings_answered >= ONLY_PINGS_MIN)
        })?;
        let message =
            format!("its short answers reach {callers}, but those that fill a packet do not");
        let remedy = "It is running. Check the MTU and the packet loss of the path between these servers, and that firewalls pass ICMP and new connections.";
        Some(Problem::new(Warning, "server-unreachable", message, remedy))
    }

    fn unreachable(&self, member: &Observation) -> Option<Problem> {
        let (callers, remedy) = if member.responds() {
            let remedy = "Check the firewalls, routes and logs of these servers: each must reach the server port of every other.";
            (self.names(|it| is_cut(it, member))?, remedy)
        } else {
            let remedy =
                "Start it, or check its log and the network. If it is lost for good, replace it.";
            (self.answered_by.to_owned(), remedy)
        };
        let message = format!("it does not respond to {callers}");
        Some(Problem::new(Warning, "server-unreachable", message, remedy))
    }

    /// A lossy path is the problem of the end that has more such paths, or else of both.
    fn packet_loss(&self, member: &Observation) -> Option<Problem> {
        let is_lossy = |one: &Observation, other: &Observation| {
            late_probes(one, other) >= LATE_PROBES_MIN && !is_cut(one, other) && !is_cut(other, one)
        };
        let paths = |of: &Observation| self.members.iter().filter(|it| is_lossy(of, it)).count();
        let own = paths(member);
        let others = self.names(|it| is_lossy(member, it) && paths(it) <= own)?;
        let message = format!("its messages to or from {others} are often late or lost");
        let remedy =
            "Check the network for packet loss, and these servers for overload and pauses.";
        Some(Problem::new(Warning, "packet-loss", message, remedy))
    }

    /// The round trip to a quorum, or to a leader if that is longer and not the leader's own problem.
    pub(super) fn round_trip_ms(&self, member: &Observation) -> Option<f64> {
        let to_quorum = |from: &Observation| {
            let known = self
                .voters()
                .filter(|it| it.responds())
                .filter_map(|to| round_trip_between(from, to));
            quorum_round_trip_ms(known.collect(), self.voters().count())
        };
        let leaders = self.members.iter().filter(|it| {
            self.leaders
                .iter()
                .flatten()
                .any(|leader| leader.id == it.id)
        });
        let near = leaders.filter(|it| to_quorum(it).is_none_or(|ms| ms < SLOW_ROUND_TRIP_MS));
        let to_leaders = near.filter_map(|leader| round_trip_between(member, leader));
        to_leaders
            .chain(to_quorum(member))
            .reduce(f64::max)
            .filter(|_| member.responds())
    }
}
