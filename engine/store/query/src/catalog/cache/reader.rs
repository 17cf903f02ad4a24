//! Turns shared rows into one reader's result: waits for their rendering, and ranks them by distance.

use std::{cell::RefCell, mem, rc::Rc};

use bytes::Bytes;
use curia_state::Tables;

use super::{
    job::STEP_WORK,
    rendering::{Rendering, Slot},
};
use crate::{
    Document,
    catalog::{plan::Plan, select::Near},
    document::Source,
    list::Made,
    shared::{Listing, SharedRows},
    work,
};

/// Longest result that is handed over as plain text, which costs less at this size; bytes.
const COPIED_BYTES_MAX: usize = if cfg!(test) { 2 } else { 4096 };

/// The rows that the cache has for a read.
pub(super) enum Found {
    Complete(SharedRows),
    InProgress(Rc<RefCell<Rendering>>, Slot),
}

/// A read that the shard's turn has not completed, with the state of that turn.
pub(crate) struct Reader(Box<Reading>, Rc<Tables>);

struct Reading {
    plan: Plan,
    found: Found,
    /// The rank and position of the rows so far.
    ranked: Vec<(u64, usize)>,
}

impl Reader {
    pub(super) fn begin(plan: Plan, found: Found, tables: &Tables) -> Document {
        let mut reading = Reading {
            plan,
            found,
            ranked: Vec::new(),
        };
        let Some(listing) = reading.rank(tables) else {
            let reader = Self(Box::new(reading), Rc::new(tables.frozen()));
            return Document::new(Bytes::new(), Some(Source::Pending(reader)));
        };
        // These have no ACL filter for their text.
        let needs_rows = reading.plan.prepared.is_some()
            || reading.plan.is_endpoints
            || reading.plan.inventory.is_some();
        match !needs_rows && listing.text_bytes() <= COPIED_BYTES_MAX {
            true => Document::new(listing.into_text(), None),
            false => listing.into(),
        }
    }

    /// Takes a step.
    pub(crate) fn advance(self) -> Source {
        let Self(mut reading, tables) = self;
        if let Found::InProgress(rendering, slot) = &reading.found
            && slot.get().is_none()
            && !Rendering::step(rendering)
        {
            return match reading.plan.made(&tables) {
                Made::Listed(list) => Source::Streamed(tables, list),
                Made::Whole(text) => Source::Last(text.into()),
            };
        }
        match reading.rank(&tables) {
            Some(listing) => Source::Shared(listing),
            None => Source::Pending(Self(reading, tables)),
        }
    }
}

impl Reading {
    /// Ranks some rows, if they are complete. Returns the result after the last.
    fn rank(&mut self, tables: &Tables) -> Option<Listing> {
        let rows = match &self.found {
            Found::Complete(rows) => rows,
            Found::InProgress(_, slot) => slot.get()?,
        };
        let (order, mut picks) = (&self.plan.order, None);
        if let Some(near) = Near::new(tables, &order.near) {
            let end = work::spent() + STEP_WORK;
            for at in self.ranked.len()..rows.len() {
                if work::spent() >= end {
                    return None;
                }
                self.ranked.push((near.rank(tables, rows.get(at).node), at));
            }
            work::copied(rows.len(), 0);
            self.ranked.sort_by_key(|(rank, _)| *rank);
            // Without coordinates, all rows are usually equally far.
            let [first, last] = [self.ranked.first(), self.ranked.last()].map(|it| Some(it?.0));
            picks = (first != last).then(|| mem::take(&mut self.ranked));
        }
        let mut listing = Listing::new(rows.clone(), picks, order.seed);
        listing.head = mem::take(&mut self.plan.head);
        listing.tail = mem::take(&mut self.plan.tail);
        listing.limit(order.limit);
        Some(listing)
    }
}
