//! Filters and sorts the rows of a catalog result.

use std::{borrow::Cow, cell::RefCell, ops::Range};

use curia_fsm::catalog::nodes;
use curia_state::locality;
use curia_state::{
    RecordRow, Tables,
    index::Arg,
    records::{Coord, Coordinate, Service},
    schema::{COORDINATES_NODE, InSchema, NODES_META, Nodes},
    tree::Keyed,
};
use curia_syntax::filter::{
    FILTER_REGEX_BYTES_MAX, FILTER_REGEXES_BYTES_MAX, FILTER_REGEXES_MAX, Filter, FilterError,
    Selectable, Shape,
};
use serde::{Deserialize, Serialize};

use super::{InventoryQuery, layout::Layout, plan::Order, tally::Tallies};
use crate::{
    append,
    list::{FILTERED_ROWS, Rows, SLICE_ROWS},
    prepared::ServiceQuery,
    work,
};

/// Length of an expression whose tests together cost as much as reading a row once, bytes.
const FILTER_BYTES_PER_REREAD: usize = 1024;
/// What a regular expression counts for. Most are faster, but one that fills its cache is far slower.
const REREADS_PER_REGEX: usize = 4;
/// Most pairs of `node_meta` that are tried in the index of nodes.
const INDEXED_PAIRS_MAX: usize = 4;

/// What narrows and orders an answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Narrow {
    /// An expression that rows must fulfil; empty for all.
    pub filter: String,
    /// Pairs that a row's node must have in its meta.
    pub node_meta: Vec<(String, String)>,
    /// The node that the nearest rows come first from; empty for the order of names.
    pub near: String,
}

impl Narrow {
    pub(super) fn filter(&self, shape: &Shape) -> Result<Filter, FilterError> {
        work::visited(self.filter.len() / 16);
        work::compiled(self.regexes());
        Filter::parse(&self.filter, shape)
    }

    /// How many times more than the simplest filter this one may read a row.
    pub(super) fn rereads(&self) -> usize {
        self.filter.len() / FILTER_BYTES_PER_REREAD + self.regexes() * REREADS_PER_REGEX
    }

    /// The most regular expressions that the filter can have. One with a count of repetition can be as large as several.
    fn regexes(&self) -> usize {
        const LARGEST: usize =
            FILTER_REGEX_BYTES_MAX * FILTER_REGEXES_MAX / FILTER_REGEXES_BYTES_MAX;
        let each = if self.filter.contains('{') {
            LARGEST
        } else {
            1
        };
        (self.filter.matches("matches").count() * each).min(FILTER_REGEXES_MAX)
    }
}

/// The compiled selection and the order of a list.
#[derive(Default)]
pub(super) struct Narrowed {
    pub(super) node_meta: Vec<(String, String)>,
    /// The address that the rows have, in a reverse lookup.
    pub(super) address: Option<String>,
    pub(super) prepared: Option<ServiceQuery>,
    pub(super) inventory: Option<InventoryQuery>,
    pub(super) is_endpoints: bool,
    pub(super) order: Order,
    pub(super) filter: Filter,
    /// See [`Narrow::rereads`].
    pub(super) rereads: usize,
    /// Where the rows were written, if the result is to be cached.
    pub(super) layout: RefCell<Option<Layout>>,
    pub(super) tallies: RefCell<Tallies>,
}

impl Narrowed {
    /// As [`Layout::add`].
    pub(super) fn record(&self, (node, service): (&str, &str), text: Range<usize>) {
        if let Some(layout) = &mut *self.layout.borrow_mut() {
            layout.add(node, service, text);
        }
    }

    /// Whether a row, as it is shown, passes the filter.
    pub(super) fn passes(&self, row: &impl Selectable) -> bool {
        self.filter.selects(row)
    }

    /// Appends a row, as it is shown, if it passes the filter. Returns how much of the `bytes` of its records
    /// the filter had to look at.
    pub(super) fn write(
        &self,
        row: &(impl Selectable + Serialize),
        bytes: usize,
        out: &mut Vec<u8>,
    ) -> usize {
        if self.passes(row) {
            append(row, out);
        }
        self.looked_at(bytes)
    }

    /// How much of the `bytes` of a row's records the filter has to look at.
    pub(super) fn looked_at(&self, bytes: usize) -> usize {
        match self.filter.is_empty() {
            true => 0,
            false => bytes * (1 + self.rereads),
        }
    }

    /// How many other rows one costs.
    pub(super) fn cost(&self) -> usize {
        match self.filter.is_empty() {
            true => 1,
            false => FILTERED_ROWS,
        }
    }

