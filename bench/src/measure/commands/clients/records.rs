//! Writes and reads what the servers store about the simulated agents: tokens, services, health and locks.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    ops::Range,
    thread,
};

use curia_harness::acl::ROOT;
use serde_json::{Value, json};

use super::agent;
use crate::{
    Result,
    harness::{
        cluster::{READY_MAX, wait_until},
        http::Api,
    },
};

/// Connections that write at once.
const WRITERS: usize = 64;
/// Agents whose operations share a transaction, within the default `limits.txn_max_ops`.
const AGENTS_PER_TXN: usize = 25;
const INSTANCES_PER_AGENT: u32 = 2;
const INSTANCES_PER_SERVICE: u32 = 20;

/// Gives each of `count` agents a token, a node and instances with checks. Returns the number of services.
pub(super) fn create(server: SocketAddr, count: u32) -> Result<u32> {
    let rules = r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
    let policy = json!({"Name": "discovery", "Rules": rules});
    Api::open(server)?.call("PUT", "acl/policy", ROOT, &policy)?;
    let services = (count * INSTANCES_PER_AGENT).div_ceil(INSTANCES_PER_SERVICE);
    write_each(server, &Vec::from_iter(0..count), |api, number| {
        let node = agent::node(number);
        let token = json!({
            "SecretID": agent::token(number),
            "Policies": [{"Name": policy["Name"]}],
            "NodeIdentities": [{"NodeName": node.node, "Datacenter": node.datacenter}],
        });
        api.call("PUT", "acl/token", ROOT, &token)?;
        let row = json!({"ID": node.id, "Node": node.node, "Address": node.address});
        let mut ops = vec![json!({"Node": {"Verb": "set", "Node": row}})];
        for instance in 0..INSTANCES_PER_AGENT {
            let id = agent::service((number * INSTANCES_PER_AGENT + instance) % services);
            let service = json!({"ID": id, "Service": id, "Port": 80});
            let check = json!({"Node": node.node, "CheckID": id, "ServiceID": id, "Name": id, "Status": "passing"});
            ops.push(json!({"Service": {"Verb": "set", "Node": node.node, "Service": service}}));
            ops.push(json!({"Check": {"Verb": "set", "Check": check}}));
        }
        Ok(ops)
    })?;
    Ok(services)
}

/// The key of an agent's lock.
pub(super) fn lock_key(number: u32) -> String {
    format!("locks/{number}")
}

/// Gives a lock to each of these agents that has none. Its session ends only when the node fails.
pub(super) fn lock(server: SocketAddr, numbers: Range<u32>) -> Result<()> {
    write_each(server, &without_lock(server, numbers)?, |api, number| {
        let session = json!({"Node": agent::node(number).node, "LockDelay": "1ms"});
        let session = api.call("PUT", "session/create", ROOT, &session)?;
        let op = json!({"Verb": "lock", "Key": lock_key(number), "Session": session["ID"]});
        Ok(vec![json!({"KV": op})])
    })
}

/// Those of these agents that hold no lock.
pub(super) fn without_lock(server: SocketAddr, numbers: Range<u32>) -> Result<Vec<u32>> {
    let rows = rows(server, "kv/locks/?recurse")?;
    let held = rows.iter().filter(|row| row["Session"].is_string());
    let held: BTreeSet<&str> = held.filter_map(|row| row["Key"].as_str()).collect();
    Ok(numbers
        .filter(|it| !held.contains(lock_key(*it).as_str()))
        .collect())
}

/// For each of these agents, the index since which its `serfHealth` has been passing; `None` if it is not.
pub(super) fn alive_since(server: SocketAddr, numbers: Range<u32>) -> Result<Vec<Option<u64>>> {
    let rows = rows(
        server,
        "health/state/passing?filter=CheckID%3D%3DserfHealth",
    )?;
    let indexes: BTreeMap<&str, u64> = (rows.iter())
        .filter_map(|row| row["Node"].as_str().zip(row["ModifyIndex"].as_u64()))
        .collect();
    Ok(numbers
        .map(|it| indexes.get(agent::node(it).node.as_str()).copied())
        .collect())
}

/// Reads a list. It asks again after a failure, because the servers may still be overloaded.
fn rows(server: SocketAddr, path: &str) -> Result<Vec<Value>> {
    let mut api = Api::new(server, READY_MAX);
    wait_until(&format!("a list from {path}"), || {
        let response = api.call_optional("GET", path, ROOT, &Value::Null)?;
        Ok(match response.status {
            404 => Some(Vec::new()),
            _ => serde_json::from_slice(&response.body).ok(),
        })
    })
}

/// Calls `prepare` for each agent, and commits the operations that it returns in transactions.
fn write_each(
    server: SocketAddr,
    numbers: &[u32],
    prepare: impl Fn(&mut Api, u32) -> Result<Vec<Value>> + Sync,
) -> Result<()> {
    let write = &|writer: usize| -> Result<()> {
        let mut api = Api::new(server, READY_MAX);
        for batch in numbers.chunks(AGENTS_PER_TXN).skip(writer).step_by(WRITERS) {
            let mut ops = Vec::new();
            for number in batch {
                ops.extend(prepare(&mut api, *number)?);
            }
            api.call("PUT", "txn", ROOT, &Value::Array(ops))?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        let writers = Vec::from_iter((0..WRITERS).map(|it| scope.spawn(move || write(it))));
        writers
            .into_iter()
            .try_for_each(|it| it.join().expect("no writer panics"))
    })
}
