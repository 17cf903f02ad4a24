//! Queries for Consul's session endpoints.
//!
//! Every result has the index of the entire table, as in Consul, but a blocking query wakes only for
//! its own sessions. A renewal changes no result.

use curia_fsm::sessions;
use curia_state::{
    Tables,
    index::Arg,
    records::{RecordRow, ServiceCheck, Session},
    schema::{SESSIONS_NODE, Sessions},
    table::TableDef,
};
use serde::{Deserialize, Serialize};
use wire::Index;

use crate::{
    Subject, append,
    list::{Made, Rows},
};

/// Room that the JSON of most sessions fits into, bytes.
pub(crate) const USUAL_DOCUMENT_BYTES: usize = 320;

/// A query on sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionQuery {
    /// One session by its id: `GET /v1/session/info/<id>`.
    Info {
        /// The id.
        id: String,
    },
    /// All of a node's: `GET /v1/session/node/<node>`.
    Node {
        /// The node.
        node: String,
    },
    /// All: `GET /v1/session/list`.
    List,
}

/// A session as Consul shows it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Shown<'s> {
    #[serde(rename = "ID")]
    id: &'s str,
    name: &'s str,
    node: &'s str,
    lock_delay: u64,
    behavior: &'s str,
    #[serde(rename = "TTL")]
    ttl: &'s str,
    node_checks: &'s [String],
    service_checks: Option<&'s [ServiceCheck]>,
    create_index: u64,
    modify_index: u64,
}

impl<'s> Shown<'s> {
    fn new(session: &'s Session) -> Self {
        let of_services = &session.service_checks[..];
        Self {
            id: &session.id,
            name: &session.name,
            node: &session.node,
            lock_delay: session.lock_delay,
            behavior: &session.behavior,
            ttl: &session.ttl,
            node_checks: &session.node_checks,
            service_checks: (!of_services.is_empty()).then_some(of_services),
            create_index: session.create_index,
            modify_index: session.modify_index,
        }
    }
}

impl SessionQuery {
    pub(crate) fn subject(&self) -> Subject {
        match self {
            Self::Info { id } => of_id(id),
            Self::Node { node } => of_node(node),
            Self::List => Subject::table(Sessions::ID),
        }
    }

    pub(crate) fn index(&self, tables: &Tables) -> Index {
        tables.max_index(&[Sessions::NAME])
    }

    pub(crate) fn made(self, tables: &Tables) -> Made {
        let rows = match self {
            Self::Info { id } => {
                let mut document = Vec::with_capacity(USUAL_DOCUMENT_BYTES);
                append_info(sessions::get(tables, &id), &mut document);
                return Made::Whole(document);
            }
            Self::Node { node } => {
                let query = [Arg::Text(&node)];
                Rows::<Sessions>::under(tables, &SESSIONS_NODE, &query)
            }
            Self::List => Rows::<Sessions>::all(tables),
        };
        Made::of(rows, |_, session, out| append(&Shown::new(session), out))
    }
}

/// Appends the result of [`SessionQuery::Info`].
pub(crate) fn append_info(session: Option<&RecordRow<Session>>, out: &mut Vec<u8>) {
    append(&session.map(|session| Shown::new(session)).as_slice(), out);
}

/// The subjects of a session that was added, removed or changed.
pub(crate) fn touched(session: &Session, each: &mut dyn FnMut(Subject)) {
    each(Subject::table(Sessions::ID));
    each(of_id(&session.id));
    each(of_node(&session.node));
}

fn of_id(id: &str) -> Subject {
    Subject::named(Sessions::ID, &format!("id/{id}"))
}

fn of_node(node: &str) -> Subject {
    Subject::named(Sessions::ID, &format!("node/{node}"))
}
