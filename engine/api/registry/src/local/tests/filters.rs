//! Tests that a filter selects a service or a check exactly if it matches the JSON of its row.

use curia_syntax::filter::{Filter, Kind, Selectable, Shape, shapes};
use serde::Serialize;

use super::*;

/// Tests of the field at `path`, which has `value` in some row.
fn tests_of(path: &str, kind: Kind, value: &Value) -> Vec<String> {
    let below = |shape: &Shape, value: &Value| {
        let of_field = |field: &curia_syntax::filter::Field| {
            tests_of(
                &format!("{path}.{}", field.name),
                field.kind,
                &value[field.name],
            )
        };
        shape.fields.iter().flat_map(of_field).collect()
    };
    match kind {
        Kind::Text => vec![format!(
            "{path} == {:?}",
            value.as_str().unwrap_or_default()
        )],
        Kind::Number => vec![format!("{path} == {}", value.as_i64().unwrap_or_default())],
        Kind::Bool => vec![format!("{path} == true")],
        Kind::Texts => vec![format!("{path} is empty"), format!("k in {path}")],
        Kind::Map(inner) => {
            let mut tests = tests_of(&format!("{path}.k"), *inner, &value["k"]);
            tests.extend([format!("{path} is empty"), format!("k in {path}")]);
            tests
        }
        Kind::Struct(shape) => below(shape, value),
        Kind::List(shape) => below(shape, &value[0]),
    }
}

fn compare(rows: &[impl Selectable + Serialize], shape: &Shape) {
    let documents = Vec::from_iter(rows.iter().map(|row| json!(row)));
    for field in shape.fields {
        let tests = |document: &Value| tests_of(field.name, field.kind, &document[field.name]);
        for text in documents.iter().flat_map(tests) {
            let filter = Filter::parse(&text, shape).expect(&text);
            for (row, document) in rows.iter().zip(&documents) {
                assert_eq!(
                    filter.selects(row),
                    filter.matches(document),
                    "{text}: {document}"
                );
            }
        }
    }
}

#[test]
fn rows_are_selected_as_their_json_is() {
    let mut local = Local::new("n1");
    for service in [
        json!({"Name": "bare"}),
        json!({"Name": "socket", "SocketPath": "/s", "Connect": {"Native": true}}),
        json!({
            "Kind": "connect-proxy", "ID": "p1", "Name": "proxy", "Tags": ["k"], "Meta": {"k": "v"},
            "Address": "10.0.0.1", "Port": 80, "EnableTagOverride": true, "Weights": {"Passing": 3, "Warning": 2},
            "TaggedAddresses": {"k": {"Address": "10.0.0.2", "Port": 81}},
            "Proxy": {"DestinationServiceName": "bare", "Upstreams": [{"DestinationName": "db", "LocalBindPort": 1}]},
            "Check": {"Name": "c", "Notes": "n", "TCP": "127.0.0.1:1", "Interval": "5s", "Timeout": "2s"},
        }),
    ] {
        let service = ServiceDefinition::from_json(service.to_string().as_bytes()).unwrap();
        local
            .register_service(0, service, Origin::Client, false)
            .unwrap();
    }
    local
        .register_check(0, check("disk", "", 60), Origin::Client)
        .unwrap();
    local
        .update_ttl(0, "disk", Status::Passing, "well")
        .unwrap();
    let services = local
        .services()
        .values()
        .map(|service| ServiceRow::new(service, "dc1"));
    compare(&Vec::from_iter(services), &shapes::SERVICE);
    let checks = local
        .checks()
        .values()
        .map(|check| CheckRow::new(check, "n1"));
    compare(&Vec::from_iter(checks), &shapes::CHECK);
}
