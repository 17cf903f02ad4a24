//! Tests of the ACL filter: what remains of a result for a token that may read only part of it.

use super::*;

fn name() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["a", "b", "ab", "a\"<", "é"]).prop_map(str::to_owned)
}

/// Which of the names are granted, of nodes and of services.
fn grants() -> impl Strategy<Value = (Vec<String>, Vec<String>)> {
    (
        prop::collection::vec(name(), 0..4),
        prop::collection::vec(name(), 0..4),
    )
}

fn rules(nodes: &[String], services: &[String]) -> String {
    let rule = |word: &str, name: &String| json!({ word: { name: { "policy": "read" } } });
    let mut all = json!({});
    for (word, names) in [("node", nodes), ("session", nodes), ("service", services)] {
        for name in names {
            for (word, rule) in rule(word, name).as_object().unwrap() {
                let held = all
                    .as_object_mut()
                    .unwrap()
                    .entry(word)
                    .or_insert(json!({}));
                for (name, rule) in rule.as_object().unwrap() {
                    held[name] = rule.clone();
                }
            }
        }
    }
    all.to_string()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn lists_keep_what_may_be_seen_and_its_bytes(
        (nodes, services) in grants(),
        rows in prop::collection::vec((name(), name(), any::<bool>()), 0..8),
    ) {
        let principal = bearer(&rules(&nodes, &services));
        let node = |name: &String| nodes.contains(name);
        let service = |name: &String| services.contains(name);
        let at = |position: usize| json!([position, "kept as it is", {"Node": "?", "Service": "?"}]);
        type Row = (String, String, bool);
        type Make = fn(&Row, Value) -> Value;
        type Case<'c> = (AclFilter, Make, &'c dyn Fn(&Row) -> bool);
        let cases: [Case<'_>; 5] = [
            (AclFilter::Nodes, |row, at| json!({"Node": row.0, "X": at}), &|row| node(&row.0)),
            (
                AclFilter::ServiceRows,
                |row, at| json!({"X": at, "Node": row.0, "ServiceName": row.1}),
                &|row| node(&row.0) && service(&row.1),
            ),
            (
                AclFilter::Checks,
                |row, at| match row.2 {
                    true => json!({"Node": row.0, "ServiceName": row.1, "X": at}),
                    false => json!({"Node": row.0, "ServiceName": "", "X": at}),
                },
                &|row| node(&row.0) && (!row.2 || service(&row.1)),
            ),
            (
                AclFilter::CheckedServices,
                |row, at| json!({"Node": {"Node": row.0, "Meta": at}, "Service": {"Service": row.1, "Meta": at}, "Checks": []}),
                &|row| node(&row.0) && service(&row.1),
            ),
            (AclFilter::Sessions, |row, at| json!({"Name": row.1, "Node": row.0, "X": at}), &|row| node(&row.0)),
        ];
        for (acl_filter, make, may) in cases {
            let made: Vec<(String, bool)> = rows
                .iter()
                .enumerate()
                .map(|(position, row)| (make(row, at(position)).to_string(), may(row)))
                .collect();
            let list = |keep: &dyn Fn(&bool) -> bool| {
                let kept = made.iter().filter(|(_, may)| keep(may)).map(|(text, _)| &**text);
                format!("[{}]", kept.collect::<Vec<_>>().join(","))
            };
            let acl_filtered = acl_filter.apply_acls(&principal, list(&|_| true).into()).unwrap();
            let expected = list(&|may| *may);
            prop_assert_eq!(&acl_filtered.json[..], expected.as_bytes(), "{:?}", acl_filter);
            prop_assert_eq!(acl_filtered.filtered, made.iter().any(|(_, may)| !may));
        }
    }

    #[test]
    fn maps_keep_what_may_be_seen(
        (nodes, services) in grants(),
        names in prop::collection::btree_set(name(), 0..5),
        node in name(),
    ) {
        let principal = bearer(&rules(&nodes, &services));
        let kept = || names.iter().filter(|name| services.contains(name));
        let apply_acls = |acl_filter: AclFilter, value: Value| {
            let acl_filtered = acl_filter.apply_acls(&principal, value.to_string().into()).unwrap();
            let json: Value = serde_json::from_slice(&acl_filtered.json).unwrap();
            (json, acl_filtered.filtered)
        };
        let hides = kept().count() < names.len();
        let tags = |names: Vec<&String>| -> Value {
            names.into_iter().map(|name| (name.clone(), json!(["t"]))).collect::<serde_json::Map<_, _>>().into()
        };
        prop_assert_eq!(
            apply_acls(AclFilter::ServiceNames, tags(names.iter().collect())),
            (tags(kept().collect()), hides)
        );
        let by_id = |names: Vec<&String>| -> Value {
            names.into_iter().map(|name| (format!("id-{name}"), json!({"Service": name}))).collect::<serde_json::Map<_, _>>().into()
        };
        prop_assert_eq!(
            apply_acls(AclFilter::OwnServices, by_id(names.iter().collect())),
            (by_id(kept().collect()), hides)
        );
        let of_node = |names: Vec<&String>| json!({"Node": {"Node": node, "Address": "x"}, "Services": by_id(names)});
        let expected = match nodes.contains(&node) {
            true => (of_node(kept().collect()), hides),
            false => (Value::Null, true),
        };
        prop_assert_eq!(apply_acls(AclFilter::NodeServices, of_node(names.iter().collect())), expected);
    }

    #[test]
    fn what_is_not_of_the_form_is_never_let_through(text in "[\\[\\]{}\":,a-zN0-9 ]{0,30}") {
        let principal = bearer("");
        for acl_filter in [AclFilter::Nodes, AclFilter::ServiceNames, AclFilter::NodeServices, AclFilter::OwnChecks, AclFilter::OwnService] {
            if let Ok(acl_filtered) = acl_filter.apply_acls(&principal, Bytes::copy_from_slice(text.as_bytes())) {
                let left = String::from_utf8_lossy(&acl_filtered.json).into_owned();
                let is_nothing = ["", "null", "[]", "{}"].contains(&left.trim());
                let has_no_element = left.bytes().all(|b| b"[]{} ".contains(&b));
                let no_parts = acl_filter == AclFilter::NodeServices && !text.contains("Node");
                prop_assert!(is_nothing || has_no_element || no_parts, "{:?}: {}", acl_filter, left);
            }
        }
    }
}

