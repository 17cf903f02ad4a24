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
//! Invariant: a slice ends after [`SLICE_ROWS`] rows, [`SLICE_BYTES`] or [`SLICE_WORK`], whichever comes first.

use std::{cmp::Ordering, collections::VecDeque, mem, rc::Rc, vec};

use bytes::Bytes;
use curia_state::{Tables, index::Lookup, schema::InSchema, table::Found, tree::Cursor};
use wire::limits;

use crate::{Document, TooLong, document::Source, shared::ARRAY, work};

/// Rows that a slice looks at: well under a millisecond. (Tests use few, so that all lists have several
/// slices.)
pub(crate) const SLICE_ROWS: usize = if cfg!(test) { 2 } else { 512 };
/// How many other rows one costs that a filter looks at.
pub(crate) const FILTERED_ROWS: usize = 2;
/// Text that a slice writes, with the records that a filter looks at, bytes; its last row may go beyond.
pub(crate) const SLICE_BYTES: usize = 64 * 1024;
/// The [work] of a slice whose rows have many checks or tags to look at; its last row may go beyond.
pub(crate) const SLICE_WORK: u64 = 1024;

/// A document in the making.
pub(crate) trait Slices {
    /// Appends the next slice, which may be empty; false if it was the last. `tables` are the same
    /// state each time.
    fn next(&mut self, tables: &Tables, out: &mut Vec<u8>) -> bool;

    /// Whether it is the rows of a snapshot archive.
    fn is_archive(&self) -> bool {
        false
    }
}

impl Slices for curia_archive::Stream {
    fn next(&mut self, tables: &Tables, out: &mut Vec<u8>) -> bool {
        work::visited(SLICE_ROWS);
        self.next_slice(tables, SLICE_ROWS, SLICE_BYTES, out)
    }

    fn is_archive(&self) -> bool {
        true
    }
}

/// The result of a query.
pub(crate) enum Made {
    /// One thing, made in one go.
    Whole(Vec<u8>),
    /// Any number of rows.
    Listed(Box<dyn Slices>),
}

/// One part of a document after another.
impl Slices for VecDeque<Enclosed> {
    fn next(&mut self, tables: &Tables, out: &mut Vec<u8>) -> bool {
        while self.pop_front_if(|part| !part.next(tables, out)).is_some() {}
        !self.is_empty()
    }
}

/// A list with text before and after it.
pub(crate) struct Enclosed {
    pub head: Bytes,
    pub list: Box<dyn Slices>,
    pub tail: Bytes,
}

impl Slices for Enclosed {
    fn next(&mut self, tables: &Tables, out: &mut Vec<u8>) -> bool {
        out.extend_from_slice(&mem::take(&mut self.head));
        let goes_on = self.list.next(tables, out);
        if !goes_on {
            out.extend_from_slice(&self.tail);
        }
        goes_on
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

    /// The first slice of the document.
    pub fn begin(self, tables: &Tables) -> Result<Document, TooLong> {
        let mut list = match self {
            Self::Whole(json) => {
                work::rendered(json.len());
                let fits = json.len() <= limits::DOCUMENT_BYTES_MAX;
                return (fits.then(|| Document::new(json.into(), None))).ok_or(TooLong);
            }
            Self::Listed(list) => list,
        };
        let mut text = Vec::new();
        let goes_on = list.next(tables, &mut text);
        let rest = goes_on.then(|| Source::Streamed(Rc::new(tables.frozen()), list));
        Ok(Document::new(text.into(), rest))
    }
}

/// Rows to go through, as they were at one moment.
pub(crate) enum Rows<D: InSchema> {
    /// By their primary keys.
    Keyed(Cursor<D::Row>),
    /// By an index.
    Found(Found),
    /// Ranked.
    Sorted(vec::IntoIter<(u128, D::Row)>),
    /// Those of several ranges, one after another.
    Chained(VecDeque<Self>),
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

    /// The next row.
    pub fn next_row(&mut self, tables: &Tables) -> Option<D::Row> {
        let mut next = None;
        self.scan(tables, |row| {
            next = Some(row.clone());
            false
        });
        next
    }

    /// Calls `each` with the next rows until it returns false. False itself at the end.
    pub fn scan(&mut self, tables: &Tables, mut each: impl FnMut(&D::Row) -> bool) -> bool {
        self.scan_dyn(tables, &mut each)
    }

    /// It takes a trait object, because each type of closure would compile it again.
    #[inline(never)]
    fn scan_dyn(&mut self, tables: &Tables, each: &mut dyn FnMut(&D::Row) -> bool) -> bool {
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
            Self::Chained(parts) => {
                let mut goes_on = true;
                while goes_on && let Some(part) = parts.front_mut() {
                    let has_more = part.scan_dyn(tables, &mut |row| {
                        goes_on = each(row);
                        goes_on
                    });
                    if !has_more {
                        parts.pop_front();
                    }
                }
                !goes_on
            }
        }
    }

    /// Calls `each` with all rows if there are at most `rows_max`, and otherwise with some. Returns which it was.
    pub fn has_at_most(
        mut self,
        tables: &Tables,
        rows_max: usize,
        mut each: impl FnMut(&D::Row),
    ) -> bool {
        let mut rows = 0;
        let mut has_more = true;
        while has_more && rows <= rows_max {
            has_more = self.scan(tables, |row| {
                each(row);
                rows += 1;
                rows <= rows_max
            });
        }
        work::visited(rows / 4);
        rows <= rows_max
    }
}

