//! Tests of the audit log on real agents: HTTP, links and the native protocol.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    os::{
        fd::OwnedFd,
        unix::{fs::PermissionsExt, net::UnixStream},
    },
    path::Path,
    process::Command,
};

use curia_fsm::{
    acl::TokenDelete,
    records::RecordOp,
    sessions::{SessionRequest, SessionVerb},
};
use curia_harness::guard::ChildGuard;
use curia_state::records::Session;
use engine::client::{ClientOptions, PutOptions, blocking::Client};
use serde_json::{Value, json};
use wire::{KvVerb, ReadMode, ShardId, TxnOp, TxnOps, TxnVerb};

use crate::cluster::{
    PATIENCE,
    acl::{ROOT, accessor, bearer, configured, delete, get, guarded_with, put},
    check,
    group::Group,
    server::Server,
    wait_for,
};

const ON: &str = "-set=audit.enabled=true";
const VALUE: &str = "a-confidential-value";

fn text_of(agent: &Server) -> String {
    fs::read_to_string(agent.data.join("audit/audit.json")).unwrap_or_default()
}

/// The payloads of the complete lines.
fn payloads(text: &str) -> Vec<Value> {
    let lines = text.split_inclusive('\n').filter(|it| it.ends_with('\n'));
    let events = lines.map(|line| serde_json::from_str::<Value>(line).expect(line));
    events.map(|event| event["payload"].clone()).collect()
}

/// Waits for the end of a request, checks that its start precedes it, and returns its payload.
pub(super) fn end_of(agent: &Server, operation: &str, endpoint: &str) -> Value {
    wait_for(&format!("{operation} {endpoint} in the audit log"), || {
        let payloads = payloads(&text_of(agent));
        let is_end = |it: &Value| {
            it["stage"] == "OperationComplete"
                && it["request"]["operation"] == operation
                && it["request"]["endpoint"] == endpoint
        };
        let at = payloads
            .iter()
            .position(is_end)
            .ok_or_else(|| text_of(agent))?;
        let end = &payloads[at];
        let start = payloads[..at]
            .iter()
            .find(|it| it["id"] == end["request"]["id"])
            .expect("a start");
        assert_eq!(
            (&start["stage"], &start["auth"]),
            (&json!("OperationStart"), &end["auth"])
        );
        assert!(
            start["id"] != end["id"] && start["timestamp"] != end["timestamp"],
            "{end}"
        );
        let address = end["request"]["remote_addr"].as_str().unwrap();
        assert!(address.starts_with("127."), "{end}");
        Ok(end.clone())
    })
}

/// The accessor and status of that end.
fn recorded(agent: &Server, operation: &str, endpoint: &str) -> (String, String) {
    let end = end_of(agent, operation, endpoint);
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    (
        text(&end["auth"]["accessor_id"]),
        text(&end["response"]["status"]),
    )
}

/// Sends a request without a body, and returns its connection when the response has begun.
fn send(agent: &Server, request: &str, token: &str) -> TcpStream {
    let mut socket = TcpStream::connect(agent.http_address()).unwrap();
    let head = format!("{request} HTTP/1.1\r\nHost: h\r\nX-Consul-Token: {token}\r\n\r\n");
    socket.write_all(head.as_bytes()).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.peek(&mut [0]).unwrap();
    socket
}

