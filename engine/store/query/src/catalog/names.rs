//! Lists the names of services, each with the tags of its instances.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use curia_fsm::catalog::nodes;
use curia_state::{
    RecordRow, Tables,
    records::Service,
    schema::{SERVICES_ADDRESS, Services},
};

use super::{json::ShownInstance, select::Narrowed};
use crate::{
    append,
    list::{Rows, SLICE_BYTES, SLICE_ROWS, SLICE_WORK, Slices},
    work,
};

/// All names, or `only` this one.
pub(super) fn list(tables: &Tables, narrowed: Rc<Narrowed>, only: Option<&str>) -> Box<dyn Slices> {
    let rows = match &narrowed.address {
        Some(address) => Rows::<Services>::under(tables, &SERVICES_ADDRESS, address),
        None => narrowed.candidates(tables, &[], |node| Rows::within(tables, node)),
    };
    Box::new(Names {
        narrowed,
        only: only.map(str::to_owned),
        rows: Some(rows),
        found: BTreeMap::new(),
        is_empty: true,
    })
}

struct Names {
    narrowed: Rc<Narrowed>,
    only: Option<String>,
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
            let end = work::spent() + SLICE_WORK;
            while rows.scan(tables, |service| {
                let cost = narrowed.cost() + service.tags.len() / 8;
                work::visited(cost);
                if self
                    .only
                    .as_ref()
                    .is_none_or(|only| *only == service.service)
                    && is_named(tables, narrowed, service, &mut looked_at)
                {
                    note(found, service);
                }
                left = match looked_at < SLICE_BYTES && work::spent() < end {
                    true => left.saturating_sub(cost),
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
            let start = out.len();
            append(&name, out);
            out.push(b':');
            append(&tags, out);
            narrowed.record(("", &name), start..out.len());
            work::visited(1);
            work::rendered(out.len() - start);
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
pub(super) fn is_named(
    tables: &Tables,
    narrowed: &Narrowed,
    service: &RecordRow<Service>,
    looked_at: &mut usize,
) -> bool {
    let mut passes = || {
        let node = nodes::get(tables, &service.node);
        node.is_some_and(|node| {
            *looked_at += narrowed.looked_at(node.encoded_bytes() + service.encoded_bytes());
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