/// A list of rows.
pub(crate) struct List<D: InSchema> {
    rows: Rows<D>,
    write: Write<D::Row>,
    cost: usize,
    order: Option<Sorting<D>>,
    brackets: [u8; 2],
    written: u64,
    limit: u64,
}

type Write<R> = Box<dyn Fn(&Tables, &R, &mut Vec<u8>) -> usize>;
type Rank<R> = Box<dyn Fn(&Tables, &R) -> u128>;
type Sort<R> = Box<dyn Fn(&mut [(u128, R)])>;

/// Rows that are being sorted.
struct Sorting<D: InSchema> {
    rank: Rank<D::Row>,
    /// A trait object, so that only the tables that are sorted compile a sort.
    sort: Sort<D::Row>,
    ranked: Vec<(u128, D::Row)>,
}

fn sort_ranked<R>(ranked: &mut [(u128, R)], then: fn(&R, &R) -> Ordering) {
    ranked.sort_by(|a, b| a.0.cmp(&b.0).then_with(|| then(&a.1, &b.1)));
}

impl<D: InSchema> List<D> {
    /// As [`Made::of`]; `write` returns how many bytes a filter had to look at.
    pub fn new(
        rows: Rows<D>,
        write: impl Fn(&Tables, &D::Row, &mut Vec<u8>) -> usize + 'static,
    ) -> Self {
        Self {
            rows,
            write: Box::new(write),
            cost: 1,
            order: None,
            brackets: ARRAY,
            written: 0,
            limit: u64::MAX,
        }
    }

    /// The same with rows of which one costs as much as so many others.
    pub fn costing(self, cost: usize) -> Self {
        Self { cost, ..self }
    }

    /// The same between other brackets.
    pub fn between(self, brackets: [u8; 2]) -> Self {
        Self { brackets, ..self }
    }

    /// The same with at most `limit` rows; all for 0.
    pub fn limited(self, limit: u64) -> Self {
        let limit = if limit == 0 { u64::MAX } else { limit };
        Self { limit, ..self }
    }

    /// The same in the order of `rank`, and of `then` within a rank. Equals stay as they are.
    pub fn sorted(
        self,
        rank: impl Fn(&Tables, &D::Row) -> u128 + 'static,
        then: fn(&D::Row, &D::Row) -> Ordering,
    ) -> Self {
        let order = Some(Sorting::<D> {
            rank: Box::new(rank),
            sort: Box::new(move |ranked| sort_ranked(ranked, then)),
            ranked: Vec::new(),
        });
        Self { order, ..self }
    }

    /// The list, to be made.
    pub fn made(self) -> Made {
        Made::Listed(Box::new(self))
    }
}

impl<D: InSchema> Slices for List<D> {
    fn next(&mut self, tables: &Tables, out: &mut Vec<u8>) -> bool {
        let (mut left, end) = (SLICE_ROWS, work::spent() + SLICE_WORK);
        let less = |left: usize, cost| {
            if work::spent() < end {
                left.saturating_sub(cost)
            } else {
                0
            }
        };
        if let Some(Sorting { rank, sort, ranked }) = &mut self.order {
            while self.rows.scan(tables, |row| {
                ranked.push((rank(tables, row), row.clone()));
                work::visited(1);
                left = less(left, 1);
                left > 0
            }) {
                if left == 0 {
                    return true;
                }
            }
            // In one go: a few milliseconds for a hundred thousand.
            sort(ranked);
            self.rows = Rows::Sorted(mem::take(ranked).into_iter());
            self.order = None;
        }
        let (start, [open, close]) = (out.len(), self.brackets);
        let (mut looked_at, mut goes_on, full) = (0, true, start + SLICE_BYTES);
        while goes_on && left > 0 && out.len() + looked_at < full {
            goes_on = self.rows.scan(tables, |row| {
                let before = out.len();
                out.push(if self.written == 0 { open } else { b',' });
                looked_at += (self.write)(tables, row, out);
                match out.len() == before + 1 {
                    true => out.truncate(before),
                    false => self.written += 1,
                }
                work::visited(self.cost);
                left = less(left, self.cost);
                left > 0 && out.len() + looked_at < full && self.written < self.limit
            }) && self.written < self.limit;
        }
        work::rendered(out.len() - start + looked_at);
        if !goes_on {
            if self.written == 0 {
                out.push(open);
            }
            out.push(close);
        }
        goes_on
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
        for (bytes, others, expected) in
            [(1, 0, SLICE_ROWS), (SLICE_BYTES, 0, 1), (1, SLICE_WORK, 1)]
        {
            let seen = Rc::new(Cell::new(0));
            let counted = Rc::clone(&seen);
            let rows = Rows::<Nodes>::all(store.tables());
            let list = List::new(rows, move |_, _, _| {
                counted.set(counted.get() + 1);
                work::visited(others as usize);
                bytes
            });
            let begun = list.made().begin(store.tables()).unwrap();
            assert!(begun.rest.is_some());
            assert_eq!(seen.get(), expected);
            assert_eq!(begun.whole(), b"[]");
        }
    }
}