#[test]
fn every_protocol_is_recorded_with_the_accessor_and_without_secrets() {
    let group = guarded_with(1, json!({}), &[ON, "-executors=2"]);
    let server = &group[0];
    let app = bearer(server, "app", r#"key_prefix "app/" { policy = "write" }"#);
    let (id, root_id) = (accessor(server, &app), accessor(server, ROOT));
    let by_app = |status: &str| (id.clone(), status.to_owned());

    assert!(put(server, "/v1/kv/app/a", &app, VALUE).is_true());
    assert_eq!(recorded(server, "PUT", "/v1/kv/app/a"), by_app("200"));
    let read = server
        .http()
        .get_with("/v1/kv/other", "X-Consul-Token", &app);
    assert_eq!(read.unwrap().status, 403);
    assert_eq!(recorded(server, "GET", "/v1/kv/other"), by_app("403"));
    put(server, "/v1/kv/unknown", "an-unknown-secret", VALUE);
    assert_eq!(
        recorded(server, "PUT", "/v1/kv/unknown"),
        (String::new(), "403".into())
    );
    put(server, &format!("/v1/kv/app/{app}"), &app, "");
    assert_eq!(
        recorded(server, "PUT", "/v1/kv/app/<hidden>"),
        by_app("200")
    );
    // A secret in place of an accessor.
    let mistaken = format!("/v1/acl/token/{app}");
    get(server, &mistaken, ROOT);
    get(server, &format!("/v1/acl/info/{app}"), ROOT);
    get(server, &format!("/ui/tokens/{app}"), ROOT);
    assert_eq!(recorded(server, "GET", "/ui/tokens/<hidden>").1, "404");
    put(server, &mistaken, ROOT, "{}");
    delete(server, &mistaken, ROOT);
    send(server, &format!("OPTIONS {mistaken}"), ROOT);
    assert_eq!(
        recorded(server, "OPTIONS", "/v1/acl/token/<hidden>").1,
        "200"
    );
    send(server, &format!("{app} /v1/kv/method"), &app);
    assert_eq!(recorded(server, "<hidden>", "/v1/kv/method"), by_app("405"));
    send(
        server,
        &format!("GET /v1/kv/{app}?dc=nowhere&token={app}"),
        "",
    );
    assert_eq!(recorded(server, "GET", "/v1/kv/<hidden>"), by_app("500"));
    // A text that is no token blanks nothing.
    for (method, path, token) in [
        ("PUT", "/v1/acl/bootstrap", "/v1/acl/bootstrap"),
        ("GET", "/v1/catalog/datacenters", "v1/catalog"),
        ("GET", "/v1/agent/version", "127.0.0.1"),
        ("DELETE", "/v1/kv/production", "production"),
    ] {
        send(server, &format!("{method} {path}"), token);
        assert_eq!(recorded(server, method, path).0, "");
    }

    let mut native = Client::connect(ClientOptions {
        seeds: vec![server.server_address()],
        token: app.as_str().into(),
        ..ClientOptions::default()
    })
    .unwrap();
    assert!(
        native
            .put(b"app/n", VALUE.as_bytes(), PutOptions::default())
            .unwrap()
            .ok
    );
    native.get(b"app/n", ReadMode::Default).unwrap();
    native.delete(b"other").unwrap_err();
    assert_eq!(recorded(server, "Set", "kv/app/n"), by_app("200"));
    assert_eq!(recorded(server, "Get", "kv/app/n"), by_app("200"));
    assert_eq!(recorded(server, "Delete", "kv/other"), by_app("403"));

    let op = TxnOp {
        verb: TxnVerb::Kv(KvVerb::Set),
        key: b"app/t",
        value: VALUE.as_bytes(),
        flags: 0,
        index: 0,
        session: b"",
        args: wire::TxnArgs::None,
    };
    let txn = wire::Command::Txn(TxnOps::new(&[op])).encode();
    native.execute(ShardId(0), txn).unwrap();
    let key = json!({"kind": "kv", "operation": "set", "key": "app/t"});
    assert_eq!(end_of(server, "Txn", "kv/app/t")["objects"], json!([key]));
    let other = TxnOp {
        key: b"app/u",
        ..op
    };
    let txn = wire::Command::Txn(TxnOps::new(&[op, other])).encode();
    native.execute(ShardId(0), txn).unwrap();
    let other = json!({"kind": "kv", "operation": "set", "key": "app/u"});
    assert_eq!(end_of(server, "Txn", "kv/")["objects"], json!([key, other]));
    native.set_token(ROOT);
    let ids = vec![app.clone()];
    let mistaken = RecordOp::AclTokenDelete(TokenDelete { ids }).encode();
    assert!(!native.propose(ShardId(0), mistaken).unwrap().ok);
    let end = end_of(server, "AclTokenDelete", "records");
    assert_eq!(end["objects"][0]["accessor_id"], "<hidden>");

    let (join, token) = (
        format!("-retry-join={}", group.ip(0)),
        format!("-set=acl.tokens.agent={ROOT}"),
    );
    let flags = [
        ON,
        &*join,
        &*token,
        "-set=acl.enabled=true",
        "-set=acl.default_policy=deny",
    ];
    let mut client = group.client(4, "a", "a", &flags);
    client.start();
    client.wait_for_log("Synced node info");
    let service = r#"{"Name":"web"}"#;
    put(&client, "/v1/agent/service/register", ROOT, service);
    assert_eq!(recorded(server, "PUT", "/v1/catalog/register").0, root_id);
    assert!(put(&client, "/v1/kv/app/linked", &app, VALUE).is_true());
    let by_header = client
        .http()
        .get_with("/v1/kv/app/linked", "X-Consul-Token", &app);
    assert_eq!(by_header.unwrap().status, 200);
    for agent in [server, &client] {
        for method in ["PUT", "GET"] {
            assert_eq!(recorded(agent, method, "/v1/kv/app/linked"), by_app("200"));
        }
    }

    let txn = json!([
        {"kv": {"VERB": "set", "KEY": "app/t", "Value": "c2VjcmV0"}},
        {"Node": {"Verb": "get", "Node": {"Node": "a"}}},
    ]);
    assert_eq!(put(&client, "/v1/txn", ROOT, txn.to_string()).status, 200);
    let role = put(&client, "/v1/acl/role", ROOT, r#"{"Name":"r"}"#).json();
    let cloning = format!("/v1/acl/token/{id}/clone");
    let clone = put(&client, &cloning, ROOT, r#"{"Description":"copy"}"#).json();
    let clone_secret = clone["SecretID"].as_str().unwrap();
    put(&client, "/v1/kv/app/described", clone_secret, "");
    for agent in [server, &client] {
        let objects = |endpoint: &str| end_of(agent, "PUT", endpoint)["objects"].clone();
        let node = json!({"kind": "node", "operation": "get", "node": "a"});
        assert_eq!(objects("/v1/txn"), json!([key, node]));
        let role = json!({"kind": "role", "operation": "set", "id": role["ID"], "name": "r"});
        assert_eq!(objects("/v1/acl/role"), json!([role]));
        let token =
            json!({"kind": "token", "operation": "set", "accessor_id": clone["AccessorID"]});
        assert_eq!(objects(&cloning), json!([token]));
        assert_eq!(
            end_of(agent, "PUT", "/v1/kv/app/described")["auth"],
            json!({"accessor_id": clone["AccessorID"], "description": "copy", "create_time": clone["CreateTime"]})
        );
    }

    let removal = format!("/v1/acl/token/{id}");
    let escaped = removal.replace("token", "%74oken");
    assert_eq!(delete(server, &escaped, ROOT).status, 200);
    assert_eq!(
        recorded(server, "DELETE", &removal),
        (root_id, "200".into())
    );
    for text in [text_of(server), text_of(&client)] {
        for secret in [
            ROOT,
            &app,
            clone_secret,
            VALUE,
            "c2VjcmV0",
            "an-unknown-secret",
        ] {
            let line = text.lines().find(|line| line.contains(secret));
            assert_eq!(line, None);
        }
    }
}

#[test]
fn a_request_that_a_client_agent_cancels_ends_with_499() {
    let group = configured(1, &json!({"audit": {"enabled": true}}));
    let server = &group[0];
    server.put_through_elections("/v1/kv/watched", b"");
    let index = get(server, "/v1/kv/watched", "");
    let index = index.header("x-consul-index");
    let mut agent = crate::links::client_agents::client(&group, 4, "a", 0, &[]);
    let mut socket = TcpStream::connect(agent.at(8500)).unwrap();
    let head = format!("GET /v1/kv/abandoned?index={index} HTTP/1.1\r\nHost: h\r\n\r\n");
    socket.write_all(head.as_bytes()).unwrap();
    wait_for("the start", || {
        check(text_of(server).contains("abandoned"), || text_of(server))
    });
    agent.kill();
    assert_eq!(recorded(server, "GET", "/v1/kv/abandoned").1, "499");
}

#[test]
fn only_successful_renewals_are_omitted() {
    let mut group = Group::new(1, &[]);
    let config =
        |omit| json!({"audit": {"enabled": true, "writes_only": true, "omit_renewals": omit}});
    group.start_with(&config(true));
    let server = &mut group[0];
    let created = server
        .put_until_ok("/v1/session/create", r#"{"TTL": "1h"}"#)
        .json();
    let live = created["ID"].as_str().unwrap();
    let unknown = "00000000-0000-4000-8000-000000000001";
    let seeds = vec![server.server_address()];
    let mut native = Client::connect(ClientOptions {
        seeds,
        ..ClientOptions::default()
    })
    .unwrap();
    for (omit, id, events) in [(true, live, 0), (true, unknown, 2), (false, live, 4)] {
        server.configure(&config(omit));
        server.put_ok("/v1/agent/reload", "");
        let status = server
            .put_any(&format!("/v1/session/renew/{id}"), "")
            .status;
        let session = Session {
            id: id.to_owned(),
            ..Session::default()
        };
        let op = SessionVerb::Renew;
        let renewal = RecordOp::Session(SessionRequest { op, session }).encode();
        let is_renewed = native.propose(ShardId(0), renewal).unwrap().ok;
        assert_eq!([status == 200, is_renewed], [id == live; 2]);
        let last = format!("/v1/kv/{events}");
        server.put_true(&last, "");
        end_of(server, "PUT", &last);
        wait_for("the events", || {
            let text = text_of(server);
            let counts = ["/v1/session/renew/", r#""endpoint":"records""#]
                .map(|it| text.matches(it).count());
            check(counts == [events; 2], || text)
        });
    }
}

#[test]
fn with_omit_starts_every_request_has_its_end_and_an_open_one_has_its_start() {
    const READS: usize = 200;
    let config = json!({"audit": {"enabled": true, "omit_starts": true}});
    let group = configured(1, &config);
    let server = &group[0];
    server.put_through_elections("/v1/kv/key", b"");
    let index = get(server, "/v1/kv/key", "").index();
    for _ in 0..READS {
        get(server, "/v1/kv/quick?stale", "");
    }
    let mut socket = TcpStream::connect(server.http_address()).unwrap();
    let head = format!("GET /v1/kv/open?index={index} HTTP/1.1\r\nHost: h\r\n\r\n");
    socket.write_all(head.as_bytes()).unwrap();
    let count = |endpoint: &str, stage: &str| {
        let is_counted =
            |event: &&Value| event["request"]["endpoint"] == endpoint && event["stage"] == stage;
        payloads(&text_of(server)).iter().filter(is_counted).count()
    };
    wait_for("the events", || {
        let counts = [
            count("/v1/kv/quick", "OperationComplete"),
            count("/v1/kv/open", "OperationStart"),
        ];
        check(counts == [READS, 1], || format!("{counts:?}"))
    });
    // A read that the machine has delayed has its start too.
    assert!(count("/v1/kv/quick", "OperationStart") < READS);
    server.put_true("/v1/kv/open", "");
    assert_eq!(recorded(server, "GET", "/v1/kv/open").1, "200");
}

fn with_sink(sink: Value) -> Value {
    json!({"audit": {"enabled": true, "writes_only": true, "sink": {"main": sink}}})
}

fn write_keys(server: &Server, count: usize) {
    for key in 0..count {
        server.put_through_elections(&format!("/v1/kv/{key}"), b"");
        assert_eq!(get(server, &format!("/v1/kv/{key}"), "").status, 200);
    }
}

#[test]
fn a_sink_of_writes_is_rotated() {
    let dir = tempfile::tempdir().unwrap();
    let (folder, bytes_max) = (dir.path().join("new"), 2000);
    let sink =
        json!({"path": folder.join("a.json"), "rotate_bytes": bytes_max, "rotate_max_files": 2});
    let group = configured(1, &with_sink(sink));
    write_keys(&group[0], 20);
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    wait_for("the last event", || {
        let payloads = payloads(&read(&folder.join("a.json")));
        let is_last = |it: &Value| {
            it["request"]["endpoint"] == "/v1/kv/19" && it["response"]["status"] == "200"
        };
        check(payloads.iter().any(is_last), || format!("{payloads:?}"))
    });
    let files = Vec::from_iter(fs::read_dir(&folder).unwrap().map(|it| it.unwrap().path()));
    assert_eq!(files.len(), 3, "{files:?}");
    for file in files {
        let text = read(&file);
        assert!(
            text.ends_with('\n') && text.len() < bytes_max + 1000,
            "{text}"
        );
        assert!(
            payloads(&text)
                .iter()
                .all(|it| it["request"]["operation"] == "PUT")
        );
        assert_eq!(
            fs::metadata(file).unwrap().permissions().mode() & 0o777,
            0o600
        );
    }
    assert_eq!(group[0].metric("curia.audit.dropped"), 0.0);
}

#[test]
fn a_sink_that_cannot_be_written_stops_neither_the_start_nor_a_request() {
    let dir = tempfile::tempdir().unwrap();
    let group = configured(1, &with_sink(json!({"path": dir.path()})));
    write_keys(&group[0], 3);
    for line in ["cannot write the audit log", "audit events were dropped"] {
        group[0].wait_for_log(line);
    }
    wait_for("the count of drops", || {
        let dropped = group[0].metric("curia.audit.dropped");
        check(dropped >= 6.0, || dropped.to_string())
    });
    assert_eq!(group[0].metric("curia.audit.written"), 0.0);
}

#[test]
fn standard_output_may_be_a_socket_and_a_reset_blanks_no_address() {
    let mut group = Group::empty();
    let sink = r#"-hcl=audit { sink "s" { path = "/dev/stdout", rotate_bytes = 1 } }"#;
    let server = &*group.add(
        1,
        &[ON, "-set=audit.writes_only=true", "-log-level=warn", sink],
    );
    let (ours, theirs) = UnixStream::pair().unwrap();
    let mut command = Command::new(&server.program[0]);
    command.arg("agent").args(&server.flags);
    let child = ChildGuard::spawn(command.stdout(OwnedFd::from(theirs))).unwrap();
    wait_for("a leader", || {
        server.leader(PATIENCE).map_err(|it| it.to_string())
    });

    // Closing a socket with an unread response resets it. The stopped agent finds the request only after that.
    let mut socket = send(server, "GET /v1/status/leader", "");
    assert!(child.signal(libc::SIGSTOP));
    wait_for("a stopped process", || {
        let stat = fs::read_to_string(format!("/proc/{}/stat", child.pid())).unwrap();
        check(stat.contains(") T "), || stat)
    });
    socket
        .write_all(b"DELETE /v1/kv/a HTTP/1.1\r\nHost: h\r\n\r\n")
        .unwrap();
    let address = socket.local_addr().unwrap().to_string();
    drop(socket);
    assert!(child.signal(libc::SIGCONT));

    ours.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut lines = BufReader::new(ours).lines().map(Result::unwrap);
    let event = lines.find(|it| it.contains("OperationComplete")).unwrap();
    let event: Value = serde_json::from_str(&event).unwrap();
    assert_eq!(event["payload"]["request"]["remote_addr"], address);
}
