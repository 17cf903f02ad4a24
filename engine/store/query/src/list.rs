//! Produces a JSON result with any number of rows, a slice at a time.
//!
//! The caller can do other work between slices. The first slice is produced in the shard's turn, and
//! completes most lists. A longer list continues outside the shard, on the state as of that turn
//! ([`Tables::frozen`]). That state has no KV rows, so no list may read them. A row is looked up when
//! it is written; only the position is kept between slices.
//!
//! Anything that depends on all rows before the first can be written, such as their order, is also
//! computed in slices.
//!
//! Invariant: a slice ends after [`SLICE_ROWS`] rows or [`SLICE_BYTES`], whichever comes first.

use std::{fmt, rc::Rc, vec};

use bytes::Bytes;
use curia_state::{Tables, index::Lookup, schema::InSchema, table::Found, tree::Cursor};
use wire::limits;

use crate::{TooLong, catalog::Near};

/// Rows that a slice looks at: well under a millisecond. (Tests use few, so that all lists have several
/// slices.)
pub(crate) const SLICE_ROWS: usize = if cfg!(test) { 2 } else { 512 };
/// How many other rows one costs that a filter looks at.
pub(crate) const FILTERED_ROWS: usize = 2;
/// Text that a slice writes, with the records that a filter looks at, bytes; its last row may go beyond.
pub(crate) const SLICE_BYTES: usize = 64 * 1024;

/// A document in the making.
pub(crate) trait Slices {
    /// Appends the next slice, which may be empty; false if it was the last. `tables` are the same
    /// state each time.
    fn next(&mut self, tables: &Tables, out: &mut Vec<u8>) -> bool;
}

impl Slices for curia_archive::Stream {
    fn next(&mut self, tables: &Tables, out: &mut Vec<u8>) -> bool {
        self.next_slice(tables, SLICE_ROWS, SLICE_BYTES, out)
    }
}

/// The result of a query.
pub(crate) enum Made {
    /// One thing, made in one go.
    Whole(Vec<u8>),
    /// Any number of rows.
    Listed(Box<dyn Slices>),
}

/// A document as far as it was made.
#[derive(Debug)]
pub struct Document {
    /// Its beginning; all of it if there is no rest.
    pub text: Bytes,
    /// What makes the rest.
    pub rest: Option<Box<Rest>>,
}

/// What makes the rest of a document, with the state that it was begun from.
pub struct Rest(Box<dyn Pieces>);

/// The source of a [`Rest`].
pub(crate) trait Pieces {
    /// As [`Rest::next_piece`].
    fn next_piece(&mut self) -> (Bytes, bool);
}

/// An unfinished list, and the state that it reads.
pub(crate) struct Unfinished {
    pub tables: Rc<Tables>,
    pub list: Box<dyn Slices>,
}

impl Pieces for Unfinished {
    fn next_piece(&mut self) -> (Bytes, bool) {
        let mut text = Vec::new();
        let goes_on = self.list.next(&self.tables, &mut text);
        (text.into(), goes_on)
    }
}

impl fmt::Debug for Rest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rest").finish_non_exhaustive()
    }
}

impl Rest {
    pub(crate) fn new(pieces: impl Pieces + 'static) -> Box<Self> {
        Box::new(Self(Box::new(pieces)))
    }

    /// The next piece, which may be empty, and whether more follows. Renders at most one slice.
    pub fn next_piece(&mut self) -> (Bytes, bool) {
        self.0.next_piece()
    }

    /// Appends the next slice, which may be empty; false if it was the last.
    pub fn next_slice(&mut self, out: &mut Vec<u8>) -> bool {
        let (piece, goes_on) = self.next_piece();
        out.extend_from_slice(&piece);
        goes_on
    }
}

impl Document {
    /// The complete result, produced in one call, for callers that can afford to block.
    pub fn whole(self) -> Vec<u8> {
        let mut text = self.text.to_vec();
        if let Some(mut rest) = self.rest {
            while rest.next_slice(&mut text) {}
        }
        text
    }
}

impl Made {
    /// A list of what `write` appends for each row; a row that it appends nothing for is left out.
    pub fn of<D: InSchema>(
        rows: Rows<D>,
        write: impl Fn(&Tables, &D::Row, &mut Vec<u8>) + 'static,
    ) -> Self {
        let write = move |tables: &Tables, row: &D::Row, out: &mut Vec<u8>| {
            write(tables, row, out);
            0
        };
        List::new(rows, write).made()
    }

    /// The document as far as one slice goes.
    pub fn begin(self, tables: &Tables) -> Result<Document, TooLong> {
        let mut list = match self {
            Self::Whole(json) if json.len() > limits::DOCUMENT_BYTES_MAX => return Err(TooLong),
            Self::Whole(json) => {
                let text = json.into();
                return Ok(Document { text, rest: None });
            }
            Self::Listed(list) => list,
        };
        let mut text = Vec::new();
        let goes_on = list.next(tables, &mut text);
        let rest = goes_on.then(|| {
            let tables = Rc::new(tables.frozen());
            Rest::new(Unfinished { tables, list })
        });
        let text = text.into();
        Ok(Document { text, rest })
    }
}

/// Rows to go through, as they were at one moment.
pub(crate) enum Rows<D: InSchema> {
    /// By their primary keys.
    Keyed(Cursor<D::Row>),
    /// By an index.
    Found(Found),
    /// Ranked.
    Sorted(vec::IntoIter<(u64, D::Row)>),
}

impl<D: InSchema> Rows<D> {
    /// All rows of a table.
    pub fn all(tables: &Tables) -> Self {
        Self::within(tables, &[])
    }

