//! The nodes, instances, tokens and sessions of a fleet, and the requests that create them.

use std::{
    net::{Ipv4Addr, SocketAddr},
    thread,
};

use curia_harness::acl::ROOT;
use serde_json::{Value, json};

use crate::{Result, harness::http::Api};

/// Instances on each node, as in HashiCorp's scale benchmark.
pub const INSTANCES_PER_NODE: usize = 17;
/// Nodes, and therefore watchers, for each service.
pub const NODES_PER_SERVICE: usize = 5;
/// The TTL of every session, seconds.
pub const SESSION_TTL_S: usize = 30;
/// Connections that create the fleet.
const CREATORS: usize = 16;

/// A fleet with one watcher, token and session for each node. Its first tenth fails.
#[derive(Clone, Copy, Debug)]
pub struct Population {
    /// At least 100, so that the instances of a node belong to different services.
    pub nodes: usize,
}

impl Population {
    pub(super) fn services(self) -> usize {
        self.nodes / NODES_PER_SERVICE
    }

    pub(super) fn failing_nodes(self) -> usize {
        self.nodes / 10
    }

    pub(super) fn services_on(self, node: usize) -> impl Iterator<Item = usize> {
        (0..INSTANCES_PER_NODE).map(move |at| (node * INSTANCES_PER_NODE + at) % self.services())
    }

    /// Registers the nodes and instances, each with a check.
    pub(super) fn register(self, server: SocketAddr) -> Result<()> {
        let register = |api: &mut Api, node| register(api, node, self.services_on(node));
        in_parallel(server, self.nodes, register).map(drop)
    }

    /// Creates the secrets of the watchers. Each may read only its own service.
    pub(super) fn tokens(self, server: SocketAddr) -> Result<Vec<String>> {
        let policies = in_parallel(server, self.services(), |api, service| {
            let read = r#"{ policy = "read" }"#;
            let rules = format!("service \"svc-{service}\" {read}\nnode_prefix \"\" {read}");
            let policy = json!({"Name": format!("svc-{service}"), "Rules": rules});
            Ok(api.call("PUT", "acl/policy", ROOT, &policy)?["ID"].take())
        })?;
        in_parallel(server, self.nodes, |api, watcher| {
            let token = json!({"Policies": [{"ID": policies[watcher % policies.len()]}]});
            api.secret("PUT", "acl/token", &token)
        })
    }

    /// Creates a session on each node, which ends when the node fails.
    pub(super) fn sessions(self, server: SocketAddr) -> Result<Vec<String>> {
        in_parallel(server, self.nodes, |api, node| {
            let ttl = format!("{SESSION_TTL_S}s");
            let session = json!({"Node": node_name(node), "NodeChecks": ["alive"], "TTL": ttl});
            let session = api.call("PUT", "session/create", ROOT, &session)?;
            Ok(session["ID"].as_str().unwrap_or_default().to_owned())
        })
    }
}

/// Registers a node with an instance of each of these services.
pub(super) fn register(
    api: &mut Api,
    node: usize,
    services: impl IntoIterator<Item = usize>,
) -> Result<()> {
    let name = node_name(node);
    let address = Ipv4Addr::from_bits((10 << 24) + node as u32);
    let mut ops = vec![
        json!({"Node": {"Verb": "set", "Node": {"Node": name, "Address": address}}}),
        set_check(node, None, "passing"),
    ];
    for service in services {
        let id = format!("svc-{service}");
        let instance = json!({"ID": id, "Service": id, "Port": 8080, "Tags": ["http"]});
        ops.push(json!({"Service": {"Verb": "set", "Node": name, "Service": instance}}));
        ops.push(set_check(node, Some(service), "passing"));
    }
    api.call("PUT", "txn", ROOT, &ops.into()).map(drop)
}

fn node_name(node: usize) -> String {
    format!("host-{node}")
}

/// The operation of a transaction that sets the check of an instance, or of the node itself.
pub(super) fn set_check(node: usize, service: Option<usize>, status: &str) -> Value {
    let service = service.map(|service| format!("svc-{service}"));
    let check = json!({
        "Node": node_name(node),
        "CheckID": service.as_deref().unwrap_or("alive"),
        "ServiceID": service.as_deref().unwrap_or_default(),
        "Name": "health",
        "Status": status,
        "Output": "HTTP GET /health: 200 OK",
    });
    json!({"Check": {"Verb": "set", "Check": check}})
}

/// The results of `create` for `0..count`, in order.
fn in_parallel<T: Send>(
    server: SocketAddr,
    count: usize,
    create: impl Fn(&mut Api, usize) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let part = &|at: usize| -> Result<Vec<T>> {
        let mut api = Api::open(server)?;
        let numbers = at * count / CREATORS..(at + 1) * count / CREATORS;
        numbers.map(|number| create(&mut api, number)).collect()
    };
    thread::scope(|scope| {
        let mut all = Vec::new();
        for thread in Vec::from_iter((0..CREATORS).map(|at| scope.spawn(move || part(at)))) {
            all.extend(super::join(thread)?);
        }
        Ok(all)
    })
}
