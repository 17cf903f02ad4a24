//! The bounds that hold while one server has half failed, and their check against what clients saw.
//!
//! The simulator and nemesis both record [`Observations`], on one clock in nanoseconds. A *subject* is a key or a
//! service whose version only rises. A version is outdated from the acknowledgement of a later one, so no figure
//! depends on what a server says about itself. Whatever is unanswered when the fault ends counts until then.

use std::{collections::BTreeMap, fmt, ops::Range};

const SECOND_NS: u64 = 1_000_000_000;
/// The default of `rpc_hold_timeout`, ns.
pub const HOLD_NS: u64 = 7 * SECOND_NS;

/// A time that is measured while a fault lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Measure {
    /// How long an answer had been outdated, beyond what its request allowed.
    Age,
    /// From the deletion of a token to the last request with it that succeeded.
    Token,
    /// From a change until a blocking query or watch showed it or failed.
    Wait,
    /// Until a new request succeeded at a healthy server.
    Down,
    /// How much longer that took through a client agent of a silent leader.
    Agent,
    /// Until a new write succeeded through any client agent.
    Clients,
    /// How long two clients both took a lock for theirs.
    Holders,
    /// Until a new write succeeded at any agent, after a stop that `may-stop` approved.
    Stop,
}

impl Measure {
    /// All of them.
    pub const ALL: [Self; 8] = [
        Self::Age,
        Self::Token,
        Self::Wait,
        Self::Down,
        Self::Agent,
        Self::Clients,
        Self::Holders,
        Self::Stop,
    ];

    /// The most that is allowed with default flags, ns.
    pub const fn bound_ns(self) -> u64 {
        match self {
            Self::Age | Self::Agent => SECOND_NS,
            Self::Token | Self::Down | Self::Stop => 5 * SECOND_NS,
            Self::Wait => HOLD_NS + 2 * SECOND_NS,
            Self::Clients => 10 * SECOND_NS,
            Self::Holders => 0,
        }
    }

    /// Its name in reports and violations.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Age => "an answer is older than max_stale",
            Self::Token => "a deleted token still works",
            Self::Wait => "a blocking query or watch neither shows a change nor fails",
            Self::Down => "writes, sessions or locks are down at a healthy server",
            Self::Agent => "a client agent of a silent leader is down for longer than a follower",
            Self::Clients => "writes are down at a client agent",
            Self::Holders => "a lock by Consul's recipe has two holders",
            Self::Stop => "writes are down after a stop that may-stop approved",
        }
    }
}

/// The worst value of a measure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Figure {
    /// The value, ns.
    pub ns: u64,
    /// The client that saw it.
    pub client: String,
    /// How many values there were.
    pub samples: u64,
}

/// The figure of each measure that has any value.
#[derive(Clone, Debug, Default)]
pub struct Figures(pub BTreeMap<Measure, Figure>);

impl Figures {
    /// Adds a value.
    pub fn add(&mut self, measure: Measure, ns: u64, client: impl fmt::Display) {
        let figure = self.0.entry(measure).or_default();
        figure.samples += 1;
        if ns > figure.ns {
            figure.ns = ns;
            figure.client = client.to_string();
        }
    }

    /// A line for each bound that is exceeded.
    pub fn violations(&self) -> Vec<String> {
        let exceeded = self
            .0
            .iter()
            .filter(|(measure, it)| it.ns > measure.bound_ns());
        Vec::from_iter(exceeded.map(|(measure, it)| {
            let [seen_ms, bound_ms] = [it.ns, measure.bound_ns()].map(|ns| ns.div_ceil(1_000_000));
            format!(
                "{}: {seen_ms} ms, above {bound_ms} ms ({})",
                measure.text(),
                it.client
            )
        }))
    }
}

/// A version of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    /// The subject.
    pub subject: usize,
    /// A later version has a higher number.
    pub number: u64,
}

/// What a request came to.
#[derive(Clone, Copy, Debug)]
pub enum Seen {
    /// The write of this version was acknowledged.
    Written(Version),
    /// A read that allowed so many ns of staleness returned this version.
    Read(Version, u64),
    /// A wait for a later version than this one has shown one, has failed, or has outlasted the fault.
    Waited(Version),
    /// A request was authorized by this version of a token. The next version is its deletion.
    Authorized(Version),
    /// A request to a healthy server has succeeded, or not.
    Served(bool),
}

/// The requests of each client, from their call to their end.
#[derive(Clone, Debug)]
pub struct Observations<Client>(BTreeMap<Client, Vec<(Range<u64>, Seen)>>);

impl<Client> Default for Observations<Client> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<Client: Ord + fmt::Display> Observations<Client> {
    /// Records a request.
    pub fn add(&mut self, client: Client, period: Range<u64>, seen: Seen) {
        self.0.entry(client).or_default().push((period, seen));
    }

    /// Whether a client has read a subject, or used a token.
    pub fn has_seen_a_version(&self, client: &Client) -> bool {
        self.0
            .get(client)
            .into_iter()
            .flatten()
            .any(|(_, seen)| match seen {
                Seen::Read(version, _) | Seen::Waited(version) => version.number > 0,
                Seen::Authorized(_) => true,
                Seen::Written(_) | Seen::Served(_) => false,
            })
    }

