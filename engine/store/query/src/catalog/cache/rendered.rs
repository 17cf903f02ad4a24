//! Brings a rendered result up to date by rendering only the nodes that changed.
//!
//! Every row of a catalog list depends on the records of one node only: the node, its services and its checks.
//! The list is ordered by node. So the rows of a changed node can be rendered alone and put in place of the old
//! ones. If they are the same, the text is kept, and stays shared with earlier readers.

use std::{cell::RefCell, collections::BTreeSet, rc::Rc};

use bytes::Bytes;
use curia_state::{Tables, index::Key};

use super::{
    Outcome,
    changes::{ChangeLog, Table},
};
use crate::{
    catalog::{
        About, CatalogQuery, Narrow, by_uuid,
        layout::{Layout, Span, node_key},
        select::Narrowed,
    },
    list::Made,
};

/// Most changed nodes for which a short list is updated; rendering it again costs less. For a longer list the
/// limit is its number of rows.
pub(super) const UPDATE_NODES_MAX: usize = 64;
/// Most rows that an update visits, which happens in the shard's turn.
pub(super) const UPDATE_ROWS_MAX: usize = 2048;
/// Most text that an update renders, with the records that a filter looks at, bytes.
pub(super) const UPDATE_BYTES_MAX: usize = 256 * 1024;

/// A complete result.
#[derive(Debug)]
pub(super) struct Rendered {
    pub(super) text: Bytes,
    /// In the order of their nodes. Empty for a result that is no list of rows.
    spans: Vec<Span>,
    /// The memory of `spans`, bytes.
    spans_bytes: usize,
    /// Rows that rendering it visited.
    rows: usize,
    /// The number of changes that it includes.
    pub(super) seen: u64,
}

/// Selects the rows of `question` in the order of `narrow`, and records their layout. `None` for an invalid filter.
pub(super) fn recording(question: &CatalogQuery, narrow: Narrow) -> Option<Rc<Narrowed>> {
    let filter = narrow.filter(question.shape()).ok()?;
    Some(Rc::new(Narrowed {
        layout: RefCell::new(Some(Layout::default())),
        ..Narrowed::new(narrow, filter)
    }))
}

fn take_layout(narrowed: &Narrowed) -> Layout {
    narrowed.layout.take().expect("it comes from `recording`")
}

impl Rendered {
    /// The result that was rendered with `narrowed`, on the state after `seen` changes.
    pub(super) fn new(mut text: Vec<u8>, narrowed: &Narrowed, seen: u64) -> Self {
        let Layout {
            mut spans, rows, ..
        } = take_layout(narrowed);
        spans.sort_unstable_by(|a, b| a.node.cmp(&b.node));
        spans.shrink_to_fit();
        text.shrink_to_fit();
        Self {
            text: text.into(),
            spans_bytes: bytes_of(&spans),
            spans,
            rows,
            seen,
        }
    }

    /// Its memory, bytes.
    pub(super) fn bytes(&self) -> usize {
        self.text.len() + self.spans_bytes
    }

    /// Makes it the result on `tables`, the state after all `changes`. `None` if it must be rendered again.
    pub(super) fn update(
        &mut self,
        question: &CatalogQuery,
        tables: &Tables,
        changes: &ChangeLog,
    ) -> Option<Outcome> {
        let nodes_max = UPDATE_NODES_MAX.max(self.rows).max(self.spans.len());
        let mut nodes = BTreeSet::new();
        for (table, node) in changes.since(self.seen)? {
            if reads(question, *table) {
                nodes.insert(node);
                if *table == Table::Coordinates || nodes.len() > nodes_max {
                    return None;
                }
            }
        }
        let outcome = match &question.about {
            _ if nodes.is_empty() => Outcome::Hit,
            About::Services => return None,
            About::Node { node } | About::NodeServices { node } => {
                let may_differ = by_uuid(node) || nodes.contains(&node_key(node));
                (!may_differ).then_some(Outcome::Hit)?
            }
            _ => self.update_rows(question, tables, &nodes)?,
        };
        self.seen = changes.count();
        Some(outcome)
    }

