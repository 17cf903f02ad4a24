//! The plan of a catalog result: which rows it has, their order, and the text around them.
//!
//! The cache shares the rows between all plans that select the same ones. Without it, a plan is streamed.

use std::{cell::RefCell, rc::Rc};

use bytes::Bytes;
use curia_fsm::{catalog::nodes, records::packed};
use curia_state::Tables;
use curia_syntax::filter::Filter;

use super::{
    About, CatalogQuery, InventoryQuery, ShownNode, address::address_in, layout::Layout,
    select::Narrowed,
};
use crate::{
    RecordQuery, append,
    list::{Enclosed, Made},
    prepared::ServiceQuery,
    shared::{CHUNK_BYTES_MAX, ENDPOINTS_CHUNK_BYTES_MAX},
};

/// Most text in a chunk of the inventory, bytes.
const INVENTORY_CHUNK_BYTES_MAX: usize = 128 * 1024;

/// The plan of a query, or its complete result if that has no list.
pub(crate) type Planned = Result<Plan, Vec<u8>>;

pub(crate) struct Plan {
    /// Selects the rows. Its `near` is empty.
    pub(crate) query: CatalogQuery,
    /// Selects among them, for a prepared query.
    pub(crate) prepared: Option<ServiceQuery>,
    /// Replaces the row of each node with its rows of the inventory.
    pub(crate) inventory: Option<InventoryQuery>,
    /// Whether the rows of a health result have only what DNS needs.
    pub(crate) is_endpoints: bool,
    pub(crate) order: Order,
    pub(crate) head: Bytes,
    pub(crate) tail: Bytes,
}

/// The order of a result's rows; by default that of their keys.
#[derive(Clone, Default)]
pub(crate) struct Order {
    /// The node whose nearest rows come first; empty for none.
    pub(crate) near: String,
    /// Shuffles the rows that are equally near.
    pub(crate) seed: Option<u64>,
    /// Most rows; 0 for all.
    pub(crate) limit: u64,
}

impl Plan {
    /// The plan of a plain list in the order of its keys.
    pub(crate) fn plain(query: CatalogQuery) -> Self {
        Self {
            query,
            prepared: None,
            inventory: None,
            is_endpoints: false,
            order: Order::default(),
            head: Bytes::new(),
            tail: Bytes::new(),
        }
    }

    pub(crate) fn of(mut query: CatalogQuery, tables: &Tables) -> Planned {
        let mut near = std::mem::take(&mut query.narrow.near);
        let (mut head, mut tail) = (Vec::new(), "");
        let missing = match query.about {
            About::Node { .. } => "null",
            _ => r#"{"Node":null,"Services":[]}"#,
        };
        match &mut query.about {
            About::Node { node } | About::NodeServices { node } => {
                let found = nodes::get(tables, node).cloned();
                let found = (found.or_else(|| nodes::by_id(tables, node))).ok_or(missing)?;
                node.clone_from(&found.node);
                head.extend_from_slice(br#"{"Node":"#);
                append(&ShownNode::new(&found), &mut head);
                head.extend_from_slice(br#","Services":"#);
                tail = "}";
                // As in Consul, only the filter applies.
                query.narrow.node_meta.clear();
                near.clear();
            }
            About::Services => near.clear(),
            _ => {}
        }
        Ok(Self {
            order: Order {
                near,
                ..Order::default()
            },
            head: head.into(),
            tail: tail.into(),
            ..Self::plain(query)
        })
    }

    /// Identifies its rows. For a plain list, this is the encoded query.
    pub(super) fn key(&self) -> Bytes {
        match (&self.prepared, self.inventory) {
            (Some(prepared), _) => packed(&(&self.query, prepared)).into(),
            (None, Some(inventory)) => inventory.encode(),
            (None, None) => RecordQuery::Catalog(self.query.clone()).encode(),
        }
    }

    /// A change costs its chunk. So rows that are not sent as they are have small chunks.
    pub(super) fn chunk_bytes_max(&self) -> usize {
        CHUNK_BYTES_MAX.min(match self.inventory {
            Some(InventoryQuery::Brief | InventoryQuery::Full) => INVENTORY_CHUNK_BYTES_MAX,
            None if self.is_endpoints => ENDPOINTS_CHUNK_BYTES_MAX,
            _ => usize::MAX,
        })
    }

    /// Its compiled selection; `None` for an invalid filter.
    pub(super) fn narrowed(&self, order: Order, layout: Option<Layout>) -> Option<Rc<Narrowed>> {
        let CatalogQuery { about, narrow } = &self.query;
        let address = match about {
            About::Nodes => address_in(&narrow.filter, "Address"),
            About::Service(asked) if asked.connect => None,
            About::Services | About::Service(_) => address_in(&narrow.filter, "ServiceAddress"),
            _ => None,
        };
        Some(Rc::new(Narrowed {
            filter: match address {
                Some(_) => Filter::default(),
                None => narrow.filter(self.query.shape()).ok()?,
            },
            rereads: narrow.rereads(),
            address,
            node_meta: narrow.node_meta.clone(),
            prepared: self.prepared.clone(),
            inventory: self.inventory,
            is_endpoints: self.is_endpoints,
            order,
            layout: RefCell::new(layout),
            tallies: RefCell::default(),
        }))
    }

    /// The result, without the cache.
    pub(crate) fn made(&self, tables: &Tables) -> Made {
        // The HTTP API has validated its filters. For other callers, an invalid filter matches no row.
        let Some(narrowed) = self.narrowed(self.order.clone(), None) else {
            return Made::Whole(b"[]".to_vec());
        };
        Made::Listed(Box::new(Enclosed {
            head: self.head.clone(),
            list: self.query.about.list(tables, narrowed, None),
            tail: self.tail.clone(),
        }))
    }
}

impl Made {
    pub(crate) fn planned(planned: Planned, tables: &Tables) -> Self {
        planned.map_or_else(Self::Whole, |plan| plan.made(tables))
    }
}
