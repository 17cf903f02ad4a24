//! The inventory: every node with what is registered on it, as one flat list.
//!
//! `/v1/internal/ui` counts its [summaries](super::summary) from it for a token that sees only a part of what they
//! include. Such a summary cannot be shared, while these rows can: each depends on one node, and has the names that decide who may read it. No row grows with
//! the number of a node's services or checks.

use std::{borrow::Cow, collections::BTreeMap, mem, rc::Rc};

use bytes::Bytes;
use curia_fsm::records::packed;
use curia_state::{
    RecordRow, Tables,
    index::Key,
    records::{Check, Node, Service},
    schema::{Checks, Nodes, Services},
    table::TableDef,
};
use serde::{Deserialize, Serialize};
use wire::Index;

use super::{
    About, CatalogQuery, Narrow, Plan, ShownCheck, ShownNode, ShownService, Totals,
    select::Narrowed,
};
use crate::{
    Document, QueryFamily, TooLong, append,
    list::{Rows, SLICE_BYTES, SLICE_ROWS, Slices},
    work,
};

/// Most of a failing check's name, and of the first line of its output, that a row has; bytes.
pub(super) const EXCERPT_BYTES_MAX: usize = 200;

/// A query for the inventory, which only servers send. The result of the first two is a list of [`InventoryRow`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InventoryQuery {
    /// Each node is followed by a row `Instance` for each of its services.
    Brief,
    /// Each node is followed by its rows `Service`, and then by its rows `Check`.
    Full,
    /// The summary of each service.
    ServiceSummaries {
        /// Whether the names of the nodes are left out.
        is_brief: bool,
    },
    /// The brief summary of each node.
    NodeSummaries,
}

/// A row of the inventory. `T` is a part that readers need not parse.
#[derive(Debug, Serialize, Deserialize)]
pub enum InventoryRow<'a, T> {
    /// A node's name, its datacenter, its own checks (none in the full list), and the node as Consul shows it.
    #[serde(rename = "n")]
    Node(
        #[serde(borrow)] Cow<'a, str>,
        #[serde(borrow)] Cow<'a, str>,
        Health,
        T,
    ),
    /// An instance's service name, kind, `external-source`, own checks and tags.
    #[serde(rename = "i")]
    Instance(
        #[serde(borrow)] Cow<'a, str>,
        #[serde(borrow)] Cow<'a, str>,
        #[serde(borrow)] Cow<'a, str>,
        Health,
        T,
    ),
    /// An instance's service name, and the instance as Consul shows it.
    #[serde(rename = "s")]
    Service(#[serde(borrow)] Cow<'a, str>, T),
    /// A check's service name, which is empty for a check of the node, and the check as Consul shows it.
    #[serde(rename = "c")]
    Check(#[serde(borrow)] Cow<'a, str>, T),
}

/// Some checks: how many are passing, warning and critical, and the first of the worst unless all pass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health(pub [u64; 3], pub Option<Box<FailingCheck>>);

/// An excerpt of a check that does not pass.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FailingCheck {
    /// Its node.
    pub node: String,
    /// The start of its name.
    pub name: String,
    /// The start of the first line of its output.
    pub output: String,
}

impl Health {
    /// The position of the worst status among the counts; 0 without checks.
    pub fn worst(&self) -> usize {
        self.0.iter().rposition(|count| *count > 0).unwrap_or(0)
    }

    /// Adds other checks.
    pub fn merge(&mut self, other: &Self) {
        if other.worst() > self.worst() {
            self.1.clone_from(&other.1);
        }
        for (count, added) in self.0.iter_mut().zip(other.0) {
            *count += added;
        }
    }

    pub(super) fn add(&mut self, check: &Check) {
        let status = match &*check.status {
            "passing" => 0,
            "warning" => 1,
            _ => 2,
        };
        if status > self.worst() {
            let output = excerpt(check.output.trim_start());
            self.1 = Some(Box::new(FailingCheck {
                node: check.node.clone(),
                name: excerpt(&check.name).to_owned(),
                output: output.lines().next().unwrap_or_default().to_owned(),
            }));
        }
        self.0[status] += 1;
    }
}

fn excerpt(text: &str) -> &str {
    let mut ends = (0..=text.len().min(EXCERPT_BYTES_MAX)).rev();
    &text[..ends.find(|at| text.is_char_boundary(*at)).unwrap_or(0)]
}

impl InventoryQuery {
    /// The body of a record query.
    pub fn encode(self) -> Bytes {
        QueryFamily::Inventory.tagged(&packed(&self))
    }

    pub(crate) fn index(tables: &Tables) -> Index {
        tables.max_index(&[Nodes::NAME, Services::NAME, Checks::NAME])
    }

    pub(crate) fn plan(self) -> Plan {
        let (about, narrow) = (About::Nodes, Narrow::default());
        Plan {
            inventory: Some(self),
            ..Plan::plain(CatalogQuery { about, narrow })
        }
    }

    /// The first slice of the result, without the cache.
    pub fn begin(self, tables: &Tables) -> Result<Document, TooLong> {
        self.plan().made(tables).begin(tables)
    }

    /// The rows of the nodes whose primary keys start with `within`.
    pub(super) fn list(
        self,
        tables: &Tables,
        narrowed: Rc<Narrowed>,
        within: &[u8],
    ) -> Box<dyn Slices> {
        Box::new(Inventory {
            query: self,
            nodes: Rows::within(tables, within),
            current: None,
            writer: Writer {
                narrowed,
                is_empty: true,
            },
        })
    }
}