    /// The rows to look at. `rows_of` finds those of the node with a primary key, or of all nodes for an empty one.
    /// If `node_meta` selects few nodes of a long list, only their rows are read.
    pub(super) fn candidates<D: InSchema>(
        &self,
        tables: &Tables,
        within: &[u8],
        rows_of: impl Fn(&[u8]) -> Rows<D>,
    ) -> Rows<D> {
        if self.node_meta.is_empty()
            || !within.is_empty()
            || rows_of(within).has_at_most(tables, SLICE_ROWS, |_| ())
        {
            return rows_of(within);
        }
        for pair in self.node_meta.iter().take(INDEXED_PAIRS_MAX) {
            let mut nodes = Vec::new();
            let found = Rows::<Nodes>::under(tables, &NODES_META, pair);
            if found.has_at_most(tables, SLICE_ROWS, |node| nodes.push(node.clone())) {
                work::visited(nodes.len());
                return Rows::Chained(nodes.iter().map(|node| rows_of(node.key())).collect());
            }
        }
        rows_of(within)
    }

    /// Whether a row of this node stays.
    pub(super) fn has_node(&self, tables: &Tables, node: &str) -> bool {
        let pairs = &self.node_meta;
        work::visited(pairs.len() / 8);
        pairs.is_empty()
            || nodes::get(tables, node).is_some_and(|node| {
                pairs
                    .iter()
                    .all(|(key, value)| !locality::is_key(key) && node.meta.get(key) == Some(value))
            })
    }
}

/// Whether an instance has, or lacks, each of some tags, in any case.
pub(crate) fn matches_tags<'a>(
    service: &Service,
    mut wanted: impl ExactSizeIterator<Item = (&'a str, bool)>,
) -> bool {
    if wanted.len() == 0 {
        return true;
    }
    work::visited((wanted.len() + service.tags.len()) / 8);
    let mut tags = Vec::from_iter(service.tags.iter().map(|tag| lowercase(tag)));
    tags.sort_unstable();
    wanted.all(|(tag, has)| tags.binary_search(&lowercase(tag)).is_ok() == has)
}

/// Most tags are in lower case already, and need no copy.
fn lowercase(tag: &str) -> Cow<'_, str> {
    let is_lower = |byte: u8| byte.is_ascii() && !byte.is_ascii_uppercase();
    if tag.bytes().all(is_lower) {
        tag.into()
    } else {
        tag.to_lowercase().into()
    }
}

/// A node that the distance of others is taken from: Consul's round trip times.
pub(super) struct Near {
    node: String,
    /// The node's known coordinates.
    places: Vec<RecordRow<Coordinate>>,
}

impl Near {
    /// `None` if no node is named.
    pub(super) fn new(tables: &Tables, node: &str) -> Option<Self> {
        (!node.is_empty()).then(|| Self {
            node: node.to_owned(),
            places: coordinates(tables, node),
        })
    }

    /// Rises with the distance: 0 for the node itself, greatest for a node without a coordinate.
    pub(super) fn rank(&self, tables: &Tables, node: &str) -> u64 {
        if node.eq_ignore_ascii_case(&self.node) {
            return 0;
        }
        let seconds = match self.places.is_empty() {
            true => f64::INFINITY,
            false => distance_s(&self.places, &coordinates(tables, node)),
        };
        // Not negative, so the bits sort as the numbers do.
        seconds.max(0.0).to_bits().max(1)
    }
}

fn coordinates(tables: &Tables, node: &str) -> Vec<RecordRow<Coordinate>> {
    work::visited(1);
    let mut found = Vec::new();
    tables
        .coordinates
        .find(&COORDINATES_NODE, &[Arg::Text(node)], |place| {
            found.push(place.clone());
            true
        })
        .expect("the query fits the index");
    found
}

/// Round trip between two nodes, seconds, by the first segment that both are in.
fn distance_s(from: &[RecordRow<Coordinate>], to: &[RecordRow<Coordinate>]) -> f64 {
    let both = from.iter().find_map(|from| {
        let to = to.iter().find(|to| to.segment == from.segment)?;
        Some(between_s(&from.coord, &to.coord))
    });
    both.unwrap_or(f64::INFINITY)
}

/// Vivaldi: the distance in space and both heights, adjusted unless that leaves nothing.
fn between_s(a: &Coord, b: &Coord) -> f64 {
    if a.vec.len() != b.vec.len() {
        return f64::INFINITY;
    }
    let squares = a.vec.iter().zip(&b.vec).map(|(a, b)| (a - b) * (a - b));
    let raw = squares.sum::<f64>().sqrt() + a.height + b.height;
    let adjusted = raw + a.adjustment + b.adjustment;
    let seconds = if adjusted > 0.0 { adjusted } else { raw };
    if seconds.is_nan() {
        f64::INFINITY
    } else {
        seconds
    }
}
