//! Looks up the rows of each catalog query.
//!
//! Each function produces one JSON list. Rows are serialized directly from the tables, without an
//! intermediate copy, in primary key order: by node, then id. The parameter `within` restricts a list to the
//! node with that primary key; if it is empty, the list is complete.

use std::{cmp::Ordering, rc::Rc};

use curia_fsm::catalog::nodes;
use curia_state::{
    RecordRow, Tables,
    index::{Arg, Key, Lookup},
    records::{Record, Service},
    schema::{
        CHECKS_NODE, CHECKS_SERVICE, CHECKS_STATUS, Checks, InSchema, NODES_ADDRESS, Nodes,
        SERVICES_ADDRESS, SERVICES_CONNECT, SERVICES_NODE, SERVICES_SERVICE, Services,
    },
    tree::Keyed,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    Instances,
    instance::Instance,
    json::{ShownCheck, ShownHealth, ShownInstance, ShownNode, ShownService},
    select::{Narrowed, Near, matches_tags},
};
use crate::{
    append,
    list::{List, Rows, Slices},
    prepared,
    shared::OBJECT,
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

/// A list of the rows that stay, in the order that is asked for. `names` tells a row's node and service. `write`
/// appends what is shown of a row, if it is shown; it returns what [`Narrowed::write`] does.
fn listed<D: InSchema>(
    tables: &Tables,
    narrowed: Rc<Narrowed>,
    rows: Rows<D>,
    names: fn(&D::Row) -> (&str, &str),
    write: impl Fn(&Narrowed, &Tables, &D::Row, &mut Vec<u8>) -> usize + 'static,
) -> Box<dyn Slices> {
    let near = Near::new(tables, &narrowed.order.near);
    let (cost, seed, limit) = (narrowed.cost(), narrowed.order.seed, narrowed.order.limit);
    let list = List::new(rows, move |tables, row, out| {
        let start = out.len();
        let looked_at = match narrowed.has_node(tables, names(row).0) {
            true => write(&narrowed, tables, row, out),
            false => 0,
        };
        narrowed.record(names(row), start..out.len());
        looked_at
    });
    let list = list.costing(cost).limited(limit);
    if near.is_none() && seed.is_none() {
        return Box::new(list);
    }
    let rank = move |tables: &Tables, row: &D::Row| {
        let distance = near.as_ref().map_or(0, |it| it.rank(tables, names(row).0));
        let random = seed.map_or(0, |seed| xxh3_64_with_seed(row.key(), seed));
        u128::from(distance) << 64 | u128::from(random)
    };
    Box::new(list.sorted(rank, |_, _| Ordering::Equal))
}

pub(super) fn nodes(tables: &Tables, narrowed: Rc<Narrowed>, within: &[u8]) -> Box<dyn Slices> {
    let rows = match &narrowed.address {
        Some(address) => Rows::<Nodes>::under_within(tables, &NODES_ADDRESS, address, within),
        None => narrowed.candidates(tables, within, |node| Rows::within(tables, node)),
    };
    listed(
        tables,
        narrowed,
        rows,
        |node| (&node.node, ""),
        |narrowed, _, node, out| narrowed.write(&ShownNode::new(node), node.encoded_bytes(), out),
    )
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

fn has_name(service: &Service, name: &str) -> bool {
    Key::default().lower(&service.service) == Key::default().lower(name)
}

fn has_tags(service: &Service, wanted: &[String]) -> bool {
    matches_tags(service, wanted.iter().map(|tag| (&**tag, true)))
}

pub(super) fn instances(
    tables: &Tables,
    narrowed: Rc<Narrowed>,
    asked: Instances,
    within: &[u8],
) -> Box<dyn Slices> {
    let rows = match &narrowed.address {
        Some(address) => Rows::<Services>::under_within(tables, &SERVICES_ADDRESS, address, within),
        None => narrowed.candidates(tables, within, |node| services(tables, &asked, node)),
    };
    listed(
        tables,
        narrowed,
        rows,
        |service| (&service.node, &service.service),
        move |narrowed, tables, service, out| {
            if has_tags(service, &asked.tags)
                && (narrowed.address.is_none() || has_name(service, &asked.service))
                && let Some(node) = nodes::get(tables, &service.node)
            {
                let bytes = node.encoded_bytes() + service.encoded_bytes();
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
) -> Box<dyn Slices> {
    let rows = narrowed.candidates(tables, within, |node| services(tables, &asked, node));
    listed(
        tables,
        narrowed,
        rows,
        |service| (&service.node, &service.service),
        move |narrowed, tables, service, out| {
            let instance = Instance::new(tables, service);
            if has_tags(service, &asked.tags)
                && narrowed.passes(&instance)
                && (!asked.passing || instance.is_passing())
                && (narrowed.prepared.as_ref())
                    .is_none_or(|query| prepared::selects(query, service, instance.checks()))
                && let Some(node) = instance.node()
            {
                match narrowed.is_endpoints {
                    true => {
                        super::endpoints::append(node, service, &instance.failing_checks(), out)
                    }
                    false => append(&ShownHealth::new(node, service, instance.checks()), out),
                }
            }
            narrowed.looked_at(instance.bytes_read())
        },
    )
}

/// The services on a node: an array, or an object by id.
pub(super) fn services_on(
    tables: &Tables,
    narrowed: Rc<Narrowed>,
    node: &str,
    within: &[u8],
    brackets: [u8; 2],
) -> Box<dyn Slices> {
    let rows = Rows::<Services>::under_within(tables, &SERVICES_NODE, &[Arg::Text(node)], within);
    let cost = narrowed.cost();
    let list = List::new(rows, move |_, service, out| {
        let (start, shown) = (out.len(), ShownService::new(service));
        if narrowed.passes(&shown) {
            if brackets == OBJECT {
                append(&service.id, out);
                out.push(b':');
            }
            append(&shown, out);
        }
        narrowed.record((&service.node, &service.service), start..out.len());
        narrowed.looked_at(service.encoded_bytes())
    });
    let list = list.costing(cost).between(brackets);
    match brackets {
        // Go sorts the keys of an object with their case, unlike the table.
        OBJECT => Box::new(list.sorted(|_, _| 0, |a, b| a.id.cmp(&b.id))),
        _ => Box::new(list),
    }
}

pub(super) fn checks_of_node(
    tables: &Tables,
    narrowed: Rc<Narrowed>,
    node: &str,
    within: &[u8],
) -> Box<dyn Slices> {
    let query = [Arg::Text(node)];
    let rows = Rows::<Checks>::under_within(tables, &CHECKS_NODE, &query, within);
    checks(tables, narrowed, rows)
}

pub(super) fn checks_of_service(
    tables: &Tables,
    narrowed: Rc<Narrowed>,
    service: &str,
    within: &[u8],
) -> Box<dyn Slices> {
    let query = [Arg::Text(service)];
    let rows = narrowed.candidates(tables, within, |node| {
        Rows::<Checks>::under_within(tables, &CHECKS_SERVICE, &query, node)
    });
    checks(tables, narrowed, rows)
}

pub(super) fn checks_in_state(
    tables: &Tables,
    narrowed: Rc<Narrowed>,
    status: &str,
    within: &[u8],
) -> Box<dyn Slices> {
    let query = [Arg::Text(status)];
    let rows = narrowed.candidates(tables, within, |node| match status {
        "any" => Rows::<Checks>::within(tables, node),
        _ => Rows::<Checks>::under_within(tables, &CHECKS_STATUS, &query, node),
    });
    checks(tables, narrowed, rows)
}

fn checks(tables: &Tables, narrowed: Rc<Narrowed>, rows: Rows<Checks>) -> Box<dyn Slices> {
    listed(
        tables,
        narrowed,
        rows,
        |check| (&check.node, &check.service_name),
        |narrowed, _, check, out| {
            narrowed.write(&ShownCheck::new(check), check.encoded_bytes(), out)
        },
    )
}
