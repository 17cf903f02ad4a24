//! Tests that what an agent allocates for its clients is counted by its state or its budget.
//!
//! Each scene makes many of one thing, and `curia.memory.uncounted_bytes` must not grow with them. Reads come from the
//! table of routes, so a cache behind a new route is found too. `CURIA_MEMORY_SCALE=N` makes N times as many names and tokens.

use std::{io::Write, net::Ipv4Addr};

use curia_http::ROUTES;
use serde_json::{Value, json};
use wire::Role;

use super::sockets::{NEVER, expect, native_queries, send};
use crate::{
    cluster::{
        acl::{self, ROOT, with},
        check,
        dns::{Transport, lookup},
        frames::Raw,
        group::Group,
        server::Server,
        wait_for,
    },
    links::client_agents::client,
};

const LIMIT_MIB: u64 = 200;
const MIB: f64 = 1024.0 * 1024.0;
/// What a scene may add without being counted: buffers that reach their size, and the error of the counter.
const UNCOUNTED_BYTES_MAX: f64 = MIB;
/// In addition, this part of what it has allocated, because the charges are estimates.
const UNCOUNTED_PART_MAX: f64 = 0.2;
/// Routes whose responses have no end, or the size of the state.
const STREAMS: [&str; 3] = [
    "/v1/agent/metrics/stream",
    "/v1/agent/monitor",
    "/v1/snapshot",
];
const READ_ALL: &str = r#"acl = "read" operator = "read" agent_prefix "" { policy = "read" }
    key_prefix "" { policy = "read" } node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }
    session_prefix "" { policy = "read" } query_prefix "" { policy = "read" } event_prefix "" { policy = "read" }"#;

fn scaled(count: usize) -> usize {
    count * std::env::var("CURIA_MEMORY_SCALE").map_or(1, |it| it.parse().unwrap())
}

/// The allocated bytes, and the uncounted ones.
fn memory(agent: &Server) -> [f64; 2] {
    let metrics = agent.get_until_ok("/v1/agent/metrics").json();
    [
        "curia.memory.allocated_bytes",
        "curia.memory.uncounted_bytes",
    ]
    .map(|name| {
        let mut gauges = metrics["Gauges"].as_array().unwrap().iter();
        gauges.find(|it| it["Name"] == name).expect(name)["Value"]
            .as_f64()
            .unwrap()
    })
}

/// A server and a client agent, with ACLs and audit logs. Their default token may do everything.
struct Fleet {
    agent: Server,
    group: Group,
}

impl Fleet {
    fn start() -> Self {
        let limit = format!("-set=limits.memory_mb={LIMIT_MIB}");
        let default = format!("-set=acl.tokens.default={ROOT}");
        let common = [&*default, "-set=audit.enabled=true", "-log-level=info"];
        let group = acl::guarded_with(1, json!({}), &[&common[..], &[&limit]].concat());
        let acls = ["-set=acl.enabled=true", "-set=acl.default_policy=deny"];
        let agent = client(&group, 3, "agent", 0, &[&common[..], &acls].concat());
        agent.put_until_true("/v1/kv/up", "");
        acl::policy(&group[0], "read", READ_ALL);
        Self { agent, group }
    }

    fn both(&self) -> [&Server; 2] {
        [&self.group[0], &self.agent]
    }

    /// Checks both agents after `run`.
    fn scene<T>(&self, name: &str, run: impl FnOnce() -> T) -> T {
        let before = self.both().map(memory);
        let kept = run();
        for (agent, before) in self.both().into_iter().zip(before) {
            // The gauge of the state follows it at intervals.
            let line = wait_for(name, || {
                let now = memory(agent);
                let [allocated, uncounted] = [0, 1].map(|at| now[at] - before[at]);
                let line = format!(
                    "{name}: {} has allocated {:.1} MiB, and not counted {:.1}",
                    agent.name,
                    allocated / MIB,
                    uncounted / MIB
                );
                let most = UNCOUNTED_BYTES_MAX + UNCOUNTED_PART_MAX * allocated.max(0.0);
                check(uncounted <= most, || line.clone()).map(|()| line)
            });
            println!("{line}; its peak is {} MiB", agent.peak_mib());
            assert!(before[0] > 0.0 && agent.peak_mib() <= LIMIT_MIB, "{line}");
        }
        kept
    }

