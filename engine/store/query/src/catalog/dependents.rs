//! Finds the query subjects whose results include a changed row of another object.
//!
//! A service's result includes its node, and a proxy's also the checks of both. A node queried by UUID
//! includes its services, and checks may be filtered by node meta. These dependents follow from the
//! state, not from the changed row. So a change is recorded, and looked up in the state once its run is
//! applied.
//!
//! Invariant: no dependent is missed. An object that included the row and no longer does by then has
//! changed in the same run, and touched its own subjects.

use std::collections::BTreeSet;

use curia_fsm::catalog::{nodes, services};
use curia_state::{
    RecordRow, Tables,
    index::Arg,
    records::Service,
    schema::{CHECKS_NODE, Change, Checks, SERVICES_NODE, Services},
};

use super::{lookup::found, subjects};
use crate::{Subject, subjects::rows_of};

/// Rows that changed in the run that is being applied, and may be shown elsewhere.
#[derive(Debug, Default)]
pub struct Elsewhere {
    /// Each with the name of its node.
    changed: BTreeSet<(String, Noted)>,
}

/// A changed row of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Noted {
    /// The node itself.
    Node,
    /// Any service on it.
    Service,
    /// A check of the service with this id; of the node if it is empty.
    Check(String),
}

impl Elsewhere {
    /// Notes a change.
    pub fn note(&mut self, change: &Change) {
        let mut note = |node: &str, row: Noted| {
            self.changed.insert((node.to_owned(), row));
        };
        match change {
            Change::Nodes(change) => rows_of(change, |node| note(&node.node, Noted::Node)),
            Change::Services(change) => {
                rows_of(change, |service| note(&service.node, Noted::Service));
            }
            Change::Checks(change) => rows_of(change, |check| {
                note(&check.node, Noted::Check(check.service_id.clone()));
            }),
            _ => {}
        }
    }

    /// Clears the notes, and returns each with the name of its node.
    pub(super) fn take(&mut self) -> BTreeSet<(String, Noted)> {
        std::mem::take(&mut self.changed)
    }

    /// Calls `each` with the subjects of all results that show the noted rows, and clears the notes. `tables` is the
    /// state after the changes.
    pub fn touched(&mut self, tables: &Tables, each: &mut dyn FnMut(Subject)) {
        for (node, row) in self.take() {
            match row {
                Noted::Node => {
                    for service in services_on(tables, &node) {
                        subjects::touched_instance(&service, each);
                    }
                    for check in found::<Checks, _, _>(tables, &CHECKS_NODE, &[Arg::Text(&node)]) {
                        subjects::touched_checks(&check, true, each);
                    }
                }
                Noted::Service => {
                    if let Some(node) = nodes::get(tables, &node) {
                        subjects::touched_by_uuid(node, each);
                    }
                }
                Noted::Check(service) if service.is_empty() => {
                    for service in services_on(tables, &node) {
                        subjects::touched_connect(&service, each);
                    }
                }
                Noted::Check(service) => {
                    if let Some(service) = services::get(tables, &node, &service) {
                        subjects::touched_connect(service, each);
                    }
                }
            }
        }
    }
}

pub(super) fn services_on(tables: &Tables, node: &str) -> Vec<RecordRow<Service>> {
    found::<Services, _, _>(tables, &SERVICES_NODE, &[Arg::Text(node)])
}
