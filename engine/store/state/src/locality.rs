//! Stores the locality of a node or service in its metadata, under two reserved keys.
//!
//! The record structs are public and cannot gain a field. The keys contain `:`, which is invalid in metadata:
//! no client's pair collides with them, and a state machine at feature level 1 refuses them. Whatever shows
//! metadata to a client passes it through [`without`].

use std::{borrow::Cow, collections::BTreeMap};

use serde::{Deserialize, Serialize};

type Meta = BTreeMap<String, String>;

const REGION_KEY: &str = "curia:region";
const ZONE_KEY: &str = "curia:zone";

/// Where a node or service runs. Consul: `structs.Locality`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Locality {
    /// The region; may be empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub region: String,
    /// The zone within the region; may be empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub zone: String,
}

/// Whether a metadata key holds part of a locality.
pub fn is_key(key: &str) -> bool {
    key == REGION_KEY || key == ZONE_KEY
}

/// Whether the metadata holds a locality.
pub fn is_in(meta: &Meta) -> bool {
    meta.contains_key(REGION_KEY) || meta.contains_key(ZONE_KEY)
}

/// The locality that the metadata holds.
pub fn of(meta: &Meta) -> Option<Locality> {
    let value = |key| meta.get(key).cloned().unwrap_or_default();
    is_in(meta).then(|| Locality {
        region: value(REGION_KEY),
        zone: value(ZONE_KEY),
    })
}

/// Replaces the locality in the metadata. An empty part has no key, so each locality has one stored form.
pub fn set(meta: &mut Meta, locality: Locality) {
    for (key, value) in [(REGION_KEY, locality.region), (ZONE_KEY, locality.zone)] {
        match value.is_empty() {
            true => meta.remove(key),
            false => meta.insert(key.to_owned(), value),
        };
    }
}

/// Removes the locality from the metadata. Returns whether there was one.
pub fn remove(meta: &mut Meta) -> bool {
    let pairs = meta.len();
    set(meta, Locality::default());
    meta.len() < pairs
}

/// The metadata as clients see it.
pub fn without(meta: &Meta) -> Cow<'_, Meta> {
    let mut shown = Cow::Borrowed(meta);
    if is_in(meta) {
        remove(shown.to_mut());
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        RecordRow,
        records::{Node, Service},
        row::Row,
    };

    fn located(zone: &str) -> Meta {
        let mut meta = Meta::from([("rack".to_owned(), "7".to_owned())]);
        let (region, zone) = ("eu".to_owned(), zone.to_owned());
        set(&mut meta, Locality { region, zone });
        meta
    }

    #[test]
    fn a_locality_is_read_back_and_hidden() {
        let mut meta = located("");
        assert_eq!(meta.len(), 2);
        assert_eq!(of(&meta).unwrap().region, "eu");
        assert_eq!(without(&meta).keys().collect::<Vec<_>>(), ["rack"]);
        assert!(remove(&mut meta) && !remove(&mut meta));
        assert_eq!(of(&meta), None);
    }

    #[test]
    fn rows_with_a_locality_have_their_golden_bytes() {
        let node = RecordRow::<Node>::decode(include_bytes!("../golden/locality/node.row"));
        assert_eq!(node.unwrap().meta, located("eu-1"));
        let service =
            RecordRow::<Service>::decode(include_bytes!("../golden/locality/service.row"));
        assert_eq!(service.unwrap().meta, located("eu-1"));
    }
}
