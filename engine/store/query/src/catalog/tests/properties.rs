//! Tests of blocking queries on the catalog: which ones wake, and with which index.

use curia_fsm::{
    catalog::{CatalogVerb, DeregisterRequest},
    txn_catalog::{MixedOp, MixedTxn},
};
use curia_state::records::JsonText;
use proptest::prelude::*;

use super::*;
use crate::RecordQuery;

/// Every kind of query, on a few names.
pub(in crate::catalog) fn questions() -> Vec<CatalogQuery> {
    let mut all = vec![
        ask(About::Nodes),
        ask(About::Services),
        ask(About::ChecksInState {
            status: "any".into(),
        }),
        ask(About::ChecksInState {
            status: "critical".into(),
        }),
    ];
    for name in ["a", "b"] {
        let connect = Instances {
            connect: true,
            ..service(name)
        };
        let passing = Instances {
            passing: true,
            ..service(name)
        };
        all.extend(
            [
                About::Service(service(name)),
                About::Service(connect.clone()),
                About::Health(service(name)),
                About::Health(connect),
                About::Health(passing),
                About::Node { node: name.into() },
                About::NodeServices { node: name.into() },
                About::ChecksOfNode { node: name.into() },
                About::ChecksOfService {
                    service: name.into(),
                },
            ]
            .map(ask),
        );
    }
    all.push(ask(About::Node { node: uuid() }));
    all.push(ask(About::NodeServices { node: uuid() }));
    let by_node: Vec<_> = all
        .iter()
        .map(|question| CatalogQuery {
            narrow: Narrow {
                node_meta: vec![("k".into(), "v".into())],
                ..Narrow::default()
            },
            ..question.clone()
        })
        .filter(|question| {
            !matches!(
                question.about,
                About::Node { .. } | About::NodeServices { .. }
            )
        })
        .collect();
    all.extend(by_node);
    // A list of service names that is filtered by a field of their nodes must wake when those nodes
    // change.
    for filter in ["ServicePort == 1", "NodeMeta.k == \"v\""] {
        all.push(CatalogQuery {
            about: About::Services,
            narrow: Narrow {
                filter: filter.into(),
                ..Narrow::default()
            },
        });
    }
    all
}

pub(in crate::catalog) fn command() -> impl Strategy<Value = RecordOp> {
    let name = || prop::sample::select(&["a", "b"][..]);
    let status = prop::sample::select(&["passing", "warning", "critical"][..]);
    let of_service = (name(), name(), 0..2u64, prop::bool::weighted(0.2));
    let check = prop::option::of((name(), status, prop::bool::ANY));
    let register = (name(), 0..3u8, prop::option::of(of_service), check).prop_map(
        |(on, kind, of_service, check)| {
            let mut request = node(on);
            match kind {
                0 => request.id = uuid(),
                1 => drop(request.node_meta.insert("k".into(), "v".into())),
                _ => {}
            }
            let mut service_id = String::new();
            if let Some((id, name, port, proxy)) = of_service {
                let mut given = Service {
                    id: id.into(),
                    service: name.into(),
                    port,
                    ..Service::default()
                };
                if proxy {
                    given.kind = "connect-proxy".into();
                    given.proxy = JsonText::parse(r#"{"DestinationServiceName":"a"}"#).unwrap();
                }
                service_id = given.id.clone();
                request.service = Some(given);
            }
            if let Some((id, status, of_node)) = check {
                let service = if of_node { "" } else { &service_id };
                request = with_check(request, id, service, status);
            }
            RecordOp::Register(request)
        },
    );
    let deregister = (name(), name(), 0..4u8).prop_map(|(node, id, what)| {
        let id = id.to_owned();
        let (service_id, check_id) = match what {
            0 => (String::new(), String::new()),
            1 => (String::new(), id),
            _ => (id, String::new()),
        };
        RecordOp::Deregister(DeregisterRequest {
            node: node.into(),
            service_id,
            check_id,
        })
    });
    prop_oneof![3 => register, 1 => deregister]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]
    /// What a blocking query needs: a result that changed has the index of the command that changed it,
    /// and the command touches the query's subject; the index never falls; and a command that changes
    /// nothing wakes no query. A query for instances without their health wakes only when its result
    /// changes.
    #[test]
    fn a_question_whose_answer_changes_is_woken_at_a_greater_index(
        commands in prop::collection::vec(command(), 1..25),
    ) {
        let mut fsm = Fsm::new();
        let questions = questions();
        for op in commands {
            let seen = |fsm: &Fsm| -> Vec<(Vec<u8>, u64)> {
                let tables = fsm.store().tables();
                questions.iter().map(|asked| (asked.answer(tables), asked.index(tables).0)).collect()
            };
            let (before, digest) = (seen(&fsm), fsm.digest());
            let subjects = apply(&mut fsm, op.clone());
            let at = fsm.applied().0.0;
            if fsm.digest() == digest {
                prop_assert!(subjects.is_empty(), "{op:?}");
            }
            for ((asked, old), new) in questions.iter().zip(before).zip(seen(&fsm)) {
                prop_assert!(new.1 >= old.1, "the index of {asked:?} fell from {} to {}", old.1, new.1);
                let woken = subjects.contains(asked.subject().as_bytes());
                if new.0 != old.0 {
                    prop_assert_eq!(new.1, at, "{:?} after {:?}", asked, op);
                    prop_assert!(woken, "{asked:?} after {op:?}");
                } else if matches!(asked.about, About::Service(_)) && asked.narrow == Narrow::default() {
                    prop_assert!(!woken, "{asked:?} is woken for nothing by {op:?}");
                }
            }
        }
    }

    /// Who shows a row with their own is looked up once for a whole run, by the state at its end.
    #[test]
    fn no_query_misses_a_wake_up_in_a_run_of_commands(
        runs in prop::collection::vec(prop::collection::vec(command(), 1..8), 1..6),
    ) {
        let mut fsm = Fsm::new();
        let questions = questions();
        for run in runs {
            let seen = |fsm: &Fsm| -> Vec<Vec<u8>> {
                let tables = fsm.store().tables();
                questions.iter().map(|asked| asked.answer(tables)).collect()
            };
            let before = seen(&fsm);
            let subjects = apply_run(&mut fsm, &run);
            for ((asked, old), new) in questions.iter().zip(before).zip(seen(&fsm)) {
                let woken = subjects.contains(asked.subject().as_bytes());
                prop_assert!(woken || new == old, "{asked:?} after {run:?}");
            }
        }
    }
}

