//! The rules for the [hold](crate::hold) of the feature level.
//!
//! A hold is no problem, unless a server lacks it or the level is too low to serve.

use curia_collections::ColdSort;
use curia_fsm::{FEATURE_LEVEL, Feature, level::SERVING_MIN};

use super::{
    Hold, Observation, Problem,
    Verdict::{Critical, Warning},
    cluster::Cluster,
};

impl Cluster<'_> {
    /// The cluster's feature level. A server that is catching up has a lower one.
    fn level(&self) -> Option<u32> {
        self.reports().map(|figures| figures.feature_level).max()
    }

    /// Without leaders the level cannot rise, and `no-leader` is the cause.
    pub(super) fn low_level(&self) -> Option<Problem> {
        let level = self.level()?;
        if !(1..SERVING_MIN).contains(&level) || !self.has_leaders() {
            return None;
        }
        let message = format!(
            "the cluster is at feature level {level}, so requests wait for level {SERVING_MIN}"
        );
        let remedy = "Upgrade and start all servers, end any hold of the level, and remove servers that are gone with \
                      `curia force-leave`.";
        Some(Problem::new(Critical, "server-waiting", message, remedy))
    }

    /// The hold, if any server keeps the level where it is.
    pub(super) fn hold(&self) -> Option<Hold> {
        let level = self.level()?;
        let holders = self
            .members
            .iter()
            .filter(|it| holds(it, level) == Some(true));
        let mut servers = Vec::from_iter(holders.map(|it| it.name.clone()));
        servers.cold_sort();
        let waiting = Feature::ALL.iter().filter(|it| !it.is_on(level));
        (!servers.is_empty()).then(|| Hold {
            feature_level: level,
            servers,
            waiting: waiting.map(|it| it.title().to_owned()).collect(),
        })
    }

    pub(super) fn missing_hold(&self, member: &Observation) -> Option<Problem> {
        let hold = self.hold()?;
        let level = hold.feature_level;
        let message = format!(
            "it does not hold feature level {level}, so the hold ends with the replacement of {}",
            hold.servers.join(", ")
        );
        let remedy = format!(
            "Add {} = \"{level}\" to its node_meta, and reload it. To complete the upgrade instead, remove that pair from all servers.",
            crate::hold::KEY
        );
        (!holds(member, level)?).then(|| Problem::new(Warning, "hold-missing", message, &remedy))
    }
}

/// Whether a server holds the cluster's `level`; `None` without its figures.
fn holds(member: &Observation, level: u32) -> Option<bool> {
    let figures = member.figures()?;
    // A lower hold has come too late. It matters only if it prevents a further raise.
    let is_effective = |held| held == level || (held < level && level < FEATURE_LEVEL);
    Some(figures.held_level.is_some_and(is_effective))
}
