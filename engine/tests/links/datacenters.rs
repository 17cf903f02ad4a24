//! Tests two datacenters: forwarding, failover and replication through a cut, and the operator's confirmation.

use std::{process::Command, thread};

use serde_json::{Value, json};

use crate::{
    cli_support::{self, finish},
    cluster::{
        acl::{ROOT, bearer, delete, get, policy, post, put, status_and_text, token, with},
        check,
        group::{Group, STEADY},
        http::Answer,
        network::Network,
        requests::until,
        server::Server,
        wait_for,
    },
};

/// The initial management token of a secondary datacenter that has one of its own.
const OWN_ROOT: &str = "a1b2c3d4-0000-4000-8000-000000000002";
const UNREACHABLE: &str = "Remote DC has no server currently reachable";
const WEB: &str = "/v1/config/service-defaults/web";

/// A datacenter with ACLs whose primary is dc1.
fn datacenter(name: &str, size: usize, root: &str, flags: &[&str]) -> Group {
    let own = [
        format!("-datacenter={name}"),
        format!("-set=acl.tokens.initial_management={root}"),
    ];
    let mut all = vec![
        STEADY,
        "-set=primary_datacenter=dc1",
        "-set=acl.enabled=true",
        "-set=acl.default_policy=deny",
        "-set=acl.enable_token_persistence=true",
    ];
    all.extend(own.iter().map(String::as_str).chain(flags.iter().copied()));
    Group::formed(size, &all)
}

/// Runs a command against a server until it succeeds; its output.
fn curia(server: &Server, token: &str, args: &[&str]) -> String {
    wait_for(&args.join(" "), || {
        let output = Command::new(env!("CARGO_BIN_EXE_curia"))
            .args(args)
            .env("CONSUL_HTTP_ADDR", server.http_address().to_string())
            .env("CONSUL_HTTP_TOKEN", token)
            .output()
            .expect("the binary starts");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        check(output.status.success(), || text(&output.stderr)).map(|()| text(&output.stdout))
    })
}

fn set_replication_token(group: &Group, token: &str) {
    for server in &group.servers {
        curia(
            server,
            token,
            &["acl", "set-agent-token", "replication", ROOT],
        );
    }
}

fn write_entry(server: &Server, token: &str, protocol: &str) -> Answer {
    let entry = json!({"Kind": "service-defaults", "Name": "web", "Protocol": protocol});
    put(server, "/v1/config", token, entry.to_string())
}

fn secret(token: &Value) -> &str {
    token["SecretID"].as_str().expect("a secret")
}

