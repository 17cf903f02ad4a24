//! Tests with an archive that Consul 1.16.4 wrote, and with the rows that only other set-ups have.
//!
//! `consul-1.16.4.snap` has one key, config entries, and an API gateway with two bound routes.
//! `consul-1.16.4-entries.json` has those entries as Consul's API showed them.

use curia_definitions::config_entry::{self, is_unset};

use super::*;
use crate::{decode::Decoder, keys::Keys};

const ARCHIVE: &[u8] = include_bytes!("../../golden/archive/consul-1.16.4.snap");
const ENTRIES: &str = include_str!("../../golden/archive/consul-1.16.4-entries.json");
const HEADER: &[u8] = b"\x81\xa9LastIndex\x05";

fn consuls_state() -> Vec<u8> {
    unpacked(ARCHIVE).expect("a whole archive").1
}

fn restored(state: &[u8]) -> Result<(Fsm, Vec<String>), ArchiveError> {
    let mut fsm = Fsm::new();
    let notes = restore(&mut fsm, state, PIECE_BYTES)?;
    Ok((fsm, notes))
}

fn entries(fsm: &Fsm) -> Vec<Value> {
    let body = |row: &Value| serde_json::from_str(row["Body"].as_str().expect("text"));
    let rows = &contents_of(fsm)["config entries"];
    rows.iter().map(|row| body(row).expect("JSON")).collect()
}

fn decoded(mut state: &[u8]) -> Vec<(String, Value)> {
    let mut decoder = Decoder::new(&mut state).expect("a header");
    std::iter::from_fn(|| decoder.next_row().expect("a row")).collect()
}

/// The number of keys that `curia kv restore` finds.
fn count_keys(mut state: &[u8]) -> Result<usize, ArchiveError> {
    let mut keys = Keys::new(&mut state)?;
    let mut count = 0;
    while keys.next_key()?.is_some() {
        count += 1;
    }
    Ok(count)
}

/// Consul's API omits some unset fields, and curia others.
fn without_unset_fields(mut value: Value) -> Value {
    match &mut value {
        Value::Object(fields) => {
            fields.retain(|name, field| !is_unset(field) && !name.ends_with("Index"));
            for field in fields.values_mut() {
                *field = without_unset_fields(field.take());
            }
        }
        Value::Array(items) => {
            for item in items {
                *item = without_unset_fields(item.take());
            }
        }
        _ => {}
    }
    value
}

fn assert_writable(entry: &Value) {
    let written = config_entry::read(entry.as_object().expect("an object").clone());
    assert!(written.is_ok(), "{entry}: {written:?}");
    assert_eq!(config_entry::misspelt_field(entry), None, "{entry}");
}

fn entry_row(kind: &str, entry: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    write::pack(&kind, &mut bytes);
    write::pack(&json!({ "Entry": entry }), &mut bytes);
    binary_row(consul::CONFIG_ENTRY, &bytes)
}

fn binary_row(kind: u8, bytes: &[u8]) -> Vec<u8> {
    let mut row = vec![kind];
    rmp::encode::write_bin(&mut row, bytes).expect("memory");
    row
}

#[test]
fn config_entries_are_restored_as_consul_shows_them_and_can_be_written_back() {
    let (fsm, _) = restored(&consuls_state()).expect("restored");
    let ours = entries(&fsm);
    let theirs: Vec<Value> = serde_json::from_str(ENTRIES).expect("JSON");
    assert_eq!(ours.len(), theirs.len());
    for mut shown in theirs {
        if shown["Kind"] == "mesh" {
            shown["Name"] = "mesh".into();
        }
        let is_same = |entry: &&Value| ["Kind", "Name"].iter().all(|id| entry[id] == shown[id]);
        let entry = ours.iter().find(is_same).expect("each entry");
        assert_writable(entry);
        assert_eq!(
            without_unset_fields(entry.clone()),
            without_unset_fields(shown)
        );
    }
    let (again, _) = restored(&rows(&fsm)).expect("restored again");
    assert_eq!(entries(&again), ours);
}

#[test]
fn a_bound_route_is_decoded_and_saved_with_the_keys_that_consul_reads() {
    let state = consuls_state();
    let is_bound = |(_, row): &(String, Value)| row["Entry"]["Kind"] == "bound-api-gateway";
    let (_, bound) = decoded(&state).into_iter().find(is_bound).expect("a row");
    assert_eq!(bound["Entry"]["Services"]["api"][0]["Name"], "hr");

    let key = b"\xa8Services\x82\x81\xa4Name\xa3";
    let saved = rows(&restored(&state).expect("restored").0);
    for rows in [state, saved] {
        assert!(rows.windows(key.len()).any(|bytes| bytes == key));
    }
}

#[test]
fn the_rows_of_a_mesh_cause_warnings_only_if_a_service_uses_it() {
    let state = consuls_state();
    assert_eq!(restored(&state).expect("restored").1, [""; 0]);
    for service in [
        json!({"ID": "s", "Kind": "connect-proxy"}),
        json!({"ID": "s", "Connect": {"Native": true}}),
    ] {
        let mut state = [&state[..], &[consul::REGISTER]].concat();
        write::pack(&json!({"Node": "n", "Service": service}), &mut state);
        let (_, notes) = restored(&state).expect("restored");
        assert!(notes.contains(&left_out("ConnectCA (1)")), "{notes:?}");
    }
}

