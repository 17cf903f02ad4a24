//! Tests of prepared queries against a plain model: a map by id and Consul's rules.

use std::collections::{BTreeMap, BTreeSet};

use curia_state::records::{JsonText, PreparedQuery, QueryTemplate, Session};
use proptest::prelude::*;
use wire::{Index, Uuid};

use super::answer;
use crate::{
    Fsm,
    catalog::{DeregisterRequest, RegisterRequest},
    queries,
    queries::{QueryRequest, QueryVerb},
    records::RecordOp,
    sessions::{SessionRequest, SessionVerb},
};

/// The ids of all sessions.
const SESSIONS: [&str; 2] = ["s-0", "s-1"];

#[derive(Clone, Debug, PartialEq)]
struct Query {
    name: String,
    template: bool,
    session: &'static str,
    body: u8,
}

#[derive(Clone, Debug)]
enum QueryAction {
    Query(QueryVerb, u8, Query),
    Session(SessionVerb, &'static str),
    /// The node that all sessions are on comes, or goes.
    Node(bool),
}

fn id_of(number: u8) -> String {
    Uuid([number; 16]).to_string()
}

fn body_of(number: u8) -> JsonText {
    JsonText::parse(&format!("{{\"a\":{number}}}")).expect("JSON")
}

/// Names that differ in case only, that begin alike, and that are the id of a query.
fn name() -> impl Strategy<Value = String> {
    prop_oneof![
        2 => Just(String::new()),
        6 => prop::sample::select(&["web", "WEB", "web-db", "w"][..]).prop_map(str::to_owned),
        1 => (0..4u8).prop_map(id_of),
    ]
}

fn step() -> impl Strategy<Value = QueryAction> {
    let verbs = [
        QueryVerb::Create,
        QueryVerb::Create,
        QueryVerb::Update,
        QueryVerb::Update,
        QueryVerb::Delete,
    ];
    let session = prop::sample::select(vec!["", "", "s-0", "S-0", "s-1"]);
    let query =
        (name(), any::<bool>(), session, 0..2u8).prop_map(|(name, template, session, body)| {
            Query {
                name,
                template,
                session,
                body,
            }
        });
    let query = (prop::sample::select(verbs.to_vec()), 0..4u8, query)
        .prop_map(|(verb, id, query)| QueryAction::Query(verb, id, query));
    let session = (prop::bool::weighted(0.6), 0..SESSIONS.len()).prop_map(|(comes, at)| {
        let verb = match comes {
            true => SessionVerb::Create,
            false => SessionVerb::Destroy,
        };
        QueryAction::Session(verb, SESSIONS[at])
    });
    let node = prop::bool::weighted(0.7).prop_map(QueryAction::Node);
    prop_oneof![10 => query, 4 => session, 1 => node]
}

/// The command that a step stands for.
fn command(step: &QueryAction) -> RecordOp {
    let node = "n".to_owned();
    match step {
        QueryAction::Query(op, id, query) => {
            let kind = if query.template {
                "name_prefix_match"
            } else {
                ""
            };
            let query = PreparedQuery {
                id: id_of(*id),
                name: query.name.clone(),
                session: query.session.to_owned(),
                template: QueryTemplate {
                    kind: kind.to_owned(),
                },
                body: body_of(query.body),
                ..PreparedQuery::default()
            };
            RecordOp::PreparedQuery(QueryRequest { op: *op, query })
        }
        QueryAction::Session(op, id) => {
            let session = Session {
                id: (*id).to_owned(),
                node,
                ..Session::default()
            };
            RecordOp::Session(SessionRequest { op: *op, session })
        }
        QueryAction::Node(true) => RecordOp::Register(RegisterRequest {
            node,
            address: "a".to_owned(),
            ..RegisterRequest::default()
        }),
        QueryAction::Node(false) => RecordOp::Deregister(DeregisterRequest {
            node,
            ..DeregisterRequest::default()
        }),
    }
}

/// A query with its create index and its modify index.
type Held = (Query, u64, u64);

#[derive(Default)]
struct Model {
    queries: BTreeMap<u8, Held>,
    /// Index of the last command that changed a query.
    changed: u64,
    sessions: BTreeSet<String>,
    node: bool,
}

impl Model {
    /// False for a refusal.
    fn step(&mut self, index: u64, step: &QueryAction) -> bool {
        match step {
            QueryAction::Query(verb, id, query) => return self.query(index, *verb, *id, query),
            QueryAction::Session(SessionVerb::Create, id) => {
                return self.node && self.sessions.insert((*id).to_owned());
            }
            QueryAction::Session(_, id) => {
                self.sessions.remove(*id);
            }
            QueryAction::Node(there) => {
                self.node = *there;
                if !there {
                    self.sessions.clear();
                }
            }
        }
        let (before, sessions) = (self.queries.len(), &self.sessions);
        self.queries
            .retain(|_, (query, _, _)| is_there(sessions, query.session));
        if self.queries.len() < before {
            self.changed = index;
        }
        true
    }