#[test]
fn an_answer_about_one_thing_is_given_or_refused() {
    let principal =
        bearer("service \"web\" { policy = \"read\" } query \"q\" { policy = \"read\" }");
    let apply_acls = |acl_filter: AclFilter, value: Value| {
        let acl_filtered = acl_filter.apply_acls(&principal, value.to_string().into());
        acl_filtered
            .map(|acl_filtered| acl_filtered.json)
            .map_err(|refusal| refusal.message)
    };
    assert!(apply_acls(AclFilter::OwnService, json!({"ID": "1", "Service": "web"})).is_ok());
    let refused =
        apply_acls(AclFilter::OwnService, json!({"ID": "1", "Service": "db"})).unwrap_err();
    assert!(
        refused.ends_with("lacks permission 'service:read' on \"db\""),
        "{refused}"
    );
    let checked = json!({"AggregatedStatus": "passing", "Service": {"Service": "db"}});
    assert!(apply_acls(AclFilter::OwnService, checked).is_err());
}

/// `/v1/agent/checks` shows a service's checks to a token that may read the service but not the node.
/// Consul's agent requires the node permission only for node checks.
#[test]
fn an_agents_checks_are_seen_by_the_right_to_what_they_are_of() {
    let check = |service: &str| json!({"Node": "n1", "ServiceName": service});
    let checks = json!({"a": check("web"), "b": check("db"), "c": check("")});
    let seen = |rules: &str| {
        let acl_filtered = AclFilter::OwnChecks
            .apply_acls(&bearer(rules), checks.to_string().into())
            .unwrap();
        serde_json::from_slice::<Value>(&acl_filtered.json).unwrap()
    };
    assert_eq!(
        seen("service \"web\" { policy = \"read\" }"),
        json!({"a": check("web")})
    );
    assert_eq!(
        seen("node \"n1\" { policy = \"read\" }"),
        json!({"c": check("")})
    );
}

