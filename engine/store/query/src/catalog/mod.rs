//! Queries for Consul's catalog and health endpoints.
//!
//! | query | index | wakes for |
//! |---|---|---|
//! | all nodes | `nodes` | any node |
//! | names of services | `services`; with a filter or `node-meta` also `nodes` | tags and names of services (the shard also returns it, later, for any service); with a filter or `node-meta` any service or node |
//! | a service's instances with their health | `service.<name>`; where there is none, `service_last_extinction`; else of the tables | that row |
//! | the same without their health | the same | those instances and their nodes |
//! | a node and its services | `node.<name>`; where there is none, `node_last_extinction`; else of the tables | that row |
//! | the same by the node's UUID | of the tables | that node, and services on it |
//! | proxies of a service | of the tables | those proxies, their nodes, and with their health the checks of both |
//! | checks of a node, a service, in a state | `checks`; with `node-meta` also `nodes` | those checks; with `node-meta` also their nodes |
//! | the inventory | of the tables | any node, service or check |
//!
//! The indexes are Consul's (`curia_fsm::catalog` raises the rows). Consul wakes more often: a blocked
//! query for checks wakes for any check in the cluster, and one for a service without its health also
//! wakes for its checks. With `passing`, `tag` or a filter, a query also wakes for rows that these
//! exclude, since that is only known when the result is built.
//!
//! Rows are [narrowed](Narrow) by `node-meta`, `filter` and the endpoint's own parameters, and sorted
//! by distance from a node if `near` is given.

mod address;
mod cache;
mod dependents;
mod endpoints;
mod instance;
mod inventory;
mod json;
mod layout;
mod lookup;
mod names;
mod plan;
mod select;
mod size;
mod subjects;
mod summary;
mod tally;

#[cfg(test)]
mod tests;

use std::rc::Rc;

pub use address::address_filter;
pub(crate) use cache::Reader;
pub use cache::{CacheStats, CatalogCache};
use curia_fsm::catalog::rows::{
    NODE_LAST_EXTINCTION, SERVICE_LAST_EXTINCTION, node_row, service_row,
};
use curia_state::{
    Tables,
    index::Key,
    schema::{Checks, Nodes, Services},
    table::TableDef,
};
use curia_syntax::filter::{FilterError, Shape, shapes};
pub use dependents::Elsewhere;
pub use endpoints::EndpointsQuery;
pub use inventory::{FailingCheck, Health, InventoryQuery, InventoryRow};
pub(crate) use json::{ShownCheck, ShownNode, ShownService};
pub(crate) use plan::{Order, Plan, Planned};
pub use select::Narrow;
pub(crate) use select::matches_tags;
use serde::{Deserialize, Serialize};
pub use subjects::keeps_names;
pub(crate) use subjects::{
    everything, touched_check, touched_index, touched_node, touched_services,
};
pub use summary::{ServiceSummary, SummaryNode, Totals};
use wire::Index;

use crate::{
    Subject,
    list::{Made, Slices},
    shared::{ARRAY, OBJECT},
};

/// A query on the catalog, and the parameters that narrow its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogQuery {
    /// The requested part of the catalog.
    pub about: About,
    /// Which of it, in which order.
    pub narrow: Narrow,
}

/// The part of the catalog that a query reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum About {
    /// `GET /v1/catalog/nodes`.
    Nodes,
    /// `GET /v1/catalog/services`.
    Services,
    /// `GET /v1/catalog/service/<name>`, or `connect/<name>`.
    Service(Instances),
    /// `GET /v1/catalog/node/<node>`.
    Node {
        /// The node's name, or its UUID.
        node: String,
    },
    /// `GET /v1/catalog/node-services/<node>`.
    NodeServices {
        /// The node's name, or its UUID.
        node: String,
    },
    /// `GET /v1/health/service/<name>`, or `connect/<name>`.
    Health(Instances),
    /// `GET /v1/health/node/<node>`.
    ChecksOfNode {
        /// The node's name.
        node: String,
    },
    /// `GET /v1/health/checks/<service>`.
    ChecksOfService {
        /// The service's name.
        service: String,
    },
    /// `GET /v1/health/state/<status>`.
    ChecksInState {
        /// `passing`, `warning`, `critical`, or `any`.
        status: String,
    },
}

/// Which instances of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instances {
    /// The service's name.
    pub service: String,
    /// Whether to return the service's mesh endpoints instead of its instances.
    pub connect: bool,
    /// Those that have all of these tags, in any case.
    pub tags: Vec<String>,
    /// Those of which all checks pass; for health only.
    pub passing: bool,
}

/// Whether a query names a node by its UUID, which may move to another node or disappear.
fn by_uuid(node: &str) -> bool {
    wire::Uuid::parse(node).is_some()
}

impl CatalogQuery {
    /// Whether the filter fits the rows; Consul's text if not.
    pub fn check(&self) -> Result<(), FilterError> {
        self.narrow.filter(self.shape()).map(drop)
    }

