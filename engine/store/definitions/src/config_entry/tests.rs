//! Tests of config entry normalization: every spelling of an entry gives the same result.

use serde_json::json;

use super::{kinds::KINDS, samples::written, *};

fn read_json(given: Value) -> Result<Value, EntryError> {
    let Value::Object(given) = given else {
        panic!("not an object: {given}");
    };
    let entry = read(given)?;
    Ok(serde_json::from_str(entry.body.as_str()).expect("it was stored as JSON"))
}

/// The name as configuration files have it: `external_sni`.
fn snake(name: &str) -> String {
    let letters: Vec<char> = name.chars().collect();
    let mut out = String::new();
    for (at, letter) in letters.iter().enumerate() {
        let is_small = |at: usize| letters.get(at).is_some_and(|c| c.is_lowercase());
        if at > 0 && letter.is_uppercase() && (is_small(at - 1) || is_small(at + 1)) {
            out.push('_');
        }
        out.extend(letter.to_lowercase());
    }
    out
}

/// Fields written with the names of configuration files are served under their JSON names. Go's client
/// knows only those, and silently drops other fields.
#[test]
fn every_kind_is_served_the_same_whichever_names_it_was_written_with() {
    for kind in KINDS {
        let entry = |spelt: fn(&str) -> String| Value::Object(written(kind, spelt));
        let mut as_json = written(kind, str::to_owned);
        complete_intentions(kind.name, &mut as_json);
        let as_json = Value::Object(as_json);
        assert_eq!(
            read_json(entry(snake)),
            Ok(as_json.clone()),
            "{}",
            kind.name
        );
        assert_eq!(read_json(as_json.clone()), Ok(as_json), "{}", kind.name);
    }
}

/// The expected values are those that Consul 1.8.7 serves. A resolver's `RequestTimeout` is newer: Go's
/// client needs a string there, and cannot read the entry if it is a number.
#[test]
fn values_get_the_type_of_their_field() {
    for (given, kept) in [
        (
            json!({"Kind": "service-defaults", "NAME": 5, "PROTOCOL": ["http"], "external_sni": null,
                "mesh_gateway": [{"mode": "local"}], "meta": {"a_b": 1, "c": true}, "ModifyIndex": 7,
                "expose": {"checks": "true", "paths": {"path": "/a", "listener_port": "12"}}}),
            json!({"Kind": "service-defaults", "Name": "5", "Protocol": "http", "ExternalSNI": null,
                "MeshGateway": {"Mode": "local"}, "Meta": {"a_b": "1", "c": "1"},
                "Expose": {"Checks": true, "Paths": [{"Path": "/a", "ListenerPort": 12}]}}),
        ),
        (
            json!({"kind": "service-resolver", "name": "web", "connect_timeout": "90s", "subsets": [],
                "failover": {"*": {"datacenters": "dc2"}}, "request_timeout": "1s"}),
            json!({"Kind": "service-resolver", "Name": "web", "ConnectTimeout": "1m30s", "Subsets": {},
                "Failover": {"*": {"Datacenters": ["dc2"]}}, "RequestTimeout": "1s"}),
        ),
        (
            json!({"Kind": "service-resolver", "Name": "web", "ConnectTimeout": 15.0}),
            json!({"Kind": "service-resolver", "Name": "web", "ConnectTimeout": "15ns"}),
        ),
        (
            json!({"Kind": "exported-services", "Name": "default",
                "Services": [{"Name": "web", "Consumers": [{"peer_name": "east"}]}]}),
            json!({"Kind": "exported-services", "Name": "default",
                "Services": [{"Name": "web", "Consumers": [{"Peer": "east"}]}]}),
        ),
        (
            json!({"Kind": "proxy-defaults", "config": {"a_b": {"c_d": [1]}}}),
            json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"a_b": {"c_d": [1]}}}),
        ),
    ] {
        assert_eq!(read_json(given), Ok(kept));
    }
}

