//! Renders one version of a result in steps: all rows, or only those of the owners that have changed.
//!
//! New rows that equal the old ones are dropped. If all are, the result stays the same version.

use std::{collections::VecDeque, ops::Range, rc::Rc, vec};

use curia_budget::Budget;
use curia_state::Tables;

use super::changes::{Changed, Owner};
use crate::{
    catalog::{
        About,
        layout::Layout,
        plan::{Order, Plan},
        select::Narrowed,
        tally::Tallies,
    },
    list::Slices,
    shared::{RowsBuilder, SharedRows},
    work,
};

/// A step ends once it has done this much [work]. (Tests use little, so that most jobs have several steps.)
pub(super) const STEP_WORK: u64 = if cfg!(test) { 12 } else { 512 };

/// A complete result.
#[derive(Clone, Debug)]
pub(super) struct Rendered {
    pub(super) rows: SharedRows,
    /// Rows that rendering all of it has visited.
    pub(super) visited: usize,
    tallies: Tallies,
}

pub(super) struct Job {
    about: About,
    owner: Owner,
    narrowed: Rc<Narrowed>,
    builder: RowsBuilder,
    /// The rows that are being rendered.
    list: Option<Box<dyn Slices>>,
    /// The owners whose rows come next.
    owners: vec::IntoIter<Changed>,
    /// Whether it has taken over the tallies of the old version.
    has_tallies: bool,
    /// For each owner so far, its rows in the old version, and its first row in `builder`.
    edits: Vec<(Range<usize>, usize)>,
    /// Once all owners are rendered: the runs of old and new rows that `builder` still has to take.
    runs: Option<VecDeque<(SharedRows, Range<usize>)>>,
}

impl Job {
    /// A job for the rows of `owners`, or for all rows. `None` for an invalid filter.
    pub(super) fn new(
        plan: &Plan,
        owners: Option<Vec<Changed>>,
        tables: &Tables,
        budget: &Budget,
    ) -> Option<Self> {
        let narrowed = plan.narrowed(Order::default(), Some(Layout::default()))?;
        narrowed.tallies.replace(Tallies::new(budget));
        let about = plan.query.about.clone();
        Some(Self {
            list: (owners.is_none()).then(|| about.list(tables, Rc::clone(&narrowed), None)),
            owner: Owner::of(plan),
            builder: RowsBuilder::counted(about.brackets(), budget)
                .in_chunks_of(plan.chunk_bytes_max()),
            has_tallies: false,
            owners: owners.unwrap_or_default().into_iter(),
            edits: Vec::new(),
            runs: None,
            about,
            narrowed,
        })
    }

    /// The memory of its rows so far, bytes.
    pub(super) fn count_bytes(&mut self) -> usize {
        self.builder.count_bytes()
    }

    /// Takes a step, and returns the result after the last. The arguments are the same each time; `old` is `None`
    /// in a job for all rows.
    pub(super) fn step(&mut self, tables: &Tables, old: Option<&Rendered>) -> Option<Rendered> {
        let (end, mut slice) = (work::spent() + STEP_WORK, Vec::new());
        loop {
            if let Some(list) = &mut self.list {
                slice.clear();
                if !list.next(tables, &mut slice) {
                    self.list = None;
                }
                let mut layout = self.narrowed.layout.borrow_mut();
                let layout = layout.as_mut().expect("a job records the layout");
                layout.drain(&slice, &mut self.builder);
                if self.list.is_none() && old.is_none() {
                    let (rows, visited) = (self.builder.finish(), layout.visited);
                    let tallies = self.narrowed.tallies.take();
                    return Some(Rendered {
                        rows,
                        visited,
                        tallies,
                    });
                }
            } else {
                let old = old.expect("a job for all rows ends with its list");
                if !std::mem::replace(&mut self.has_tallies, true) {
                    self.narrowed.tallies.replace(old.tallies.clone());
                }
                if let Some(rows) = self.update(tables, &old.rows) {
                    let visited = old.visited.max(rows.len());
                    let tallies = self.narrowed.tallies.take();
                    return Some(Rendered {
                        rows,
                        visited,
                        tallies,
                    });
                }
            }
            if work::spent() >= end {
                return None;
            }
        }
    }

    /// Begins the next owner, or takes the next chunk into the new version.
    fn update(&mut self, tables: &Tables, old: &SharedRows) -> Option<SharedRows> {
        if let Some(Changed { owner, node }) = self.owners.next() {
            work::visited(2);
            if let Some(node) = node {
                self.narrowed.tallies.borrow_mut().outdate(&owner, &node);
                if self
                    .owners
                    .as_slice()
                    .first()
                    .is_some_and(|next| next.owner == owner)
                {
                    return None;
                }
            }
            let kind = self.owner;
            let start = old.partition_point(|row| kind.compare(kind.of_row(row), &owner).is_lt());
            let end = old.partition_point(|row| kind.compare(kind.of_row(row), &owner).is_le());
            self.edits.push((start..end, self.builder.rows()));
            self.list = Some((self.about).list(tables, Rc::clone(&self.narrowed), Some(&owner)));
            return None;
        }
        let Some(runs) = &mut self.runs else {
            self.runs = runs(old, &self.builder.finish(), &self.edits);
            return self.runs.is_none().then(|| old.clone());
        };
        match runs.front_mut() {
            None => return Some(self.builder.finish()),
            Some((rows, run)) if run.start < run.end => self.builder.take(rows, run),
            Some(_) => drop(runs.pop_front()),
        }
        None
    }
}

/// The runs that the new version consists of; `None` if no row differs.
fn runs(
    old: &SharedRows,
    new: &SharedRows,
    edits: &[(Range<usize>, usize)],
) -> Option<VecDeque<(SharedRows, Range<usize>)>> {
    work::copied(new.len(), new.bytes());
    let (mut runs, mut kept) = (VecDeque::new(), 0);
    for (at, (before, start)) in edits.iter().enumerate() {
        let after = *start..edits.get(at + 1).map_or(new.len(), |next| next.1);
        let old_rows = before.clone().map(|at| old.get(at));
        if old_rows.ne(after.clone().map(|at| new.get(at))) {
            runs.extend([(old.clone(), kept..before.start), (new.clone(), after)]);
            kept = before.end;
        }
    }
    if runs.is_empty() {
        return None;
    }
    runs.push_back((old.clone(), kept..old.len()));
    Some(runs)
}