/// As in Consul 1.8.7, read permission is not enough to check in a transaction that a key does not exist.
#[test]
fn to_check_that_a_key_is_not_there_takes_the_right_to_write_it() {
    let may = |principal: &Principal, verb| check_key(principal, verb, b"a").is_ok();
    let reader = bearer(READS_A);
    assert!(may(&reader, TxnVerb::CheckIndex) && !may(&reader, TxnVerb::CheckNotExists));
    let writer = bearer("key \"a\" { policy = \"write\" }");
    assert!(may(&writer, TxnVerb::CheckNotExists));
}

/// As in Consul 1.8.7, a folder is shown if it holds a readable key; it is not authorized as a key of that
/// name. Deciding this does not read every key, even for a token that may see part of one folder or nothing.
#[test]
fn a_folder_is_shown_if_a_key_in_it_may_be_seen() {
    let names = |rules: &str| {
        let principal = bearer(rules);
        let mut body = QueryBody::KvKeys {
            prefix: Bytes::new(),
            separator: "/".into(),
            start_after: Bytes::new(),
            limit: 7,
        };
        let asked =
            AuthorizedRead::authorize(&acl_resolver(&options()), &principal, &body, 0).unwrap();
        assert!(list_all(&mut body) && !list_all(&mut body.clone()));
        assert!(matches!(&body, QueryBody::KvKeys { separator, .. } if separator == "/"));
        assert_eq!(asked.body, body, "names are asked for");
        let Shown::Names(7, folders) = asked.shown else {
            panic!("names are shown")
        };
        let looked = RefCell::new(Vec::new());
        let read = |body: QueryBody| {
            let QueryBody::KvKeys {
                prefix,
                start_after,
                ..
            } = body
            else {
                panic!("keys are asked for")
            };
            let keys = ["a/x", "a/y", "b/x", "c"].map(Bytes::from).into_iter();
            let found = keys.filter(|key| key.starts_with(&prefix) && *key > start_after);
            let found: Vec<Bytes> = found.collect();
            looked.borrow_mut().push(prefix);
            std::future::ready(Ok(Answer::<NoRows> {
                index: Index(1),
                known_leader: true,
                last_contact_ms: 0,
                body: AnswerBody::Keys(found.into()),
            }))
        };
        let mut seen = vec!["a/", "b/", "c"];
        seen.retain(|name| {
            let name = Bytes::from(*name);
            block_on(folders.sees(&principal, &name, &read)).unwrap()
        });
        let mut looked = looked.into_inner();
        looked.dedup();
        (seen, looked)
    };
    let a = || vec![Bytes::from("a/")];
    let but_b = "key_prefix \"\" { policy = \"read\" } key \"b/x\" { policy = \"deny\" }";
    let one = "key \"a/y\" { policy = \"read\" }";
    assert_eq!(names(one), (vec!["a/"], a()));
    assert_eq!(names("key \"a/\" { policy = \"read\" }"), (vec![], a()));
    assert_eq!(
        names("key_prefix \"a\" { policy = \"read\" }"),
        (vec!["a/"], vec![])
    );
    assert_eq!(names(but_b), (vec!["a/", "c"], vec![Bytes::from("b/")]));
    assert_eq!(names(""), (vec![], vec![]));
}

/// As in Consul 1.8.7, a transaction shows a service's checks to a token that may read only the service.
#[test]
fn a_transaction_shows_a_services_check_by_the_right_to_the_service() {
    let check = |service: &str| json!({"Check": {"Node": "n1", "ServiceName": service}});
    let answer = json!({"Results": [check("web"), check("db"), check("")], "Errors": null});
    let acl_filtered = AclFilter::Results
        .apply_acls(
            &bearer("service \"web\" { policy = \"read\" }"),
            answer.to_string().into(),
        )
        .unwrap();
    let left: Value = serde_json::from_slice(&acl_filtered.json).unwrap();
    assert_eq!(left["Results"], json!([check("web")]));
}