/// Unknown fields such as `Foo` and `Protocl` would silently have no effect. The messages are Consul's,
/// except for the suggestion.
#[test]
fn what_a_kind_does_not_have_is_refused() {
    let web = |fields: Value| {
        let mut entry = json!({"Kind": "service-defaults", "Name": "web"});
        if let (Value::Object(entry), Value::Object(fields)) = (&mut entry, fields) {
            entry.extend(fields);
        }
        match read_json(entry) {
            Err(EntryError::Unreadable(why)) => why,
            other => panic!("{other:?}"),
        }
    };
    for (fields, why) in [
        (
            json!({"Foo": 1}),
            "1 error occurred:\n\t* invalid config key \"Foo\"",
        ),
        (
            json!({"Protocl": "http", "Expose": {"Paths": [{"Path": "/", "Foo": 1}]}}),
            "2 errors occurred:\n\t* invalid config key \"Expose.Paths[0].Foo\"\n\t* invalid config key \
             \"Protocl\" (did you mean \"Protocol\"?)",
        ),
        (
            json!({"Namespace": "x"}),
            "1 error occurred:\n\t* invalid config key \"Namespace\", namespaces are a consul enterprise \
             feature",
        ),
        (
            json!({"MeshGateway": {"Mode": "local"}, "mesh_gateway": {"Mode": "none"}}),
            "1 error occurred:\n\t* invalid config key \"mesh_gateway\" (did you mean \"MeshGateway\"?)",
        ),
        (
            json!({"Protocol": {"a": 1}, "Foo": 1}),
            "1 error(s) decoding:\n\n* 'Protocol' expected type 'string', got unconvertible type \
             'map[string]interface {}'",
        ),
        (
            json!({"MeshGateway": "x", "Expose": {"Checks": "maybe"}}),
            "2 error(s) decoding:\n\n* cannot parse 'Expose.Checks' as bool: strconv.ParseBool: parsing \
             \"maybe\": invalid syntax\n* 'MeshGateway' expected a map, got 'string'",
        ),
    ] {
        assert_eq!(web(fields), why);
    }
    let soon = json!({"Kind": "service-resolver", "Name": "web", "ConnectTimeout": "x"});
    let why =
        "1 error(s) decoding:\n\n* error decoding 'ConnectTimeout': time: invalid duration \"x\"";
    assert_eq!(read_json(soon), Err(EntryError::Unreadable(why.into())));
}

#[test]
fn of_a_kind_that_is_not_known_in_full_the_rest_stays_as_it_was_written() {
    let given = json!({"Kind": "jwt-provider", "Name": "a", "issuer": "b", "new_field": {"c_d": 1},
        "ClockSkewSeconds": {"not": "a number"}});
    let kept = json!({"Kind": "jwt-provider", "Name": "a", "Issuer": "b", "new_field": {"c_d": 1},
        "ClockSkewSeconds": {"not": "a number"}});
    assert_eq!(read_json(given), Ok(kept));
}

/// One object where a list belongs is made a list, which is a level deeper than what was read.
#[test]
fn whatever_is_accepted_can_be_read_again() {
    let deep = |levels: usize| {
        let (open, close) = ("[".repeat(levels), "]".repeat(levels));
        let text = format!(
            r#"{{"Kind":"service-defaults","Name":"web","EnvoyExtensions":{{"Arguments":{{"a":{open}{close}}}}}}}"#
        );
        serde_json::from_str::<Map<String, Value>>(&text)
    };
    let (mut accepted, mut refused) = (0, 0);
    for given in (1..200).map_while(|levels| deep(levels).ok()) {
        match read(given) {
            Ok(entry) => {
                accepted += 1;
                assert!(serde_json::from_str::<Value>(entry.body.as_str()).is_ok());
            }
            Err(_) => refused += 1,
        }
    }
    assert!(accepted > 100 && refused == 1, "{accepted} and {refused}");
}
