//! The subjects that blocking queries on the catalog wait for.
//!
//! The result for a service or a node is spread over three tables (a service includes its nodes and
//! their checks). The state machine already determines which services and nodes a change affects, and
//! raises their rows in the index table, so a query on one of them waits for that row. Queries on
//! checks wait for check rows, and queries on all objects of a kind wait for a table. The remaining
//! queries have subjects of their own: those without a row in the index table, and a service without
//! its health, whose row is also raised for its checks. Finding which of these a change touches takes a
//! lookup in the state (`dependents`).

use curia_fsm::catalog::rows::lower;
use curia_state::{
    IndexRow, RecordRow,
    records::{Check, Node, Service},
    schema::{Checks, Indexes, Nodes, RowChange, Services},
    table::TableDef,
    tree::Keyed,
};

use crate::{Subject, subjects::rows_of};

/// A row of the index table.
pub(super) fn index_row(name: &str) -> Subject {
    Subject::named(Indexes::ID, name)
}

/// Tags and names of services.
pub(super) fn names() -> Subject {
    Subject::named(Services::ID, "names")
}

/// All nodes and services.
pub(super) fn instances() -> Subject {
    Subject::named(Nodes::ID, "instances")
}

/// All nodes, services and checks.
pub(crate) fn everything() -> Subject {
    Subject::table(Checks::ID)
}

/// A service's instances, or its mesh endpoints (`connect`), without their health.
pub(super) fn without_checks(service: &str, connect: bool) -> Subject {
    let what = match connect {
        true => "proxies",
        false => "instances",
    };
    Subject::named(Services::ID, &format!("{what}/{}", lower(service)))
}

/// A service's mesh endpoints, with their health.
pub(super) fn connect(service: &str) -> Subject {
    Subject::named(Services::ID, &format!("connect/{}", lower(service)))
}

/// The node with this UUID, or whose name it is, and its services. `None` for what is no UUID.
pub(super) fn by_uuid(text: &str) -> Option<Subject> {
    let uuid = wire::Uuid::parse(text)?;
    Some(Subject::named(Nodes::ID, &format!("uuid/{uuid}")))
}

/// Checks `of` a `node`, a `service` or a `state` of this name (`any` for all). Those that are narrowed
/// by the meta of their nodes (`by_node`) change with these, too.
pub(super) fn checks(of: &str, name: &str, by_node: bool) -> Subject {
    let table = match by_node {
        true => Nodes::ID,
        false => Checks::ID,
    };
    Subject::named(table, &format!("{of}/{}", lower(name)))
}

/// The subjects of a node that was added, removed or changed.
pub(crate) fn touched_node(node: &Node, each: &mut dyn FnMut(Subject)) {
    each(Subject::table(Nodes::ID));
    each(instances());
    each(everything());
    touched_by_uuid(node, each);
}

/// The subjects of a node or its services, for queries by UUID.
pub(super) fn touched_by_uuid(node: &Node, each: &mut dyn FnMut(Subject)) {
    for text in [&node.id, &node.node] {
        if let Some(subject) = by_uuid(text) {
            each(subject);
        }
    }
}

/// The subjects of an instance that came, went or changed, or whose node changed, but for its service's row
/// of the index table.
pub(super) fn touched_instance(service: &Service, each: &mut dyn FnMut(Subject)) {
    each(without_checks(&service.service, false));
    let name = service.connect_name();
    if !name.is_empty() {
        each(without_checks(&name, true));
        each(connect(&name));
    }
}

/// The subject of what shows the checks of an instance, as above.
pub(super) fn touched_connect(service: &Service, each: &mut dyn FnMut(Subject)) {
    let name = service.connect_name();
    if !name.is_empty() {
        each(connect(&name));
    }
}

/// Whether a change keeps an instance with its name and tags.
pub fn keeps_names(change: &RowChange<RecordRow<Service>>) -> bool {
    match change {
        RowChange::Put {
            old: Some(old),
            new,
        } => old.service == new.service && old.tags == new.tags,
        _ => false,
    }
}

/// The subjects of a change of services.
pub(crate) fn touched_services(
    change: &RowChange<RecordRow<Service>>,
    each: &mut dyn FnMut(Subject),
) {
    let mut any = false;
    rows_of(change, |service| {
        any = true;
        touched_instance(service, each);
    });
    if any {
        each(instances());
        each(everything());
        if !keeps_names(change) {
            each(names());
        }
    }
}

/// The subjects of a check that was added, removed or changed.
pub(crate) fn touched_check(check: &Check, each: &mut dyn FnMut(Subject)) {
    each(everything());
    touched_checks(check, false, each);
    touched_checks(check, true, each);
}

/// The subjects of lists that a check is in: of those that are narrowed by its node's meta, or of the
/// others.
pub(super) fn touched_checks(check: &Check, by_node: bool, each: &mut dyn FnMut(Subject)) {
    each(checks("state", "any", by_node));
    each(checks("state", &check.status, by_node));
    each(checks("node", &check.node, by_node));
    if !check.service_name.is_empty() {
        each(checks("service", &check.service_name, by_node));
    }
}

/// The subject of a row of the index table that was raised, or went.
pub(crate) fn touched_index(change: &RowChange<IndexRow>, each: &mut dyn FnMut(Subject)) {
    let row = match change {
        RowChange::Put { new: row, .. } | RowChange::Removed { old: row } => row,
        // Nothing removes these by prefix.
        RowChange::PrefixRemoved { .. } => return,
    };
    if let Ok(name) = std::str::from_utf8(row.key())
        && name.contains('.')
    {
        each(index_row(name));
    }
}