#[test]
fn unfinished_large_writes_stop_no_reader() {
    let state_with = |data_bytes: u64| {
        let mut state = [
            HEADER,
            b"\x1d\x81\xa8ChunkMap\x81\xcf12345678\x92\xc0\x81\xa4Data",
        ]
        .concat();
        rmp::encode::write_bin(&mut state, &vec![b'd'; data_bytes as usize]).expect("memory");
        state.extend(b"\x02\x81\xa3Key\xa1k");
        state
    };
    let operation = u64::from_be_bytes(*b"12345678").to_string();
    let shown = json!({"ChunkMap": {operation: [null, {"Data": "d"}]}});
    for (state, shown) in [
        (state_with(1), shown),
        (state_with(ROW_BYTES_MAX), Value::Null),
    ] {
        assert_eq!(decoded(&state)[0], ("ChunkingState".to_owned(), shown));
        assert_eq!(restored(&state).expect("restored").1, [""; 0]);
        assert_eq!(count_keys(&state), Ok(1));
        assert!(inspect::survey(&state[..], None).is_ok());
    }
}

#[test]
fn intentions_are_saved_with_their_precedence() {
    let sources = json!([
        {"Name": "*", "Action": "allow"},
        {"Name": "web", "Permissions": [{"Action": "deny", "HTTP": {"Methods": ["get"]}}]},
    ]);
    for (name, precedence) in [("db", 9), ("*", 6)] {
        let given = json!({"Kind": "service-intentions", "Name": name, "Sources": sources});
        let expected = json!([
            {"Name": "web", "Permissions": [{"Action": "deny", "HTTP": {"Methods": ["GET"]}}],
                "Precedence": precedence, "Type": "consul"},
            {"Name": "*", "Action": "allow", "Precedence": precedence - 1, "Type": "consul"},
        ]);
        let written = config_entry::read(given.as_object().unwrap().clone()).unwrap();
        let shown: Value = serde_json::from_str(written.body.as_str()).unwrap();
        assert_eq!(shown["Sources"], expected);

        // Release 0.8 has stored the entry as it was given.
        let entry = ConfigEntry {
            body: JsonText::parse(&given.to_string()).unwrap(),
            ..written
        };
        let mut fsm = Fsm::new();
        let request = ConfigRequest {
            op: ConfigVerb::Upsert,
            entry,
        };
        carry_out(&mut fsm, &RecordOp::ConfigEntry(request).encode());
        assert_eq!(decoded(&rows(&fsm))[0].1["Entry"]["Sources"], expected);
    }
}

/// No Consul Enterprise has written the rows of the following tests.
fn enterprise_state(kind: u8, message: &[u8], rows: &[u8]) -> Vec<u8> {
    [HEADER, &binary_row(kind, message), rows].concat()
}

#[test]
fn the_default_namespace_and_partition_are_accepted() {
    let described = b"\n\x07default\x12\x19Builtin Default Namespace\x1a\x00\x32\x04\x08\x06\x10\x06\x3a\x07default";
    for kind in [consul::NAMESPACE, consul::PARTITION] {
        for message in [&b"\n\x07default"[..], described] {
            let state = enterprise_state(kind, message, b"\x02\x81\xa3Key\xa1k");
            assert_eq!(restored(&state).expect("restored").1, [""; 0]);
            assert_eq!(count_keys(&state), Ok(1));
        }
    }
}

#[test]
fn other_namespaces_and_default_policies_are_refused() {
    for (kind, message, why) in [
        (
            consul::NAMESPACE,
            &b"\n\x04team"[..],
            r#"the namespace "team""#,
        ),
        (consul::PARTITION, b"\n\x04team", r#"the partition "team""#),
        (
            consul::NAMESPACE,
            b"\n\x07default\x1a\x05\n\x03\n\x01p",
            "default policies",
        ),
        (
            consul::NAMESPACE,
            b"\n\x07default\x12\x05\n\x03\n\x01p",
            "default policies",
        ),
        (
            consul::NAMESPACE,
            b"\n\x08default",
            "no message with a name",
        ),
        (consul::NAMESPACE, b"", "no message with a name"),
    ] {
        let state = enterprise_state(kind, message, b"");
        let error = restored(&state).map(drop).unwrap_err().0;
        assert!(error.contains(why), "{error}");
        assert_eq!(count_keys(&state), Err(ArchiveError(error)));
    }
}

#[test]
fn rules_in_a_namespace_block_cause_a_warning() {
    let rules = r#"namespace_prefix "" { key_prefix "" { policy = "deny" } }"#;
    for (id, count) in [(&*uuid(1, 1), 1), (curia_acl::GLOBAL_MANAGEMENT.id, 0)] {
        let mut row = vec![consul::ACL_POLICY];
        write::pack(&json!({"ID": id, "Name": "p", "Rules": rules}), &mut row);
        let state = enterprise_state(consul::NAMESPACE, b"\n\x07default", &row);
        let (_, notes) = restored(&state).expect("restored");
        assert_eq!(notes.len(), count, "{notes:?}");
        assert!(notes.iter().all(|note| note.contains("namespace")));
    }
}

#[test]
fn an_entry_of_enterprise_or_of_a_later_consul_can_be_written_back() {
    let upstream = json!({"Name": "db", "Namespace": "default", "Later": {"Enabled": false}});
    let entry = json!({
        "Name": "web", "Namespace": "default", "Partition": "default", "Meta": {"Namespace": "default"},
        "UpstreamConfig": {"Overrides": [upstream]},
    });
    let state = [HEADER, &entry_row("service-defaults", &entry)].concat();
    let entry = &entries(&restored(&state).expect("restored").0)[0];
    assert_writable(entry);
    assert_eq!(entry["Meta"]["Namespace"], "default");
}
