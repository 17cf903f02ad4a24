//! Tests that the direct encoders and decoders of commands agree with serde.

use std::fmt::Debug;

use curia_state::canonical::{Canonical, decode};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::{
    catalog::RegisterRequest,
    records::packed,
    sessions::{Renewals, SessionRequest},
};

/// Also asserts that each cut and each changed byte is left to serde, or is read as serde reads it.
fn assert_as_serde<T: Canonical + Serialize + DeserializeOwned + PartialEq + Debug>(fields: Value) {
    let request: T = serde_json::from_value(fields).unwrap();
    let mut bytes = Vec::new();
    request.pack(&mut bytes);
    assert_eq!(bytes, packed(&request));
    assert_eq!(decode(&bytes), Some(request));
    for at in 0..bytes.len() {
        assert_eq!(decode::<T>(&bytes[..at]), None);
        let mut changed = bytes.clone();
        for byte in 0..=u8::MAX {
            changed[at] = byte;
            if let Some(read) = decode::<T>(&changed) {
                assert_eq!(rmp_serde::from_slice(&changed).ok(), Some(read));
            }
        }
    }
}

#[test]
fn a_session_command_is_written_and_read_as_by_serde() {
    let session = json!({
        "ID": "a", "Name": "ä", "Node": "c", "LockDelay": 1, "Behavior": "d", "TTL": "e", "NodeChecks": ["f"],
        "ServiceChecks": [{"ID": "g", "Namespace": "h"}], "CreateIndex": 200, "ModifyIndex": 300, "TtlMs": 70_000,
        "RenewedAtMs": u64::MAX,
    });
    for (op, session) in [
        ("create", session),
        ("destroy", json!({})),
        ("renew", json!({"ID": "a"})),
    ] {
        assert_as_serde::<SessionRequest>(json!({"Op": op, "Session": session}));
    }
    assert_as_serde::<Renewals>(json!({"Renew": ["a", "ä"]}));
}

#[test]
fn a_registration_is_written_and_read_as_by_serde() {
    let service = json!({
        "Node": "a", "ID": "b", "Service": "c", "Kind": "d", "Tags": ["e"], "Address": "f", "Meta": {"g": "h"},
        "TaggedAddresses": {"i": {"Address": "j", "Port": 1}}, "Port": 2, "SocketPath": "k", "Proxy": "{}",
        "Weights": {"Passing": 3, "Warning": 4}, "EnableTagOverride": true, "CreateIndex": 5, "ModifyIndex": 6,
    });
    let check = json!({
        "Node": "a", "CheckID": "b", "Name": "c", "Status": "d", "Notes": "e", "Output": "f", "ServiceID": "g",
        "ServiceName": "h", "ServiceTags": ["i"], "Type": "j", "Interval": "k", "Timeout": "l", "ExposedPort": 1,
        "Definition": "{}", "CreateIndex": 2, "ModifyIndex": 3,
    });
    assert_as_serde::<RegisterRequest>(json!({"Check": check, "SkipNodeUpdate": true}));
    assert_as_serde::<RegisterRequest>(json!({
        "Datacenter": "a", "ID": "b", "Node": "c", "Address": "d", "TaggedAddresses": {"e": "f"},
        "NodeMeta": {"g": "h", "i": "j"}, "Service": service, "Checks": [{}],
    }));
}
