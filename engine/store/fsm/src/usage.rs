//! Maintains the usage counts.
//!
//! A count is updated in the table `usage` by the transaction that changes it, as Consul does for its
//! gauges and `/v1/operator/usage`. Keys are not counted there: every new key would pay for a second
//! row, and the KV table knows its length.
//!
//! Invariant: a count equals what a scan of all rows would find (`catalog/tests/properties.rs`). A
//! snapshot that predates a count understates it. The count then stops at zero, as in Consul, since a
//! wrong count is no reason to stop the server.

use std::collections::{BTreeMap, BTreeSet};

use curia_state::{
    Tables, Txn,
    index::Key,
    records::{Service, Usage},
    schema::{InSchema, Usages},
};
use wire::Index;

use crate::catalog::rows::lower;

/// Nodes of the catalog.
pub const NODES: &str = "nodes";
/// Instances of services.
pub const SERVICE_INSTANCES: &str = "services";
/// Distinct service names.
pub const SERVICE_NAMES: &str = "service-names";
/// Instances of ordinary services, without the servers' own.
pub const BILLABLE_INSTANCES: &str = "billable-services";

/// A kind of service instance or config entry that is counted separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kind {
    /// Consul's name for the kind.
    pub name: &'static str,
    /// Id of its row in the `usage` table.
    pub id: &'static str,
    /// Name and label of its gauge.
    pub gauge: &'static str,
}

macro_rules! kinds {
    ($prefix:literal, $gauge:literal: $($name:literal,)*) => {
        &[$(Kind {
            name: $name,
            id: concat!($prefix, $name),
            gauge: concat!($gauge, ";kind=", $name),
        }),*]
    };
}

/// Kinds of instances that the mesh consists of.
pub const CONNECT_KINDS: &[Kind] = kinds! {
    "connect-mesh-", "consul.state.connect_instances":
    "api-gateway",
    "connect-native",
    "connect-proxy",
    "ingress-gateway",
    "mesh-gateway",
    "terminating-gateway",
};

/// Kinds of config entries.
pub const CONFIG_KINDS: &[Kind] = kinds! {
    "config-entries-", "consul.state.config_entries":
    "api-gateway",
    "bound-api-gateway",
    "control-plane-request-limit",
    "exported-services",
    "file-system-certificate",
    "http-route",
    "ingress-gateway",
    "inline-certificate",
    "jwt-provider",
    "mesh",
    "proxy-defaults",
    "rate-limit",
    "sameness-group",
    "service-defaults",
    "service-intentions",
    "service-resolver",
    "service-router",
    "service-splitter",
    "tcp-route",
    "terminating-gateway",
};

/// The kind under which Connect-native instances are counted.
const CONNECT_NATIVE: &str = "connect-native";
/// The servers' own service.
const CONSUL: &str = "consul";

fn key(id: &str) -> Key {
    let mut key = Key::default();
    key.lower(id);
    key
}

fn row<'t>(tables: &'t Tables, id: &str) -> Option<&'t Usage> {
    Usages::of(tables).get(key(id).as_bytes()).map(|row| &**row)
}

/// The count named `id`; 0 if it has no row.
pub fn count(tables: &Tables, id: &str) -> u64 {
    row(tables, id).map_or(0, |usage| usage.count)
}

/// Index of the last command that changed the count; 0 for none.
pub fn index(tables: &Tables, id: &str) -> Index {
    Index(row(tables, id).map_or(0, |usage| usage.index))
}

/// Adds `change`, which may be negative, to a count.
pub(crate) fn add(txn: &mut Txn<'_>, index: Index, id: &str, change: i64) {
    let usage = Usage {
        id: id.to_owned(),
        index: index.0,
        count: count(txn.tables(), id).saturating_add_signed(change),
    };
    txn.put_record::<Usages, _>(usage)
        .expect("a short row that no index refuses");
}

/// Recomputes all counts after the tables were replaced.
pub(crate) fn recount(txn: &mut Txn<'_>, index: Index) {
    let tables = txn.tables();
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    // Existing rows start at 0, so that counts that dropped to zero are updated too.
    let mut held = tables.usage.view().cursor();
    while held.scan(|row| {
        counts.insert(row.id.clone(), 0);
        true
    }) {}
    let mut more = |id: &str, count: u64| *counts.entry(id.to_owned()).or_default() += count;
    more(NODES, tables.nodes.len() as u64);
    let mut names = BTreeSet::new();
    let mut services = tables.services.view().cursor();
    while services.scan(|service| {
        names.insert(lower(&service.service));
        counted_as(Some(service)).iter().for_each(|id| more(id, 1));
        true
    }) {}
    more(SERVICE_NAMES, names.len() as u64);
    let mut entries = tables.config_entries.view().cursor();
    while entries.scan(|entry| {
        if let Some(kind) = config_kind(&entry.kind) {
            more(kind.id, 1);
        }
        true
    }) {}
    for (id, now) in counts {
        let before = count(txn.tables(), &id);
        if now != before {
            add(txn, index, &id, now as i64 - before as i64);
        }
    }
}

fn config_kind(kind: &str) -> Option<&'static Kind> {
    let mut known = CONFIG_KINDS.iter();
    known.find(|known| known.name.eq_ignore_ascii_case(kind))
}

/// Updates the counts after a service instance was added, replaced or removed.
pub(crate) fn instance(
    txn: &mut Txn<'_>,
    index: Index,
    before: Option<&Service>,
    after: Option<&Service>,
) {
    let (before, after) = (counted_as(before), counted_as(after));
    for id in before.iter().filter(|id| !after.contains(id)) {
        add(txn, index, id, -1);
    }
    for id in after.iter().filter(|id| !before.contains(id)) {
        add(txn, index, id, 1);
    }
}

/// The counts that include an instance.
fn counted_as(service: Option<&Service>) -> Vec<&'static str> {
    let Some(service) = service else {
        return Vec::new();
    };
    let mut counts = vec![SERVICE_INSTANCES];
    if service.kind.is_empty() && service.service != CONSUL {
        counts.push(BILLABLE_INSTANCES);
    }
    let native = service.is_connect_native();
    let kinds = CONNECT_KINDS.iter().filter(|kind| match kind.name {
        CONNECT_NATIVE => native,
        name => name == service.kind,
    });
    counts.extend(kinds.map(|kind| kind.id));
    counts
}

/// Updates the count after a config entry was added or removed.
pub(crate) fn config_entry(txn: &mut Txn<'_>, index: Index, kind: &str, change: i64) {
    if let Some(known) = config_kind(kind) {
        add(txn, index, known.id, change);
    }
}