#[test]
fn two_datacenters_serve_each_other_and_go_on_alone_through_a_cut() {
    let network = Network::enter();
    let mut dc1 = datacenter("dc1", 1, ROOT, &[]);
    let seed = format!("-retry-join-wan={}:8302", dc1[0].ip);
    let dc2 = datacenter("dc2", 2, ROOT, &[&seed, "-executors=2"]);
    let (one, two) = (&dc1[0], &dc2[dc2.followers()[0]]);
    until(200, r#"["dc2","dc1"]"#, || {
        get(two, "/v1/catalog/datacenters", "")
    });
    until(200, "s2.dc2", || get(one, "/v1/agent/members?wan=1", ROOT));

    // The primary resolves tokens until they are replicated.
    until(200, "set acl.tokens.replication", || {
        get(two, "/v1/acl/replication", "")
    });
    assert_eq!(put(two, "/v1/acl/bootstrap", "", "").status, 403);
    serves_a_client_agent(two);
    set_replication_token(&dc2, ROOT);
    let app = bearer(two, "app", r#"key_prefix "" { policy = "write" }"#);
    assert_eq!(get(one, "/v1/acl/policy/name/app", ROOT).status, 200);
    assert!(write_entry(two, ROOT, "http").is_true());
    until(200, "http", || get(two, WEB, ROOT));
    until(200, "app", || get(two, "/v1/acl/token/self", &app));
    let status = get(one, "/v1/acl/replication?dc=dc2", "").json();
    assert_eq!(
        (&status["Running"], &status["SourceDatacenter"]),
        (&json!(true), &json!("dc1"))
    );

    forwards_requests(one, two, &app);
    let local = token(two, json!({"Local": true, "Policies": [{"Name": "app"}]}));
    assert!(put(two, "/v1/kv/b", secret(&local), "").is_true());
    until(403, "anonymous token", || {
        put(two, "/v1/kv/b?dc=dc1", secret(&local), "")
    });
    until(403, "ACL not found", || {
        get(one, "/v1/kv/a", secret(&local))
    });
    let query = json!({"Name": "db", "Service": {"Service": "db", "Failover": {"NearestN": 1}}});
    assert_eq!(post(two, "/v1/query", ROOT, query.to_string()).status, 200);
    let execute = |token: &str| {
        let found = get(two, "/v1/query/db/execute", token).json();
        json!([
            found["Datacenter"],
            found["Failovers"],
            found["Nodes"][0]["Node"]["Node"]
        ])
    };
    assert_eq!(execute(ROOT), json!(["dc1", 1, "n"]));
    assert_eq!(execute(&app), json!(["dc1", 1, null]));

    let current = get(two, "/v1/kv/a?dc=dc1", ROOT);
    let path = format!("/v1/kv/a?dc=dc1&index={}", current.header("x-consul-index"));
    let (http, path) = (two.http(), with(&path, ROOT));
    let waiting = thread::spawn(move || http.get(&path).expect("an answer"));
    match &network {
        Some(network) => (dc2.servers.iter()).for_each(|it| network.cut(it.ip, dc1[0].ip)),
        None => dc1[0].pause(),
    }
    assert_eq!(
        status_and_text(&waiting.join().unwrap()),
        (500, UNREACHABLE.into())
    );
    assert_eq!(
        status_and_text(&write_entry(two, ROOT, "grpc")),
        (500, UNREACHABLE.into())
    );
    assert!(put(two, "/v1/kv/during", &app, "").is_true());
    assert_eq!(
        status_and_text(&get(two, "/v1/kv/a", "unknown")),
        (403, "ACL not found".into())
    );
    assert_eq!(execute(ROOT), json!(["dc2", 1, null]));
    assert!(curia(two, ROOT, &["members", "-wan", "-status=failed"]).contains("s1.dc1"));
    until(200, UNREACHABLE, || get(two, "/v1/acl/replication", ""));
    for server in &dc2.servers {
        until(500, UNREACHABLE, || get(server, "/v1/kv/a?dc=dc1", ROOT));
        let refused = put(server, "/v1/kv/a?dc=dc1", ROOT, "");
        assert_eq!(refused.header("x-curia-error"), "datacenter-unreachable");
    }
    curia(two, ROOT, &["force-leave", "-wan", "s1.dc1"]);
    for server in &dc2.servers {
        until(500, "No path to datacenter", || {
            get(server, "/v1/kv/a?dc=dc1", ROOT)
        });
    }

    match &network {
        Some(network) => network.heal(),
        None => dc1[0].resume(),
    }
    let accessor = get(two, "/v1/acl/token/self", &app).json()["AccessorID"].take();
    let path = format!("/v1/acl/token/{}", accessor.as_str().unwrap());
    assert!(delete(&dc1[0], &path, ROOT).is_true());
    until(403, "ACL not found", || get(two, "/v1/kv/during", &app));
    until(200, "during", || get(&dc1[0], "/v1/kv/during?dc=dc2", ROOT));
    assert_eq!(get(two, "/v1/kv/during", secret(&local)).status, 200);
}

fn serves_a_client_agent(two: &Server) {
    let join = format!("-retry-join={}", two.ip);
    let flags = [
        "-server=false",
        "-node=client",
        "-datacenter=dc2",
        "-set=acl.enabled=true",
        &join,
    ];
    let mut clients = Group::empty();
    let client = clients.add_plain(&flags.map(String::from));
    client.start();
    curia(client, ROOT, &["acl", "set-agent-token", "agent", ROOT]);
    assert!(curia(client, ROOT, &["catalog", "nodes", "-datacenter=dc1"]).contains("dc1"));
    assert_eq!(
        curia(client, ROOT, &["catalog", "datacenters"]),
        "dc2\ndc1\n"
    );
}

