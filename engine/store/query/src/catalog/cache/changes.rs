//! Remembers which nodes the latest changes of the catalog belong to.

use std::collections::VecDeque;

use curia_state::{index::Key, schema::Change};

use crate::{catalog::layout::node_key, subjects::rows_of};

/// Most changes that are remembered. A result that is older is rendered again.
pub(super) const CHANGES_MAX: usize = 1024;

/// The tables that catalog results read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Table {
    Nodes,
    Services,
    Checks,
    Coordinates,
}

/// The latest changes of the catalog, numbered from 0.
#[derive(Debug, Default)]
pub(super) struct ChangeLog {
    latest: VecDeque<(Table, Key)>,
    count: u64,
}

impl ChangeLog {
    /// Adds a change, if it is one of the catalog.
    pub(super) fn add(&mut self, change: &Change) {
        let before = self.count;
        let mut push = |table, node: &str| {
            let entry = (table, node_key(node));
            // The old and the new row have the same node.
            if self.count > before && self.latest.back() == Some(&entry) {
                return;
            }
            if self.latest.len() == CHANGES_MAX {
                self.latest.pop_front();
            }
            self.latest.push_back(entry);
            self.count += 1;
        };
        match change {
            Change::Nodes(rows) => rows_of(rows, |row| push(Table::Nodes, &row.node)),
            Change::Services(rows) => rows_of(rows, |row| push(Table::Services, &row.node)),
            Change::Checks(rows) => rows_of(rows, |row| push(Table::Checks, &row.node)),
            Change::Coordinates(rows) => rows_of(rows, |row| push(Table::Coordinates, &row.node)),
            _ => {}
        }
    }

    /// The number of changes so far.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// The changes after the first `seen`; `None` if some of them are forgotten.
    pub(super) fn since(&self, seen: u64) -> Option<impl Iterator<Item = &(Table, Key)>> {
        let unseen = usize::try_from(self.count - seen).ok()?;
        Some(self.latest.range(self.latest.len().checked_sub(unseen)?..))
    }
}
