//! The record of a node's network coordinate, which models round-trip times.

use serde::{Deserialize, Serialize};

use super::Record;
use crate::index::Key;

/// A Vivaldi network coordinate. Consul: `coordinate.Coordinate`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct Coord {
    /// Euclidean part, seconds per dimension.
    pub vec: Vec<f64>,
    /// Error estimate, dimensionless.
    pub error: f64,
    /// Correction from recent observations, seconds.
    pub adjustment: f64,
    /// Non-Euclidean part of the distance, seconds.
    pub height: f64,
}

/// The coordinate of a node in a network segment. Consul: `structs.Coordinate`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct Coordinate {
    /// The node.
    pub node: String,
    /// Network segment; empty for the default segment.
    pub segment: String,
    /// The coordinate.
    pub coord: Coord,
}

impl Record for Coordinate {
    fn primary_key(&self, key: &mut Key) {
        key.lower(&self.node).lower(&self.segment);
    }
}