    /// The figures of the time in which a fault lasted.
    pub fn figures(&self, fault: &Range<u64>) -> Figures {
        let written = self
            .0
            .values()
            .flatten()
            .filter_map(|(period, seen)| match seen {
                Seen::Written(version) => Some((*version, period.end)),
                _ => None,
            });
        let written = BTreeMap::from_iter(written);
        let outdated_ns = |version: Version| {
            let later = written
                .range(version..)
                .skip_while(|(it, _)| **it == version);
            let later = later.take_while(|(it, _)| it.subject == version.subject);
            later.map(|(_, at_ns)| *at_ns).min().unwrap_or(u64::MAX)
        };
        let mut figures = Figures::default();
        for (client, requests) in &self.0 {
            for (period, seen) in requests.iter().filter(|(it, _)| it.start < fault.end) {
                let (measure, from_ns, until_ns) = match *seen {
                    Seen::Read(version, allowed_ns) => (
                        Measure::Age,
                        outdated_ns(version).saturating_add(allowed_ns),
                        period.start,
                    ),
                    Seen::Authorized(version) => {
                        (Measure::Token, outdated_ns(version), period.start)
                    }
                    Seen::Waited(version) => (
                        Measure::Wait,
                        outdated_ns(version).max(period.start),
                        period.end.min(fault.end),
                    ),
                    Seen::Written(_) | Seen::Served(_) => continue,
                };
                figures.add(measure, until_ns.saturating_sub(from_ns), client);
            }
            if let Some(down_ns) = self.down_ns(client, fault) {
                figures.add(Measure::Down, down_ns, client);
            }
        }
        figures
    }

    /// The longest time within `fault` from a client's request until it, or a later one, was [served](Seen::Served).
    pub fn down_ns(&self, client: &Client, fault: &Range<u64>) -> Option<u64> {
        let requests = self
            .0
            .get(client)?
            .iter()
            .filter_map(|(period, seen)| match seen {
                Seen::Served(true) => Some((period.start, period.end)),
                Seen::Served(false) => Some((period.start, u64::MAX)),
                _ => None,
            });
        let mut requests = Vec::from_iter(requests);
        requests.sort_unstable();
        let mut served_ns = fault.end;
        let waits = requests.into_iter().rev().map(|(called_ns, ended_ns)| {
            served_ns = served_ns.min(ended_ns);
            served_ns.saturating_sub(called_ns.max(fault.start))
        });
        waits.max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAULT: Range<u64> = 100..200;

    fn version(number: u64) -> Version {
        Version { subject: 0, number }
    }

    /// Version 1 is outdated at 110, and version 3 never.
    fn worst(measure: Measure, requests: &[(Range<u64>, Seen)]) -> u64 {
        let mut all = Observations::default();
        all.add("writer", 80..90, Seen::Written(version(1)));
        all.add("writer", 105..115, Seen::Written(version(2)));
        all.add("writer", 106..110, Seen::Written(version(3)));
        all.add(
            "writer",
            0..1,
            Seen::Written(Version {
                subject: 1,
                number: 9,
            }),
        );
        for (period, seen) in requests {
            all.add("client", period.clone(), *seen);
        }
        all.figures(&FAULT).0[&measure].ns
    }

    #[test]
    fn age_counts_from_the_first_later_acknowledgement_to_the_call() {
        assert_eq!(
            worst(Measure::Age, &[(150..190, Seen::Read(version(1), 15))]),
            25
        );
        assert_eq!(
            worst(Measure::Age, &[(150..190, Seen::Read(version(3), 15))]),
            0
        );
        assert_eq!(
            worst(Measure::Token, &[(150..190, Seen::Authorized(version(1)))]),
            40
        );
    }

    #[test]
    fn a_wait_counts_from_the_change_or_its_call_and_ends_with_the_fault() {
        let wait =
            |period, number| worst(Measure::Wait, &[(period, Seen::Waited(version(number)))]);
        assert_eq!(
            [
                wait(95..130, 1),
                wait(125..130, 1),
                wait(95..900, 1),
                wait(95..900, 3)
            ],
            [20, 5, 90, 0]
        );
    }

    #[test]
    fn only_the_success_of_the_same_or_a_later_request_ends_an_outage() {
        let earlier = (110..125, Seen::Served(true));
        let failed = (120..121, Seen::Served(false));
        let slow = (130..190, Seen::Served(true));
        let later = (140..150, Seen::Served(true));
        let requests = [earlier, failed, slow, later];
        assert_eq!(
            [1, 2, 3, 4].map(|count| worst(Measure::Down, &requests[..count])),
            [15, 80, 70, 30]
        );
    }

    #[test]
    fn a_value_above_its_bound_is_a_violation() {
        for measure in Measure::ALL {
            let mut figures = Figures::default();
            figures.add(measure, measure.bound_ns(), "first");
            assert!(figures.violations().is_empty());
            figures.add(measure, measure.bound_ns() + 1, "second");
            figures.add(measure, 0, "third");
            assert!(figures.violations()[0].ends_with("(second)"));
        }
    }
}
