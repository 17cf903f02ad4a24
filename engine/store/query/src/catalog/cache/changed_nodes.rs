//! Collects the names of changed nodes, for the list of client agents that is cached outside the shard.

use std::collections::BTreeSet;

use curia_fsm::catalog::agents::concerns_agents;
use curia_state::schema::{
    Change,
    RowChange::{Put, Removed},
};

/// Names in one report. Beyond that, all nodes count as changed.
pub(super) const CHANGED_NODES_MAX: usize = 8192;

/// The names since the last report; `None` if any node may have changed.
#[derive(Debug, Default)]
pub(super) struct ChangedNodes(Option<BTreeSet<String>>);

impl ChangedNodes {
    /// Notes a change of a node, a service or a check.
    pub(super) fn record(&mut self, change: &Change) {
        let Some(names) = &mut self.0 else { return };
        let name = match change {
            Change::Nodes(Put { new: it, .. } | Removed { old: it }) => Some(&it.node),
            Change::Services(_) | Change::Checks(_) if !concerns_agents(change) => return,
            Change::Services(Put { new: it, .. } | Removed { old: it }) => Some(&it.node),
            Change::Checks(Put { new: it, .. } | Removed { old: it }) => Some(&it.node),
            _ => None,
        };
        names.extend(name.filter(|it| !names.contains(*it)).cloned());
        if name.is_none() || names.len() > CHANGED_NODES_MAX {
            self.0 = None;
        }
    }

    pub(super) fn take(&mut self) -> Option<BTreeSet<String>> {
        self.0.replace(BTreeSet::new())
    }
}
