//! The query for `GET /v1/operator/usage`.
//!
//! It returns the counts of the usage table. The result's index is that of the last command that
//! changed a count, and a blocking query wakes only for such a command: not for keys, and not for a
//! service that is registered again.

use std::collections::BTreeMap;

use curia_fsm::{
    usage,
    usage::{BILLABLE_INSTANCES, CONNECT_KINDS, NODES, SERVICE_INSTANCES, SERVICE_NAMES},
};
use curia_state::{Tables, records::Usage, schema::Usages, table::TableDef};
use serde::{Deserialize, Serialize};
use wire::Index;

use crate::{RecordQuery, Subject, json};

/// A query for the counts of what is registered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageQuery {
    /// The name of this datacenter.
    pub datacenter: String,
}

/// Consul: `structs.ServiceUsage`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Shown {
    services: u64,
    service_instances: u64,
    connect_service_instances: BTreeMap<&'static str, u64>,
    billable_service_instances: u64,
    nodes: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Document<'s> {
    usage: BTreeMap<&'s str, Shown>,
}

impl From<UsageQuery> for RecordQuery {
    fn from(query: UsageQuery) -> Self {
        Self::Usage(query)
    }
}

/// Rows of the table that are shown.
fn rows() -> impl Iterator<Item = &'static str> {
    [NODES, SERVICE_NAMES, SERVICE_INSTANCES, BILLABLE_INSTANCES]
        .into_iter()
        .chain(CONNECT_KINDS.iter().map(|kind| kind.id))
}

impl UsageQuery {
    pub(crate) fn subject(&self) -> Subject {
        catalog()
    }

    pub(crate) fn index(&self, tables: &Tables) -> Index {
        let indexes = rows().map(|id| usage::index(tables, id));
        indexes.max().unwrap_or(Index(0))
    }

    pub(crate) fn answer(&self, tables: &Tables) -> Vec<u8> {
        let count = |id| usage::count(tables, id);
        let kinds = CONNECT_KINDS.iter().map(|kind| (kind.name, count(kind.id)));
        let shown = Shown {
            services: count(SERVICE_NAMES),
            service_instances: count(SERVICE_INSTANCES),
            connect_service_instances: kinds.collect(),
            billable_service_instances: count(BILLABLE_INSTANCES),
            nodes: count(NODES),
        };
        json(&Document {
            usage: [(&*self.datacenter, shown)].into(),
        })
    }
}

/// The subject of a count that changed.
pub(crate) fn touched(usage: &Usage, each: &mut dyn FnMut(Subject)) {
    if rows().any(|id| id == usage.id) {
        each(catalog());
    }
}

fn catalog() -> Subject {
    Subject::named(Usages::ID, "catalog")
}