/// Leaves the key `a` and the service `db` in the datacenter of `one`.
fn forwards_requests(one: &Server, two: &Server, app: &str) {
    let unknown = get(two, "/v1/kv/a?dc=dc9", app);
    assert_eq!(
        status_and_text(&unknown),
        (500, "No path to datacenter".into())
    );
    curia(two, app, &["kv", "put", "-datacenter=dc1", "a", "first"]);
    assert_eq!(get(two, "/v1/kv/a", app).status, 404);
    assert_eq!(get(two, "/v1/kv/a?dc=dc1", "").status, 403);
    let index = get(two, "/v1/kv/a?dc=dc1", app)
        .header("x-consul-index")
        .to_owned();
    thread::scope(|scope| {
        let changed = scope.spawn(|| get(two, &format!("/v1/kv/a?raw&dc=dc1&index={index}"), app));
        assert!(put(one, "/v1/kv/a", app, "second").is_true());
        assert_eq!(changed.join().unwrap().text(), "second");
    });
    let leader = get(two, "/v1/status/leader?dc=dc1", "").json();
    assert_eq!(leader, one.server_address().to_string());

    let archive = get(two, "/v1/snapshot?dc=dc1", ROOT).body;
    assert!(delete(two, "/v1/kv/a?dc=dc1", app).is_true());
    assert_eq!(put(two, "/v1/snapshot?dc=dc1", ROOT, archive).status, 200);
    assert_eq!(get(one, "/v1/kv/a?raw", app).text(), "second");
    // Replication goes on after the restore.
    policy(one, "restored", "");
    until(200, "", || get(two, "/v1/acl/policy/name/restored", ROOT));

    let db = json!({"Datacenter": "dc1", "Node": "n", "Address": "10.0.0.1", "Service": {"Service": "db"}});
    assert!(put(two, "/v1/catalog/register", ROOT, db.to_string()).is_true());
    let usage = get(two, "/v1/operator/usage?global=true", ROOT).json();
    let billable = |name: &str| usage["Usage"][name]["BillableServiceInstances"].as_u64();
    assert_eq!((billable("dc1"), billable("dc2")), (Some(1), Some(0)));
    let local = token(
        two,
        json!({"Local": true, "Policies": [{"Name": "global-management"}]}),
    );
    let mut usage = cli_support::curia(&["operator", "usage", "instances", "-all-datacenters"]);
    usage.env("CONSUL_HTTP_ADDR", two.http_address().to_string());
    usage.env("CONSUL_HTTP_TOKEN", local["SecretID"].as_str().unwrap());
    finish(usage, "").has(0, "datacenter \"dc1\" is not counted");
}

