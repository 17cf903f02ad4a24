//! Lists the replicated objects of a kind: all of them, or those in the buckets that have changed.
//!
//! A hash of its primary key puts each object into one of [`BUCKETS`] buckets, and a bucket's digest is the sum of its
//! rows' digests. A secondary names the digests that it has copied, and gets the buckets whose digests differ now. An
//! index would not do, because a deleted object leaves no row.
//!
//! Invariant: the digests and the objects of one result are of one state. Otherwise a token that was created and deleted
//! between two results could stay in the secondary.

use bytes::Bytes;
use curia_fsm::replication::{Kind, Object};
use curia_state::{
    RecordRow, Tables,
    records::Record,
    schema::{AclPolicies, AclRoles, AclTokens, ConfigEntries, InSchema},
    tree::Keyed,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    append, json,
    list::{Enclosed, List, Made, Rows, SLICE_ROWS, Slices},
    work,
};

/// The number of buckets. It and [`bucket_of`] must be the same in all datacenters, so they never change.
const BUCKETS: usize = 256;

fn bucket_of(key: &[u8]) -> usize {
    (xxh3_64(key) % BUCKETS as u64) as usize
}

/// The digest of each bucket. The default has none, and differs from any other in all buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests(Vec<u64>);

impl Digests {
    /// The buckets that are not known to have the same digest in both.
    pub fn differing(&self, other: &Self) -> Buckets {
        let differs = |at| {
            self.0
                .get(at)
                .is_none_or(|own| other.0.get(at) != Some(own))
        };
        Buckets((0..BUCKETS).map(differs).collect())
    }
}

/// A set of buckets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Buckets(Vec<bool>);

impl Buckets {
    /// All buckets.
    pub fn all() -> Self {
        Self(vec![true; BUCKETS])
    }
}

/// Which objects of a kind are listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selection {
    /// Those in these buckets, as a list of [`Object`].
    In(Buckets),
    /// Those in the buckets that no longer have these digests, as [`Changes`].
    Since(Digests),
}

/// The result of [`Selection::Since`].
#[derive(Debug, Deserialize)]
pub struct Changes {
    /// The present digests.
    pub digests: Digests,
    /// All objects of the buckets that differ.
    pub objects: Vec<Object>,
}

pub(super) fn list(tables: &Tables, kind: Kind, selection: Selection) -> Made {
    match kind {
        Kind::Policy => selected::<AclPolicies, _>(tables, selection, |_| true),
        Kind::Role => selected::<AclRoles, _>(tables, selection, |_| true),
        Kind::Token => selected::<AclTokens, _>(tables, selection, |token| !token.local),
        Kind::ConfigEntry => selected::<ConfigEntries, _>(tables, selection, |_| true),
    }
}

fn selected<D, T>(tables: &Tables, selection: Selection, is_replicated: fn(&T) -> bool) -> Made
where
    D: InSchema<Row = RecordRow<T>> + 'static,
    T: Record + 'static,
    Object: for<'a> From<&'a T>,
{
    let objects = move |tables: &Tables, buckets: Buckets| -> Box<dyn Slices> {
        let write = move |_: &Tables, row: &RecordRow<T>, out: &mut Vec<u8>| {
            if buckets.0.get(bucket_of(row.key())) == Some(&true) && is_replicated(row) {
                append(&Object::from(&**row), out);
            }
            0
        };
        Box::new(List::new(Rows::<D>::all(tables), write))
    };
    let known = match selection {
        Selection::In(buckets) => return Made::Listed(objects(tables, buckets)),
        Selection::Since(known) => known,
    };
    let mut rows = Rows::<D>::all(tables);
    let mut digests = Digests(vec![0; BUCKETS]);
    let sum = move |tables: &Tables| {
        let mut left = SLICE_ROWS;
        while left > 0 {
            let goes_on = rows.scan(tables, |row| {
                if is_replicated(row) {
                    let sum = &mut digests.0[bucket_of(row.key())];
                    *sum = sum.wrapping_add(row.digest());
                }
                work::visited(1);
                left -= 1;
                left > 0
            });
            if !goes_on {
                let head = [&b"{\"digests\":"[..], &json(&digests), b",\"objects\":"];
                return Some(Enclosed {
                    head: head.concat().into(),
                    list: objects(tables, known.differing(&digests)),
                    tail: Bytes::from_static(b"}"),
                });
            }
        }
        None
    };
    Made::Listed(Box::new(Prepared { sum, list: None }))
}

