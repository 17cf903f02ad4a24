//! Tests of what a restore reports of Consul's archives, and of what curia leaves out of its own.

use curia_fsm::{
    catalog::{CATALOG_NAME_BYTES_MAX, META_PAIRS_MAX, META_VALUE_BYTES_MAX},
    queries::QUERY_NAME_BYTES_MAX,
};
use wire::limits;

use super::*;
use crate::{
    consul::{ACL_TOKEN, AUTOPILOT, COORDINATES, KVS, PREPARED_QUERY, REGISTER, SESSION},
    rows::Rows,
};

fn state_of(given: &[(u8, Value)]) -> Vec<u8> {
    let mut state = b"\x81\xa9LastIndex\x05".to_vec();
    for (kind, row) in given {
        state.push(*kind);
        state.extend(rmp_serde::to_vec(row).expect("any value"));
    }
    state
}

/// The state that the rows restore to, and the notes.
fn restored(given: &[(u8, Value)]) -> (Fsm, Vec<String>) {
    let mut fsm = Fsm::new();
    let notes = restore(&mut fsm, &state_of(given), PIECE_BYTES).expect("restored");
    (fsm, notes)
}

/// The registrations in an archive of the state.
fn registrations(fsm: &Fsm) -> Vec<Value> {
    let state = rows(fsm);
    let mut saved = Rows::new(&state[..]);
    saved.skip("header").expect("a header");
    let mut all = Vec::new();
    while saved.next_kind() == Ok(Some(REGISTER)) {
        all.push(saved.value("Register").expect("a row"));
    }
    all
}

fn service_row(service: Value) -> (u8, Value) {
    (REGISTER, json!({"Node": "n", "Service": service}))
}

#[test]
fn negative_numbers_are_restored_as_zero() {
    let tagged = json!({"wan": {"Port": -2}});
    let (fsm, notes) = restored(&[
        service_row(
            json!({"ID": "s", "Port": -1, "TaggedAddresses": tagged, "Weights": {"Passing": u64::MAX, "Warning": -1}}),
        ),
        (
            REGISTER,
            json!({"Node": "n", "Check": {"CheckID": "c", "Status": "passing", "ExposedPort": -1}}),
        ),
        (
            SESSION,
            json!({"ID": uuid(5, 1), "Node": "n", "LockDelay": i64::MIN}),
        ),
        (
            AUTOPILOT,
            json!({"LastContactThreshold": -1, "ServerStabilizationTime": 7}),
        ),
    ]);
    let fields = [
        "autopilot duration (1)",
        "port (3)",
        "service weight (1)",
        "session LockDelay (1)",
    ];
    assert_eq!(
        notes,
        fields.map(|field| format!("restored negative values as 0: {field}"))
    );
    let contents = contents_of(&fsm);
    assert_eq!(contents["sessions"][0]["LockDelay"], 0);
    assert_eq!(
        contents["services"][0]["Weights"],
        json!({"Passing": u64::MAX, "Warning": 0})
    );
    assert_eq!(contents["autopilot"][0]["ServerStabilizationTime"], 7);
}

#[test]
fn invalid_utf8_is_replaced_in_lists_and_maps() {
    let state = b"\x81\xa9LastIndex\x05\x00\x83\xa4Node\xa1n\xa8NodeMeta\x81\xa1k\xa1\xfc\
        \xa7Service\x82\xa2ID\xa1s\xa4Tags\x92\xa2a\xfc\xc0";
    let mut fsm = Fsm::new();
    assert_eq!(restore(&mut fsm, state, PIECE_BYTES), Ok(Vec::new()));
    let contents = contents_of(&fsm);
    assert_eq!(contents["nodes"][0]["Meta"], json!({"k": "\u{fffd}"}));
    assert_eq!(contents["services"][0]["Tags"], json!(["a\u{fffd}", ""]));
}