struct Inventory {
    query: InventoryQuery,
    nodes: Rows<Nodes>,
    current: Option<Current>,
    writer: Writer,
}

/// The node whose rows are being written.
struct Current {
    node: RecordRow<Node>,
    is_written: bool,
    services: Rows<Services>,
    checks: Rows<Checks>,
    /// The checks so far: the node's own, and the others by the key of their service's id.
    own: Health,
    by_service: BTreeMap<Vec<u8>, Health>,
    /// For the node's summary.
    totals: Totals,
}

struct Writer {
    narrowed: Rc<Narrowed>,
    is_empty: bool,
}

impl Writer {
    fn write<T: Serialize>(
        &mut self,
        names: (&str, &str),
        row: &InventoryRow<'_, T>,
        out: &mut Vec<u8>,
    ) {
        self.write_with(names, out, |out| append(row, out));
    }

    fn write_with(&mut self, names: (&str, &str), out: &mut Vec<u8>, row: impl Fn(&mut Vec<u8>)) {
        out.push(match mem::take(&mut self.is_empty) {
            true => b'[',
            false => b',',
        });
        let start = out.len();
        row(out);
        self.narrowed.record(names, start..out.len());
    }
}

fn key_of(name: &str) -> Vec<u8> {
    Key::default().lower(name).as_bytes().to_vec()
}

impl Current {
    fn new(tables: &Tables, node: RecordRow<Node>) -> Self {
        let key = key_of(&node.node);
        Self {
            node,
            is_written: false,
            services: Rows::within(tables, &key),
            checks: Rows::within(tables, &key),
            own: Health::default(),
            by_service: BTreeMap::new(),
            totals: Totals::default(),
        }
    }

    /// Once the checks are counted: counts one instance, or writes the summary and returns false.
    fn summarize(&mut self, tables: &Tables, writer: &mut Writer, out: &mut Vec<u8>) -> bool {
        let service = self.services.next_row(tables);
        if let Some(service) = &service {
            let health = self.by_service.remove(&key_of(&service.id));
            (self.totals).add_instance(&health.unwrap_or_default(), &self.own);
            return true;
        }
        let mut totals = Totals::default();
        totals.add_node(&self.own);
        totals.add(&self.totals);
        writer.write_with((&self.node.node, ""), out, |out| {
            append(&ShownNode::new(&self.node), out);
            out.pop();
            totals.close_object(out);
        });
        false
    }

    /// Counts or writes one record. Returns false if none is left.
    fn step(
        &mut self,
        query: InventoryQuery,
        tables: &Tables,
        writer: &mut Writer,
        out: &mut Vec<u8>,
    ) -> bool {
        let (node, is_brief) = (&*self.node.node, query != InventoryQuery::Full);
        if !self.is_written {
            if is_brief && let Some(check) = self.checks.next_row(tables) {
                match &*check.service_id {
                    "" => self.own.add(&check),
                    id => self.by_service.entry(key_of(id)).or_default().add(&check),
                }
                return true;
            }
            if query == InventoryQuery::NodeSummaries {
                return self.summarize(tables, writer, out);
            }
            let (datacenter, own) = (&*self.node.datacenter, mem::take(&mut self.own));
            let shown = ShownNode::new(&self.node);
            let row = InventoryRow::Node(node.into(), datacenter.into(), own, shown);
            writer.write((node, ""), &row, out);
            self.is_written = true;
        } else if let Some(service) = self.services.next_row(tables) {
            let name = &*service.service;
            if is_brief {
                let health = self.by_service.remove(&key_of(&service.id));
                let row = instance(&service, health.unwrap_or_default());
                writer.write((node, name), &row, out);
            } else {
                let row = InventoryRow::Service(name.into(), ShownService::new(&service));
                writer.write((node, name), &row, out);
            }
        } else if !is_brief && let Some(check) = self.checks.next_row(tables) {
            let name = &*check.service_name;
            let row = InventoryRow::Check(name.into(), ShownCheck::new(&check));
            writer.write((node, name), &row, out);
        } else {
            return false;
        }
        true
    }
}

fn instance(service: &Service, health: Health) -> InventoryRow<'_, &[String]> {
    let source = service.meta.get("external-source").map_or("", |it| it);
    let (name, kind) = (&*service.service, &*service.kind);
    InventoryRow::Instance(
        name.into(),
        kind.into(),
        source.into(),
        health,
        &service.tags[..],
    )
}

impl Slices for Inventory {
    fn next(&mut self, tables: &Tables, out: &mut Vec<u8>) -> bool {
        let (start, mut goes_on) = (out.len(), true);
        for _ in 0..SLICE_ROWS {
            work::visited(1);
            let current = self.current.as_mut();
            if !current.is_some_and(|it| it.step(self.query, tables, &mut self.writer, out)) {
                let node = self.nodes.next_row(tables);
                self.current = node.map(|node| Current::new(tables, node));
                goes_on = self.current.is_some();
            }
            if !goes_on || out.len() >= start + SLICE_BYTES {
                break;
            }
        }
        work::rendered(out.len() - start);
        if !goes_on {
            out.extend(self.writer.is_empty.then_some(b'['));
            out.push(b']');
        }
        goes_on
    }
}
