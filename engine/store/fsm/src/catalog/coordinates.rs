//! Applies updates to the network coordinates of nodes.
//!
//! Clients measure and report them (`PUT /v1/coordinate/update`), and the catalog keeps the latest for
//! each node and segment. An update for an unknown node is ignored, as in Consul.

use curia_state::{
    Txn,
    records::{Coord, Coordinate},
    schema::Coordinates,
    tree::Keyed,
};
use serde::{Deserialize, Serialize};
use wire::Index;

use super::nodes;
use crate::{
    Refusal,
    command::{Described, Properties, Sender, growth::Growth},
};

/// Dimensions of a coordinate's Euclidean part (serf's default).
pub const DIMENSIONS: usize = 8;

/// Coordinates of nodes. Consul: `structs.Coordinates`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct CoordinatesRequest {
    /// The coordinates, each for one node and segment.
    pub updates: Vec<Coordinate>,
}

impl Described for CoordinatesRequest {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| None,
        sender: |_| Sender::Client,
        growth: |_, _| Growth::Grows,
        need: |request, classifier| {
            classifier.update_of(&classifier.tables.coordinates, &request.updates)
        },
        expansion: |request, estimate| {
            request
                .updates
                .iter()
                .for_each(|update| estimate.row(update))
        },
    };
}

/// Stores coordinates. Returns false if none of them belongs to a known node.
pub fn update(
    txn: &mut Txn<'_>,
    index: Index,
    request: &CoordinatesRequest,
) -> Result<bool, Refusal> {
    let mut any = false;
    for update in &request.updates {
        valid(&update.coord)?;
        if nodes::get(txn.tables(), &update.node).is_none() {
            continue;
        }
        let row = curia_state::records::RecordRow::new(update.clone())?;
        let held = txn.tables().coordinates.get(row.key());
        any = true;
        if held.is_none_or(|held| **held != *update) {
            txn.put_record::<Coordinates, _>(update.clone())?;
            txn.touch::<Coordinates>(index);
        }
    }
    Ok(any)
}

fn valid(coord: &Coord) -> Result<(), Refusal> {
    let numbers = [coord.error, coord.adjustment, coord.height];
    if !coord.vec.iter().chain(&numbers).all(|n| n.is_finite()) {
        return Err("invalid coordinate".into());
    }
    if coord.vec.len() != DIMENSIONS {
        return Err("incompatible coordinate".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use curia_state::{Store, schema::Coordinates, table::TableDef};

    use super::*;
    use crate::catalog::{RegisterRequest, register};

    fn at(node: &str, height: f64) -> CoordinatesRequest {
        let coord = Coord {
            vec: vec![0.0; DIMENSIONS],
            height,
            ..Coord::default()
        };
        let update = Coordinate {
            node: node.into(),
            coord,
            ..Coordinate::default()
        };
        CoordinatesRequest {
            updates: vec![update],
        }
    }

    #[test]
    fn the_last_update_counts_and_unknown_nodes_are_skipped() {
        let mut store = Store::default();
        let mut txn = store.begin();
        let node = RegisterRequest {
            node: "n".into(),
            address: "a".into(),
            ..RegisterRequest::default()
        };
        register(&mut txn, Index(1), &node).unwrap();
        assert_eq!(update(&mut txn, Index(2), &at("other", 1.0)), Ok(false));
        assert_eq!(update(&mut txn, Index(3), &at("n", 1.0)), Ok(true));
        assert_eq!(update(&mut txn, Index(4), &at("N", 2.0)), Ok(true));
        assert_eq!(update(&mut txn, Index(5), &at("N", 2.0)), Ok(true));
        txn.commit();
        assert_eq!(store.tables().coordinates.len(), 1);
        let index = store.tables().max_index(&[Coordinates::NAME]);
        assert_eq!(index, Index(4), "the same again is no change");
    }

    #[test]
    fn coordinates_of_another_space_are_refused() {
        let mut store = Store::default();
        let mut txn = store.begin();
        let mut flat = at("n", 1.0);
        flat.updates[0].coord.vec.pop();
        assert_eq!(
            update(&mut txn, Index(1), &flat),
            Err("incompatible coordinate".into())
        );
        let nowhere = at("n", f64::NAN);
        assert_eq!(
            update(&mut txn, Index(1), &nowhere),
            Err("invalid coordinate".into())
        );
    }
}
