//! Tests that keys which a token may not read change nothing that it gets, apart from indexes.

use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::{Value, json};
use wire::{
    Command, Cursor, Depths, FrameKind, Index, KeyRange, KvChanges, KvRange, Placement, Query,
    QueryBody, ReadMode, Reply, ReplyBody, Role, Select, TxnArgs, TxnOp, TxnOps, TxnVerb, Wait,
    WatchFrom,
};

use crate::{
    cluster::{
        acl::{ROOT, bearer, get, guarded, guarded_with, put},
        frames::{Raw, frame},
        http::Answer,
        server::Server,
    },
    kv::ttls::wait_for_level,
    links::client_agents::client,
};

const RULES: &str = r#"
    key_prefix "app/" { policy = "write" }
    key_prefix "app/m" { policy = "deny" }
    key "app/x/hidden" { policy = "deny" }"#;
const FILTERED: &str = "x-consul-results-filtered-by-acls";
const NOTHING_READABLE: &str = "x-curia-nothing-readable";
/// Prefixes that are readable in part, not at all, and whole.
const PREFIXES: [&str; 6] = ["", "app/", "app/x/", "app/m", "secret/", "app/a"];

/// A native connection, and the shards of its cluster.
struct Native(Raw, u16);

impl Native {
    fn open(agent: &Server, token: &str, shards: u16) -> Self {
        let mut raw = Raw::upgraded(agent.http_address()).unwrap();
        raw.greet(Role::Client, token);
        Self(raw, shards)
    }

    /// All pieces of the reply to a request about `key`.
    fn send(&mut self, kind: FrameKind, key: &str, payload: Bytes) -> Vec<Reply> {
        let mut frame = frame(kind, 1, payload);
        frame.shard = Placement::with_depths(self.1, Depths::NONE).shard_of(key.as_bytes());
        self.0.send(&frame);
        let mut pieces: Vec<Reply> = Vec::new();
        while pieces.last().is_none_or(|piece| piece.more) {
            pieces.push(Reply::decode(&self.0.next().unwrap().unwrap().payload).unwrap());
        }
        pieces
    }

    fn ask(&mut self, key: &str, body: QueryBody, wait: Wait) -> Vec<Reply> {
        let query = Query {
            mode: ReadMode::Default,
            min_index: Index(0),
            wait,
            body,
        };
        self.send(FrameKind::Query, key, query.encode())
    }

    /// The pieces of a reply, without what changes with time.
    fn read(&mut self, key: &str, body: QueryBody) -> String {
        let mut pieces = self.ask(key, body, Wait::default());
        for piece in &mut pieces {
            piece.index = Index(0);
            piece.last_contact_ms = 0;
        }
        format!("{pieces:?}")
    }

    fn changes(&mut self, from: WatchFrom, wait_ms: u32) -> KvChanges {
        let wait = Wait {
            index: Index(1),
            ms: wait_ms,
        };
        match self.ask("app/", watch("app/", from), wait).remove(0).body {
            ReplyBody::Changes(changes) => changes,
            other => panic!("{other:?}"),
        }
    }
}

fn watch(prefix: &str, from: WatchFrom) -> QueryBody {
    QueryBody::KvWatch {
        prefix: prefix.to_owned().into(),
        from,
        exact: false,
        of_shard: false,
    }
}

fn op(verb: &str, key: &str) -> Value {
    json!({"KV": {"Verb": verb, "Key": key}})
}

fn txn(agent: &Server, token: &str, ops: &[Value]) -> Answer {
    put(agent, "/v1/txn", token, json!(ops).to_string())
}

fn keys(answer: &Answer) -> Vec<String> {
    let json = answer.json();
    let rows = json["Results"]
        .as_array()
        .unwrap_or_else(|| panic!("{json}"));
    let keys = rows.iter().filter_map(|row| row["KV"]["Key"].as_str());
    keys.map(str::to_owned).collect()
}

