//! The groups of an answer, in pages that it shares with its earlier versions.

use std::{ops::Index, rc::Rc};

use crate::answer::Group;

/// Groups in a page. A change copies one page, and a copy of the list one pointer for each.
const PAGE_GROUPS: usize = 256;

/// A list of groups.
#[derive(Clone, Debug, Default)]
pub(crate) struct Groups {
    /// Each is full.
    pages: Vec<Rc<Vec<Rc<Group>>>>,
    /// The groups after them, at most a page.
    rest: Vec<Rc<Group>>,
}

impl From<Vec<Rc<Group>>> for Groups {
    fn from(groups: Vec<Rc<Group>>) -> Self {
        let mut this = Self::default();
        match groups.len() {
            ..=PAGE_GROUPS => this.rest = groups,
            _ => groups.into_iter().for_each(|it| this.push(it)),
        }
        this
    }
}

impl Index<usize> for Groups {
    type Output = Rc<Group>;

    fn index(&self, at: usize) -> &Rc<Group> {
        match self.pages.get(at / PAGE_GROUPS) {
            Some(page) => &page[at % PAGE_GROUPS],
            None => &self.rest[at - self.paged()],
        }
    }
}

impl Groups {
    fn paged(&self) -> usize {
        self.pages.len() * PAGE_GROUPS
    }

    pub(crate) fn len(&self) -> usize {
        self.paged() + self.rest.len()
    }

    pub(crate) fn capacity(&self) -> usize {
        self.paged() + self.rest.capacity()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Rc<Group>> {
        self.pages.iter().flat_map(|it| it.iter()).chain(&self.rest)
    }

    pub(crate) fn push(&mut self, group: Rc<Group>) {
        if self.rest.len() == PAGE_GROUPS {
            self.pages.push(Rc::new(std::mem::take(&mut self.rest)));
        }
        self.rest.push(group);
    }

    pub(crate) fn pop(&mut self) -> Option<Rc<Group>> {
        if self.rest.is_empty() {
            self.rest = Rc::unwrap_or_clone(self.pages.pop()?);
        }
        self.rest.pop()
    }

    pub(crate) fn set(&mut self, at: usize, group: Rc<Group>) {
        match at.checked_sub(self.paged()) {
            Some(at) => self.rest[at] = group,
            None => Rc::make_mut(&mut self.pages[at / PAGE_GROUPS])[at % PAGE_GROUPS] = group,
        }
    }
}
