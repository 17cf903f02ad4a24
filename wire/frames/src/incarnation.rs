//! Tells a cluster from its outage recoveries, and has the rules by which client agents and clients keep to one of them.
//!
//! A recovery keeps the cluster's id, and may be a mistake at one server while the others go on. So it counts as a
//! replacement only once the cluster that it came from is gone.

use std::{fmt, time::Duration};

use crate::{ClusterId, ServerId, Uuid};

/// How long a server, a client agent or a client waits for its own cluster's next leader, before it believes in a newer
/// cluster. It outlasts an election, and the restart of a server that the election needs.
pub const LEADERLESS_HOLD: Duration = Duration::from_secs(10);

/// Most second clusters that are read from an [`Affiliation`].
const SECOND_CLUSTERS_MAX: usize = 32;

/// A cluster and its recovery epoch. Each outage recovery of a cluster begins another incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incarnation {
    /// The cluster.
    pub cluster: ClusterId,
    /// Its recovery epoch, whose upper half counts the recoveries.
    pub epoch: u64,
}

/// A server's answer to the question which cluster it is in.
pub trait Witness {
    /// Its cluster.
    fn incarnation(&self) -> Incarnation;
    /// The clusters that it has seen beside its own, while that worked.
    fn second_clusters(&self) -> &[Incarnation];
    /// Whether it knows a leader, or most of its voters are among the answers of its cluster, `fellows`.
    fn shows_quorum(&self, fellows: &[&Self]) -> bool;
}

impl Incarnation {
    /// The text that [`Self::parse`] reads.
    pub fn encode(&self) -> String {
        format!("{} {:x}", self.cluster, self.epoch)
    }

    /// Reads `UUID EPOCH`, whose epoch is hexadecimal.
    pub fn parse(text: &str) -> Option<Self> {
        let (cluster, epoch) = text.split_once(' ')?;
        Some(Self {
            cluster: Uuid::parse(cluster)?,
            epoch: u64::from_str_radix(epoch, 16).ok()?,
        })
    }

    /// Whether `other` is a later recovery of the same cluster.
    pub fn is_older_than(&self, other: &Self) -> bool {
        self.cluster == other.cluster && self.epoch >> 32 < other.epoch >> 32
    }

    /// Those of `answers` that come from its servers.
    pub fn among<'a, W: Witness>(&self, answers: &'a [W]) -> Vec<&'a W> {
        let is_own = |answer: &&W| answer.incarnation() == *self;
        answers.iter().filter(is_own).collect()
    }

    /// Whether `answers` show that it has a leader, or the voters to elect one.
    pub fn is_running(&self, answers: &[impl Witness]) -> bool {
        let servers = self.among(answers);
        servers.iter().any(|server| server.shows_quorum(&servers))
    }

    /// Whether one of its servers has seen `other` beside it, while it worked.
    pub fn has_worked_beside(&self, other: &Self, answers: &[impl Witness]) -> bool {
        let servers = self.among(answers);
        (servers.iter()).any(|server| server.second_clusters().contains(other))
    }

    /// Whether its callers have waited long enough for a leader, and it has not worked beside `other`.
    pub fn gives_way_to(
        &self,
        other: &Self,
        answers: &[impl Witness],
        leaderless_for: Duration,
    ) -> bool {
        leaderless_for >= LEADERLESS_HOLD && !self.has_worked_beside(other, answers)
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.epoch {
            0 => write!(f, "cluster {}", self.cluster),
            epoch => write!(f, "cluster {} (recovery epoch {epoch:x})", self.cluster),
        }
    }
}

/// What a server tells a client about its cluster, in its Hello and in the header `X-Curia-Affiliation`.
///
/// ```text
/// UUID EPOCH VOTERS VOTER[,UUID EPOCH]...        all numbers are hexadecimal
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Affiliation {
    /// Its cluster.
    pub incarnation: Incarnation,
    /// How many voters that has.
    pub voters: usize,
    /// The server's raft id if it is one of them, and otherwise 0. Several addresses may lead to one server.
    pub voter: ServerId,
    /// As [`Witness::second_clusters`].
    pub second_clusters: Vec<Incarnation>,
}

impl Affiliation {
    /// The text that [`Self::parse`] reads.
    pub fn encode(&self) -> String {
        let own = self.incarnation.encode();
        let own = format!("{own} {:x} {:x}", self.voters, self.voter.0);
        let second = self.second_clusters.iter().map(Incarnation::encode);
        Vec::from_iter([own].into_iter().chain(second)).join(",")
    }

    /// `None` for any other text.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(',');
        let (rest, voter) = parts.next()?.rsplit_once(' ')?;
        let (incarnation, voters) = rest.rsplit_once(' ')?;
        let second_clusters = parts.take(SECOND_CLUSTERS_MAX).map(Incarnation::parse);
        Some(Self {
            incarnation: Incarnation::parse(incarnation)?,
            voters: u16::from_str_radix(voters, 16).ok()?.into(),
            voter: ServerId(u64::from_str_radix(voter, 16).ok()?),
            second_clusters: second_clusters.collect::<Option<_>>()?,
        })
    }
}