/// A response without what changes with time.
fn shown(answer: &Answer) -> String {
    let headers = [FILTERED, NOTHING_READABLE, "x-curia-next"].map(|name| answer.header(name));
    let body = match serde_json::from_str::<Value>(&answer.text()) {
        Ok(Value::Object(txn)) => json!([txn["Results"], txn["Errors"]]).to_string(),
        _ => answer.text(),
    };
    format!("{} {headers:?} {body}", answer.status)
}

/// Each request that could tell of hidden keys, with its answer.
fn probe(agent: &Server, token: &str, shards: u16) -> Vec<(String, String)> {
    let mut native = Native::open(agent, token, shards);
    let mut seen = Vec::new();
    let mut transactions = Vec::new();
    for prefix in PREFIXES {
        for query in [
            "recurse",
            "recurse&limit=1",
            "recurse&reverse&limit=1",
            "recurse&start=app/m&end=app/n",
            "keys",
            "keys&separator=/&limit=2",
            "keys&start-after=app/b&limit=1",
            "count&start=app/m",
        ] {
            let path = format!("/v1/kv/{prefix}?{query}");
            seen.push((path.clone(), shown(&get(agent, &path, token))));
        }
        for select in [Select::Rows, Select::Names, Select::Count] {
            let body = QueryBody::KvRange(Box::new(KvRange {
                prefix: prefix.into(),
                select,
                ..KvRange::default()
            }));
            seen.push((format!("{body:?}"), native.read(prefix, body)));
        }
        let rows = watch(prefix, WatchFrom::Rows);
        seen.push((format!("{rows:?}"), native.read(prefix, rows)));
        let first =
            json!({"KV": {"Verb": "get-range", "Key": prefix, "Start": "app/b", "Limit": 1}});
        transactions.extend([vec![first], vec![op("get-range", prefix); 12]]);
    }
    let node = json!({"Node": {"Verb": "get", "Node": {"Node": "none"}}});
    transactions.extend([
        vec![op("get", "app/m/1")],
        vec![op("get-or-empty", "app/m/1"); 12],
        vec![op("get", "app/m/1"), op("delete", "app/none")],
        vec![op("get-tree", "app/"), op("delete", "app/none")],
        [
            vec![op("get-tree", "app/m/"); 12],
            vec![op("delete", "app/none")],
        ]
        .concat(),
        vec![
            op("get-tree", "app/m/"),
            op("get-tree", "app/m/"),
            node.clone(),
        ],
        vec![op("get", "app/m/1"), node],
    ]);
    for ops in transactions {
        seen.push((json!(ops).to_string(), shown(&txn(agent, token, &ops))));
    }
    for (verb, key) in [(TxnVerb::Get, "app/m/1"), (TxnVerb::GetTree, "app/")] {
        let command = Command::Txn(TxnOps::new(&[TxnOp::new(verb, key.as_bytes()); 12])).encode();
        let reply = native.read(key, QueryBody::Txn(command));
        seen.push((format!("{verb:?} {key}"), reply));
    }
    seen
}

