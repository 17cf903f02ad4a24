//! Queries for Consul's coordinate endpoints.
//!
//! Every result has the table's index; a blocking query wakes for its own node, or for any node.

use curia_state::{
    Tables,
    index::Arg,
    records::{Coordinate, RecordRow},
    schema::{COORDINATES_NODE, Coordinates, RowChange},
    table::TableDef,
};
use serde::{Deserialize, Serialize};
use wire::Index;

use crate::{
    Subject, append,
    list::{Made, Rows},
};

/// A query on coordinates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CoordinatesQuery {
    /// Of all nodes: `GET /v1/coordinate/nodes`.
    Nodes {
        /// Of this segment only, if one is named.
        segment: Option<String>,
    },
    /// Of one node: `GET /v1/coordinate/node/<node>`.
    Node {
        /// The node.
        node: String,
        /// As above.
        segment: Option<String>,
    },
}

impl CoordinatesQuery {
    pub(crate) fn subject(&self) -> Subject {
        match self {
            Self::Nodes { .. } => Subject::table(Coordinates::ID),
            Self::Node { node, .. } => Subject::named(Coordinates::ID, node),
        }
    }

    pub(crate) fn index(&self, tables: &Tables) -> Index {
        tables.max_index(&[Coordinates::NAME])
    }

    pub(crate) fn made(self, tables: &Tables) -> Made {
        let (rows, segment) = match self {
            Self::Nodes { segment } => (Rows::<Coordinates>::all(tables), segment),
            Self::Node { node, segment } => {
                let query = [Arg::Text(&node)];
                let rows = Rows::<Coordinates>::under(tables, &COORDINATES_NODE, &query);
                (rows, segment)
            }
        };
        Made::of(rows, move |_, row, out| {
            if segment.as_ref().is_none_or(|wanted| row.segment == *wanted) {
                let coordinate: &Coordinate = row;
                append(coordinate, out);
            }
        })
    }
}

/// The subjects of a change. These rows have no index by which one could tell old from new.
pub(crate) fn touched(change: &RowChange<RecordRow<Coordinate>>, each: &mut dyn FnMut(Subject)) {
    each(Subject::table(Coordinates::ID));
    match change {
        RowChange::Put { new: row, .. } | RowChange::Removed { old: row } => {
            each(Subject::named(Coordinates::ID, &row.node));
        }
        RowChange::PrefixRemoved { prefix, before } => {
            let mut gone = before.prefix(prefix);
            while gone.scan(|row| {
                each(Subject::named(Coordinates::ID, &row.node));
                true
            }) {}
        }
    }
}
