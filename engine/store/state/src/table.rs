//! A table: its rows and indexes, kept consistent with each other.
//!
//! A table has its rows in a [`Tree`] by primary key, a [`PointIndex`] where that pays off, and a tree
//! of entries for each further index. Every change runs all checks that can fail before it changes anything, and
//! updates rows and indexes together.
//!
//! Only the removal of a prefix reaches the point index lazily: removing a million rows from it would
//! stall the server for half a second. The rows are cut out of the tree and the prefix is recorded as a
//! cut. Keys under it are looked up in the tree until the cut is swept: every write (and the owner,
//! when idle) removes some of the cut's rows from the point index.
//!
//! Invariant ([`Table::check`]): every index holds exactly the keys of the table's rows, except for the
//! point index's rows under a prefix that is still being swept.
//!
//! The large generic methods are never inlined. Other crates then call this crate's instance for each table, and do not
//! compile their own. Code for the point index is behind [`TableDef::POINT_INDEX`], so other tables do not compile it.

use std::{collections::VecDeque, mem};

use curia_collections::Outlined;

use crate::{
    index::{IndexDef, IndexError, Key, Keys, Lookup},
    memory::StateMemory,
    point::{DiscardedPart, POINT_BYTES_PER_ROW, PROBED_TOGETHER, PointIndex},
    row::{Row, RowError},
    schema::Kvs,
    secondary::{Entries, Secondary},
    tree::{Cursor, Graveyard, Keyed, Tree, TreeBuilder, View},
    work,
};

/// A table's declaration in the schema.
pub trait TableDef: 'static {
    /// The row type.
    type Row: Row;
    /// The table's number in snapshots and in the state digest: never changed, never reused.
    const ID: u16;
    /// The table's name, also its key in the index table.
    const NAME: &'static str;
    /// Whether rows are also found by a hash of the primary key: for tables of very many rows.
    const POINT_INDEX: bool;
    /// The primary index, by which rows are ordered: unique, and written as the row's own key.
    fn primary() -> IndexDef<Self::Row>;
    /// All other indexes.
    fn secondaries() -> Vec<IndexDef<Self::Row>>;
    /// An index by the first fields of the primary key. The rows are in its order already, so it has no entries.
    fn leading() -> Option<IndexDef<Self::Row>> {
        None
    }
    /// Whether a row is known to have no key in any of the other indexes, so that a write may skip them.
    fn is_unindexed(_row: &Self::Row) -> bool {
        false
    }
    /// Lets a row that was loaded from a snapshot share the row of its key in `kvs`, if it refers to one.
    #[inline]
    fn link(row: Self::Row, _kvs: &Table<Kvs>) -> Result<Self::Row, RowError> {
        Ok(row)
    }
}

/// Rows of a cut that a write takes out of the point index: a few microseconds.
const SWEPT_PER_WRITE: usize = if cfg!(test) { 1 } else { 8 };
/// Rows of a cut that are taken out of the point index at once; most cuts are smaller. (Tests use
/// small numbers, so that cuts are left waiting.)
const SWEPT_AT_ONCE: usize = if cfg!(test) { 1 } else { 256 };
/// Most cuts that a lookup compares with its key. While more wait to be swept, all keys are looked up in the tree.
const COMPARED_CUTS_MAX: usize = if cfg!(test) { 4 } else { 64 };
/// Rows of a removed prefix that are put back for one unit of [work].
const RESTORED_PER_UNIT: usize = 4;

/// Rows that have left the tree but maybe not the point index.
#[derive(Debug)]
struct Cut<R: Row> {
    prefix: Box<[u8]>,
    /// The rows that are not swept yet, in a view of the tree before the cut.
    rows: Cursor<R>,
}

/// A cursor over the rows under one key of an index, at one point in time.
#[derive(Debug)]
pub struct Found(Under);

#[derive(Debug)]
enum Under {
    Entries(Entries),
    /// For the [leading](TableDef::leading) index: the start of the primary keys, and the least that is left.
    Prefix {
        prefix: Vec<u8>,
        from: Vec<u8>,
    },
}

/// One table.
#[derive(Debug)]
pub struct Table<D: TableDef> {
    rows: Tree<D::Row>,
    point: Outlined<Option<PointIndex<D::Row>>>,
    /// Oldest first; empty without a point index.
    cuts: Outlined<VecDeque<Cut<D::Row>>>,
    secondaries: Outlined<Vec<Secondary<D::Row>>>,
}

