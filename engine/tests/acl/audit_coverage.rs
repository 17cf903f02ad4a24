//! Tests that the audit log keeps what matters: no stranger erases it, and it has every verb and every read of secrets.

use std::fs;

use curia_fsm::{
    records::RecordOp,
    sessions::{SessionRequest, SessionVerb},
};
use curia_query::{AclQuery, RecordQuery, acl::View};
use curia_state::records::Session;
use serde_json::{Value, json};
use wire::{
    Command, Frame, FrameKind, Index, KvCommand, KvVerb, Query, QueryBody, ReadMode, Role, Wait,
};

use super::audit::end_of;
use crate::{
    cluster::{
        acl::{ROOT, accessor, delete, get, guarded_with, policy, post, put, token},
        check,
        frames::{Raw, frame},
        group::Group,
        server::Server,
        wait_for,
    },
    links::client_agents::client,
};

const WRITES: &str = "-hcl=audit { enabled = true, writes_only = true }";
/// Requests of one kind. Their events are longer than both files of [`small_sink`].
const FLOOD: usize = 50;
const ABSENT: &str = "00000000-0000-4000-8000-000000000001";

/// The flag for two files of 16 KiB in a folder.
fn small_sink(folder: &tempfile::TempDir) -> String {
    let path = json!(folder.path().join("audit.json"));
    format!(
        r#"-hcl=audit {{ sink "s" {{ path = {path}, rotate_bytes = 16384, rotate_max_files = 1 }} }}"#
    )
}

/// The payloads of all ends and summaries in a folder.
fn ends_in(folder: &tempfile::TempDir) -> Vec<Value> {
    let files = fs::read_dir(folder).unwrap().flatten();
    let text = String::from_iter(files.flat_map(|file| fs::read_to_string(file.path())));
    let events = text.lines().flat_map(serde_json::from_str::<Value>);
    let payloads = events.map(|event| event["payload"].clone());
    payloads
        .filter(|payload| payload["stage"] == "OperationComplete")
        .collect()
}

fn has(ends: &[Value], endpoint: &str) -> bool {
    ends.iter()
        .any(|end| end["request"]["endpoint"] == endpoint)
}

fn exchange(raw: &mut Raw, request: &Frame) {
    raw.send(request);
    raw.next().unwrap().unwrap();
}

fn native_put(key: &str, token: &str) -> Frame {
    let command = Command::Kv(KvCommand {
        verb: KvVerb::Set,
        key: key.as_bytes(),
        value: b"",
        flags: 0,
        index: 0,
        session: b"",
    });
    Frame {
        blob: token.to_owned().into(),
        ..frame(FrameKind::Propose, 1, command.encode())
    }
}