#[test]
fn what_has_no_effect_in_curia_is_counted() {
    let service = json!({"ID": "s", "Ports": [{"Name": "http", "Port": 80}]});
    let template = json!({"Type": "name_prefix_match"});
    let (fsm, notes) = restored(&[
        (REGISTER, json!({"Node": "n", "Service": service})),
        (REGISTER, json!({"Node": "m", "Locality": null})),
        (REGISTER, json!({"Node": "p", "PeerName": "other"})),
        (COORDINATES, json!([{"Node": "n", "Coord": {"Vec": [0.5]}}])),
        (
            ACL_TOKEN,
            json!({"AccessorID": uuid(3, 1), "SecretID": "a"}),
        ),
        (
            ACL_TOKEN,
            json!({"AccessorID": uuid(3, 2), "SecretID": "b", "Rules": "x"}),
        ),
        (
            PREPARED_QUERY,
            json!({"ID": uuid(6, 1), "Template": template, "Service": {"Service": "${1+2}"}}),
        ),
        (
            PREPARED_QUERY,
            json!({"ID": uuid(6, 2), "Service": {"Failover": {"Targets": [{"Peer": "p"}]}}}),
        ),
    ]);
    let expected = [
        "from before Consul 1.4 (1)",
        "imported from peers (1)",
        "coordinates that are invalid (1)",
        "Ports of services (1)",
        "fail until they are updated (1)",
        "which curia does not reach (1)",
    ];
    assert_eq!(notes.len(), expected.len(), "{notes:?}");
    for (note, end) in notes.iter().zip(expected) {
        assert!(note.ends_with(end), "{note}");
    }
    assert_eq!(contents_of(&fsm)["tokens"].len(), 1);
}

#[test]
fn a_service_keeps_its_default_port() {
    let ports = json!([{"Name": "a", "Port": 90}, {"Name": "b", "Port": 80, "Default": true}]);
    let service = json!({"Node": "n", "Service": {"ID": "s", "Ports": ports}});
    let (fsm, _) = restored(&[(REGISTER, json!({"Node": "n"})), (REGISTER, service)]);
    assert_eq!(contents_of(&fsm)["services"][0]["Port"], 80);
}

#[test]
fn failover_and_session_checks_are_restored_without_a_warning() {
    let check = json!({"CheckID": "c", "Status": "passing", "Type": "session"});
    let query = |n, failover: Value| {
        let query = json!({"ID": uuid(6, n), "Service": {"Service": "s", "Failover": failover}});
        (PREPARED_QUERY, query)
    };
    let (fsm, notes) = restored(&[
        (REGISTER, json!({"Node": "n", "Check": check})),
        query(1, json!({"NearestN": 2, "Datacenters": ["dc2"]})),
        query(2, json!({"Targets": [{"Datacenter": "dc2"}]})),
    ]);
    assert_eq!(notes, [""; 0]);
    let tables = fsm.store().tables();
    assert_eq!((tables.checks.len(), tables.prepared_queries.len()), (1, 2));
}

#[test]
fn localities_and_templated_policies_are_kept() {
    let locality = json!({"Region": "eu", "Zone": "eu-1"});
    let service = json!({"ID": "s", "Locality": locality, "Meta": {"a": "b"}});
    let token = |n, secret: &str, name: &str| {
        let templated =
            json!([{"TemplateName": "builtin/node", "TemplateVariables": {"Name": name}}]);
        (
            ACL_TOKEN,
            json!({"AccessorID": uuid(3, n), "SecretID": secret, "TemplatedPolicies": templated}),
        )
    };
    let state = state_of(&[
        (
            REGISTER,
            json!({"Node": "n", "Locality": locality, "Service": service}),
        ),
        token(1, "a", "n"),
        token(2, "b", "n\" {}"),
    ]);
    let mut fsm = Fsm::new();
    carry_out(&mut fsm, &curia_fsm::level::raise(2));
    let notes = restore(&mut fsm, &state, PIECE_BYTES).expect("restored");
    assert_eq!(notes.len(), 1, "{notes:?}");
    assert!(notes[0].contains("an invalid name") && notes[0].ends_with("ACL tokens (1)"));
    let saved = &registrations(&fsm)[1];
    assert_eq!(
        [&saved["Locality"], &saved["Service"]["Locality"]],
        [&locality; 2]
    );
    assert_eq!(
        [&saved["NodeMeta"], &saved["Service"]["Meta"]],
        [&json!({}), &json!({"a": "b"})]
    );
}