#[test]
fn own_objects_are_replaced_only_after_a_confirmation_which_outlasts_leaders() {
    let mut dc1 = datacenter("dc1", 1, ROOT, &[]);
    let mut dc2 = datacenter("dc2", 3, OWN_ROOT, &[]);
    policy(&dc1[0], "shared", "");
    until(200, "true", || write_entry(&dc1[0], ROOT, "http"));
    until(200, "true", || write_entry(&dc2[0], OWN_ROOT, "tcp"));
    set_replication_token(&dc2, OWN_ROOT);
    curia(&dc1[0], ROOT, &["join", "-wan", &dc2[0].ip.to_string()]);

    let two = &dc2[dc2.followers()[0]];
    let listing = || {
        until(200, "awaiting", || {
            get(two, "/v1/operator/replication", OWN_ROOT)
        })
        .json()
    };
    let confirm = |listing: &Value| {
        let id = listing["ConfirmationID"].as_str().unwrap();
        put(
            two,
            &format!("/v1/operator/replication/confirm?id={id}"),
            OWN_ROOT,
            "",
        )
    };
    let first = listing();
    until(200, "waits for confirmation", || {
        get(two, "/v1/acl/replication", "")
    });
    assert_eq!(get(two, "/v1/kv/a", ROOT).status, 403);
    assert_eq!(
        put(two, "/v1/acl/policy", OWN_ROOT, r#"{"Name":"late"}"#).status,
        200
    );
    assert_eq!(confirm(&first).status, 409);
    let listed = listing();
    let objects = listed["Objects"].as_array().unwrap().iter();
    assert_eq!(
        Value::from_iter(objects.map(|it| json!([it["Action"], it["Kind"], it["Name"]]))),
        json!([
            ["delete", "policy", "late"],
            ["delete", "token", "Initial Management Token"],
            ["replace", "config-entry", "web"],
        ])
    );
    assert!(get(two, WEB, OWN_ROOT).text().contains("tcp"));
    let id = format!("-id={}", listed["ConfirmationID"].as_str().unwrap());
    assert!(curia(two, OWN_ROOT, &["operator", "replication", "status"]).contains(&id));
    curia(two, OWN_ROOT, &["operator", "replication", "confirm", &id]);
    until(200, "http", || get(two, WEB, ROOT));
    until(404, "", || get(two, "/v1/acl/policy/name/late", ROOT));

    // No server has retry_join_wan, so after this restart they know each other only from their files.
    wait_for("the pool is saved", || {
        let file = std::fs::read_to_string(dc1[0].data.join("wan.json")).unwrap_or_default();
        check(
            file.contains("s1") && file.contains("s2") && file.contains("s3"),
            || file,
        )
    });
    let former_leader = dc2.wait_for_leader();
    dc1[0].kill();
    dc2.servers.iter_mut().for_each(Server::kill);
    dc1[0].start();
    let others = [1, 2].map(|step| (former_leader + step) % 3);
    others.iter().for_each(|at| dc2[*at].start());
    dc1.wait_for_leader();
    dc2.wait_for_leader();
    let two = &dc2[others[0]];
    until(200, "true", || write_entry(&dc1[0], ROOT, "grpc"));
    until(200, "grpc", || get(two, WEB, ROOT));

    // A primary that has lost its data is another cluster, and must not empty the secondary.
    dc1[0].kill();
    dc1[0].wipe();
    dc1[0].start();
    until(200, "service-defaults/web", || {
        get(two, "/v1/operator/replication", ROOT)
    });
    until(200, "waits for confirmation", || {
        get(two, "/v1/acl/replication", "")
    });
    assert_eq!(get(two, "/v1/acl/policy/name/shared", ROOT).status, 200);
}

/// A secondary datacenter of one server without ACLs.
fn secondary_of(dc1: &Group) -> Group {
    let seed = format!("-retry-join-wan={}", dc1[0].ip);
    let flags = ["-datacenter=dc2", "-set=primary_datacenter=dc1", &seed];
    Group::formed(1, &flags)
}

#[test]
fn config_entries_follow_the_primary_after_a_restore_in_either_datacenter() {
    let dc1 = Group::formed(1, &["-datacenter=dc1"]);
    let dc2 = secondary_of(&dc1);
    let (one, two) = (&dc1[0], &dc2[0]);
    let save = |server| until(200, "", || get(server, "/v1/snapshot", "")).body;
    let copy_entry = || {
        until(200, "true", || write_entry(one, "", "http"));
        until(200, "http", || get(two, WEB, ""));
    };
    let loses_entry = || {
        until(404, "", || get(two, WEB, ""));
        let listing = get(two, "/v1/operator/replication", "").json();
        assert_eq!(listing["State"], "replicating");
    };

    let empty = save(one);
    copy_entry();
    let with_entry = save(two);
    assert_eq!(put(one, "/v1/snapshot", "", empty).status, 200);
    loses_entry();

    assert_eq!(put(two, "/v1/snapshot", "", with_entry).status, 200);
    loses_entry();
    copy_entry();
}

#[test]
fn config_entries_follow_a_primary_that_holds_level_9() {
    let hold = r#"-hcl=node_meta { "curia-hold-feature-level" = "9" }"#;
    let dc1 = Group::formed(1, &["-datacenter=dc1", hold]);
    let dc2 = secondary_of(&dc1);
    until(200, "true", || write_entry(&dc1[0], "", "http"));
    until(200, "http", || get(&dc2[0], WEB, ""));
    until(200, "", || delete(&dc1[0], WEB, ""));
    until(404, "", || get(&dc2[0], WEB, ""));
}

#[test]
fn deletions_are_replicated_when_the_objects_exceed_document_bytes_max() {
    const ENTRY_BYTES: usize = 400 * 1024;
    let dc1 = Group::formed(1, &["-datacenter=dc1"]);
    let name = "x".repeat(ENTRY_BYTES);
    for number in 0..=wire::limits::DOCUMENT_BYTES_MAX / ENTRY_BYTES {
        let entry =
            format!(r#"{{"Kind":"service-defaults","Name":"s{number}","ExternalSNI":"{name}"}}"#);
        until(200, "true", || put(&dc1[0], "/v1/config", "", &entry));
    }
    until(200, "true", || write_entry(&dc1[0], "", "http"));
    let dc2 = secondary_of(&dc1);
    // Entries are copied in the order of their names.
    until(200, "http", || get(&dc2[0], WEB, ""));
    until(200, "", || delete(&dc1[0], WEB, ""));
    until(404, "", || get(&dc2[0], WEB, ""));
}

#[test]
fn a_cluster_cannot_join_under_a_name_in_use_or_where_the_wan_is_disabled() {
    let dc1 = Group::formed(1, &["-datacenter=dc1"]);
    let dc2 = Group::formed(1, &["-datacenter=dc2"]);
    let false_dc2 = Group::formed(1, &["-datacenter=dc2"]);
    let closed = Group::formed(1, &["-datacenter=dc3", "-serf-wan-port=-1"]);
    let join = |from: &Group, to: &Group| {
        put(
            &from[0],
            &format!("/v1/agent/join/{}?wan=1", to[0].ip),
            "",
            "",
        )
    };
    until(200, "", || join(&dc1, &dc2));
    let listed = get(&dc2[0], "/v1/agent/members?wan=1", "").text();
    assert!(listed.contains("s1.dc1"), "{listed}");
    until(500, "its own datacenter name", || join(&dc1, &false_dc2));
    until(500, "this datacenter's name", || join(&false_dc2, &dc2));
    until(500, "ports.serf_wan = -1", || join(&dc1, &closed));
    until(200, "", || join(&false_dc2, &dc1));
    let leader = until(200, "", || get(&dc1[0], "/v1/status/leader?dc=dc2", ""));
    assert_eq!(leader.json(), dc2[0].server_address().to_string());
}

/// A secondary cannot tell a late copy of a deleted token from a token that was created after its refusal.
#[test]
fn a_copy_of_a_token_that_a_secondary_has_refused_counts_once_the_primary_confirms_it() {
    const KEY: &str = "/v1/kv/absent";
    let [global, local] = [3, 4].map(|n| format!("a1b2c3d4-0000-4000-8000-00000000000{n}"));
    let mut dc1 = datacenter("dc1", 1, ROOT, &[]);
    let seed = format!("-retry-join-wan={}", dc1[0].ip);
    let replication = format!("-set=acl.tokens.replication={ROOT}");
    let dc2 = datacenter("dc2", 1, ROOT, &[&seed, &replication]);
    let agent_token = format!("-set=acl.tokens.agent={ROOT}");
    let flags = [
        "-datacenter=dc2",
        "-set=acl.enabled=true",
        "-set=acl.default_policy=deny",
        &agent_token,
    ];
    let client = crate::links::client_agents::client(&dc2, 4, "a", 0, &flags);
    let agents = [&client, &dc2[0]];
    let other = bearer(&dc1[0], "app", r#"key_prefix "" { policy = "read" }"#);
    until(200, "", || get(&dc2[0], "/v1/acl/policy/name/app", ROOT));
    for agent in agents {
        until(403, "ACL not found", || get(agent, KEY, &global));
        until(403, "ACL not found", || get(agent, KEY, &local));
    }
    let with_app = |secret: &str, is_local: bool| json!({"SecretID": secret, "Local": is_local, "Policies": [{"Name": "app"}]});
    token(&dc2[0], with_app(&local, true));
    let created = token(&dc1[0], with_app(&global, false));
    let accessor = created["AccessorID"].as_str().unwrap();
    until(200, accessor, || get(&dc2[0], "/v1/acl/tokens", ROOT));

    dc1[0].kill();
    for agent in agents {
        assert_eq!(get(agent, KEY, &global).status, 403, "{}", agent.name);
        assert_eq!(
            get(agent, "/v1/agent/checks", &global).status,
            403,
            "{}",
            agent.name
        );
        assert_eq!(get(agent, KEY, &local).status, 404, "{}", agent.name);
        assert_eq!(get(agent, KEY, &other).status, 404, "{}", agent.name);
    }
    dc1[0].start();
    for agent in agents {
        until(404, "", || get(agent, KEY, &global));
    }
}