/// As in Consul 1.8.7, a hidden node does not become `null`: clients, Consul's own included, look for its
/// services in an object.
#[test]
fn the_list_of_a_hidden_nodes_services_is_still_an_object() {
    let node = json!({"Node": {"Node": "n1"}, "Services": [{"Service": "web"}]});
    let acl_filtered = AclFilter::NodeServiceList
        .apply_acls(&bearer(""), node.to_string().into())
        .unwrap();
    assert_eq!(&acl_filtered.json[..], b"{\"Node\":null,\"Services\":[]}");
    assert!(acl_filtered.filtered);
}

/// As in Consul 1.8.7, a token that may change ACLs sees both named and unnamed prepared queries.
#[test]
fn acl_write_sees_every_prepared_query() {
    let query = |name: &str| json!({"ID": "1", "Name": name, "Template": {"Type": ""}});
    let all = json!([query("q"), query("")]);
    for (rules, seen) in [
        ("acl = \"write\"", json!([query("q"), query("")])),
        ("query \"q\" { policy = \"read\" }", json!([query("q")])),
        ("acl = \"read\"", json!([])),
    ] {
        let principal = bearer(rules);
        let acl_filtered = AclFilter::Queries
            .apply_acls(&principal, all.to_string().into())
            .unwrap();
        let left: Value = serde_json::from_slice(&acl_filtered.json).unwrap();
        assert_eq!(left, seen, "{rules}");
        let one = json!([query("q")]).to_string();
        assert_eq!(
            must_see(&principal, one.as_bytes()).is_ok(),
            seen != json!([])
        );
        let named = serde_json::value::to_raw_value(&query("q")).unwrap();
        assert_eq!(must_explain(&principal, &named).is_ok(), seen != json!([]));
    }
}

/// As in Consul 1.8.7, a token that may write a node can remove a service's check from it, by a transaction
/// as well as by a deregistration.
#[test]
fn a_transaction_takes_a_check_away_by_the_right_to_its_node() {
    let fake = Fake::default();
    let check = Check {
        node: "n1".to_owned(),
        check_id: "up".to_owned(),
        name: "up".to_owned(),
        status: "passing".to_owned(),
        service_id: "web".to_owned(),
        ..Check::default()
    };
    let service = Service {
        id: "web".to_owned(),
        service: "web".to_owned(),
        ..Service::default()
    };
    let register = RegisterRequest {
        datacenter: "dc1".to_owned(),
        node: "n1".to_owned(),
        address: "10.0.0.1".to_owned(),
        service: Some(service),
        check: Some(check.clone()),
        ..RegisterRequest::default()
    };
    let here = RecordOp::Register(register);
    fake.0.borrow_mut().here.apply(&here);
    let wrong = |rules: &str, verb| {
        let check = Box::new(check.clone());
        let ops = [MixedOp::Check { verb, check }];
        let wrong = block_on(wrong_ops(&fake, &bearer(rules), &ops));
        wrong.expect("it can be found out").len()
    };
    for (rules, set, delete) in [
        ("node \"n1\" { policy = \"write\" }", 1, 0),
        ("service \"web\" { policy = \"write\" }", 0, 0),
        ("service \"db\" { policy = \"write\" }", 1, 1),
    ] {
        assert_eq!(wrong(rules, CatalogVerb::Set), set, "{rules}");
        assert_eq!(wrong(rules, CatalogVerb::Delete), delete, "{rules}");
    }
}

/// Longer than one reply: as many nodes whose names begin with an a as with a b.
fn many_nodes(of_each: usize) -> JsonStream {
    let mut store = Store::new();
    let mut txn = store.begin();
    for number in 0..of_each {
        for letter in ["a", "b"] {
            let node = Node {
                node: format!("{letter}{number:04}"),
                meta: [("m".to_owned(), "x".repeat(50_000))].into(),
                ..Node::default()
            };
            txn.put::<Nodes>(RecordRow::new(node).unwrap()).unwrap();
        }
    }
    txn.commit();
    about(About::Nodes).begin(store.tables()).unwrap().into()
}

