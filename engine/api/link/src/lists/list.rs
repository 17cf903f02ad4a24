//! One version of a result, which all requests and tokens with that result share, and the count of such lists' memory.

use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
};

use ahash::AHashMap;
use bytes::Bytes;
use curia_query::shared::Listing;

/// The memory of an entry of a table beside its list and what it has on the heap, bytes.
const ENTRY_BYTES: usize = 256;

/// The body of a result. It has its own charge, because a slow reader keeps it after it is replaced.
pub enum Content {
    /// Rows, to which a delta can be applied.
    Rows(Listing),
    /// A result that no server has named.
    Text(Bytes),
}

/// What identifies a [`List`] at an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Id {
    /// A server's name for it.
    Name(u64),
    /// The digest of its text. Equal digests do not prove equal texts.
    Digest(u128),
}

/// The lists that exist.
#[derive(Default)]
pub(super) struct Index(RefCell<AHashMap<Id, Weak<List>>>);

impl Index {
    pub(super) fn get(&self, id: Id) -> Option<Rc<List>> {
        self.0.borrow().get(&id).and_then(Weak::upgrade)
    }

    /// A new list, which `id` finds for as long as it exists.
    pub(super) fn add(self: &Rc<Self>, id: Id, content: Content) -> Rc<List> {
        let list = List::new(content, Some((id, Rc::clone(self))));
        self.0.borrow_mut().insert(id, Rc::downgrade(&list));
        list
    }

    /// Panics unless each entry is a list that exists and has that id.
    pub(super) fn check_invariants(&self) {
        for (id, list) in self.0.borrow().iter() {
            let own_id = list.upgrade().and_then(|list| Some(list.place.as_ref()?.0));
            assert_eq!(
                own_id,
                Some(*id),
                "broken invariant: the index has only existing lists"
            );
        }
    }
}

/// A result.
pub struct List {
    content: Content,
    bytes: usize,
    place: Option<(Id, Rc<Index>)>,
}

impl List {
    fn new(content: Content, place: Option<(Id, Rc<Index>)>) -> Rc<Self> {
        let bytes = match &content {
            Content::Rows(listing) => listing.bytes(),
            Content::Text(text) => text.len(),
        };
        Rc::new(Self {
            content,
            bytes,
            place,
        })
    }

    /// A list that only its holder knows.
    pub fn of_rows(listing: Listing) -> Rc<Self> {
        Self::new(Content::Rows(listing), None)
    }

    /// Its body.
    pub fn content(&self) -> &Content {
        &self.content
    }

    /// Its JSON. That is no copy for a list of one chunk with nothing around it.
    pub fn text(&self) -> Bytes {
        match &self.content {
            Content::Rows(listing) => listing.clone().into_text(),
            Content::Text(text) => text.clone(),
        }
    }

    pub(super) fn rows(&self) -> Option<&Listing> {
        match &self.content {
            Content::Rows(listing) => Some(listing),
            Content::Text(_) => None,
        }
    }

    /// The server's name for it, or 0.
    pub(super) fn name(&self) -> u64 {
        match self.place {
            Some((Id::Name(name), _)) => name,
            _ => 0,
        }
    }

    /// Its memory, bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for List {
    fn drop(&mut self) {
        if let Some((id, index)) = &self.place {
            let mut lists = index.0.borrow_mut();
            // A newer list may have the id by now.
            if lists.get(id).is_some_and(|it| it.strong_count() == 0) {
                lists.remove(id);
            }
        }
    }
}

/// The memory of some entries, in which a list counts once.
#[derive(Default)]
pub(super) struct Tally {
    /// The number of entries with each list.
    holders: RefCell<AHashMap<*const List, usize>>,
    bytes: Cell<usize>,
}

impl Tally {
    pub(super) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Panics unless it counts exactly these entries. `what` names them.
    pub(super) fn check_recount<'e>(&self, what: &str, entries: impl Iterator<Item = &'e Counted>) {
        let (mut holders, mut bytes) = (AHashMap::new(), 0);
        for entry in entries {
            let count = holders.entry(Rc::as_ptr(&entry.list)).or_insert(0);
            *count += 1;
            bytes += entry.own_bytes + if *count == 1 { entry.list.bytes } else { 0 };
        }
        assert_eq!(
            (self.bytes(), &*self.holders.borrow()),
            (bytes, &holders),
            "broken invariant: the tally of {what} equals its recount"
        );
    }

    /// Counts an entry with this list, and with `heap_bytes` of its own.
    pub(super) fn count(self: &Rc<Self>, list: Rc<List>, heap_bytes: usize) -> Counted {
        let own_bytes = ENTRY_BYTES + heap_bytes;
        let mut holders = self.holders.borrow_mut();
        let count = holders.entry(Rc::as_ptr(&list)).or_default();
        *count += 1;
        let list_bytes = if *count == 1 { list.bytes } else { 0 };
        self.bytes.update(|bytes| bytes + own_bytes + list_bytes);
        Counted {
            list,
            own_bytes,
            tally: Rc::clone(self),
        }
    }
}

/// An entry that is in a [`Tally`] until it is dropped.
pub(super) struct Counted {
    pub(super) list: Rc<List>,
    own_bytes: usize,
    tally: Rc<Tally>,
}

impl Drop for Counted {
    fn drop(&mut self) {
        let (mut holders, key) = (self.tally.holders.borrow_mut(), Rc::as_ptr(&self.list));
        let count = holders.get_mut(&key).expect("it was counted");
        *count -= 1;
        let mut freed = self.own_bytes;
        if *count == 0 {
            holders.remove(&key);
            freed += self.list.bytes;
        }
        self.tally.bytes.update(|bytes| bytes - freed);
    }
}
