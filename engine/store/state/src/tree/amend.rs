//! Changes a row where it is, in one descent.

use std::rc::Rc;

use super::{Keyed, Tree, node::Link, summary::Summary};

impl<T: Keyed> Tree<T> {
    /// Calls `change` with the row of this key, which must keep that key. Returns whether there is one.
    pub(crate) fn amend(&mut self, key: &[u8], change: &mut dyn FnMut(&mut T)) -> bool {
        self.begin_write();
        let summaries = self.root.as_mut().and_then(|root| amend(root, key, change));
        // A miss has copied the nodes of a view too.
        let gone = summaries.map_or(Summary::NONE, |(_, gone)| gone);
        self.versions.count_write(gone.bytes, gone.stamp);
        summaries.is_some()
    }
}

/// Returns the summaries of the row after and before the change.
fn amend<T: Keyed>(
    link: &mut Link<T>,
    key: &[u8],
    change: &mut dyn FnMut(&mut T),
) -> Option<(Summary, Summary)> {
    match link {
        Link::Leaf(leaf) => {
            let at = leaf.find(key).ok()?;
            let row = &mut Rc::make_mut(leaf).rows[at];
            let gone = Summary::of(row);
            change(row);
            Some((Summary::of(row), gone))
        }
        Link::Inner(inner) => {
            let inner = Rc::make_mut(inner);
            let at = inner.route(key);
            let (came, gone) = amend(&mut inner.children[at], key, change)?;
            inner.amend(at, came, gone);
            Some((came, gone))
        }
    }
}
