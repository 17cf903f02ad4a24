//! Joins an instance of a service with its node and checks.
//!
//! Both are looked up on first use, so an instance that a filter rejects by its own fields costs no lookup.

use std::cell::OnceCell;

use curia_fsm::catalog::nodes;
use curia_state::{
    RecordRow, Tables,
    index::{Arg, DeclaredIndex},
    records::{Check, Node, Service},
    schema::{CHECKS_FAILING, CHECKS_NODE_SERVICE, Checks},
};
use curia_syntax::filter::{Selectable, Selector};

use super::{ShownCheck, ShownNode, ShownService, lookup::found};

/// A row of `/v1/health/service/<name>`.
pub(super) struct Instance<'t> {
    tables: &'t Tables,
    service: &'t RecordRow<Service>,
    node: OnceCell<Option<&'t RecordRow<Node>>>,
    checks: OnceCell<Vec<RecordRow<Check>>>,
}

impl<'t> Instance<'t> {
    pub(super) fn new(tables: &'t Tables, service: &'t RecordRow<Service>) -> Self {
        Self {
            tables,
            service,
            node: OnceCell::new(),
            checks: OnceCell::new(),
        }
    }

    pub(super) fn node(&self) -> Option<&'t RecordRow<Node>> {
        *self
            .node
            .get_or_init(|| nodes::get(self.tables, &self.service.node))
    }

    /// The checks of the node, then those of the instance.
    pub(super) fn checks(&self) -> &[RecordRow<Check>] {
        (self.checks).get_or_init(|| self.checks_in(&CHECKS_NODE_SERVICE))
    }

    /// Those of [`Self::checks`] that are not passing.
    pub(super) fn failing_checks(&self) -> Vec<RecordRow<Check>> {
        self.checks_in(&CHECKS_FAILING)
    }

    fn checks_in(&self, index: &DeclaredIndex<RecordRow<Check>>) -> Vec<RecordRow<Check>> {
        let checks_of = |id: &str| -> Vec<RecordRow<Check>> {
            let query = [Arg::Text(&self.service.node), Arg::Text(id)];
            found::<Checks, _, _>(self.tables, index, &query)
        };
        let mut checks = checks_of("");
        checks.extend(checks_of(&self.service.id));
        crate::work::visited(checks.len());
        checks
    }

    pub(super) fn is_passing(&self) -> bool {
        self.checks().iter().all(|check| check.status == "passing")
    }

    /// The size of the records that were looked up so far, bytes.
    pub(super) fn bytes_read(&self) -> usize {
        let node = self.node.get().copied().flatten();
        let checks = self.checks.get().into_iter().flatten();
        self.service.encoded_bytes()
            + node.map_or(0, |node| node.encoded_bytes())
            + checks.map(|check| check.encoded_bytes()).sum::<usize>()
    }
}

impl Selectable for Instance<'_> {
    fn holds(&self, selector: Selector<'_>) -> bool {
        match selector.field() {
            ("Node", within) => self.node().map(|node| ShownNode::new(node)).holds(within),
            ("Service", within) => ShownService::new(self.service).holds(within),
            ("Checks", within) => {
                within.list(self.checks().iter().map(|check| ShownCheck::new(check)))
            }
            _ => selector.absent(),
        }
    }
}