    fn put(&self, path: &str, body: Value) {
        self.agent.put_ok(path, body.to_string());
    }

    /// Registers an instance of `service` on each of these nodes.
    fn register(&self, service: &str, nodes: std::ops::Range<usize>, port: usize) {
        let ops = nodes.flat_map(|number| {
            let node = format!("n{number}");
            let check = json!({"Node": node, "CheckID": service, "Name": "c", "ServiceID": service, "Status": "passing"});
            [
                json!({"Node": {"Verb": "set", "Node": {"Node": node, "Address": "10.0.0.1"}}}),
                json!({"Service": {"Verb": "set", "Node": node, "Service": {"ID": service, "Service": service, "Port": port}}}),
                json!({"Check": {"Verb": "set", "Check": check}}),
            ]
        });
        for some in Vec::from_iter(ops).chunks(120) {
            self.put("/v1/txn", json!(some));
        }
    }

    /// The secret of a token that may read everything, and has a policy of its own with this many rules.
    fn token(&self, name: &str, rules: usize) -> String {
        let rule = |at| format!("key \"{name}/{at:0200}\" {{ policy = \"write\" }}\n");
        acl::policy(&self.agent, name, &String::from_iter((0..rules).map(rule)));
        let body = json!({"Policies": [{"Name": "read"}, {"Name": name}], "ServiceIdentities": [{"ServiceName": name}]});
        acl::token(&self.agent, body)["SecretID"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// Sends a GET for every route, with `name` as the variable part of its path.
    fn read_every_route(&self, entry: &Server, name: &str, query: &str) {
        let reads = ROUTES
            .iter()
            .filter(|it| it.methods.iter().any(|method| method == "GET"));
        for route in reads.filter(|it| !STREAMS.contains(&it.pattern)) {
            let segments = route
                .pattern
                .split('/')
                .map(|it| if it.starts_with('{') { name } else { it });
            let line = format!("GET {}?{query}", Vec::from_iter(segments).join("/"));
            let headers = "Accept-Encoding: gzip\r\nConnection: close\r\n";
            let mut response = send(entry.ip, entry, &line, headers);
            assert!(
                std::io::copy(&mut response, &mut std::io::sink()).unwrap() > 0,
                "{line}"
            );
        }
    }
}

#[test]
fn the_memory_of_tokens_policies_and_names_is_counted() {
    let fleet = Fleet::start();
    let names = Vec::from_iter((0..scaled(100)).map(|number| format!("n{number}")));
    fleet.register("web", 0..40, 80);
    for entry in fleet.both() {
        fleet.read_every_route(entry, "web", "");
        lookup(entry, "web.service.consul.", Transport::Udp).unwrap();
    }
    let tokens = fleet.scene("writes", || {
        for (number, name) in names.iter().enumerate() {
            fleet.register(name, number..number + 1, 80);
            fleet.put(&format!("/v1/kv/{name}"), json!(name.repeat(2000)));
            fleet.put(
                "/v1/session/create",
                json!({"Node": name, "NodeChecks": [], "TTL": "1h"}),
            );
            fleet.put(
                "/v1/config",
                json!({"Kind": "service-defaults", "Name": name}),
            );
            fleet.put(&format!("/v1/event/fire/{name}"), json!(name));
            let query = json!({"Name": name, "Service": {"Service": name}});
            fleet.agent.post_ok("/v1/query", query.to_string());
        }
        Vec::from_iter(names.iter().map(|name| fleet.token(name, 80)))
    });
    fleet.scene("tokens", || {
        for (number, token) in tokens.iter().enumerate() {
            fleet.register("web", 0..1, 100 + number);
            for path in ["/v1/health/service/web?cached", "/v1/catalog/service/web"] {
                fleet.agent.get_ok(&with(path, token));
            }
            let unknown = with("/v1/kv/up", &format!("{number:0500}"));
            assert_eq!(fleet.agent.get_any(&unknown).status, 403);
        }
    });
    fleet.scene("routes", || {
        for (number, (name, token)) in names.iter().zip(&tokens).step_by(10).enumerate() {
            let mode = ["stale", "cached", "recurse"][number % 3];
            fleet.read_every_route(
                fleet.both()[number % 2],
                name,
                &format!("{mode}&token={token}"),
            );
        }
    });
    fleet.scene("names", || {
        for name in &names {
            for entry in fleet.both() {
                entry.get_ok(&format!("/v1/health/service/web?filter=Node.Node!={name}"));
                entry.get_ok(&format!("/v1/health/service/{name}"));
                for kind in ["service", "node", "query", "web.service"] {
                    lookup(entry, &format!("{name}.{kind}.consul."), Transport::Udp).unwrap();
                }
            }
        }
        (0..10).for_each(|port| fleet.register("web", 0..40, port));
    });
    fleet.scene("patterns", || {
        for number in 0..scaled(600) {
            for entry in fleet.both() {
                entry.get_ok(&format!(
                    "/v1/agent/members?filter=Name+matches+%22[a-z]*{number}$%22"
                ));
            }
        }
    });
}

#[test]
fn the_memory_of_connections_and_their_waits_is_counted() {
    if curia_testing::lacks_descriptors() {
        return;
    }
    (0..2).for_each(connections_at);
}

/// Connects to one of [`Fleet::both`].
fn connections_at(entry: usize) {
    let fleet = Fleet::start();
    let entry = fleet.both()[entry];
    let count = 400;
    let waiters = || fleet.group[0].metric("curia.waiters") as usize;
    let mut waiting = waiters();
    let mut until_waiting = |more: usize| {
        waiting += more;
        // The agents have a few queries of their own, which come and go.
        wait_for("the queries", || {
            check(waiters() + 10 >= waiting, || waiters().to_string())
        });
    };
    // Kept to the end, so that what one scene frees hides nothing in the next.
    let mut sockets = Vec::new();
    for (path, query) in [
        ("kv", format!("index={NEVER}")),
        ("health/service", format!("index={NEVER}")),
        ("health/service", format!("index={NEVER}&cached")),
        ("kv", "watch".to_owned()),
    ] {
        fleet.scene(&format!("{path}?{query} at {}", entry.name), || {
            let ask = |number: usize| {
                let from = Ipv4Addr::new(127, 0, 1, 1 + (number % 100) as u8);
                send(
                    from.into(),
                    entry,
                    &format!("GET /v1/{path}/n{number}?{query}"),
                    "",
                )
            };
            sockets.extend((0..count).map(ask));
            until_waiting(count);
        });
    }
    fleet.scene(&format!("native queries at {}", entry.name), || {
        let open = |number| {
            let mut raw = Raw::upgraded(entry.http_address()).unwrap();
            raw.greet(Role::Client, ROOT);
            raw.stream
                .write_all(&native_queries(&format!("n{number}"), NEVER, 10))
                .unwrap();
            raw.stream
        };
        sockets.extend((0..count / 4).map(open));
        until_waiting(count / 4 * 10);
    });
    fleet.scene(&format!("idle connections at {}", entry.name), || {
        let crowd = Vec::from_iter((0..count).map(|_| send(entry.ip, entry, "GET /v1/kv/up", "")));
        crowd.iter().for_each(|it| expect(it, "200 OK"));
        sockets.extend(crowd);
    });
}

#[test]
fn a_client_agent_keeps_one_list_for_many_tokens() {
    let fleet = Fleet::start();
    fleet.register("web", 0..200, 80);
    let mut list_bytes = 0;
    for number in 0..20 {
        let token = fleet.token(&format!("job{number}"), 1);
        list_bytes = fleet
            .agent
            .get_ok(&with("/v1/health/service/web", &token))
            .body
            .len();
    }
    let kept = fleet.agent.metric("curia.memory.budget.views_bytes") as usize;
    assert!((list_bytes..2 * list_bytes).contains(&kept), "{kept}");
    assert!(fleet.agent.metric("curia.memory.budget_bytes") <= 512.0 * MIB);
}