/// Sends every kind of request that needs no valid token, and returns their number.
fn flood(agent: &Server, revoked: &str) -> usize {
    let mut raw = Raw::upgraded(agent.http_address()).unwrap();
    raw.greet(Role::Client, "");
    let long = format!("/v1/kv/{}", "k".repeat(8000));
    let mut sent = 0;
    for number in 0..FLOOD {
        let unknown = format!("unknown-{number}");
        let answers = [
            put(agent, &long, "", ""),
            put(agent, "/v1/kv/a", &unknown, ""),
            put(agent, "/v1/kv/a", revoked, ""),
            put(agent, "/v1/kv/a?cas=x", "", ""),
            post(agent, "/v1/acl/login", "", r#"{"AuthMethod": "none"}"#),
            get(agent, "/v1/snapshot", ""),
            // These succeed.
            get(agent, "/v1/query", ""),
            put(agent, "/v1/txn", "", "[]"),
            put(agent, &format!("/v1/session/destroy/{ABSENT}"), "", ""),
        ];
        let frames = ["", &unknown].map(|token| native_put("a", token));
        frames.iter().for_each(|frame| exchange(&mut raw, frame));
        sent += answers.len() + frames.len();
    }
    sent
}

#[test]
fn strangers_are_counted_and_rotate_no_write_away() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [of_server, of_client] = folders.each_ref().map(small_sink);
    let mut group = guarded_with(1, json!({}), &[WRITES, &of_server]);
    let own = format!("-set=acl.tokens.agent={ROOT}");
    let flags = [WRITES, &of_client, "-set=acl.enabled=true", &own];
    let mut agent = client(&group, 4, "a", 0, &flags);
    agent.wait_for_log("Synced node info");
    let made = token(&group[0], json!({}));
    let [id, revoked] = ["AccessorID", "SecretID"].map(|field| made[field].as_str().unwrap());
    assert_eq!(put(&agent, "/v1/kv/a", revoked, "").status, 403);
    assert!(delete(&agent, &format!("/v1/acl/token/{id}"), ROOT).is_true());
    assert!(put(&agent, "/v1/kv/before", ROOT, "").is_true());

    let sent = flood(&agent, revoked);
    let sent = [sent + flood(&group[0], revoked), sent];
    assert_eq!(put(&agent, "/v1/kv/after?recurce", ROOT, "").status, 400);
    assert!(put(&agent, "/v1/kv/last", ROOT, "").is_true());
    agent.stop();
    group[0].stop();
    for (folder, sent) in folders.iter().zip(sent) {
        let ends = ends_in(folder);
        assert!(has(&ends, "/v1/kv/before") && has(&ends, "/v1/kv/last"));
        let counts = ends
            .iter()
            .filter_map(|end| end["omitted"]["count"].as_u64());
        let counted = counts.sum::<u64>() as usize;
        // The allowance holds a few.
        assert!((sent - 10..=sent).contains(&counted), "{counted} of {sent}");
    }
    // A failure of a valid token is never left out.
    assert!(has(&ends_in(&folders[1]), "/v1/kv/after"));
}

#[test]
fn what_a_caller_without_a_token_may_do_is_always_recorded() {
    for has_acls in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let blocked = r#"-hcl=http_config { block_endpoints = ["/v1/kv/blocked"] }"#;
        let flags = [WRITES, blocked, &small_sink(&folder)];
        let group = if has_acls {
            let group = guarded_with(1, json!({}), &flags);
            policy(
                &group[0],
                "open",
                r#"key_prefix "open/" { policy = "write" }"#,
            );
            let anonymous = "/v1/acl/token/00000000-0000-0000-0000-000000000002";
            let granted = put(
                &group[0],
                anonymous,
                ROOT,
                r#"{"Policies": [{"Name": "open"}]}"#,
            );
            assert_eq!(granted.status, 200, "{granted}");
            group
        } else {
            Group::formed(1, &flags)
        };
        let server = &group[0];
        server.put_until_true("/v1/kv/open/before", "");
        for _ in 0..2 * FLOOD {
            assert_eq!(put(server, "/v1/kv/blocked", "", "").status, 403);
        }
        // Longer than the allowance.
        let after = format!("/v1/kv/open/{}", "k".repeat(2000));
        server.put_true(&after, "");
        wait_for("both writes and a summary", || {
            let ends = ends_in(&folder);
            let is_counted = ends
                .iter()
                .any(|end| end["omitted"]["by_status"]["403"].is_u64());
            check(
                is_counted && has(&ends, "/v1/kv/open/before") && has(&ends, &after),
                || json!(ends).to_string(),
            )
        });
        assert!(has_acls || server.metric("curia.audit.omitted") > 0.0);
    }
}

