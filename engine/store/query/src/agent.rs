//! The catalog queries of a server's agent.
//!
//! These are not Consul endpoints. One returns all rows of a node, which anti-entropy compares with the
//! local registrations (`curia_agent::sync`). The other returns the health of members, where
//! `serfHealth` shows which are alive. Members are identified by id, because the peer set has the names
//! that they had at bootstrap. Rows are returned as stored.

use std::collections::VecDeque;

use curia_state::{
    RecordRow, Tables,
    index::{Arg, Key},
    records::{Check, Node, Service},
    schema::{Checks, NODES_UUID, Nodes, Services},
    table::TableDef,
};
use serde::{Deserialize, Serialize};
use wire::Index;

use crate::{
    Subject, append, json,
    list::{Enclosed, List, Made, Rows},
    work,
};

/// An agent's query on the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AgentQuery {
    /// A node with its services and checks: [`NodeRows`].
    Node {
        /// Its name.
        node: String,
    },
    /// What some nodes are called now, and how they are doing: a [`NodeHealth`] for each, in this order;
    /// `null` for one that is not there.
    Health {
        /// Their ids.
        nodes: Vec<[u8; 16]>,
        /// Id of the check that reports the node's health.
        check: String,
    },
}

/// How a node is doing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHealth {
    /// Its name.
    pub node: String,
    /// Whether the check is critical.
    pub failed: bool,
}

/// The answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRows {
    /// The node; `None` if it is not there.
    pub node: Option<Node>,
    /// Its services.
    pub services: Vec<Service>,
    /// Its checks.
    pub checks: Vec<Check>,
}

impl NodeRows {
    /// Reads an answer.
    ///
    /// # Errors
    /// When it is none.
    pub fn decode(document: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(document)
    }

    /// Its JSON, for the node of this name.
    fn made(tables: &Tables, name: &str) -> Made {
        let mut key = Key::default();
        let key = key.lower(name).as_bytes();
        let node = json(&tables.nodes.get(key).map(|row| &**row));
        let services = Enclosed {
            head: [br#"{"node":"#, &node[..], br#","services":"#]
                .concat()
                .into(),
            list: Box::new(List::new(Rows::<Services>::within(tables, key), stored)),
            tail: ",".into(),
        };
        let checks = Enclosed {
            head: r#""checks":"#.into(),
            list: Box::new(List::new(Rows::<Checks>::within(tables, key), stored)),
            tail: "}".into(),
        };
        Made::Listed(Box::new(VecDeque::from([services, checks])))
    }
}

fn stored<T: Serialize>(_: &Tables, row: &RecordRow<T>, out: &mut Vec<u8>) -> usize {
    append(&**row, out);
    0
}

fn health(tables: &Tables, id: &[u8; 16], check: &str) -> Option<NodeHealth> {
    let found = tables.nodes.first(&NODES_UUID, &[Arg::Uuid(id)]);
    let node = found.expect("the query fits its index")?.node.clone();
    let mut key = Key::default();
    key.lower(&node).lower(check);
    let check = tables.checks.get(key.as_bytes());
    let failed = check.is_some_and(|row| row.status == "critical");
    Some(NodeHealth { node, failed })
}

impl AgentQuery {
    pub(crate) fn subject(&self) -> Subject {
        Subject::table(Nodes::ID)
    }

    pub(crate) fn index(&self, tables: &Tables) -> Index {
        tables.max_index(&[Nodes::NAME, Services::NAME, Checks::NAME])
    }

    pub(crate) fn made(&self, tables: &Tables) -> Made {
        match self {
            Self::Node { node } => NodeRows::made(tables, node),
            Self::Health { nodes, check } => {
                let nodes = nodes.iter().map(|id| health(tables, id, check));
                work::visited(nodes.len());
                Made::Whole(json(&nodes.collect::<Vec<_>>()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use curia_fsm::{catalog, catalog::RegisterRequest};
    use curia_state::{Store, records::JsonText};

    use super::*;

    impl AgentQuery {
        fn answer(&self, tables: &Tables) -> Vec<u8> {
            self.made(tables).begin(tables).unwrap().whole()
        }
    }

    #[test]
    fn rows_come_as_they_are_stored() {
        let mut store = Store::default();
        let rows = |store: &Store, name: &str| {
            let query = AgentQuery::Node { node: name.into() };
            NodeRows::decode(&query.answer(store.tables())).unwrap()
        };
        assert_eq!(rows(&store, "n"), NodeRows::default());
        let request = RegisterRequest {
            id: "01010101-0101-0101-0101-010101010101".into(),
            node: "N".into(),
            address: "a".into(),
            service: Some(Service {
                service: "web".into(),
                proxy: JsonText::parse("{\"A\": 1}").unwrap(),
                ..Service::default()
            }),
            check: Some(Check {
                name: "c".into(),
                ..Check::default()
            }),
            ..RegisterRequest::default()
        };
        let mut txn = store.begin();
        catalog::register(&mut txn, Index(3), &request).unwrap();
        txn.commit();
        let rows = rows(&store, "n");
        assert_eq!(rows.node.unwrap().modify_index, 3);
        assert_eq!(rows.services[0].proxy.as_str(), "{\"A\": 1}");
        assert_eq!(rows.checks[0].check_id, "c");
        let health = |check: &str| {
            let (nodes, check) = (vec![[1; 16], [2; 16]], check.to_owned());
            let answer = AgentQuery::Health { nodes, check }.answer(store.tables());
            serde_json::from_slice::<Vec<Option<NodeHealth>>>(&answer).unwrap()
        };
        let seen = |failed| {
            let node = "N".to_owned();
            vec![Some(NodeHealth { node, failed }), None]
        };
        assert_eq!(health("c"), seen(true));
        assert_eq!(health("d"), seen(false));
    }
}