#[test]
fn answers_are_the_same_with_and_without_hidden_keys() {
    for shards in [1, 4] {
        let group = guarded_with(1, json!({}), &[&format!("-shards={shards}")]);
        let server = &group[0];
        let own_token = format!("-set=acl.tokens.agent={ROOT}");
        let agent = client(&group, 4, "a", 0, &["-set=acl.enabled=true", &own_token]);
        wait_for_level(&agent, &format!("token={ROOT}"));
        let token = bearer(server, "app", RULES);
        let grant = json!({"Policies": [{"Name": "app"}]}).to_string();
        let anonymous = "/v1/acl/token/00000000-0000-0000-0000-000000000002";
        assert_eq!(put(server, anonymous, ROOT, grant).status, 200);
        for key in ["app/a", "app/z"] {
            assert!(put(server, &format!("/v1/kv/{key}"), ROOT, "1").is_true());
        }
        let callers = [(server, &*token), (server, ""), (&agent, &*token)];
        let all = || callers.map(|(agent, token)| probe(agent, token, shards));
        let without = all();
        for key in ["app/m/1", "app/x/hidden", "secret/1"] {
            assert!(put(server, &format!("/v1/kv/{key}"), ROOT, vec![b'x'; 400_000]).is_true());
        }
        let pairs = without
            .into_iter()
            .flatten()
            .zip(all().into_iter().flatten());
        let differing = Vec::from_iter(pairs.filter(|(without, with)| without != with));
        assert!(differing.is_empty(), "{shards} shards: {differing:#?}");

        for (agent, token) in callers {
            let mut native = Native::open(agent, token, shards);
            for (prefix, hides_some, hides_all) in [
                ("app/a", false, false),
                ("app/x/", true, false),
                ("none/", true, true),
            ] {
                let expected = (hides_some && !token.is_empty(), hides_all);
                for query in ["recurse", "keys", "count"] {
                    let answer = get(agent, &format!("/v1/kv/{prefix}?{query}"), token);
                    let has = |name| answer.header(name) == "true";
                    assert_eq!(
                        (has(FILTERED), has(NOTHING_READABLE)),
                        expected,
                        "{prefix}?{query}"
                    );
                }
                let list = QueryBody::KvRange(Box::new(KvRange {
                    prefix: prefix.into(),
                    ..KvRange::default()
                }));
                for piece in native.ask(prefix, list, Wait::default()) {
                    assert_eq!(
                        (piece.filtered, piece.nothing_readable),
                        expected,
                        "{prefix}"
                    );
                }
            }
        }
    }
}

#[test]
fn a_transaction_with_hidden_keys_keeps_its_order_its_counts_and_the_numbers_of_its_errors() {
    let group = guarded(1, json!({}));
    let server = &group[0];
    wait_for_level(server, &format!("token={ROOT}"));
    let token = bearer(server, "app", RULES);
    for key in ["a", "m", "n", "x/hidden", "x/hidden2", "z"] {
        assert!(put(server, &format!("/v1/kv/app/{key}"), ROOT, "1").is_true());
    }
    let range = |mut fields: Value| {
        fields["Verb"] = "get-range".into();
        fields["Key"] = "app/".into();
        txn(server, &token, &[json!({"KV": fields})])
    };
    let tree = || op("get-tree", "app/");
    let all = txn(server, &token, &[op("set", "app/b"), tree()]);
    assert_eq!(
        keys(&all),
        ["app/b", "app/a", "app/b", "app/n", "app/x/hidden2", "app/z"]
    );
    assert_eq!(all.header(FILTERED), "true");
    let backwards = range(json!({"Reverse": true, "Start": "app/b", "End": "app/z"}));
    assert_eq!(keys(&backwards), ["app/x/hidden2", "app/n", "app/b"]);
    let readable = range(json!({"Start": "app/n", "End": "app/x", "Limit": 1}));
    assert_eq!(
        (keys(&readable), readable.header(FILTERED)),
        (vec!["app/n".into()], "")
    );

    let failed_op = |answer: Answer, what: &str| {
        let errors = answer.json()["Errors"].take();
        assert!(
            errors[0]["What"].as_str().unwrap().contains(what),
            "{errors}"
        );
        assert!(errors[1].is_null(), "{errors}");
        errors[0]["OpIndex"].as_u64().unwrap()
    };
    assert_eq!(
        failed_op(range(json!({"Limit": 1})), "a range with a limit"),
        0
    );
    let hidden = || op("get", "app/m");
    let guarded_write = txn(server, &token, &[op("set", "app/c"), hidden()]);
    assert_eq!(failed_op(guarded_write, "'key:read' on \"app/m\""), 1);
    let mut ops = vec![tree(), hidden(), op("get", "app/none")];
    assert_eq!(failed_op(txn(server, &token, &ops), "doesn't exist"), 2);
    ops.push(json!({"Node": {"Verb": "get", "Node": {"Node": "none"}}}));
    assert_eq!(txn(server, &token, &ops).json()["Errors"][0]["OpIndex"], 2);
    let rules = (0..20).map(|number| format!("key \"app/{number}\" {{ policy = \"read\" }}\n"));
    let divided = bearer(server, "divided", &rules.collect::<String>());
    let many = txn(server, &divided, &vec![tree(); 64]);
    assert!(failed_op(many, "more ranges than a transaction holds") > 0);

    let ops = [
        TxnOp {
            args: TxnArgs::Range(KeyRange::default()),
            ..TxnOp::new(TxnVerb::GetRange, b"app/")
        },
        TxnOp::new(TxnVerb::GetOrEmpty, b"app/m"),
        TxnOp::new(TxnVerb::Kv(wire::KvVerb::Set), b"app/c"),
    ];
    let command = Command::Txn(TxnOps::new(&ops)).encode();
    let reply = Native::open(server, &token, 1).send(FrameKind::Propose, "app/", command);
    let ReplyBody::Txn(result) = &reply[0].body else {
        panic!("{reply:?}");
    };
    assert_eq!(Vec::from_iter(result.row_counts.iter()), [5, 0, 1]);
    assert!(reply[0].filtered);
}

