//! Tests that a filter selects the same rows from the records as from their JSON.

use curia_state::{
    Store, locality,
    records::{JsonText, Node, ServiceAddress, Weights},
    schema::{Checks, Nodes, Services},
};
use curia_syntax::filter::{Filter, Kind, Shape};
use serde_json::{Value, json};

use super::*;

/// Expressions on every selector of a shape. The operands are the values that `rows` have there, and zero values.
fn expressions(shape: &Shape, prefix: &str, rows: &[&Value], out: &mut Vec<String>) {
    for field in shape.fields {
        let values: Vec<&Value> = rows.iter().map(|row| &row[field.name]).collect();
        of_kind(field.kind, &format!("{prefix}{}", field.name), &values, out);
    }
}

fn of_kind(kind: Kind, selector: &str, values: &[&Value], out: &mut Vec<String>) {
    let lists = values.iter().filter_map(|value| value.as_array());
    let items: Vec<&Value> = lists.flatten().collect();
    let mut compare = |operators: &[&str], zero: Value, operands: &[&Value]| {
        for operand in operands.iter().copied().chain([&zero]) {
            for operator in operators.iter().filter(|_| !operand.is_null()) {
                out.push(format!("{selector} {operator} {operand}"));
            }
        }
    };
    let keys = ["k", "missing", "curia:zone"].map(Value::from);
    match kind {
        Kind::Text => compare(&["==", "!=", "contains", "not matches"], json!(""), values),
        Kind::Number => compare(&["==", "!="], json!(0), values),
        Kind::Bool => compare(&["==", "!="], json!(false), values),
        Kind::Texts => compare(&["contains", "not contains"], json!(""), &items),
        Kind::Map(kind) => {
            compare(&["contains", "not contains"], json!(""), &keys.each_ref());
            for key in &keys {
                let name = key.as_str().unwrap();
                let values: Vec<&Value> = values.iter().map(|map| &map[name]).collect();
                of_kind(*kind, &format!("{selector}[{key}]"), &values, out);
            }
        }
        Kind::List(shape) => expressions(shape, &format!("{selector}."), &items, out),
        Kind::Struct(shape) => expressions(shape, &format!("{selector}."), values, out),
    }
    if matches!(kind, Kind::Texts | Kind::Map(_) | Kind::List(_)) {
        out.extend(["is empty", "is not empty"].map(|test| format!("{selector} {test}")));
    }
}

/// A node with a distinct value in every field, one with zero values, and one with only a locality.
fn catalog() -> Store {
    let pairs = |value: &str| [("k".to_owned(), value.to_owned())].into();
    let mut located = Default::default();
    let (region, zone) = ("eu".to_owned(), "z".to_owned());
    locality::set(&mut located, locality::Locality { region, zone });
    let proxy = r#"{"DestinationServiceName":"db","Upstreams":[{"LocalBindPort":9}],"Expose":{"Checks":true}}"#;
    let address = ServiceAddress {
        address: "tagged".into(),
        port: 3,
    };
    let full_node = Node {
        id: uuid(),
        node: "full".into(),
        address: "address".into(),
        datacenter: "dc".into(),
        tagged_addresses: pairs("wan"),
        meta: pairs("rack"),
        ..Node::default()
    };
    let full_service = Service {
        node: "full".into(),
        id: "id".into(),
        service: "web".into(),
        kind: "kind".into(),
        tags: vec!["t1".into(), "t2".into()],
        address: "own".into(),
        tagged_addresses: [("k".to_owned(), address)].into(),
        meta: pairs("version"),
        port: 80,
        socket_path: "socket".into(),
        weights: Weights {
            passing: 5,
            warning: 6,
        },
        enable_tag_override: true,
        proxy: JsonText::parse(proxy).unwrap(),
        connect: JsonText::parse(r#"{"Native":true}"#).unwrap(),
        ..Service::default()
    };
    let full_check = Check {
        node: "full".into(),
        check_id: "check".into(),
        name: "name".into(),
        status: "warning".into(),
        notes: "notes".into(),
        output: "output".into(),
        service_id: "id".into(),
        service_name: "web".into(),
        service_tags: vec!["t1".into()],
        kind: "ttl".into(),
        interval: "1s".into(),
        timeout: "2s".into(),
        exposed_port: 7,
        ..Check::default()
    };
    let bare_check = Check {
        node: "full".into(),
        check_id: "bare".into(),
        status: "passing".into(),
        ..Check::default()
    };
    let mut store = Store::new();
    let mut txn = store.begin();
    txn.put_record::<Nodes, _>(full_node).unwrap();
    txn.put_record::<Services, _>(full_service).unwrap();
    txn.put_record::<Checks, _>(full_check).unwrap();
    txn.put_record::<Checks, _>(bare_check).unwrap();
    for (name, meta) in [("bare", Default::default()), ("located", located)] {
        let node = Node {
            node: name.into(),
            meta,
            ..Node::default()
        };
        let service = Service {
            node: name.into(),
            id: "web".into(),
            service: "web".into(),
            meta: node.meta.clone(),
            ..Service::default()
        };
        txn.put_record::<Nodes, _>(node).unwrap();
        txn.put_record::<Services, _>(service).unwrap();
    }
    txn.commit();
    store
}

#[test]
fn every_selector_means_the_same_on_records_and_on_json() {
    let store = catalog();
    let rows = |question: &CatalogQuery| -> Vec<Value> {
        serde_json::from_slice(&question.answer(store.tables())).unwrap()
    };
    let status = "any".to_owned();
    for about in [
        About::Nodes,
        About::Service(service("web")),
        About::Health(service("web")),
        About::ChecksInState { status },
    ] {
        let mut question = ask(about);
        let all = rows(&question);
        let mut filters = Vec::new();
        expressions(question.shape(), "", &Vec::from_iter(&all), &mut filters);
        assert!(all.len() >= 2 && filters.len() > 50);
        for text in filters {
            let filter = Filter::parse(&text, question.shape()).expect(&text);
            let expected: Vec<&Value> = all.iter().filter(|row| filter.matches(row)).collect();
            question.narrow.filter.clone_from(&text);
            assert_eq!(Vec::from_iter(&rows(&question)), expected, "{text}");
        }
    }
}

#[test]
fn a_long_row_counts_for_more_work_under_a_costly_filter() {
    let work = |filter: &str, output_bytes: usize| {
        let (mut fsm, mut request) = (Fsm::new(), with_check(node("n"), "c", "", "passing"));
        request.check.as_mut().unwrap().output = "x".repeat(output_bytes);
        apply(&mut fsm, RecordOp::Register(request));
        let status = "any".to_owned();
        let mut question = ask(About::ChecksInState { status });
        filter.clone_into(&mut question.narrow.filter);
        let before = crate::work::spent();
        assert_eq!(question.answer(fsm.store().tables()), b"[]");
        crate::work::spent() - before
    };
    let of_row = |test: &str, count: usize| {
        let filter = vec![test; count].join(" or ");
        work(&filter, 4000) - work(&filter, 0)
    };
    let plain = of_row("Output contains y", 1);
    assert!(of_row("Output matches y", 8) > 16 * plain);
    assert!(of_row("Output contains y", 760) > 8 * plain);
}
