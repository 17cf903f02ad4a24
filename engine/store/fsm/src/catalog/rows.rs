//! The rows of the index table that a change to the catalog raises.
//!
//! | row | raised by a change of |
//! |---|---|
//! | `nodes`, `services`, `checks`, `coordinates` | the table |
//! | `node.<node>` | the node, or a service on it |
//! | `service.<name>` | an instance of the service, its node, or a check of either |
//! | `service_kind.<kind>` | the same, for all services of a kind |
//! | `service_last_extinction` | the removal of a service's last instance, which deletes its row |
//! | `node_last_extinction` | the removal of a node, which deletes its row |
//!
//! These are Consul's rows, without its prefix for peers. Names are in lower case, like all keys of
//! Consul's index table.

use curia_state::{
    Tables, Txn,
    index::Arg,
    records::{RecordRow, Service},
    schema::{SERVICES_NODE, SERVICES_SERVICE},
};
use wire::Index;

use crate::usage;

/// Row with the latest index at which a service lost its last instance.
pub const SERVICE_LAST_EXTINCTION: &str = "service_last_extinction";
/// Row with the latest index at which a node was removed.
pub const NODE_LAST_EXTINCTION: &str = "node_last_extinction";

/// Services on a node from which one command raises their rows only once, however many node checks it changes.
const MANY_SERVICES: usize = 32;

/// Converts to lower case as index keys do.
pub fn lower(text: &str) -> String {
    prefixed_lower("", text)
}

fn prefixed_lower(prefix: &str, text: &str) -> String {
    let mut row = String::with_capacity(prefix.len() + text.len());
    row.push_str(prefix);
    if text.is_ascii() {
        row.push_str(text);
        row[prefix.len()..].make_ascii_lowercase();
    } else {
        row.extend(text.chars().flat_map(char::to_lowercase));
    }
    row
}

/// Row of a service by its name.
pub fn service_row(name: &str) -> String {
    prefixed_lower("service.", name)
}

/// Row of a node by its name.
pub fn node_row(name: &str) -> String {
    prefixed_lower("node.", name)
}

/// Row of a kind of services; ordinary ones are of the kind `typical`, as in Consul.
pub fn kind_row(kind: &str) -> String {
    match kind {
        "" => "service_kind.typical".to_owned(),
        kind => prefixed_lower("service_kind.", kind),
    }
}

/// The first `most` services on a node.
pub(super) fn services_on(tables: &Tables, node: &str, most: usize) -> Vec<RecordRow<Service>> {
    let mut found = Vec::new();
    tables
        .services
        .find(&SERVICES_NODE, &[Arg::Text(node)], |service| {
            found.push(service.clone());
            found.len() < most
        })
        .expect("the query fits the index");
    found
}

/// Raises the rows of this service's name and kind.
pub(super) fn service(txn: &mut Txn<'_>, index: Index, service: &Service) {
    txn.touch_named(service_row(&service.service), index);
    txn.touch_named(kind_row(&service.kind), index);
}

/// Raises the rows of all services on a node.
pub(super) fn services_of(txn: &mut Txn<'_>, index: Index, node: &str) {
    let mut services = services_on(txn.tables(), node, MANY_SERVICES);
    if services.len() == MANY_SERVICES {
        // A service that the command has written since then has raised its own rows.
        if !txn.begin_group(lower(node), index) {
            return;
        }
        services = services_on(txn.tables(), node, usize::MAX);
    }
    for on_node in services {
        service(txn, index, &on_node);
    }
}

/// Updates index rows and usage counts after an instance was added.
pub(crate) fn instance_came(txn: &mut Txn<'_>, index: Index, came: &Service) {
    service(txn, index, came);
    txn.touch_named(node_row(&came.node), index);
    usage::instance(txn, index, None, Some(came));
    if instances(txn.tables(), &came.service) == 1 {
        usage::add(txn, index, usage::SERVICE_NAMES, 1);
    }
}

/// Updates index rows and usage counts after an instance changed but kept its service name.
pub(super) fn instance_changed(txn: &mut Txn<'_>, index: Index, before: &Service, after: &Service) {
    // The kind may have changed.
    service(txn, index, before);
    service(txn, index, after);
    txn.touch_named(node_row(&after.node), index);
    usage::instance(txn, index, Some(before), Some(after));
}

/// Updates index rows and usage counts after an instance was removed from its table.
pub(super) fn instance_went(txn: &mut Txn<'_>, index: Index, went: &Service) {
    service(txn, index, went);
    txn.touch_named(node_row(&went.node), index);
    usage::instance(txn, index, Some(went), None);
    if instances(txn.tables(), &went.service) == 0 {
        txn.forget_named(service_row(&went.service));
        txn.touch_named(SERVICE_LAST_EXTINCTION, index);
        usage::add(txn, index, usage::SERVICE_NAMES, -1);
    }
}

/// How many instances a service has: 0, 1, or 2 for more.
fn instances(tables: &Tables, name: &str) -> usize {
    let mut count = 0;
    tables
        .services
        .find(&SERVICES_SERVICE, &[Arg::Text(name)], |_| {
            count += 1;
            count < 2
        })
        .expect("the query fits the index");
    count
}
