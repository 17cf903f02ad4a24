//! Compares a datacenter's objects with the primary's: the commands that make them equal, and what is lost.

use std::collections::BTreeMap;

use curia_collections::Collect;
use curia_fault::mutant;

use super::{Id, Object, Replication, Source};
use crate::records::packed;

/// Most bytes of objects in one command. A larger object is sent alone, as it was in the primary.
pub(super) const BATCH_BYTES_MAX: usize = 64 * 1024;

/// An object of this datacenter that replication would delete or replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss<'a> {
    /// The object as it is here.
    pub object: &'a Object,
    /// Whether the primary has another version of it. Otherwise it has none.
    pub is_replaced: bool,
}

fn by_id(objects: &[Object]) -> BTreeMap<Id, &Object> {
    objects
        .iter()
        .map(|object| (object.id(), object))
        .collect_map()
}

/// The objects in `local` that replication from `primary` would delete or replace. Unchanged built-in objects
/// are no loss.
pub fn losses<'a>(local: &'a [Object], primary: &[Object]) -> Vec<Loss<'a>> {
    let primary = by_id(primary);
    let own = local.iter().filter(|object| !object.is_builtin());
    own.filter_map(|object| match primary.get(&object.id()) {
        Some(theirs) if *theirs == object => None,
        theirs => Some(Loss {
            object,
            is_replaced: theirs.is_some(),
        }),
    })
    .collect()
}

/// The commands that turn `local` into `primary`, in order; none if they are equal. Deletions come first, so
/// that a revocation does not wait for new objects.
pub fn plan(source: &Source, local: &[Object], primary: &[Object]) -> Vec<Replication> {
    let (local, primary) = (by_id(local), by_id(primary));
    let copy = |delete, put| Replication::Copy {
        source: source.clone(),
        delete,
        put,
    };
    // A new primary may not have created its built-in objects yet.
    let gone = (local.iter()).filter(|(id, it)| !primary.contains_key(id) && !it.is_builtin());
    let gone = gone.filter(|_| !mutant!(DeletionNotReplicated));
    let deletes = batches(gone.map(|(id, _)| id.clone()));
    let changed = (primary.iter()).filter(|(id, object)| local.get(id) != Some(object));
    let puts = batches(changed.map(|(_, object)| Object::clone(object)));
    let deletes = deletes.into_iter().map(|ids| copy(ids, Vec::new()));
    let puts = puts.into_iter().map(|objects| copy(Vec::new(), objects));
    deletes.chain(puts).collect()
}

fn batches<T: serde::Serialize>(items: impl Iterator<Item = T>) -> Vec<Vec<T>> {
    let mut batches: Vec<Vec<T>> = Vec::new();
    let mut room = 0;
    for item in items {
        let bytes = packed(&item).len();
        match batches.last_mut() {
            Some(batch) if bytes <= room => batch.push(item),
            _ => {
                batches.push(vec![item]);
                room = BATCH_BYTES_MAX;
            }
        }
        room = room.saturating_sub(bytes);
    }
    batches
}