/// A list that begins once `sum`, which takes a slice in each call, has returned it.
struct Prepared<F> {
    sum: F,
    list: Option<Enclosed>,
}

impl<F: FnMut(&Tables) -> Option<Enclosed>> Slices for Prepared<F> {
    fn next(&mut self, tables: &Tables, out: &mut Vec<u8>) -> bool {
        if let Some(list) = &mut self.list {
            return list.next(tables, out);
        }
        self.list = (self.sum)(tables);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use curia_state::{
        Store,
        records::{AclPolicy, AclRole, AclToken, ConfigEntry},
    };
    use proptest::prelude::*;
    use serde::de::DeserializeOwned;

    use super::*;

    fn token(number: u32, description: &str) -> AclToken {
        AclToken {
            accessor_id: format!("00000000-0000-4000-8000-{number:012x}"),
            secret_id: format!("secret {number}"),
            description: description.to_owned(),
            local: description == "local",
            ..AclToken::default()
        }
    }

    fn store(tokens: impl Iterator<Item = AclToken>) -> Store {
        let mut store = Store::new();
        let mut txn = store.begin();
        for token in tokens {
            txn.put_record::<AclTokens, _>(token).unwrap();
        }
        txn.commit();
        store
    }

    fn ask<T: DeserializeOwned>(store: &Store, selection: Selection) -> T {
        let made = list(store.tables(), Kind::Token, selection);
        serde_json::from_slice(&made.begin(store.tables()).unwrap().whole()).unwrap()
    }

    #[test]
    fn one_change_lists_one_bucket_and_a_local_token_none() {
        let tokens = || (0..1000).map(|number| token(number, ""));
        let first: Changes = ask(&store(tokens()), Selection::Since(Digests::default()));
        assert_eq!(first.objects.len(), 1000);
        let listed_with = |new: &AclToken| {
            let store = store(tokens().chain([new.clone()]));
            ask::<Changes>(&store, Selection::Since(first.digests.clone())).objects
        };
        let new = token(1000, "");
        let listed = listed_with(&new);
        assert!(listed.contains(&Object::from(&new)));
        assert!(listed.len() < 16, "{} objects", listed.len());
        assert!(listed_with(&token(1000, "local")).is_empty());
    }

    #[test]
    fn objects_keep_their_buckets_between_releases() {
        let entry = ConfigEntry {
            kind: "service-defaults".to_owned(),
            name: "Web".to_owned(),
            ..ConfigEntry::default()
        };
        let id = || token(1, "").accessor_id;
        let policy = AclPolicy {
            id: id(),
            ..Default::default()
        };
        let role = AclRole {
            id: id(),
            ..Default::default()
        };
        let buckets = [
            bucket_of(RecordRow::new(policy).unwrap().key()),
            bucket_of(RecordRow::new(role).unwrap().key()),
            bucket_of(RecordRow::new(token(1, "")).unwrap().key()),
            bucket_of(RecordRow::new(entry).unwrap().key()),
        ];
        assert_eq!(buckets, [160, 160, 160, 16]);
    }

    fn descriptions() -> impl Strategy<Value = BTreeMap<u32, &'static str>> {
        let description = prop::sample::select(vec!["a", "b", "local"]);
        prop::collection::btree_map(0..40_u32, description, 0..40)
    }

    proptest! {
        #[test]
        fn replacing_the_differing_buckets_gives_all_objects(old in descriptions(), new in descriptions()) {
            let [old, new] = [old, new].map(|all| store(all.into_iter().map(|(number, text)| token(number, text))));
            let copy: Changes = ask(&old, Selection::Since(Digests::default()));
            let changes: Changes = ask(&new, Selection::Since(copy.digests.clone()));
            let replaced: Vec<Object> = ask(&old, Selection::In(copy.digests.differing(&changes.digests)));
            let mut objects = copy.objects;
            objects.retain(|object| !replaced.contains(object));
            objects.extend(changes.objects);
            objects.sort_by_key(Object::id);
            prop_assert_eq!(objects, ask::<Vec<Object>>(&new, Selection::In(Buckets::all())));
        }
    }
}