#[test]
fn a_log_of_writes_has_reads_of_secrets_refused_restores_and_the_verbs_of_records() {
    let default = format!("-set=acl.tokens.default={ROOT}");
    let group = guarded_with(1, json!({}), &[WRITES, &default]);
    let server = &group[0];
    let agent = client(
        &group,
        4,
        "a",
        0,
        &[WRITES, "-set=acl.enabled=true", &default],
    );
    agent.wait_for_log("Synced node info");
    assert_eq!(get(&agent, "/v1/acl/policies", ROOT).status, 200);
    for path in ["/v1/snapshot", "/v1/acl/tokens", "/v1/query"] {
        assert_eq!(get(&agent, path, ROOT).status, 200);
        for agent in [server, &agent] {
            assert_eq!(
                end_of(agent, "GET", path)["response"],
                json!({"status": "200"})
            );
        }
    }
    assert_eq!(
        get(&agent, "/v1/acl/token/self", "").json()["SecretID"],
        ROOT
    );
    end_of(&agent, "GET", "/v1/acl/token/self");
    let text = fs::read_to_string(server.data.join("audit/audit.json")).unwrap();
    assert!(!text.contains("/v1/acl/policies"));

    put(server, "/v1/snapshot", ROOT, "no archive");
    assert_eq!(
        end_of(server, "PUT", "/v1/snapshot")["response"]["outcome"],
        "rejected"
    );

    let mut raw = Raw::connect(server.server_address());
    raw.greet(Role::Client, ROOT);
    let tokens = RecordQuery::from(AclQuery::Token {
        accessor: ABSENT.into(),
        view: View::default(),
    });
    let query = Query {
        mode: ReadMode::Default,
        min_index: Index(0),
        wait: Wait::default(),
        body: QueryBody::Record(tokens.encode()),
    };
    exchange(&mut raw, &frame(FrameKind::Query, 1, query.encode()));
    end_of(server, "ReadAcl", "records");

    let session = Session {
        id: ABSENT.into(),
        ..Session::default()
    };
    let op = SessionVerb::Destroy;
    let destroy = RecordOp::Session(SessionRequest { op, session });
    exchange(&mut raw, &frame(FrameKind::Propose, 2, destroy.encode()));
    assert_eq!(
        end_of(server, "Session", "records")["objects"],
        json!([{"kind": "session", "operation": "destroy", "id": ABSENT}])
    );
    // HTTP sends the same commands.
    let node = r#"{"Node": "n", "Address": "127.0.0.9", "Service": {"ID": "w", "Service": "w"}}"#;
    put(server, "/v1/catalog/register", ROOT, node);
    put(
        server,
        "/v1/catalog/deregister",
        ROOT,
        r#"{"Node": "n", "ServiceID": "w"}"#,
    );
    put(
        server,
        "/v1/config?cas=0",
        ROOT,
        r#"{"Kind": "service-defaults", "Name": "w"}"#,
    );
    let made = post(
        server,
        "/v1/query",
        ROOT,
        r#"{"Name": "q", "Service": {"Service": "w"}}"#,
    )
    .json();
    let id = format!("{}<hidden>", &made["ID"].as_str().unwrap()[..8]);
    for (method, path, object) in [
        (
            "PUT",
            "/v1/catalog/deregister",
            json!({"kind": "service", "operation": "delete", "node": "n", "id": "w"}),
        ),
        (
            "PUT",
            "/v1/config",
            json!({"kind": "config-entry", "operation": "cas", "entry_kind": "service-defaults", "name": "w"}),
        ),
        (
            "POST",
            "/v1/query",
            json!({"kind": "query", "operation": "create", "name": "q", "id": id}),
        ),
    ] {
        assert_eq!(end_of(server, method, path)["objects"], json!([object]));
    }
}

#[test]
fn a_log_of_writes_has_the_replication_of_tokens() {
    let primary = "-set=primary_datacenter=dc1";
    let dc1 = guarded_with(1, json!({}), &[WRITES, primary]);
    let seed = format!("-retry-join-wan={}:8302", dc1[0].ip);
    let token = format!("-set=acl.tokens.replication={ROOT}");
    let flags = [
        "-datacenter=dc2",
        "-set=acl.enabled=true",
        "-set=acl.enable_token_replication=true",
        primary,
        &seed,
        &token,
    ];
    let _dc2 = Group::formed(1, &flags);
    let end = end_of(&dc1[0], "GET", "/v1/acl/tokens");
    assert_eq!(end["auth"]["accessor_id"], accessor(&dc1[0], ROOT));
}