/// A blocked query does not wake for unrelated changes; Consul's does in some of these cases.
#[test]
fn unrelated_changes_wake_no_query() {
    let mut fsm = Fsm::new();
    let web = with_service(node("a"), "web", "web", &["v1"]);
    apply(
        &mut fsm,
        RecordOp::Register(with_check(web.clone(), "c", "web", "passing")),
    );
    let woken = |subjects: &BTreeSet<Vec<u8>>, about: About| {
        subjects.contains(ask(about).subject().as_bytes())
    };
    let db = with_check(
        with_service(node("b"), "db", "db", &[]),
        "d",
        "db",
        "passing",
    );
    let subjects = apply(&mut fsm, RecordOp::Register(db));
    for sleeps in [
        About::Service(service("web")),
        About::Health(service("web")),
        About::Health(service("missing")),
        About::Node { node: "a".into() },
        About::ChecksOfNode { node: "a".into() },
        About::ChecksOfService {
            service: "web".into(),
        },
        About::ChecksInState {
            status: "critical".into(),
        },
    ] {
        assert!(!woken(&subjects, sleeps.clone()), "{sleeps:?}");
    }
    assert!(woken(&subjects, About::Nodes) && woken(&subjects, About::Services));
    // A query for addresses only does not wake when a check changes.
    let failing = with_check(web.clone(), "c", "web", "critical");
    let subjects = apply(&mut fsm, RecordOp::Register(failing));
    assert!(woken(&subjects, About::Health(service("web"))));
    assert!(!woken(&subjects, About::Service(service("web"))));
    // Another port is no other name or tag.
    let mut moved = web.clone();
    moved.service.as_mut().expect("given").port = 81;
    let subjects = apply(&mut fsm, RecordOp::Register(moved));
    assert!(woken(&subjects, About::Service(service("WEB"))));
    assert!(!woken(&subjects, About::Services) && !woken(&subjects, About::Nodes));
    // The end of one service does not wake who waits for another that is missing.
    let gone = DeregisterRequest {
        node: "b".into(),
        ..DeregisterRequest::default()
    };
    let subjects = apply(&mut fsm, RecordOp::Deregister(gone));
    assert!(woken(&subjects, About::Service(service("db"))));
    assert!(!woken(&subjects, About::Service(service("missing"))));
}