impl<D: TableDef> Default for Table<D> {
    fn default() -> Self {
        let mut table = Self::nothing();
        if D::POINT_INDEX {
            *table.point = Some(PointIndex::new());
        }
        table
    }
}

/// The factor for a table's row digests, so that the same row contributes differently in each table.
pub fn digest_weight(table: u16) -> u64 {
    (u64::from(table) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1
}

impl<D: TableDef> Table<D> {
    /// The row of this primary key.
    pub fn get(&self, key: &[u8]) -> Option<&D::Row> {
        if D::POINT_INDEX
            && let Some(point) = &*self.point
            && (self.cuts.is_empty() || !self.may_be_cut(key))
        {
            return point.get(key);
        }
        self.rows.get(key)
    }

    /// Whether the point index may still hold a removed row of this key.
    fn may_be_cut(&self, key: &[u8]) -> bool {
        self.cuts.len() > COMPARED_CUTS_MAX
            || self.cuts.iter().any(|cut| key.starts_with(&cut.prefix))
    }

    /// Prefetches what writing these keys will read. `row` prefetches a row.
    pub(crate) fn prefetch(&self, keys: &[&[u8]], mut row: impl FnMut(&D::Row)) {
        let Some(point) = &*self.point else { return };
        for keys in keys.chunks(PROBED_TOGETHER) {
            let found = point.probe(keys);
            for (held, position) in found.iter().flatten() {
                row(held);
                self.rows.prefetch_at(*position);
            }
            let searched = keys.iter().zip(&found).filter(|(_, found)| {
                !found.is_some_and(|(held, at)| self.rows.at(at).is_some_and(|it| it.is(held)))
            });
            self.rows.prefetch(searched.map(|(key, _)| *key));
        }
    }

    /// Prefetches what looking these keys up will read, and their rows.
    #[inline(never)]
    pub fn prefetch_rows(&self, keys: &[&[u8]]) {
        let Some(point) = &*self.point else { return };
        for keys in keys.chunks(PROBED_TOGETHER) {
            let found = point.probe(keys);
            let rows = || found.iter().flatten().map(|(row, _)| *row);
            rows().for_each(D::Row::prefetch_heap);
            rows().for_each(D::Row::prefetch_fields);
        }
    }

    /// As [`Self::prefetch_rows`], without a point index. The second search repays only for rows that are then written.
    #[inline(never)]
    pub fn prefetch_from_tree(&self, keys: &[&[u8]]) {
        self.rows.prefetch_rows(keys);
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Number of rows in a secondary index that has at most one key per row.
    pub fn len_of<L: Lookup<D::Row>>(&self, index: &L) -> usize {
        match Self::is_leading(&index.def()) {
            true => self.len(),
            false => self.secondary(&index.def()).len(),
        }
    }

    /// Whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Sum over the rows' digests, weighted for the table.
    pub fn digest(&self) -> u64 {
        self.rows.digest().wrapping_mul(digest_weight(D::ID))
    }

    /// The estimated memory of the rows and indexes.
    #[inline(never)]
    pub(crate) fn memory(&self) -> StateMemory {
        let mut rows = self.rows.memory();
        rows.live += u64::from(D::POINT_INDEX) * POINT_BYTES_PER_ROW * self.len() as u64;
        rows + self.secondaries.iter().map(Secondary::memory).sum()
    }

    /// The rows as they are now. O(1).
    pub fn view(&self) -> View<D::Row> {
        self.rows.view()
    }

    /// A read-only copy of the table with its indexes. O(1) per index.
    #[inline(never)]
    pub(crate) fn frozen(&self) -> Self {
        // The point index holds only the current state; lookups use the tree instead.
        let secondaries = self.secondaries.iter().map(Secondary::frozen).collect();
        Self::without_point_index(self.rows.frozen(), secondaries)
    }

    /// A copy that finds rows only by their primary keys. O(1).
    pub(crate) fn without_indexes(&self) -> Self {
        Self::without_point_index(self.rows.frozen(), Vec::new())
    }

    /// An empty read-only table.
    #[inline(never)]
    pub(crate) fn nothing() -> Self {
        let secondaries = D::secondaries().into_iter().map(Secondary::new).collect();
        Self::without_point_index(Tree::new(), secondaries)
    }

    fn without_point_index(rows: Tree<D::Row>, secondaries: Vec<Secondary<D::Row>>) -> Self {
        Self {
            rows,
            point: Outlined::default(),
            cuts: Outlined::default(),
            secondaries: secondaries.into(),
        }
    }

    /// Inserts a row; returns the row it replaced. On an error nothing is changed.
    #[inline(never)]
    pub fn put(&mut self, row: D::Row) -> Result<Option<D::Row>, IndexError> {
        // With no index that needs the old row, one search of the tree is enough.
        if self.point.is_none() && self.secondaries.is_empty() {
            Self::count_work(&row);
            return Ok(self.rows.insert(row).inspect(Self::count_work));
        }
        let old = self.get(row.key()).cloned();
        self.put_over(old.as_ref(), row)?;
        Ok(old)
    }

    /// [`Self::put`] without the lookup: `old` must be what [`Self::get`] returns for the row's key.
    #[inline(never)]
    pub fn put_over(&mut self, old: Option<&D::Row>, row: D::Row) -> Result<(), IndexError> {
        debug_assert!(match (old, self.get(row.key())) {
            (Some(old), Some(held)) => old.is(held),
            (old, held) => old.is_none() && held.is_none(),
        });
        self.sweep(SWEPT_PER_WRITE);
        old.into_iter().chain([&row]).for_each(Self::count_work);
        if !(D::is_unindexed(&row) && old.is_none_or(D::is_unindexed)) {
            for secondary in self.secondaries.iter_mut() {
                secondary.prepare(old, Some(&row))?;
            }
            self.secondaries
                .iter_mut()
                .for_each(|secondary| secondary.apply(row.key()));
        }
        let rows = &mut self.rows;
        if D::POINT_INDEX
            && let Some(point) = &mut *self.point
        {
            point.insert_with(row.clone(), |replaced| match replaced {
                Some((held, position)) if rows.at(position).is_some_and(|row| row.is(held)) => {
                    rows.replace_at(position, row);
                    position
                }
                _ => rows.put(row).1,
            });
        } else {
            rows.insert(row);
        }
        Ok(())
    }

    /// Changes a row in place, as [`Txn::amend`](crate::Txn::amend) describes.
    pub(crate) fn amend(
        &mut self,
        key: &[u8],
        index: &str,
        change: impl Fn(&mut D::Row) -> bool,
    ) -> bool {
        const { assert!(!D::POINT_INDEX, "it would keep the former row") };
        let secondary = self.secondaries.iter_mut().find(|it| it.name() == index);
        let secondary = secondary.expect("an index of the table");
        self.rows.amend(key, &mut |row| {
            Self::count_work(row);
            secondary.amend(row, &change);
        })
    }

    /// Removes the row with this primary key.
    #[inline(never)]
    pub fn remove(&mut self, key: &[u8]) -> Option<D::Row> {
        self.sweep(SWEPT_PER_WRITE);
        // Looked up first, so that a miss copies no node.
        self.get(key)?;
        let old = self.rows.remove_present(key);
        Self::count_work(&old);
        if D::POINT_INDEX
            && let Some(point) = &mut *self.point
        {
            point.remove(old.key());
        }
        forget(&mut self.secondaries, &old);
        Some(old)
    }

    /// Calls `each` with the rows whose keys are less than `end`, in descending order, until it returns false.
    pub fn each_below(&self, end: &[u8], each: &mut dyn FnMut(&D::Row) -> bool) {
        self.rows.each_below(end, each);
    }

    /// The greatest stamp of the rows.
    pub(crate) fn greatest_stamp(&self) -> Option<u64> {
        self.rows.greatest_stamp()
    }

    /// As [`Tree::take_greatest`], for a table without indexes.
    pub(crate) fn take_greatest(&mut self, stamp_min: u64, out: &mut Vec<D::Row>) -> bool {
        debug_assert!(self.point.is_none() && self.secondaries.is_empty());
        self.rows.take_greatest(stamp_min, out)
    }

    /// Counts a row that is written or removed. The cost of a KV row does not grow with its value.
    #[inline]
    fn count_work(row: &D::Row) {
        if D::ID != Kvs::ID {
            work::handled(row);
        }
    }

    /// Removes all rows whose primary key starts with `prefix`; returns how many, and the rows as
    /// they were before. `None` where there is no such row.
    ///
    /// Takes as long for a million rows as for ten, except that entries in secondary indexes are removed
    /// immediately.
    #[inline(never)]
    pub fn remove_prefix(&mut self, prefix: &[u8]) -> Option<(usize, View<D::Row>)> {
        let (count, before) = self.rows.remove_prefix(prefix)?;
        for at in 0..self.secondaries.len() {
            // Scan whichever is smaller: the entries of the index, or the removed rows.
            if self.secondaries[at].len() <= count {
                self.secondaries[at].remove_primary_prefix(prefix);
            } else {
                each(before.prefix(prefix), |row| {
                    forget(&mut self.secondaries[at..=at], row)
                });
            }
        }
        if D::POINT_INDEX && self.point.is_some() {
            self.cuts.push_back(Cut {
                prefix: prefix.into(),
                rows: before.prefix(prefix),
            });
            self.sweep(SWEPT_AT_ONCE);
        }
        Some((count, before))
    }

    /// Undoes [`Self::remove_prefix`]. The table must be in the state that call left it in.
    #[inline(never)]
    pub(crate) fn undo_remove_prefix(&mut self, prefix: &[u8], before: &View<D::Row>) {
        self.rows.restore(before);
        if self.point.is_none() && self.secondaries.is_empty() {
            return;
        }
        work::visited(before.count_prefix(prefix) / RESTORED_PER_UNIT);
        if D::POINT_INDEX
            && let Some(cut) = self.cuts.iter().rposition(|cut| *cut.prefix == *prefix)
        {
            self.cuts.remove(cut);
        }
        each(before.prefix(prefix), |row| {
            if D::POINT_INDEX
                && let Some(point) = &mut *self.point
            {
                point.insert(row.clone());
            }
            for secondary in self.secondaries.iter_mut() {
                let known = secondary.prepare(None, Some(row));
                known.expect("it was stored before");
                secondary.apply(row.key());
            }
        });
    }

    /// Takes about `rows` rows of the oldest cuts out of the point index; true while there are more.
    fn sweep(&mut self, rows: usize) -> bool {
        D::POINT_INDEX && !self.cuts.is_empty() && self.sweep_cuts(rows)
    }

    #[inline(never)]
    fn sweep_cuts(&mut self, rows: usize) -> bool {
        let mut left = rows;
        while left > 0
            && let (Some(cut), Some(point)) = (self.cuts.front_mut(), &mut *self.point)
        {
            let more = cut.rows.scan(|gone| {
                // A row written under this key after the cut must stay.
                point.remove_if(gone.key(), |held| held.is(gone));
                left -= 1;
                left > 0
            });
            if !more {
                self.cuts.pop_front();
            }
        }
        !self.cuts.is_empty()
    }

    /// Number of removed rows that the point index still holds.
    #[cfg(test)]
    pub(crate) fn unswept(&self) -> usize {
        (self.point.as_ref()).map_or(0, |point| point.len() - self.len())
    }

    /// The first row that an index finds.
    pub fn first<'q, L: Lookup<D::Row>>(
        &self,
        index: &L,
        query: L::Query<'q>,
    ) -> Result<Option<D::Row>, IndexError> {
        let mut found = None;
        self.find(index, query, |row| {
            found = Some(row.clone());
            false
        })?;
        Ok(found)
    }

    /// Calls `each` with the rows under one key of an index, in order of the primary key, until it
    /// returns false.
    pub fn find<'q, L: Lookup<D::Row>>(
        &self,
        index: &L,
        query: L::Query<'q>,
        mut each: impl FnMut(&D::Row) -> bool,
    ) -> Result<(), IndexError> {
        let mut key = Key::default();
        index.read(query, &mut key)?;
        if index.def().name == D::primary().name {
            self.get(key.as_bytes()).map(each);
            return Ok(());
        }
        if Self::is_leading(&index.def()) {
            self.rows.each_within(key.as_bytes(), &mut each);
            return Ok(());
        }
        self.secondary(&index.def())
            .find(key.as_bytes(), |primary| each(self.indexed(primary)));
        Ok(())
    }

    /// Like [`Self::find`], but returns a cursor for [`Self::scan`]. Not for the primary index.
    pub fn found<L: Lookup<D::Row>>(
        &self,
        index: &L,
        query: L::Query<'_>,
    ) -> Result<Found, IndexError> {
        self.found_within(index, query, &[])
    }

    /// Like [`Self::found`], for the rows whose primary keys start with `prefix`, which consists of whole fields.
    pub fn found_within<L: Lookup<D::Row>>(
        &self,
        index: &L,
        query: L::Query<'_>,
        prefix: &[u8],
    ) -> Result<Found, IndexError> {
        let mut key = Key::default();
        index.read(query, &mut key)?;
        if Self::is_leading(&index.def()) {
            let key = key.as_bytes();
            let (prefix, from) = match (key.starts_with(prefix), prefix.starts_with(key)) {
                (true, _) => (key.to_vec(), Vec::new()),
                (_, true) => (prefix.to_vec(), Vec::new()),
                // No row has both.
                _ => (key.to_vec(), [key, &[u8::MAX]].concat()),
            };
            return Ok(Found(Under::Prefix { prefix, from }));
        }
        let key_bytes = key.len();
        let prefix = key.raw(prefix).as_bytes();
        let entries = self.secondary(&index.def()).found(prefix, key_bytes);
        Ok(Found(Under::Entries(entries)))
    }

    /// Like [`Self::found`] in a secondary index, for the rows whose primary keys are at least `start`.
    pub fn found_from<L: Lookup<D::Row>>(
        &self,
        index: &L,
        query: L::Query<'_>,
        start: &[u8],
    ) -> Result<Found, IndexError> {
        let mut key = Key::default();
        index.read(query, &mut key)?;
        let mut entries = self
            .secondary(&index.def())
            .found(key.as_bytes(), key.len());
        if !start.is_empty() {
            entries.seek(key.raw(start).as_bytes());
        }
        Ok(Found(Under::Entries(entries)))
    }

    /// Calls `each` with the next rows of `found` until it returns false. Returns false at the end. The table
    /// must be unchanged since [`Self::found`], or be a frozen copy from that time.
    pub fn scan(&self, found: &mut Found, mut each: impl FnMut(&D::Row) -> bool) -> bool {
        let (prefix, from) = match &mut found.0 {
            Under::Entries(entries) => {
                if D::POINT_INDEX && self.point.is_some() {
                    self.prefetch_rows(&entries.look_ahead());
                }
                return entries.scan(|primary| each(self.indexed(primary)));
            }
            Under::Prefix { prefix, from } => (prefix, from),
        };
        let mut rows = self.rows.view().prefix(prefix);
        if !from.is_empty() {
            rows.seek(from);
        }
        rows.scan(|row| {
            from.clear();
            from.extend(row.key().iter().chain(&[0]));
            each(row)
        })
    }

    /// Whether at most `rows_max` rows were found. It reads none of them.
    pub fn has_at_most(&self, found: Found, rows_max: usize) -> bool {
        let mut entries = match found.0 {
            Under::Entries(entries) => entries,
            Under::Prefix { prefix, .. } => return self.view().count_prefix(&prefix) <= rows_max,
        };
        let (mut rows, mut has_more) = (0, true);
        while has_more && rows <= rows_max {
            has_more = entries.scan(|_| {
                rows += 1;
                rows <= rows_max
            });
        }
        rows <= rows_max
    }

    /// Calls `each` with the rows whose keys in an index start with the query's, in order of these
    /// keys, until it returns false. A row with several such keys comes several times.
    pub fn find_prefix<'q, L: Lookup<D::Row>>(
        &self,
        index: &L,
        query: L::Query<'q>,
        mut each: impl FnMut(&D::Row) -> bool,
    ) -> Result<(), IndexError> {
        let def = index.def();
        if !def.attributes.prefix {
            return Err(IndexError::NoPrefix { index: def.name });
        }
        let mut key = Key::default();
        index.read_prefix(query, &mut key)?;
        if def.name != D::primary().name && !Self::is_leading(&def) {
            self.secondary(&def)
                .find_prefix(key.as_bytes(), |_, primary| each(self.indexed(primary)));
            return Ok(());
        }
        self.rows.each_within(key.as_bytes(), &mut each);
        Ok(())
    }

    /// As [`Self::find_prefix`] for a secondary index, without reading a row. `each` gets an index key and a primary key.
    pub fn find_entries<L: Lookup<D::Row>>(
        &self,
        index: &L,
        query: L::Query<'_>,
        each: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), IndexError> {
        let mut key = Key::default();
        index.read_prefix(query, &mut key)?;
        self.secondary(&index.def())
            .find_prefix(key.as_bytes(), each);
        Ok(())
    }

    fn is_leading(def: &IndexDef<D::Row>) -> bool {
        D::leading().is_some_and(|leading| leading.name == def.name)
    }

    /// Primary keys under one key, as bytes, of the index of this name.
    #[cfg(test)]
    pub(crate) fn find_raw(&self, index: &str, key: &[u8]) -> Vec<Vec<u8>> {
        if index == D::primary().name {
            return self
                .get(key)
                .map(|row| row.key().to_vec())
                .into_iter()
                .collect();
        }
        let mut found = Vec::new();
        let secondary = self
            .secondaries
            .iter()
            .find(|secondary| secondary.name() == index);
        secondary
            .expect("an index of the table")
            .find(key, |primary| {
                found.push(primary.to_vec());
                true
            });
        found
    }

    fn secondary(&self, def: &IndexDef<D::Row>) -> &Secondary<D::Row> {
        let found = self
            .secondaries
            .iter()
            .find(|secondary| secondary.name() == def.name);
        found.unwrap_or_else(|| panic!("table '{}' has no index '{}'", D::NAME, def.name))
    }

    fn indexed(&self, primary: &[u8]) -> &D::Row {
        self.get(primary)
            .expect("an index names only rows of its table")
    }

    /// Frees about `rows` rows of what views and removals left behind; true while there is more.
    pub fn release_some(&mut self, rows: usize) -> bool {
        let more = self.sweep(rows) | self.rows.release_some(rows);
        self.secondaries
            .iter()
            .fold(more, |more, secondary| secondary.release_some(rows) || more)
    }

    /// Takes the table apart, so that its memory can be freed incrementally.
    #[inline(never)]
    pub(crate) fn discard(mut self) -> Discarded<D::Row> {
        let memory = self.memory();
        let parts = if D::POINT_INDEX
            && let Some(point) = &mut *self.point
        {
            point.take_parts()
        } else {
            Vec::new()
        };
        Discarded {
            bytes: memory.live + memory.held,
            parts,
            secondaries: self.secondaries.iter().map(Secondary::graveyard).collect(),
            rows: self.rows.graveyard().clone(),
        }
    }

    /// Asserts the module's invariant, for tests and offline checks: O(rows).
    pub fn check(&self) {
        self.rows.check();
        let mut expected: Vec<Vec<(Vec<u8>, Vec<u8>)>> = vec![Vec::new(); self.secondaries.len()];
        let mut keys = Default::default();
        each(self.rows.view().cursor(), |row| {
            assert!(self.get(row.key()).is_some_and(|found| found.is(row)));
            if let Some(point) = &*self.point {
                assert!(point.get(row.key()).is_some_and(|found| found.is(row)));
            }
            D::primary()
                .keys_of(row, &mut keys)
                .expect("a stored row has a primary key");
            assert_eq!(
                keys.iter().collect::<Vec<_>>(),
                [row.key()],
                "primary index of '{}'",
                D::NAME
            );
            for (secondary, expected) in self.secondaries.iter().zip(&mut expected) {
                secondary
                    .def()
                    .keys_of(row, &mut keys)
                    .expect("a stored row fits its indexes");
                expected.extend(keys.iter().map(|key| (key.to_vec(), row.key().to_vec())));
            }
        });
        if let Some(point) = &*self.point {
            let unswept = self
                .cuts
                .iter()
                .map(|cut| cut.rows.view().len())
                .sum::<usize>();
            assert!(point.len() >= self.len() && point.len() <= self.len() + unswept);
        }
        for (secondary, mut expected) in self.secondaries.iter().zip(expected) {
            let mut found = secondary.entries();
            found.sort();
            expected.sort();
            assert_eq!(
                found,
                expected,
                "index '{}' of '{}'",
                secondary.name(),
                D::NAME
            );
            let mut index_keys: Vec<_> = expected.iter().map(|(key, _)| key).collect();
            index_keys.dedup();
            assert!(!secondary.def().attributes.unique || index_keys.len() == expected.len());
        }
    }
}

