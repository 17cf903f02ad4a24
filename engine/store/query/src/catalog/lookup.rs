//! Looks up the rows of each catalog query.
//!
//! Each function produces one JSON result. Rows are serialized directly from the tables, without an
//! intermediate copy, in primary key order: by node, then id. The parameter `within` restricts a list to the
//! node with that primary key; if it is empty, the list is complete.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use curia_fsm::catalog::nodes;
use curia_state::{
    RecordRow, Tables,
    index::{Arg, Lookup},
    records::{Check, Node, Record, Service},
    schema::{
        CHECKS_NODE, CHECKS_SERVICE, CHECKS_STATUS, Checks, InSchema, Nodes, SERVICES_CONNECT,
        SERVICES_NODE, SERVICES_SERVICE, Services,
    },
};
use curia_syntax::filter::Filter;

use super::{
    Instances, Narrow,
    instance::Instance,
    json::{
        ShownCheck, ShownHealth, ShownInstance, ShownNode, ShownNodeServiceList, ShownNodeServices,
        ShownService,
    },
    select::{Narrowed, Near},
};
use crate::{
    append, json,
    list::{List, Made, Rows, SLICE_BYTES, SLICE_ROWS, Slices},
};

/// The rows under a key of an index.
pub(super) fn found<D, T, L>(tables: &Tables, index: &L, query: L::Query<'_>) -> Vec<RecordRow<T>>
where
    D: InSchema<Row = RecordRow<T>>,
    T: Record,
    L: Lookup<RecordRow<T>>,
{
    let mut rows = Vec::new();
    D::of(tables)
        .find(index, query, |row| {
            rows.push(row.clone());
            true
        })
        .expect("the query fits the index");
    rows
}

/// A node by its name, or by its UUID, as Consul has it.
fn node_by(tables: &Tables, asked: &str) -> Option<RecordRow<Node>> {
    nodes::get(tables, asked)
        .cloned()
        .or_else(|| nodes::by_id(tables, asked))
}

/// A list of rows that each belong to a node, which `node` tells: those that stay, the nearest first if
/// that is asked for. `write` appends what is shown of a row, if it is shown; it returns what
/// [`Narrowed::write`] does.
fn listed<D: InSchema>(
    tables: &Tables,
    narrowed: Rc<Narrowed>,
    rows: Rows<D>,
    node: fn(&D::Row) -> &str,
    write: impl Fn(&Narrowed, &Tables, &D::Row, &mut Vec<u8>) -> usize + 'static,
) -> Made {
    let near = Near::new(tables, &narrowed.narrow.near);
    let cost = narrowed.cost();
    let list = List::new(rows, move |tables, row, out| {
        let start = out.len();
        let looked_at = match narrowed.has_node(tables, node(row)) {
            true => write(&narrowed, tables, row, out),
            false => 0,
        };
        if let Some(layout) = &mut *narrowed.layout.borrow_mut() {
            layout.add(node(row), start..out.len(), looked_at);
        }
        looked_at
    });
    list.costing(cost).nearest_first(near, node).made()
}

pub(super) fn nodes(tables: &Tables, narrowed: Rc<Narrowed>, within: &[u8]) -> Made {
    let rows = Rows::<Nodes>::within(tables, within);
    listed(
        tables,
        narrowed,
        rows,
        |node| &node.node,
        |narrowed, _, node, out| narrowed.write(&ShownNode::new(node), node.bytes().len(), out),
    )
}

/// The names of all services, each with the tags of its instances.
pub(super) fn names(tables: &Tables, narrowed: Rc<Narrowed>) -> Made {
    Made::Listed(Box::new(Names {
        narrowed,
        rows: Some(Rows::all(tables)),
        found: BTreeMap::new(),
        is_empty: true,
    }))
}

struct Names {
    narrowed: Rc<Narrowed>,
    /// Those that were not looked at yet; `None` once all were.
    rows: Option<Rows<Services>>,
    /// What was not written yet.
    found: BTreeMap<String, BTreeSet<String>>,
    is_empty: bool,
}

impl Slices for Names {
    fn next(&mut self, tables: &Tables, out: &mut Vec<u8>) -> bool {
        let (narrowed, found) = (&self.narrowed, &mut self.found);
        if let Some(rows) = &mut self.rows {
            let (mut left, mut looked_at) = (SLICE_ROWS, 0);
            while rows.scan(tables, |service| {
                if is_named(tables, narrowed, service, &mut looked_at) {
                    note(found, service);
                }
                left = match looked_at < SLICE_BYTES {
                    true => left.saturating_sub(narrowed.cost()),
                    false => 0,
                };
                left > 0
            }) {
                if left == 0 {
                    return true;
                }
            }
            self.rows = None;
        }
        let full = out.len() + SLICE_BYTES;
        while let Some((name, tags)) = found.pop_first() {
            out.push(if self.is_empty { b'{' } else { b',' });
            self.is_empty = false;
            append(&name, out);
            out.push(b':');
            append(&tags, out);
            if out.len() >= full {
                return true;
            }
        }
        if self.is_empty {
            out.push(b'{');
        }
        out.push(b'}');
        false
    }
}

/// Whether the name and the tags of an instance are shown. Adds to `looked_at` what the filter looks at,
/// bytes.
fn is_named(
    tables: &Tables,
    narrowed: &Narrowed,
    service: &RecordRow<Service>,
    looked_at: &mut usize,
) -> bool {
    let mut passes = || {
        let node = nodes::get(tables, &service.node);
        node.is_some_and(|node| {
            *looked_at += node.bytes().len() + service.bytes().len();
            narrowed.passes(&ShownInstance::new(node, service))
        })
    };
    narrowed.has_node(tables, &service.node) && (narrowed.filter.is_empty() || passes())
}

/// Notes the name and the tags of an instance, of which most are known already.
fn note(found: &mut BTreeMap<String, BTreeSet<String>>, service: &Service) {
    let tags = match found.get_mut(&service.service) {
        Some(tags) => tags,
        None => found.entry(service.service.clone()).or_default(),
    };
    for tag in &service.tags {
        if !tags.contains(tag) {
            tags.insert(tag.clone());
        }
    }
}

/// The instances of a service, whatever their tags and their health.
fn services(tables: &Tables, asked: &Instances, within: &[u8]) -> Rows<Services> {
    match asked.connect {
        true => Rows::<Services>::under_within(tables, &SERVICES_CONNECT, &asked.service, within),
        false => {
            let query = [Arg::Text(&asked.service)];
            Rows::<Services>::under_within(tables, &SERVICES_SERVICE, &query, within)
        }
    }
}

fn has_tags(service: &Service, wanted: &[String]) -> bool {
    wanted.iter().all(|wanted| {
        let wanted = wanted.to_lowercase();
        service.tags.iter().any(|tag| tag.to_lowercase() == wanted)
    })
}

pub(super) fn instances(
    tables: &Tables,
    narrowed: Rc<Narrowed>,
    asked: Instances,
    within: &[u8],
) -> Made {
    let rows = services(tables, &asked, within);
    listed(
        tables,
        narrowed,
        rows,
        |service| &service.node,
        move |narrowed, tables, service, out| {
            if has_tags(service, &asked.tags)
                && let Some(node) = nodes::get(tables, &service.node)
            {
                let bytes = node.bytes().len() + service.bytes().len();
                return narrowed.write(&ShownInstance::new(node, service), bytes, out);
            }
            0
        },
    )
}

pub(super) fn health(
    tables: &Tables,
    narrowed: Rc<Narrowed>,
    asked: Instances,
    within: &[u8],
) -> Made {
    let rows = services(tables, &asked, within);
    listed(
        tables,
        narrowed,
        rows,
        |service| &service.node,
        move |narrowed, tables, service, out| {
            let instance = Instance::new(tables, service);
            if has_tags(service, &asked.tags)
                && narrowed.passes(&instance)
                && (!asked.passing || instance.is_passing())
                && let Some(node) = instance.node()
            {
                append(&ShownHealth::new(node, service, instance.checks()), out);
            }
            narrowed.looked_at(instance.bytes_read())
        },
    )
}

/// An instance with its node, and the checks of both.
pub(crate) type Checked = (RecordRow<Node>, RecordRow<Service>, Vec<RecordRow<Check>>);

/// The instances that are asked for, whatever their health; of `narrow` only `node_meta` is looked at.
pub(crate) fn checked(tables: &Tables, narrow: &Narrow, asked: &Instances) -> Vec<Checked> {
    let narrowed = Narrowed::new(narrow.clone(), Filter::default());
    let mut found = Vec::new();
    let mut rows = services(tables, asked, &[]);
    while rows.scan(tables, |service| {
        if has_tags(service, &asked.tags) && narrowed.has_node(tables, &service.node) {
            found.extend(Instance::new(tables, service).into_checked());
        }
        true
    }) {}
    found
}

/// The services on a node that stay.
fn services_on(tables: &Tables, narrowed: &Narrowed, node: &str) -> Vec<RecordRow<Service>> {
    let mut services: Vec<RecordRow<Service>> =
        found::<Services, _, _>(tables, &SERVICES_NODE, &[Arg::Text(node)]);
    services.retain(|service| narrowed.passes(&ShownService::new(service)));
    services
}

pub(super) fn node(tables: &Tables, narrowed: &Narrowed, asked: &str) -> Vec<u8> {
    let Some(node) = node_by(tables, asked) else {
        return json(&());
    };
    let services = services_on(tables, narrowed, &node.node);
    let shown = services
        .iter()
        .map(|service| (&*service.id, ShownService::new(service)));
    json(&ShownNodeServices {
        node: ShownNode::new(&node),
        services: shown.collect(),
    })
}

pub(super) fn node_services(tables: &Tables, narrowed: &Narrowed, asked: &str) -> Vec<u8> {
    let node = node_by(tables, asked);
    let services = match &node {
        Some(node) => services_on(tables, narrowed, &node.node),
        None => Vec::new(),
    };
    let shown = services.iter().map(|service| ShownService::new(service));
    json(&ShownNodeServiceList {
        node: node.as_ref().map(|node| ShownNode::new(node)),
        services: shown.collect(),
    })
}

pub(super) fn checks_of_node(
    tables: &Tables,
    narrowed: Rc<Narrowed>,
    node: &str,
    within: &[u8],
) -> Made {
    let query = [Arg::Text(node)];
    let rows = Rows::<Checks>::under_within(tables, &CHECKS_NODE, &query, within);
    checks(tables, narrowed, rows)
}

pub(super) fn checks_of_service(
    tables: &Tables,
    narrowed: Rc<Narrowed>,
    service: &str,
    within: &[u8],
) -> Made {
    let query = [Arg::Text(service)];
    let rows = Rows::<Checks>::under_within(tables, &CHECKS_SERVICE, &query, within);
    checks(tables, narrowed, rows)
}

pub(super) fn checks_in_state(
    tables: &Tables,
    narrowed: Rc<Narrowed>,
    status: &str,
    within: &[u8],
) -> Made {
    let query = [Arg::Text(status)];
    let rows = match status {
        "any" => Rows::<Checks>::within(tables, within),
        _ => Rows::<Checks>::under_within(tables, &CHECKS_STATUS, &query, within),
    };
    checks(tables, narrowed, rows)
}

fn checks(tables: &Tables, narrowed: Rc<Narrowed>, rows: Rows<Checks>) -> Made {
    listed(
        tables,
        narrowed,
        rows,
        |check| &check.node,
        |narrowed, _, check, out| narrowed.write(&ShownCheck::new(check), check.bytes().len(), out),
    )
}
