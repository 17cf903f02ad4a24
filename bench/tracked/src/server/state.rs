//! The data of the servers under test.

use std::{io, ops::Range};

use serde_json::{Value, json};

use super::clients::HttpClient;

/// The token of the agents and the commands.
pub const MANAGEMENT_TOKEN: &str = "6f1d2c3b-4a59-4687-9a0b-1c2d3e4f5a6b";
/// The ordinary token of all measured requests.
pub const TOKEN: &str = "0c9b8a7f-6e5d-4c3b-a291-8f7e6d5c4b3a";
const RULES: &str = r#"
    key_prefix "" { policy = "write" }
    node_prefix "" { policy = "write" }
    service_prefix "" { policy = "write" }
    session_prefix "" { policy = "write" }"#;

/// The keys that puts and gets use, the native requests that arrive together, and the keys of a folder.
pub const KEYS: usize = 64;
/// The folders of keys in the mixed state.
pub const FOLDERS: usize = 64;
/// Its services, each with [`INSTANCES`] instances.
pub const SERVICES: usize = 20;
const INSTANCES: usize = 20;
/// Its nodes, each with a session.
const NODES: usize = 80;

/// A key of 64 bytes. Each has its own first segment, so the keys are spread over the shards.
pub fn key(number: usize) -> String {
    format!("{:08}/{:055}", number % KEYS, 0)
}

/// A text of 256 bytes, which is also valid Base64. A quarter of it looks random, so that it compresses like real data.
pub fn value(number: usize) -> String {
    let scattered = |part: u64| {
        let product = (4 * number as u64 + part).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        format!("{product:016x}")
    };
    (0..4).map(scattered).collect::<String>().repeat(4)
}

/// Creates [`TOKEN`]. The client needs the management token.
pub fn create_token(client: &mut HttpClient) -> io::Result<()> {
    let policy = json!({"Name": "all", "Rules": RULES});
    client.request("PUT /v1/acl/policy", &policy.to_string())?;
    let token = json!({"SecretID": TOKEN, "Policies": [{"Name": "all"}]});
    client.request("PUT /v1/acl/token", &token.to_string())?;
    Ok(())
}

/// Writes the mixed state, and returns the IDs of its sessions.
pub fn fill(client: &mut HttpClient) -> io::Result<Vec<String>> {
    write_folders(client, 0..FOLDERS, 0)?;
    for instance in 0..SERVICES * INSTANCES {
        let service = format!("service-{}", instance / INSTANCES);
        let registration = registration(instance % NODES, &service, "");
        client.request("PUT /v1/catalog/register", &registration)?;
    }
    let create_session = |node| {
        let session = json!({"Node": format!("node-{node}"), "TTL": "1h", "Checks": []});
        let created = client.request("PUT /v1/session/create", &session.to_string())?;
        let created: Value = serde_json::from_str(&created)?;
        Ok(created["ID"].as_str().unwrap_or_default().to_owned())
    };
    (0..NODES).map(create_session).collect()
}

/// Sets all keys of these folders, with values that depend on `version`.
pub fn write_folders(
    client: &mut HttpClient,
    folders: Range<usize>,
    version: usize,
) -> io::Result<()> {
    for folder in folders {
        let keys = folder * KEYS..(folder + 1) * KEYS;
        let body = transaction(&format!("folder-{folder}"), keys, version);
        client.request("PUT /v1/txn", &body)?;
    }
    Ok(())
}

/// The body of a transaction that sets these keys of a folder.
pub fn transaction(folder: &str, keys: Range<usize>, version: usize) -> String {
    let set = |number| {
        let key = format!("{folder}/{number:032}");
        json!({"KV": {"Verb": "set", "Key": key, "Value": value(number + version)}})
    };
    keys.map(set).collect::<Value>().to_string()
}

/// The body that registers an instance with a check, which has this output.
pub fn registration(node: usize, service: &str, output: &str) -> String {
    let registration = json!({
        "Node": format!("node-{node}"),
        "Address": format!("192.0.2.{node}"),
        "NodeMeta": {"zone": "a"},
        "Service": {"Service": service, "Port": 8080, "Tags": ["v1", "primary"], "Meta": {"version": "1.0"}},
        "Check": {"CheckID": service, "Name": "ready", "ServiceID": service, "Status": "passing", "Output": output},
    });
    registration.to_string()
}

/// A file for `kv import`, with as many keys as the mixed state.
pub fn export() -> String {
    let entry = |number| json!({"key": format!("imported/{number:032}"), "flags": 0, "value": value(number)});
    (0..FOLDERS * KEYS)
        .map(entry)
        .collect::<Value>()
        .to_string()
}