/// Takes a row that has left the tree out of these indexes.
fn forget<R: Row>(secondaries: &mut [Secondary<R>], old: &R) {
    for secondary in secondaries {
        let allowed = secondary.prepare(Some(old), None);
        allowed.expect("a removal violates nothing");
        secondary.apply(old.key());
    }
}

fn each<R: Row>(mut cursor: Cursor<R>, mut each: impl FnMut(&R)) {
    loop {
        let rows = cursor.take(usize::MAX);
        if rows.is_empty() {
            return;
        }
        rows.iter().for_each(&mut each);
    }
}

/// What is left of a table that was replaced.
pub(crate) struct Discarded<R: Row> {
    bytes: u64,
    parts: Vec<DiscardedPart<R>>,
    secondaries: Vec<Graveyard<crate::secondary::IndexEntry>>,
    rows: Graveyard<R>,
}

/// Memory that is freed incrementally.
pub(crate) trait Release {
    /// Frees about `rows` rows; true while there is or can be more.
    fn release_some(&mut self, rows: usize) -> bool;
    /// Frees about so many entries of each secondary index.
    fn release_entries(&self, entries: usize);
    /// The memory before anything was freed, bytes.
    fn bytes(&self) -> u64;
}

// As a supertrait, `Debug` would put the code that formats every kind of row into the binary.
impl std::fmt::Debug for dyn Release {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Release")
    }
}