    /// The rows whose primary keys start with `prefix`.
    pub fn within(tables: &Tables, prefix: &[u8]) -> Self {
        Self::Keyed(D::of(tables).view().prefix(prefix))
    }

    /// The rows under a key of an index, which is not the primary one.
    pub fn under<L: Lookup<D::Row>>(tables: &Tables, index: &L, query: L::Query<'_>) -> Self {
        Self::under_within(tables, index, query, &[])
    }

    /// Those of them whose primary keys start with `prefix`.
    pub fn under_within<L: Lookup<D::Row>>(
        tables: &Tables,
        index: &L,
        query: L::Query<'_>,
        prefix: &[u8],
    ) -> Self {
        let found = D::of(tables).found_within(index, query, prefix);
        Self::Found(found.expect("the query fits the index"))
    }

    /// Calls `each` with the next rows until it returns false. False itself at the end.
    pub fn scan(&mut self, tables: &Tables, mut each: impl FnMut(&D::Row) -> bool) -> bool {
        match self {
            Self::Keyed(cursor) => cursor.scan(each),
            Self::Found(found) => D::of(tables).scan(found, each),
            Self::Sorted(rows) => match rows.next() {
                Some((_, row)) => {
                    each(&row);
                    true
                }
                None => false,
            },
        }
    }
}

/// A list of rows.
pub(crate) struct List<D: InSchema, W> {
    rows: Rows<D>,
    write: W,
    cost: usize,
    order: Option<Order<D>>,
    is_empty: bool,
}

/// Rows that are being put in the order of their distance.
struct Order<D: InSchema> {
    near: Near,
    node: fn(&D::Row) -> &str,
    ranked: Vec<(u64, D::Row)>,
}

impl<D, W> List<D, W>
where
    D: InSchema,
    W: Fn(&Tables, &D::Row, &mut Vec<u8>) -> usize + 'static,
{
    /// As [`Made::of`]; `write` returns how many bytes a filter had to look at.
    pub fn new(rows: Rows<D>, write: W) -> Self {
        Self {
            rows,
            write,
            cost: 1,
            order: None,
            is_empty: true,
        }
    }

    /// The same with rows of which one costs as much as so many others.
    pub fn costing(self, cost: usize) -> Self {
        Self { cost, ..self }
    }

    /// The same with those rows first whose nodes are the nearest, if that is wanted. Equals stay as
    /// they are.
    pub fn nearest_first(self, near: Option<Near>, node: fn(&D::Row) -> &str) -> Self {
        let order = near.map(|near| Order {
            near,
            node,
            ranked: Vec::new(),
        });
        Self { order, ..self }
    }

    /// The list, to be made.
    pub fn made(self) -> Made {
        Made::Listed(Box::new(self))
    }
}

impl<D, W> Slices for List<D, W>
where
    D: InSchema,
    W: Fn(&Tables, &D::Row, &mut Vec<u8>) -> usize + 'static,
{
    fn next(&mut self, tables: &Tables, out: &mut Vec<u8>) -> bool {
        let mut left = SLICE_ROWS;
        if let Some(order) = &mut self.order {
            let (near, node, ranked) = (&order.near, order.node, &mut order.ranked);
            while self.rows.scan(tables, |row| {
                ranked.push((near.rank(tables, node(row)), row.clone()));
                left -= 1;
                left > 0
            }) {
                if left == 0 {
                    return true;
                }
            }
            // In one go: a few milliseconds for a hundred thousand.
            ranked.sort_by_key(|(rank, _)| *rank);
            self.rows = Rows::Sorted(std::mem::take(ranked).into_iter());
            self.order = None;
        }
        let full = out.len() + SLICE_BYTES;
        let mut looked_at = 0;
        let (write, cost, is_empty) = (&self.write, self.cost, &mut self.is_empty);
        while left > 0 && out.len() + looked_at < full {
            let goes_on = self.rows.scan(tables, |row| {
                let before = out.len();
                out.push(if *is_empty { b'[' } else { b',' });
                looked_at += write(tables, row, out);
                match out.len() == before + 1 {
                    true => out.truncate(before),
                    false => *is_empty = false,
                }
                left = left.saturating_sub(cost);
                left > 0 && out.len() + looked_at < full
            });
            if !goes_on {
                if *is_empty {
                    out.push(b'[');
                }
                out.push(b']');
                return false;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, rc::Rc};

    use curia_state::{
        Store,
        records::{Node, RecordRow},
        schema::Nodes,
    };

    use super::*;

    /// Rows that a filter rejects count towards the slice too. Otherwise one slice, produced in the
    /// shard's turn, could parse 64 records of any length.
    #[test]
    fn a_slice_ends_by_what_a_filter_looks_at_too() {
        let mut store = Store::new();
        let mut txn = store.begin();
        for name in ["a", "b", "c", "d"] {
            let node = Node {
                node: name.to_owned(),
                ..Node::default()
            };
            txn.put::<Nodes>(RecordRow::new(node).unwrap()).unwrap();
        }
        txn.commit();
        for (bytes, expected) in [(1, SLICE_ROWS), (SLICE_BYTES, 1)] {
            let seen = Rc::new(Cell::new(0));
            let counted = Rc::clone(&seen);
            let rows = Rows::<Nodes>::all(store.tables());
            let list = List::new(rows, move |_, _, _| {
                counted.set(counted.get() + 1);
                bytes
            });
            let begun = list.made().begin(store.tables()).unwrap();
            assert!(begun.rest.is_some());
            assert_eq!(seen.get(), expected);
            assert_eq!(begun.whole(), b"[]");
        }
    }
}
