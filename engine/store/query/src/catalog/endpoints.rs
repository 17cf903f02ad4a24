//! The endpoints of a service: of each instance only what DNS records are made from.
//!
//! One cached result serves all record types and tags. A row has the fields of a health result by position, so one decoder
//! reads both:
//!
//! ```text
//!   [ [node, address, tagged addresses, meta], [address, tagged addresses, port, weights, tags], [[status], …] ]
//! ```

use bytes::Bytes;
use curia_collections::Collect;
use curia_fsm::records::packed;
use curia_state::{
    RecordRow, locality,
    records::{Check, Node, Service},
};
use serde::{Deserialize, Serialize};

use super::{About, CatalogQuery, Instances, Narrow, Plan};
use crate::QueryFamily;

/// A query for the endpoints of a service, which only servers send.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointsQuery {
    /// The service's name.
    pub service: String,
    /// Whether to return its mesh endpoints instead of its instances.
    pub connect: bool,
}

impl EndpointsQuery {
    /// The inverse of [`Self::health`]; `None` for any other query.
    pub fn of(query: &CatalogQuery) -> Option<Self> {
        let About::Health(instances) = &query.about else {
            return None;
        };
        let endpoints = Self {
            service: instances.service.clone(),
            connect: instances.connect,
        };
        (endpoints.health() == *query).then_some(endpoints)
    }

    /// The body of a record query.
    pub fn encode(&self) -> Bytes {
        QueryFamily::Endpoints.tagged(&packed(self))
    }

    /// The query with the same instances, index and subject.
    pub fn health(&self) -> CatalogQuery {
        CatalogQuery {
            about: About::Health(Instances {
                service: self.service.clone(),
                connect: self.connect,
                ..Instances::default()
            }),
            narrow: Narrow::default(),
        }
    }

    pub(crate) fn plan(&self) -> Plan {
        Plan {
            is_endpoints: true,
            ..Plan::plain(self.health())
        }
    }
}

/// Appends the row of an instance. `failing` are its checks that are not passing.
pub(super) fn append(
    node: &Node,
    service: &Service,
    failing: &[RecordRow<Check>],
    out: &mut Vec<u8>,
) {
    let meta = node.meta.iter().filter(|(key, _)| !locality::is_key(key));
    let row = (
        (
            &node.node,
            &node.address,
            &node.tagged_addresses,
            meta.collect_map(),
        ),
        (
            &service.address,
            &service.tagged_addresses,
            service.port,
            [service.weights.passing, service.weights.warning],
            &service.tags,
        ),
        failing.iter().map(|check| [&*check.status]).collect_set(),
    );
    serde_json::to_writer(out, &row).expect("plain data into memory");
}