#[test]
fn hidden_changes_neither_fill_a_reply_of_a_watch_nor_end_its_wait() {
    let group = guarded(1, json!({}));
    let server = &group[0];
    let token = bearer(server, "app", RULES);
    let mut native = Native::open(server, &token, 1);
    let start = WatchFrom::Cursor(native.changes(WatchFrom::Now, 0).next);
    for key in ["a", "m/1", "b", "m/2", "m/3"] {
        let length = if key.starts_with('m') { 40_000 } else { 1 };
        assert!(
            put(
                server,
                &format!("/v1/kv/app/{key}"),
                ROOT,
                vec![b'x'; length]
            )
            .is_true()
        );
    }
    let found = native.changes(start, 0);
    let keys = Vec::from_iter(found.changes.iter().map(|change| &change.row.key));
    assert!(keys == ["app/a", "app/b"] && found.caught_up, "{found:?}");

    let after = Cursor::behind(found.changes[1].at.index);
    let asked_at = Instant::now();
    let found = native.changes(WatchFrom::Cursor(after), 300);
    assert!(found.changes.is_empty() && found.caught_up, "{found:?}");
    assert!(asked_at.elapsed() >= Duration::from_millis(250));
}

#[test]
fn the_index_and_the_wait_of_an_unreadable_prefix_do_not_depend_on_its_keys() {
    let group = guarded(1, json!({}));
    let server = &group[0];
    let token = bearer(server, "app", RULES);
    for key in ["secret/1", "later"] {
        assert!(put(server, &format!("/v1/kv/{key}"), ROOT, "1").is_true());
    }
    let mut native = Native::open(server, &token, 1);
    for prefix in ["secret/", "none/"] {
        for (given, ms, expected) in [(0, 0, 1), (2, 100, 2)] {
            let asked_at = Instant::now();
            let path = format!("/v1/kv/{prefix}?recurse&index={given}&wait={ms}ms");
            let answer = get(server, &path, &token);
            assert_eq!(answer.header("x-consul-index"), expected.to_string());
            let list = QueryBody::KvRange(Box::new(KvRange {
                prefix: prefix.into(),
                ..KvRange::default()
            }));
            let index = Index(given);
            let pieces = native.ask(prefix, list, Wait { index, ms });
            assert_eq!(pieces[0].index, Index(expected), "{path}");
            assert!(asked_at.elapsed().as_millis() >= (3 * ms / 2).into());
        }
    }
    // A long wait ends early, because the token may be given the prefix meanwhile.
    let path = "/v1/kv/none/?keys&index=1000000&wait=10m";
    assert_eq!(get(server, path, &token).status, 404);
}