    fn query(&mut self, index: u64, verb: QueryVerb, id: u8, query: &Query) -> bool {
        let held = self.queries.get(&id).cloned();
        if held.is_some() == (verb == QueryVerb::Create) {
            return false;
        }
        if verb == QueryVerb::Delete {
            self.queries.remove(&id);
            self.changed = index;
            return true;
        }
        if held.as_ref().is_some_and(|(held, _, _)| held == query) {
            return true;
        }
        // Only one template has no name; of other queries any number has none.
        let is_taken = |(other, (held, _, _)): (&u8, &Held)| {
            *other != id
                && held.name.to_lowercase() == query.name.to_lowercase()
                && (!query.name.is_empty() || (held.template && query.template))
        };
        let is_id = |other: &u8| id_of(*other) == query.name;
        if self.queries.iter().any(is_taken)
            || self.queries.keys().any(is_id)
            || !is_there(&self.sessions, query.session)
        {
            return false;
        }
        let create = held.map_or(index, |(_, create, _)| create);
        self.queries.insert(id, (query.clone(), create, index));
        self.changed = index;
        true
    }

    /// The query of this id, else of this name, else the template with the longest beginning of it.
    fn resolve(&self, asked: &str) -> Option<u8> {
        let asked = asked.to_lowercase();
        if let Some(id) = self.queries.keys().find(|id| id_of(**id) == asked) {
            return Some(*id);
        }
        let mut best: Option<(usize, u8)> = None;
        for (id, (query, _, _)) in &self.queries {
            let name = query.name.to_lowercase();
            if name == asked && !name.is_empty() {
                return Some(*id);
            }
            let longer = best.is_none_or(|(length, _)| name.len() > length);
            if query.template && asked.starts_with(&name) && longer {
                best = Some((name.len(), *id));
            }
        }
        best.map(|(_, id)| id)
    }
}

/// Whether a query may be bound to this session; to none it always may.
fn is_there(sessions: &BTreeSet<String>, session: &str) -> bool {
    session.is_empty() || sessions.contains(&session.to_lowercase())
}

fn agrees(fsm: &Fsm, model: &Model) {
    let tables = fsm.store().tables();
    tables.check();
    assert_eq!(
        tables.max_index(&["prepared-queries"]),
        Index(model.changed)
    );
    assert_eq!(tables.prepared_queries.len(), model.queries.len());
    for (id, (query, create, modify)) in &model.queries {
        let held = queries::by_id(tables, &id_of(*id)).expect("a query of the model");
        assert_eq!(held.name, query.name);
        assert_eq!(held.session, query.session);
        assert_eq!(held.is_template(), query.template);
        assert_eq!(held.body, body_of(query.body));
        assert_eq!((held.create_index, held.modify_index), (*create, *modify));
    }
    let ids = (0..4).map(id_of);
    let names = ["", "w", "Web", "web-", "WEB-db-1", "x"].map(str::to_owned);
    for asked in ids.chain(names) {
        let found = queries::resolve(tables, &asked).map(|found| found.id.clone());
        assert_eq!(found, model.resolve(&asked).map(id_of), "{asked:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]
    /// Names that are taken, sessions that end by themselves or with their node, and who is found.
    #[test]
    fn prepared_queries_do_what_the_model_does(steps in prop::collection::vec(step(), 1..50)) {
        let (mut fsm, mut model) = (Fsm::new(), Model::default());
        let steps = std::iter::once(QueryAction::Node(true)).chain(steps);
        for (index, step) in (1u64..).zip(steps) {
            let expected = model.step(index, &step).then_some(true);
            prop_assert_eq!(answer(&mut fsm, &command(&step)), expected, "{:?}", step);
            agrees(&fsm, &model);
        }
    }
}