/// Queries for the proxies of a service, for a node by UUID, and for checks by node meta wake only for
/// the rows that they show, not for every change to the catalog.
#[test]
fn a_query_that_includes_other_rows_wakes_only_for_those() {
    let mut fsm = Fsm::new();
    let proxy_of = |name: &str| {
        let mut request = with_service(node("a"), "proxy", "proxy", &[]);
        let given = request.service.as_mut().expect("given");
        given.kind = "connect-proxy".into();
        let parts = format!(r#"{{"DestinationServiceName":"{name}"}}"#);
        given.proxy = JsonText::parse(&parts).expect("JSON");
        request
    };
    let whole = |request: RegisterRequest| RegisterRequest {
        id: uuid(),
        node_meta: [("k".to_owned(), "v".to_owned())].into(),
        ..request
    };
    // What is on the node, which stays as it is.
    let on_node = |request: RegisterRequest| RegisterRequest {
        skip_node_update: true,
        ..request
    };
    apply(&mut fsm, RecordOp::Register(whole(proxy_of("web"))));
    let by_meta = CatalogQuery {
        about: About::ChecksOfNode { node: "a".into() },
        narrow: Narrow {
            node_meta: vec![("k".into(), "v".into())],
            ..Narrow::default()
        },
    };
    let connect = Instances {
        connect: true,
        ..service("Web")
    };
    let by_uuid = About::Node { node: uuid() };
    let questions = [ask(About::Health(connect)), ask(by_uuid), by_meta];
    let db = || with_service(node("b"), "db", "db", &[]);
    let other = || on_node(with_service(node("a"), "other", "other", &[]));
    let moved = RegisterRequest {
        address: "10.0.0.2".into(),
        ..whole(node("a"))
    };
    let gone = DeregisterRequest {
        node: "b".into(),
        ..DeregisterRequest::default()
    };
    let register = RecordOp::Register;
    for (what, op, woken) in [
        (
            "another node, with a service and a check",
            register(with_check(db(), "c", "db", "critical")),
            [false, false, false],
        ),
        (
            "a check of the node",
            register(with_check(on_node(node("a")), "alive", "", "passing")),
            [true, false, true],
        ),
        (
            "another service on the node",
            register(other()),
            [false, true, false],
        ),
        (
            "a check of that",
            register(with_check(other(), "c", "other", "passing")),
            [false, false, true],
        ),
        (
            "a check of the proxy",
            register(with_check(on_node(node("a")), "p", "proxy", "passing")),
            [true, false, true],
        ),
        ("the node", register(moved), [true, true, true]),
        (
            "the proxy, which is another's now",
            register(on_node(proxy_of("db"))),
            [true, true, false],
        ),
        (
            "the other node's end",
            RecordOp::Deregister(gone),
            [false, false, false],
        ),
        (
            "a node whose name is the UUID",
            register(node(&uuid())),
            [false, true, false],
        ),
    ] {
        let subjects = apply(&mut fsm, op);
        let is_woken = |asked: &CatalogQuery| subjects.contains(asked.subject().as_bytes());
        assert_eq!(questions.each_ref().map(is_woken), woken, "{what}");
    }
}

/// Both writes of one row in a transaction count: a query for critical checks wakes when a check
/// becomes warning and then critical.
#[test]
fn a_row_that_is_written_twice_wakes_for_what_it_has_become() {
    let mut fsm = Fsm::new();
    let web = with_service(node("a"), "web", "web", &[]);
    apply(
        &mut fsm,
        RecordOp::Register(with_check(web, "c", "web", "passing")),
    );
    let becomes = |status: &str| MixedOp::Check {
        verb: CatalogVerb::Set,
        check: Box::new(Check {
            node: "a".into(),
            check_id: "c".into(),
            service_id: "web".into(),
            status: status.into(),
            ..Check::default()
        }),
    };
    let ops = vec![becomes("warning"), becomes("critical")];
    let subjects = apply(&mut fsm, RecordOp::Txn(MixedTxn { ops }));
    let critical = About::ChecksInState {
        status: "critical".into(),
    };
    assert!(subjects.contains(ask(critical).subject().as_bytes()));
}

#[test]
fn questions_travel() {
    for question in questions() {
        let question = RecordQuery::Catalog(question);
        assert_eq!(RecordQuery::decode(&question.encode()), Ok(question));
    }
}