    fn update_rows(
        &mut self,
        question: &CatalogQuery,
        tables: &Tables,
        nodes: &BTreeSet<&Key>,
    ) -> Option<Outcome> {
        let (text, spans) = render(question, tables, nodes)?;
        let is_same = |node| rows_of(&self.text, &self.spans, node) == rows_of(&text, &spans, node);
        if nodes.iter().copied().all(is_same) {
            return Some(Outcome::Hit);
        }
        // The place of a new node in an order by distance depends on all other nodes.
        if !question.narrow.near.is_empty() {
            return None;
        }
        self.splice(nodes, &text, spans);
        Some(Outcome::Update)
    }

    /// Replaces the rows of `nodes` by `new_spans` of `new_text`.
    fn splice(&mut self, nodes: &BTreeSet<&Key>, new_text: &[u8], new_spans: Vec<Span>) {
        let mut text = Vec::with_capacity(self.text.len() + new_text.len());
        let mut spans = Vec::with_capacity(self.spans.len() + new_spans.len());
        text.push(b'[');
        let mut push = |from: &[u8], span: Span| {
            if !spans.is_empty() {
                text.push(b',');
            }
            let start = text.len();
            text.extend_from_slice(&from[span.text]);
            spans.push(Span {
                node: span.node,
                text: start..text.len(),
            });
        };
        let mut new_spans = new_spans.into_iter().peekable();
        for old in std::mem::take(&mut self.spans) {
            while let Some(new) = new_spans.next_if(|new| new.node < old.node) {
                push(new_text, new);
            }
            if !nodes.contains(&old.node) {
                push(&self.text, old);
            }
        }
        new_spans.for_each(|new| push(new_text, new));
        text.push(b']');
        text.shrink_to_fit();
        self.text = text.into();
        self.spans_bytes = bytes_of(&spans);
        self.spans = spans;
    }
}

/// Whether the result of a query depends on a table.
fn reads(question: &CatalogQuery, table: Table) -> bool {
    let of_checks = matches!(
        question.about,
        About::ChecksOfNode { .. } | About::ChecksOfService { .. } | About::ChecksInState { .. }
    );
    match table {
        Table::Nodes => true,
        Table::Services => !of_checks && question.about != About::Nodes,
        Table::Checks => of_checks || matches!(question.about, About::Health(_)),
        Table::Coordinates => !question.narrow.near.is_empty(),
    }
}

/// Renders the rows that `nodes` have in a list. `None` beyond the limits of an update.
fn render(
    question: &CatalogQuery,
    tables: &Tables,
    nodes: &BTreeSet<&Key>,
) -> Option<(Vec<u8>, Vec<Span>)> {
    let unordered = Narrow {
        near: String::new(),
        ..question.narrow.clone()
    };
    let narrowed = recording(question, unordered)?;
    let mut text = Vec::new();
    for node in nodes {
        let made = (question.about).made(tables, Rc::clone(&narrowed), node.as_bytes());
        let Made::Listed(mut list) = made else {
            return None;
        };
        let mut goes_on = true;
        while goes_on {
            goes_on = list.next(tables, &mut text);
            let layout = narrowed.layout.borrow();
            let layout = layout.as_ref()?;
            if layout.rows > UPDATE_ROWS_MAX || text.len() + layout.looked_at > UPDATE_BYTES_MAX {
                return None;
            }
        }
    }
    Some((text, take_layout(&narrowed).spans))
}

/// The text of a node's rows; `None` if it has none.
fn rows_of<'t>(text: &'t [u8], spans: &[Span], node: &Key) -> Option<&'t [u8]> {
    let at = spans.binary_search_by(|span| span.node.cmp(node)).ok()?;
    Some(&text[spans[at].text.clone()])
}

fn bytes_of(spans: &[Span]) -> usize {
    let keys = spans.iter().map(|span| span.node.as_bytes().len());
    size_of_val(spans) + keys.sum::<usize>()
}
