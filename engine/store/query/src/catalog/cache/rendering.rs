//! Shares the rendering of a long list between the readers that ask for it on the same state.
//!
//! Whichever reader is polled renders the next slice into the common buffer. No reader gets any text before
//! the list is complete; then all get the same bytes, and the cache keeps them. If the list outgrows
//! [`RESULT_BYTES_MAX`], the reader that notices takes over the buffer, and the others stream the list alone.

use std::{
    cell::RefCell,
    fmt, mem,
    rc::{Rc, Weak},
};

use bytes::Bytes;
use curia_state::Tables;
use wire::limits::REPLY_BYTES_MAX;

use super::{
    entries::{Entries, Entry, RESULT_BYTES_MAX},
    rendered::Rendered,
};
use crate::{
    CatalogQuery, Document, Rest,
    catalog::select::Narrowed,
    list::{Made, Pieces, Slices, Unfinished},
};

/// A list whose first slice did not complete it.
pub(super) struct Rendering {
    pub(super) question: CatalogQuery,
    /// The same, encoded.
    pub(super) key: Bytes,
    pub(super) narrowed: Rc<Narrowed>,
    /// The state after `seen` changes.
    pub(super) tables: Rc<Tables>,
    pub(super) seen: u64,
    /// Where the result goes, unless the state was replaced meanwhile.
    pub(super) entries: Weak<RefCell<Entries>>,
    pub(super) progress: Progress,
    pub(super) _permit: Rc<()>,
}

pub(super) enum Progress {
    Running(Box<dyn Slices>, Vec<u8>),
    Complete(Bytes),
    TooLong,
}

impl fmt::Debug for Rendering {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Rendering").field(&self.question).finish()
    }
}

impl Rendering {
    /// Renders a slice. Returns the reader's further source once the shared work has ended.
    fn advance(&mut self) -> Option<Reader> {
        match mem::replace(&mut self.progress, Progress::TooLong) {
            Progress::Running(mut list, mut text) => {
                if !list.next(&self.tables, &mut text) {
                    let text = self.complete(text);
                    self.progress = Progress::Complete(text.clone());
                    return Some(Reader::of(text));
                }
                if text.len() > RESULT_BYTES_MAX {
                    self.narrowed.layout.take();
                    self.store(Entry::TooLong(self.seen));
                    return Some(self.alone(text.into(), list));
                }
                self.progress = Progress::Running(list, text);
                None
            }
            Progress::Complete(text) => {
                self.progress = Progress::Complete(text.clone());
                Some(Reader::of(text))
            }
            Progress::TooLong => Some(match self.question.clone().made(&self.tables) {
                Made::Listed(list) => self.alone(Bytes::new(), list),
                Made::Whole(text) => Reader::of(text.into()),
            }),
        }
    }

    fn complete(&self, text: Vec<u8>) -> Bytes {
        let result = Rendered::new(text, &self.narrowed, self.seen);
        let text = result.text.clone();
        self.store(Entry::Complete(result));
        text
    }

    fn store(&self, entry: Entry) {
        if let Some(entries) = self.entries.upgrade() {
            entries.borrow_mut().put(self.key.clone(), entry);
        }
    }

    fn alone(&self, ready: Bytes, list: Box<dyn Slices>) -> Reader {
        let tables = Rc::clone(&self.tables);
        let source = Source::Alone(Unfinished { tables, list });
        Reader { ready, source }
    }
}

/// One reader's position in a result.
pub(super) struct Reader {
    ready: Bytes,
    /// What follows `ready`.
    source: Source,
}

enum Source {
    Over,
    Shared(Rc<RefCell<Rendering>>),
    Alone(Unfinished),
}

impl Reader {
    fn of(ready: Bytes) -> Self {
        let source = Source::Over;
        Self { ready, source }
    }

    /// A complete list as a document. A long one is cut into replies without a copy, so that ACL filtering and
    /// indenting still take bounded steps.
    pub(super) fn document(text: Bytes) -> Document {
        let mut reader = Self::of(text);
        let (text, goes_on) = reader.next_piece();
        let rest = goes_on.then(|| Rest::new(reader));
        Document { text, rest }
    }

    /// The document that `rendering` will produce.
    pub(super) fn join(rendering: Rc<RefCell<Rendering>>) -> Document {
        let (ready, source) = (Bytes::new(), Source::Shared(rendering));
        Document {
            text: Bytes::new(),
            rest: Some(Rest::new(Self { ready, source })),
        }
    }
}

impl Pieces for Reader {
    fn next_piece(&mut self) -> (Bytes, bool) {
        match &mut self.source {
            Source::Alone(list) if self.ready.is_empty() => return list.next_piece(),
            Source::Shared(rendering) => {
                let further = rendering.borrow_mut().advance();
                if let Some(further) = further {
                    *self = further;
                }
            }
            Source::Alone(_) | Source::Over => {}
        }
        let piece = self.ready.split_to(self.ready.len().min(REPLY_BYTES_MAX));
        let is_last = self.ready.is_empty() && matches!(self.source, Source::Over);
        (piece, !is_last)
    }
}