fn about(about: About) -> RecordQuery {
    let narrow = Narrow::default();
    RecordQuery::Catalog(CatalogQuery { about, narrow })
}

/// The header that marks a list as filtered is sent long before the list's end is produced.
#[test]
fn a_long_list_says_in_advance_that_something_may_be_hidden() {
    const OF_EACH: usize = 20;
    let run = || async {
        for (rules, seen, is_filtered) in [
            (r#"node_prefix "" { policy = "read" }"#, 2 * OF_EACH, false),
            (r#"node_prefix "a" { policy = "read" }"#, OF_EACH, true),
            (
                r#"node_prefix "" { policy = "read" } node "c" { policy = "deny" }"#,
                2 * OF_EACH,
                true,
            ),
        ] {
            let bearer = bearer(rules);
            let sees_all = sees_all(&bearer, &about(About::Nodes));
            let acl_filtered =
                AclFilter::Nodes.apply_acls_to_stream(&bearer, many_nodes(OF_EACH), sees_all);
            let (text, filtered) = acl_filtered.await.unwrap();
            let json = text.whole().await.unwrap();
            let list: Vec<Value> = serde_json::from_slice(&json).unwrap();
            assert_eq!((list.len(), filtered), (seen, is_filtered), "{rules}");
        }
    };
    curia_runtime::executor::spawn_thread(run).join().unwrap();
}

/// A long list is not marked as filtered if the token may read all of it: the rows of one readable service
/// while other services are hidden, or all prepared queries for a token that manages them.
#[test]
fn a_long_list_about_one_object_is_not_filtered_for_a_token_that_may_read_it() {
    let sees_all = |rules: &str, question: RecordQuery| {
        let body = QueryBody::Record(question.encode());
        let asked =
            AuthorizedRead::authorize(&acl_resolver(&options()), &bearer(rules), &body, 0).unwrap();
        match asked.shown {
            Shown::Filtered(_, sees_all) => sees_all,
            other => panic!("{other:?}"),
        }
    };
    let web = r#"node_prefix "" { policy = "read" } service "web" { policy = "read" }"#;
    let instances = |service: &str, connect| Instances {
        service: service.to_owned(),
        connect,
        ..Instances::default()
    };
    for (service, connect, expected) in [
        ("web", false, true),
        ("db", false, false),
        ("web", true, false),
    ] {
        let asked = || instances(service, connect);
        assert_eq!(sees_all(web, about(About::Service(asked()))), expected);
        assert_eq!(sees_all(web, about(About::Health(asked()))), expected);
    }
    let service = || "web".to_owned();
    let checks = || about(About::ChecksOfService { service: service() });
    assert!(sees_all(web, checks()));
    assert!(!sees_all(r#"service "web" { policy = "read" }"#, checks()));
    let all = "any".to_owned();
    assert!(!sees_all(web, about(About::ChecksInState { status: all })));

    let one = r#"session "a" { policy = "read" }"#;
    let of_node = |node: &str| RecordQuery::Session(SessionQuery::Node { node: node.into() });
    assert!(sees_all(one, of_node("a")) && !sees_all(one, of_node("b")));
    assert!(!sees_all(one, RecordQuery::Session(SessionQuery::List)));

    let of_kind = |kind: &str| RecordQuery::Config(ConfigQuery::List { kind: kind.into() });
    assert!(sees_all("", of_kind("proxy-defaults")));
    assert!(!sees_all(web, of_kind("service-defaults")));
    let services = r#"service_prefix "" { policy = "read" }"#;
    assert!(sees_all(services, of_kind("service-defaults")));
    assert!(!sees_all(services, of_kind("exported-services")));
    assert!(sees_all(r#"mesh = "read""#, of_kind("exported-services")));

    let hide_tokens = false;
    let queries = || RecordQuery::Queries(PreparedQueryRead::List { hide_tokens });
    assert!(sees_all(r#"acl = "write""#, queries()));
    assert!(!sees_all(
        r#"query_prefix "" { policy = "read" }"#,
        queries()
    ));
}