    /// What the filter can select.
    fn shape(&self) -> &'static Shape {
        match self.about {
            About::Nodes => &shapes::NODE,
            About::Services | About::Service(_) => &shapes::CATALOG_SERVICE,
            About::Node { .. } | About::NodeServices { .. } => &shapes::SERVICE,
            About::Health(_) => &shapes::HEALTH_SERVICE,
            About::ChecksOfNode { .. }
            | About::ChecksOfService { .. }
            | About::ChecksInState { .. } => &shapes::CHECK,
        }
    }

    pub(crate) fn subject(&self) -> Subject {
        let by_node = !self.narrow.node_meta.is_empty();
        match &self.about {
            About::Nodes => Subject::table(Nodes::ID),
            About::Services if by_node || !self.narrow.filter.is_empty() => subjects::instances(),
            About::Services => subjects::names(),
            About::Service(asked) => subjects::without_checks(&asked.service, asked.connect),
            About::Health(asked) if asked.connect => subjects::connect(&asked.service),
            About::Health(asked) => subjects::index_row(&service_row(&asked.service)),
            About::Node { node } | About::NodeServices { node } => {
                subjects::by_uuid(node).unwrap_or_else(|| subjects::index_row(&node_row(node)))
            }
            About::ChecksOfNode { node } => subjects::checks("node", node, by_node),
            About::ChecksOfService { service } => subjects::checks("service", service, by_node),
            About::ChecksInState { status } => subjects::checks("state", status, by_node),
        }
    }

    pub(crate) fn index(&self, tables: &Tables) -> Index {
        let by_node = !self.narrow.node_meta.is_empty();
        let own = |row: String, extinction: &str, all: &[&str]| {
            [&row[..], extinction]
                .into_iter()
                .map(|row| tables.max_index(&[row]))
                .find(|index| index.0 > 0)
                .unwrap_or_else(|| tables.max_index(all))
        };
        const NODES: &str = Nodes::NAME;
        const SERVICES: &str = Services::NAME;
        const CHECKS: &str = Checks::NAME;
        match &self.about {
            About::Nodes => tables.max_index(&[NODES]),
            About::Services if by_node || !self.narrow.filter.is_empty() => {
                tables.max_index(&[NODES, SERVICES])
            }
            About::Services => tables.max_index(&[SERVICES]),
            About::Service(asked) if asked.connect => tables.max_index(&[NODES, SERVICES]),
            About::Health(asked) if asked.connect => tables.max_index(&[NODES, SERVICES, CHECKS]),
            About::Service(asked) => {
                let row = service_row(&asked.service);
                own(row, SERVICE_LAST_EXTINCTION, &[NODES, SERVICES])
            }
            About::Health(asked) => {
                let row = service_row(&asked.service);
                own(row, SERVICE_LAST_EXTINCTION, &[NODES, SERVICES, CHECKS])
            }
            About::Node { node } | About::NodeServices { node } if by_uuid(node) => {
                tables.max_index(&[NODES, SERVICES])
            }
            About::Node { node } | About::NodeServices { node } => {
                own(node_row(node), NODE_LAST_EXTINCTION, &[NODES, SERVICES])
            }
            _ if by_node => tables.max_index(&[NODES, CHECKS]),
            _ => tables.max_index(&[CHECKS]),
        }
    }

    pub(crate) fn made(self, tables: &Tables) -> Made {
        Made::planned(Plan::of(self, tables), tables)
    }

    /// All of it.
    #[cfg(test)]
    fn answer(&self, tables: &Tables) -> Vec<u8> {
        let query = crate::RecordQuery::Catalog(self.clone());
        query.answer(tables).expect("short")
    }
}

impl About {
    fn brackets(&self) -> [u8; 2] {
        match self {
            Self::Services | Self::Node { .. } => OBJECT,
            _ => ARRAY,
        }
    }

    /// The rows of the result: all, or those of one node. For the list of service names, `owner` is a name.
    fn list(
        &self,
        tables: &Tables,
        narrowed: Rc<select::Narrowed>,
        owner: Option<&str>,
    ) -> Box<dyn Slices> {
        let mut key = Key::default();
        let within = owner.map_or(&[][..], |node| key.lower(node).as_bytes());
        match narrowed.inventory {
            Some(InventoryQuery::ServiceSummaries { is_brief }) => {
                return summary::list(tables, narrowed, summary::Form::Summary { is_brief }, owner);
            }
            Some(inventory) => return inventory.list(tables, narrowed, within),
            None => {}
        }
        match self {
            Self::Nodes => lookup::nodes(tables, narrowed, within),
            Self::Services if owner.is_some() && narrowed.address.is_none() => {
                summary::list(tables, narrowed, summary::Form::Tags, owner)
            }
            Self::Services => names::list(tables, narrowed, owner),
            Self::Service(asked) => lookup::instances(tables, narrowed, asked.clone(), within),
            Self::Node { node } | Self::NodeServices { node } => {
                lookup::services_on(tables, narrowed, node, within, self.brackets())
            }
            Self::Health(asked) => lookup::health(tables, narrowed, asked.clone(), within),
            Self::ChecksOfNode { node } => lookup::checks_of_node(tables, narrowed, node, within),
            Self::ChecksOfService { service } => {
                lookup::checks_of_service(tables, narrowed, service, within)
            }
            Self::ChecksInState { status } => {
                lookup::checks_in_state(tables, narrowed, status, within)
            }
        }
    }
}
