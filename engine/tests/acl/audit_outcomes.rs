//! Tests that the audit log has the outcome and index of each kind of write, wherever the write arrives.

use std::fs;

use serde_json::{Value, json};
use wire::{Command, FrameKind, KvCommand, KvVerb, Reply, Role, TxnOp, TxnOps, TxnVerb};

use crate::{
    cluster::{
        acl::{ROOT, accessor, delete, get, guarded_with, put},
        frames::{Raw, frame},
        server::Server,
        wait_for,
    },
    links::client_agents::client,
};

/// Waits for the end of a request to `endpoint` whose field `response` passes `is_wanted`.
fn find(agent: &Server, endpoint: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    wait_for(&format!("{endpoint} on {}", agent.name), || {
        let text = fs::read_to_string(agent.data.join("audit/audit.json")).unwrap_or_default();
        let events = text
            .lines()
            .filter_map(|it| serde_json::from_str::<Value>(it).ok());
        let payloads = events.map(|it| it["payload"].clone());
        let all = Vec::from_iter(payloads.filter(|it| it["request"]["endpoint"] == endpoint));
        let found = all.iter().find(|it| is_wanted(&it["response"]));
        found.cloned().ok_or_else(|| json!(all).to_string())
    })
}

#[test]
fn an_index_leads_to_its_author_through_followers_and_client_agents() {
    let on = [
        "-set=audit.enabled=true",
        "-set=performance.raft_multiplier=5",
    ];
    let group = guarded_with(2, json!({}), &on);
    let token = format!("-set=acl.tokens.agent={ROOT}");
    let agent = client(&group, 4, "a", 0, &[on[0], "-set=acl.enabled=true", &token]);
    agent.wait_for_log("Synced node info");
    let author = accessor(&group[0], ROOT);
    for (number, entry) in [&group[0], &group[1], &agent].into_iter().enumerate() {
        let has = |endpoint: &str, status: &str, outcome: &str, index: u64| {
            let response = json!({"status": status, "outcome": outcome, "index": index});
            let end = find(entry, endpoint, |it| *it == response);
            assert_eq!(end["auth"]["accessor_id"], author);
            // Exactly one server has it, whichever the client agent uses.
            let text = format!(r#""outcome":"{outcome}","index":{index}}}"#);
            wait_for(&text, || {
                let logs = group
                    .servers
                    .iter()
                    .flat_map(|it| fs::read_to_string(it.data.join("audit/audit.json")));
                let count = logs.filter(|it| it.contains(&text)).count();
                (count == 1).then_some(()).ok_or_else(|| count.to_string())
            });
        };
        // With `pretty`, a client agent forwards HTTP instead of a command.
        for (name, query) in [("a", "cas=0"), ("b", "cas=0&pretty")] {
            let path = format!("/v1/kv/{number}/{name}");
            let write = || put(entry, &format!("{path}?{query}"), ROOT, vec![0; 100_000]);
            assert!(write().is_true());
            has(
                &path,
                "200",
                "applied",
                get(entry, &path, ROOT).rows()[0].modify_index,
            );
            has(&path, "200", "rejected", write().index());
            find(entry, &path, |it| *it == json!({"status": "200"}));
        }
        let name = format!("n{number}");
        let key = json!({"KV": {"Verb": "cas", "Key": name}});
        let node = json!({"Node": name, "Address": "127.0.0.9"});
        for (path, body) in [
            ("/v1/txn", json!([key])),
            ("/v1/txn", json!([{"Node": {"Verb": "set", "Node": node}}])),
            ("/v1/catalog/register", node),
            (
                "/v1/session/create",
                json!({"Node": name, "NodeChecks": []}),
            ),
            ("/v1/acl/policy", json!({"Name": name})),
            ("/v1/acl/token", json!({})),
            (
                "/v1/config",
                json!({"Kind": "service-defaults", "Name": name}),
            ),
        ] {
            let answer = put(entry, path, ROOT, body.to_string());
            assert_eq!(answer.status, 200, "{answer}");
            has(path, "200", "applied", answer.index());
        }
        put(entry, "/v1/txn", ROOT, json!([key]).to_string());
        let failed = find(entry, "/v1/txn", |it| it["status"] == "409");
        assert_eq!(failed["response"]["outcome"], "rejected");
        assert_eq!(failed["response"]["index"].is_u64(), number < 2);
        let read = json!([{"KV": {"Verb": "get", "Key": name}}]);
        put(entry, "/v1/txn", ROOT, read.to_string());
        find(entry, "/v1/txn", |it| *it == json!({"status": "200"}));
        put(entry, "/v1/kv/denied", "", "");
        find(entry, "/v1/kv/denied", |it| {
            *it == json!({"status": "403", "outcome": "rejected"})
        });
        let deleted = delete(entry, "/v1/kv/?recurse", ROOT);
        has("/v1/kv/", "200", "applied", deleted.index());

        let mut raw = Raw::upgraded(entry.http_address()).unwrap();
        raw.greet(Role::Client, ROOT);
        let mut propose = |command: Command<'_>| {
            raw.send(&frame(FrameKind::Propose, 1, command.encode()));
            Reply::decode(&raw.next().unwrap().unwrap().payload)
                .unwrap()
                .index
                .0
        };
        for (outcome, txn_status) in [("applied", "200"), ("rejected", "409")] {
            let cas = KvCommand {
                verb: KvVerb::Cas,
                key: b"native",
                value: b"",
                flags: 0,
                index: 0,
                session: b"",
            };
            has("kv/native", "200", outcome, propose(Command::Kv(cas)));
            let op = TxnOp {
                verb: TxnVerb::Kv(KvVerb::Cas),
                key: b"txn",
                value: b"",
                flags: 0,
                index: 0,
                session: b"",
                args: wire::TxnArgs::None,
            };
            has(
                "kv/txn",
                txn_status,
                outcome,
                propose(Command::Txn(TxnOps::new(&[op]))),
            );
        }
    }
    put(&group[0], "/v1/kv/lock?acquire=none", ROOT, "");
    find(&group[0], "/v1/kv/lock", |it| {
        *it == json!({"status": "500", "outcome": "rejected"})
    });
}
