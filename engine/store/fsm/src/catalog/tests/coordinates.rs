//! Tests of coordinates against a map, while nodes are registered, renamed and deregistered.

use std::collections::BTreeMap;

use curia_state::records::{Coord, Coordinate};
use proptest::prelude::*;
use wire::Index;

use super::{
    properties::{every, name},
    uuid,
};
use crate::{
    Fsm,
    catalog::{
        CoordinatesRequest, DIMENSIONS, DeregisterRequest, RegisterRequest,
        model::{Model, key},
    },
    records::RecordOp,
    tests::answer,
};

/// Some are of no place, and some of a space with fewer dimensions.
fn coord() -> impl Strategy<Value = Coord> {
    let height = prop_oneof![20 => Just(0.0), 20 => Just(1.0), 1 => Just(f64::NAN)];
    let dimensions = prop_oneof![40 => Just(DIMENSIONS), 1 => Just(DIMENSIONS - 1)];
    (height, dimensions).prop_map(|(height, dimensions)| Coord {
        vec: vec![0.5; dimensions],
        height,
        ..Coord::default()
    })
}

fn command() -> impl Strategy<Value = RecordOp> {
    let id = prop_oneof![1 => Just(String::new()), 2 => (0..2u8).prop_map(uuid)];
    let register = (id, name()).prop_map(|(id, node)| {
        RecordOp::Register(RegisterRequest {
            id,
            node,
            address: "a".to_owned(),
            ..RegisterRequest::default()
        })
    });
    let deregister = name().prop_map(|node| {
        RecordOp::Deregister(DeregisterRequest {
            node,
            ..DeregisterRequest::default()
        })
    });
    let segment = prop::sample::select(vec!["", "s", "S"]);
    let update = (name(), segment, coord()).prop_map(|(node, segment, coord)| Coordinate {
        node,
        segment: segment.to_owned(),
        coord,
    });
    let updates = prop::collection::vec(update, 1..4)
        .prop_map(|updates| RecordOp::Coordinates(CoordinatesRequest { updates }));
    prop_oneof![2 => register, 1 => deregister, 5 => updates]
}

/// The last word for each node and segment.
#[derive(Default)]
struct Places {
    held: BTreeMap<(String, String), Coordinate>,
    /// Index of the last command that changed one.
    changed: u64,
}

impl Places {
    /// Whether any is of a node that is there; `None` for a refusal, which changes nothing.
    fn update(&mut self, index: u64, nodes: &Model, updates: &[Coordinate]) -> Option<bool> {
        let is_good = |update: &Coordinate| {
            update.coord.height.is_finite() && update.coord.vec.len() == DIMENSIONS
        };
        if !updates.iter().all(is_good) {
            return None;
        }
        let mut known = false;
        for update in updates {
            if !nodes.nodes.contains_key(&update.node.to_lowercase()) {
                continue;
            }
            known = true;
            let at = key(&update.node, &update.segment);
            if self.held.get(&at) != Some(update) {
                self.held.insert(at, update.clone());
                self.changed = index;
            }
        }
        Some(known)
    }

    /// Forgets where nodes are that went.
    fn follow(&mut self, index: u64, nodes: &Model) {
        let before = self.held.len();
        self.held
            .retain(|(node, _), _| nodes.nodes.contains_key(node));
        if self.held.len() < before {
            self.changed = index;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]
    #[test]
    fn coordinates_do_what_the_model_does(commands in prop::collection::vec(command(), 1..50)) {
        let mut fsm = Fsm::new();
        let (mut nodes, mut places) = (Model::default(), Places::default());
        for (index, command) in (1u64..).zip(&commands) {
            let expected = match command {
                RecordOp::Register(request) => Some(nodes.register(request)),
                RecordOp::Deregister(request) => {
                    nodes.deregister(request);
                    Some(true)
                }
                RecordOp::Coordinates(request) => places.update(index, &nodes, &request.updates),
                other => panic!("not drawn: {other:?}"),
            };
            places.follow(index, &nodes);
            prop_assert_eq!(answer(&mut fsm, command), expected, "{:?}", command);
            let tables = fsm.store().tables();
            tables.check();
            let mut held = BTreeMap::new();
            every(tables.coordinates.view(), |place: Coordinate| {
                held.insert(key(&place.node, &place.segment), place);
            });
            prop_assert_eq!(&held, &places.held);
            prop_assert_eq!(tables.max_index(&["coordinates"]), Index(places.changed));
        }
    }
}
