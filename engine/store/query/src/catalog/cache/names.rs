//! Counts the instances of each service name and tag, so that `/v1/catalog/services` reads no instance.

use std::collections::BTreeMap;

use bytes::Bytes;
use curia_state::{
    RecordRow, Tables,
    records::Service,
    schema::{RowChange, Services},
};

use crate::{append, list::Rows, subjects::rows_of};

/// Most text that is rendered from the counts, which takes one step; bytes before escaping.
pub(super) const NAMES_BYTES_MAX: usize = 512 * 1024;
/// The quotes and the separator of a string in JSON, bytes.
const STRING_OVERHEAD_BYTES: usize = 3;

/// The names and tags that are in use.
#[derive(Debug, Default)]
pub(super) struct Names {
    by_name: BTreeMap<String, Counts>,
    /// The size of all distinct names and tags.
    bytes: usize,
    /// The result, until a name or tag appears or disappears.
    text: Option<Bytes>,
}

#[derive(Debug, Default)]
struct Counts {
    instances: usize,
    tags: BTreeMap<String, usize>,
}

impl Names {
    /// Counts all instances.
    pub(super) fn new(tables: &Tables) -> Self {
        let mut names = Self::default();
        let mut rows = Rows::<Services>::all(tables);
        while rows.scan(tables, |service| {
            names.add(service);
            true
        }) {}
        names
    }

    pub(super) fn changed(&mut self, change: &RowChange<RecordRow<Service>>) {
        match change {
            RowChange::Put { old, new } => {
                // In this order, a tag that both rows have never disappears.
                self.add(new);
                old.iter().for_each(|old| self.remove(old));
            }
            removal => rows_of(removal, |old| self.remove(old)),
        }
    }

    fn add(&mut self, service: &Service) {
        let before = self.bytes;
        let counts = value_of(&mut self.by_name, &service.service, &mut self.bytes);
        counts.instances += 1;
        for tag in &service.tags {
            *value_of(&mut counts.tags, tag, &mut self.bytes) += 1;
        }
        self.text.take_if(|_| self.bytes != before);
    }

    fn remove(&mut self, service: &Service) {
        let before = self.bytes;
        let counts = self.by_name.get_mut(&service.service);
        let counts = counts.expect("every instance is counted");
        for tag in &service.tags {
            let count = counts.tags.get_mut(tag).expect("every tag is counted");
            *count -= 1;
            if *count == 0 {
                counts.tags.remove(tag);
                self.bytes -= tag.len() + STRING_OVERHEAD_BYTES;
            }
        }
        counts.instances -= 1;
        if counts.instances == 0 {
            self.by_name.remove(&service.service);
            self.bytes -= service.service.len() + STRING_OVERHEAD_BYTES;
        }
        self.text.take_if(|_| self.bytes != before);
    }

    /// Whether [`Self::text`] has nothing to render.
    pub(super) fn is_rendered(&self) -> bool {
        self.text.is_some()
    }

    /// The result; `None` beyond [`NAMES_BYTES_MAX`].
    pub(super) fn text(&mut self) -> Option<Bytes> {
        if self.text.is_none() && self.bytes <= NAMES_BYTES_MAX {
            let names = self.by_name.iter();
            let tags: BTreeMap<&String, Vec<&String>> = names
                .map(|(name, counts)| (name, counts.tags.keys().collect()))
                .collect();
            let mut text = Vec::new();
            append(&tags, &mut text);
            self.text = Some(text.into());
        }
        self.text.clone()
    }
}

/// The value of a key. A missing key is inserted, and its size added to `bytes`.
fn value_of<'m, V: Default>(
    map: &'m mut BTreeMap<String, V>,
    key: &str,
    bytes: &mut usize,
) -> &'m mut V {
    if !map.contains_key(key) {
        map.insert(key.to_owned(), V::default());
        *bytes += key.len() + STRING_OVERHEAD_BYTES;
    }
    map.get_mut(key).expect("it was inserted")
}