#[test]
fn a_record_over_a_limit_is_skipped_with_its_dependents() {
    let long = "x".repeat(CATALOG_NAME_BYTES_MAX + 1);
    let output = "x".repeat(limits::COMMAND_BYTES_MAX);
    let (fsm, notes) = restored(&[
        (REGISTER, json!({"Node": long})),
        (REGISTER, json!({"Node": long, "Service": {"ID": "s"}})),
        service_row(json!({"ID": "s", "Service": long})),
        service_row(json!({"ID": "kept", "Service": &long[1..]})),
        (
            REGISTER,
            json!({"Node": "n", "Check": {"CheckID": "c", "Status": "passing", "ServiceID": "S"}}),
        ),
        (
            REGISTER,
            json!({"Node": "n", "Check": {"CheckID": "kept", "Status": "passing", "Output": output}}),
        ),
        (
            SESSION,
            json!({"ID": uuid(5, 1), "Node": "n", "NodeChecks": ["c"]}),
        ),
        (
            PREPARED_QUERY,
            json!({"ID": uuid(6, 1), "Session": uuid(5, 1)}),
        ),
        (
            PREPARED_QUERY,
            json!({"ID": uuid(6, 2), "Name": "x".repeat(QUERY_NAME_BYTES_MAX + 1)}),
        ),
    ]);
    let over = ["nodes", "prepared queries", "services"]
        .map(|kind| format!("skipped records that exceed curia's size limits: {kind} (1)"));
    let dependent = ["checks", "prepared queries", "services", "sessions"]
        .map(|kind| format!("skipped records that depend on a skipped record: {kind} (1)"));
    let truncated = ["truncated check outputs that exceed curia's size limits (1)".to_owned()];
    assert_eq!(notes, [&over[..], &dependent[..], &truncated[..]].concat());
    let contents = contents_of(&fsm);
    let counts =
        ["nodes", "services", "checks", "sessions", "queries"].map(|of| contents[of].len());
    assert_eq!(counts, [1, 1, 1, 0, 0]);
}

#[test]
fn a_key_over_a_limit_is_refused_with_its_name() {
    let key = "k".repeat(limits::KEY_BYTES_MAX + 1);
    let value = "v".repeat(limits::COMMAND_BYTES_MAX);
    for row in [json!({"Key": key}), json!({"Key": "kkk", "Value": value})] {
        let why = restore(&mut Fsm::new(), &state_of(&[(KVS, row)]), PIECE_BYTES)
            .unwrap_err()
            .0;
        assert!(
            why.contains("\"kkk") && why.contains("delete it in Consul"),
            "{why}"
        );
        assert!(why.len() < 300, "{why}");
    }
}

