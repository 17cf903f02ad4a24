//! Tests that shared rows and the shortcut for readable results show exactly what the filter on text shows.

use curia_fsm::queries::{QueryRequest, QueryVerb};
use curia_query::{
    CatalogCache, ShardQuery,
    prepared::{Definition, Execution},
};

use super::*;

/// The catalog takes `ΑΣ` for `ασ`, and ACL rules take it for `ας`.
const NAMES: [&str; 5] = ["a", "A", "ab", "ΑΣ", "ασ"];

/// Each name as a service on most nodes, with checks, and as a prepared query. Each instance has a tag of this length.
fn catalog(tag_bytes: usize) -> State {
    let mut state = State::default();
    for (number, name) in NAMES.into_iter().enumerate() {
        for node in &NAMES[1..4] {
            let check = |id: String| Check {
                check_id: format!("c{id}"),
                service_id: id,
                status: "passing".into(),
                ..Check::default()
            };
            state.apply(&RecordOp::Register(RegisterRequest {
                node: (*node).into(),
                address: "10.0.0.1".into(),
                service: Some(Service {
                    id: number.to_string(),
                    service: name.into(),
                    tags: vec!["t".repeat(tag_bytes)],
                    ..Service::default()
                }),
                checks: vec![check(String::new()), check(number.to_string())],
                ..RegisterRequest::default()
            }));
        }
        let mut query = Definition {
            id: uuid(number as u8 + 1),
            ..Definition::default()
        };
        query.service.service = name.into();
        let (op, query) = (QueryVerb::Create, query.record());
        state.apply(&RecordOp::PreparedQuery(QueryRequest { op, query }));
    }
    state
}

fn questions(name: &str) -> [(AclFilter, RecordQuery); 9] {
    let name = || name.to_owned();
    let instances = || Instances {
        service: name(),
        ..Instances::default()
    };
    [
        (AclFilter::NodeServices, About::Node { node: name() }),
        (
            AclFilter::NodeServiceList,
            About::NodeServices { node: name() },
        ),
        (AclFilter::Nodes, About::Nodes),
        (AclFilter::ServiceNames, About::Services),
        (AclFilter::ServiceRows, About::Service(instances())),
        (AclFilter::CheckedServices, About::Health(instances())),
        (AclFilter::Checks, About::ChecksOfNode { node: name() }),
        (
            AclFilter::Checks,
            About::ChecksOfService { service: name() },
        ),
        (
            AclFilter::Checks,
            About::ChecksInState {
                status: "any".into(),
            },
        ),
    ]
    .map(|(filter, about)| {
        let narrow = Narrow::default();
        (filter, RecordQuery::Catalog(CatalogQuery { about, narrow }))
    })
}

/// Every pair of some rules for nodes and some for services.
fn policies() -> Vec<String> {
    let rules = [
        "",
        r#"X_prefix "" { policy = "read" }"#,
        r#"X_prefix "" { policy = "read" } X "A" { policy = "deny" }"#,
        r#"X "a" { policy = "read" } X "ασ" { policy = "read" }"#,
    ];
    let [nodes, services] = ["node", "service"].map(|it| rules.map(|rule| rule.replace('X', it)));
    let pairs = nodes
        .iter()
        .flat_map(|node| services.iter().map(move |it| format!("{node} {it}")));
    pairs.collect()
}

/// A result as shared rows, and as text.
fn forms(state: &State, cache: &CatalogCache, question: &RecordQuery) -> [JsonStream; 2] {
    let tables = state.fsm.store().tables();
    let cached = cache.begin(
        &question.encode(),
        ShardQuery::Record(question.clone()),
        tables,
    );
    [cached, question.clone().begin(tables)].map(|document| document.unwrap().into())
}

async fn compare(state: &State, policies: &[String], questions: &[(AclFilter, RecordQuery)]) {
    let (cache, mut shared) = (CatalogCache::default(), 0);
    for (filter, question) in questions {
        let whole = Bytes::from(question.answer(state.fsm.store().tables()).unwrap());
        for rules in policies {
            let principal = bearer(rules);
            let expected = filter.apply_acls(&principal, whole.clone()).unwrap();
            for mut text in forms(state, &cache, question) {
                shared += usize::from(text.listing().await.is_some());
                let sees_all = sees_all(&principal, question);
                let shown = filter.apply_acls_to_stream(&principal, text, sees_all);
                let (text, filtered) = shown.await.unwrap();
                let is_same = text.whole().await.unwrap() == expected.json;
                assert!(
                    is_same && filtered == expected.filtered,
                    "{rules}: {question:?}"
                );
            }
        }
    }
    assert!(shared > questions.len() * policies.len() * 3 / 4);
}

#[test]
fn every_catalog_result_is_filtered_as_its_text_is() {
    let questions = ["a", "ασ"].map(questions).concat();
    curia_runtime::executor::block_on(compare(&catalog(1000), &policies(), &questions));
}

#[test]
fn a_node_whose_services_exceed_a_reply_is_filtered_as_its_text_is() {
    let policies = ["a", "ab"].map(|node| {
        format!(r#"node "{node}" {{ policy = "read" }} service "a" {{ policy = "read" }}"#)
    });
    curia_runtime::executor::block_on(compare(&catalog(300_000), &policies, &questions("a")[..2]));
}

#[test]
fn an_execution_is_filtered_as_its_text_is_and_then_limited() {
    let (state, cache) = (catalog(1), CatalogCache::default());
    let how = Execution {
        asked: uuid(5),
        ..Execution::default()
    };
    let question = RecordQuery::from(PreparedQueryRead::Execute(how));
    let whole = question.answer(state.fsm.store().tables()).unwrap();
    let whole = serde_json::from_slice::<Value>(&whole).unwrap()["Query"]["Executed"].to_string();
    let split = |json: Bytes| {
        let mut rest: Value = serde_json::from_slice(&json).unwrap();
        (rest["Nodes"].take().as_array().unwrap().clone(), rest)
    };
    for (rules, limit) in policies()
        .iter()
        .flat_map(|rules| [(rules, 2), (rules, 99)])
    {
        let (principal, gateway) = (bearer(rules), Fake::default());
        let expected = (AclFilter::Executed.apply_acls(&principal, whole.clone().into())).unwrap();
        let (visible, rest) = split(expected.json);
        for text in forms(&state, &cache, &question) {
            let shown = block_on(executed(None, &gateway, &principal, text, limit as u64));
            let Executed {
                instances,
                filtered,
            } = shown.unwrap().unwrap();
            let shown = split(instances.into_text());
            assert_eq!((&shown.1, filtered), (&rest, expected.filtered), "{rules}");
            assert_eq!(shown.0.len(), visible.len().min(limit), "{rules}");
            assert!(shown.0.iter().all(|it| visible.contains(it)), "{rules}");
        }
    }
}
