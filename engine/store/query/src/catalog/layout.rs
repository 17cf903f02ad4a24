//! Records where each row is in a rendered slice, and whose it is.

use std::ops::Range;

use crate::shared::{Row, RowsBuilder};

/// The rows of a slice.
#[derive(Debug, Default)]
pub(super) struct Layout {
    names: String,
    /// The text of each row, and the lengths of its two names.
    rows: Vec<(Range<usize>, usize, usize)>,
    /// Rows of all slices that were visited, including those that are not shown.
    pub(super) visited: usize,
}

impl Layout {
    /// Adds a visited row; `text` is empty if it is not shown.
    pub(super) fn add(&mut self, node: &str, service: &str, text: Range<usize>) {
        self.visited += 1;
        if !text.is_empty() {
            self.names.extend([node, service]);
            self.rows.push((text, node.len(), service.len()));
        }
    }

    /// Moves the rows of `slice` to `builder`.
    pub(super) fn drain(&mut self, slice: &[u8], builder: &mut RowsBuilder) {
        let mut names = self.names.as_str();
        for (text, node_bytes, service_bytes) in self.rows.drain(..) {
            let (node, service);
            (node, names) = names.split_at(node_bytes);
            (service, names) = names.split_at(service_bytes);
            builder.push(Row {
                node,
                service,
                text: &slice[text],
            });
        }
        self.names.clear();
    }
}