#[test]
fn ended_sessions_are_counted_with_what_they_held() {
    let session = |number, behavior: &str, ttl: &str| {
        let id = uuid(5, number);
        let row = json!({"ID": id, "Node": "n", "NodeChecks": ["serfHealth"], "Behavior": behavior, "TTL": ttl});
        (SESSION, row)
    };
    let key = |key: &str, number| (KVS, json!({"Key": key, "Session": uuid(5, number)}));
    let state = state_of(&[
        (REGISTER, json!({"Node": "n"})),
        session(1, "release", ""),
        session(2, "delete", ""),
        session(3, "delete", "30s"),
        key("a", 1),
        key("b", 1),
        key("c", 2),
        key("d", 3),
        (
            PREPARED_QUERY,
            json!({"ID": uuid(6, 1), "Session": uuid(5, 2)}),
        ),
    ]);
    let notes = |existing: &[u8]| {
        let sessions = converted(&state).unwrap().0.sessions;
        sessions.notes(existing.iter().map(|number| uuid(5, *number)))
    };
    assert!(notes(&[1, 2, 3]).is_empty());
    let notes = notes(&[3]);
    assert!(notes[0].starts_with("ended sessions") && notes[0].ends_with("(2)"));
    let held = [
        "released locks of the ended sessions (2)",
        "deleted keys of the ended sessions with the behavior delete (1)",
        "deleted prepared queries of the ended sessions (1)",
    ];
    assert_eq!(notes[1..], held);
    let mut fsm = Fsm::new();
    restore(&mut fsm, &state, PIECE_BYTES).expect("restored");
    let contents = contents_of(&fsm);
    assert_eq!(
        ["sessions", "keys", "queries"].map(|of| contents[of].len()),
        [1, 3, 0]
    );
}

#[test]
fn service_meta_that_consul_refuses_is_not_saved() {
    let saved = |kind: &str, meta: &Value| {
        let (fsm, _) = restored(&[service_row(json!({"ID": "s", "Kind": kind, "Meta": meta}))]);
        assert_eq!(&contents_of(&fsm)["services"][0]["Meta"], meta);
        registrations(&fsm)[1]["Service"]["Meta"].clone()
    };
    let meta = json!({"Consul-x": "1", "consul-x": "1", "consul-wan-federation": "1"});
    assert_eq!(saved("", &meta), json!({"Consul-x": "1"}));
    let of_gateway = json!({"Consul-x": "1", "consul-wan-federation": "1"});
    assert_eq!(saved("mesh-gateway", &meta), of_gateway);
    let invalid = json!({"": "1", "a b": "1", "k": "1", "v": "v".repeat(META_VALUE_BYTES_MAX + 1)});
    assert_eq!(saved("", &invalid), json!({"k": "1"}));
    let many: Value = (0..=META_PAIRS_MAX)
        .map(|key| (key.to_string(), ""))
        .collect();
    assert_eq!(saved("", &many).as_object().unwrap().len(), META_PAIRS_MAX);
}

#[test]
fn values_that_consul_cannot_decode_are_not_saved() {
    let proxy = json!({"AccessLogs": "on", "Other": 1, "TransparentProxy": {"DialedDirectly": true, "OutboundListenerPort": "x"}});
    let connect = json!({"SidecarService": {"Port": "x", "Tags": ["a", 1]}});
    let check = json!({"CheckID": "c", "Status": "passing", "Definition": {"HTTP": "h", "OutputMaxSize": -1}});
    let service = json!({"ID": "s", "Proxy": proxy, "Connect": connect});
    let row = json!({"Node": "n", "ID": "no-uuid", "Service": service, "Check": check});
    let saved = registrations(&restored(&[(REGISTER, row)]).0);
    assert_eq!(saved[0]["ID"], "");
    let proxy = json!({"Other": 1, "TransparentProxy": {"DialedDirectly": true}});
    assert_eq!(saved[1]["Service"]["Proxy"], proxy);
    assert_eq!(
        saved[1]["Service"]["Connect"],
        json!({"SidecarService": {"Tags": ["a"]}})
    );
    assert_eq!(saved[2]["Check"]["Definition"], json!({"HTTP": "h"}));
}

#[test]
fn a_check_is_saved_with_the_spelling_of_its_node() {
    let mut fsm = Fsm::new();
    let request = RegisterRequest {
        node: "web".into(),
        address: "10.0.0.1".into(),
        check: Some(Check {
            node: "WEB".into(),
            check_id: "c".into(),
            ..Check::default()
        }),
        ..RegisterRequest::default()
    };
    carry_out(&mut fsm, &RecordOp::Register(request).encode());
    assert_eq!(registrations(&fsm)[1]["Check"]["Node"], "web");
}
