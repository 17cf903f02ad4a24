//! Remembers which rows of each chunk pass a filter, so that only the changed chunks of a new version are filtered.

use std::{mem, sync::Arc};

use ahash::AHashMap;
use curia_budget::Kind;

use super::{Chunk, Listing, Row, RowsBuilder, SharedRows};
use crate::work;

/// Rows after which a step ends with its chunk.
const STEP_ROWS: usize = 2048;

/// What a filter has removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hidden {
    /// Any row.
    pub any: bool,
    /// A row of a service.
    pub of_service: bool,
}

/// What is left of a chunk.
#[derive(Clone)]
struct Filtered {
    chunk: Option<Arc<Chunk>>,
    hidden: Hidden,
}

/// By the id of a chunk, and whether it begins the filtered list, which decides its first byte.
type FilteredChunks = AHashMap<(u64, bool), Filtered>;

/// The result of one filter on the last version of a list.
#[derive(Default)]
pub struct Selection {
    chunks: FilteredChunks,
    /// With the id of that version.
    last: Option<(u64, SharedRows, Hidden)>,
}

impl Selection {
    /// Its memory beside the rows, which have their own charges; bytes.
    pub fn bytes(&self) -> usize {
        2 * self.chunks.capacity() * size_of::<((u64, bool), Filtered)>()
    }

    /// Removes the rows that `keeps` rejects, which must be the same filter each time. `pause` is awaited between steps.
    ///
    /// Returns `None`, and leaves `listing` as it is, if that is ranked or the budget has no room for the copies.
    pub async fn apply(
        &mut self,
        listing: &mut Listing,
        mut keeps: impl FnMut(Row<'_>) -> bool,
        pause: impl AsyncFn(),
    ) -> Option<Hidden> {
        let rows = listing.all_rows()?;
        if self.last.as_ref().is_none_or(|last| last.0 != rows.0.id) {
            let mut known = mem::take(self).chunks;
            let mut kept = Vec::new();
            let mut len = 0;
            let mut hidden = Hidden::default();
            let mut visited = 0;
            self.chunks.reserve(rows.0.chunks.len());
            for (_, chunk) in &rows.0.chunks {
                if visited >= STEP_ROWS {
                    visited = 0;
                    pause().await;
                }
                let key = (chunk.id, kept.is_empty());
                let filtered = known.remove(&key).or_else(|| {
                    let [open, close] = rows.0.brackets;
                    visited += chunk.ends.len();
                    filter(
                        chunk,
                        [if kept.is_empty() { open } else { b',' }, close],
                        &mut keeps,
                    )
                })?;
                hidden.any |= filtered.hidden.any;
                hidden.of_service |= filtered.hidden.of_service;
                if let Some(chunk) = &filtered.chunk {
                    kept.push((len, Arc::clone(chunk)));
                    len += chunk.ends.len();
                }
                self.chunks.insert(key, filtered);
            }
            self.last = Some((rows.0.id, SharedRows::new(rows.0.brackets, kept), hidden));
        }
        let (_, kept, hidden) = self.last.as_ref()?;
        *rows = kept.clone();
        Some(*hidden)
    }
}

/// `edges` are the first and the last byte of the result.
fn filter(
    chunk: &Arc<Chunk>,
    edges: [u8; 2],
    keeps: &mut dyn FnMut(Row<'_>) -> bool,
) -> Option<Filtered> {
    work::visited(chunk.ends.len() / 8);
    let (kept, removed): (Vec<_>, Vec<_>) = chunk.rows().partition(|row| keeps(*row));
    let hidden = Hidden {
        any: !removed.is_empty(),
        of_service: removed.iter().any(|row| !row.service.is_empty()),
    };
    let budget = chunk.charge.budget();
    let chunk = match &kept[..] {
        [] => None,
        _ if !hidden.any && chunk.text[0] == edges[0] => Some(Arc::clone(chunk)),
        _ if !budget.has_room(Kind::Views) => return None,
        rows => {
            let mut builder = RowsBuilder::counted(edges, budget).in_chunks_of(usize::MAX);
            rows.iter().for_each(|row| builder.push(*row));
            Some(Arc::clone(builder.finish().locate(0).0))
        }
    };
    Some(Filtered { chunk, hidden })
}