impl<R: Row> Release for Discarded<R> {
    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn release_entries(&self, entries: usize) {
        for graveyard in &self.secondaries {
            graveyard.release_some(entries);
        }
    }

    fn release_some(&mut self, rows: usize) -> bool {
        let mut done = 0;
        while done < rows {
            // The tree still holds every row, so this only decrements reference counts.
            let Some(part) = self.parts.pop() else { break };
            done += part.len();
        }
        if !self.parts.is_empty() {
            return true;
        }
        let left = rows.saturating_sub(done);
        let more = self.rows.release_some(left) || self.rows.is_shared();
        self.secondaries
            .iter()
            .fold(more, |more, graveyard| graveyard.release_some(left) || more)
    }
}

/// Builds a table from rows in ascending order of the primary key.
#[derive(Debug)]
pub(crate) struct TableBuilder<D: TableDef> {
    rows: Outlined<TreeBuilder<D::Row>>,
    rest: Table<D>,
    /// Scratch space.
    keys: Keys,
}

impl<D: TableDef> Default for TableBuilder<D> {
    #[inline(never)]
    fn default() -> Self {
        Self {
            rows: Outlined::default(),
            rest: Table::default(),
            keys: Keys::default(),
        }
    }
}

/// Why a row cannot be part of the table that is being built.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BuildError {
    /// The row's key is not greater than the previous row's.
    #[error("rows are not in ascending order of their keys")]
    Order,
    /// An index rejects the row.
    #[error(transparent)]
    Index(#[from] IndexError),
}

impl<D: TableDef> TableBuilder<D> {
    /// Adds the next row.
    #[inline(never)]
    pub(crate) fn push(&mut self, row: D::Row) -> Result<(), BuildError> {
        D::primary().keys_of(&row, &mut self.keys)?;
        self.rows.push(row.clone()).map_err(|_| BuildError::Order)?;
        for secondary in self.rest.secondaries.iter_mut() {
            secondary.prepare(None, Some(&row))?;
            secondary.apply(row.key());
        }
        if D::POINT_INDEX
            && let Some(point) = &mut *self.rest.point
        {
            point.insert(row);
        }
        Ok(())
    }

    /// The table without its tree. If it has a point index, [`Table::get`] finds the rows so far.
    pub(crate) fn so_far(&self) -> &Table<D> {
        &self.rest
    }

    /// Number of rows so far.
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// The table.
    #[inline(never)]
    pub(crate) fn finish(mut self) -> Table<D> {
        self.rest.rows = mem::take(&mut *self.rows).finish();
        self.rest
    }
}
