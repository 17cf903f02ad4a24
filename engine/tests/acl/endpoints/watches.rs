//! Tests of authorization for watches.

use std::time::Instant;

use curia_testing::{Client, request};
use serde_json::{Value, json};

use crate::cluster::{
    PATIENCE,
    acl::{ROOT, bearer, delete, get, guarded, put},
    server::Server,
};

/// A stream of events.
pub(super) struct Watch {
    client: Client,
    progress_events: u64,
    last_id: String,
}

impl Watch {
    pub(super) fn open(server: &Server, path: &str) -> Self {
        Self::open_with(server, path, &[])
    }

    fn open_with(server: &Server, path: &str, headers: &[(&str, &str)]) -> Self {
        let mut client = Client::try_connect(server.http_address(), PATIENCE).unwrap();
        client.send(&request("GET", path, headers, b""));
        assert_eq!(client.read_head().status, 200, "{path}");
        Self {
            client,
            progress_events: 0,
            last_id: String::new(),
        }
    }

    /// The next event that is no word of progress.
    pub(super) fn next(&mut self) -> (String, Value) {
        loop {
            let event = self.client.event().expect("the watch goes on");
            if let Some(id) = event.id {
                self.last_id = id;
            }
            if event.name != "progress" {
                return (event.name, event.data);
            }
            self.progress_events += 1;
        }
    }

    /// The next event of this name, by its key.
    pub(super) fn key(&mut self, name: &str) -> String {
        let (found, data) = self.next();
        assert_eq!(found, name, "{data}");
        data["Key"].as_str().expect("a key").to_owned()
    }
}

#[test]
fn a_watch_sends_what_its_token_may_read_and_ends_when_that_changes() {
    let group = crate::cluster::acl::guarded_with(1, json!({}), &["-executors=4"]);
    let server = &group.servers[0];
    let set = |key: &str| assert!(put(server, &format!("/v1/kv/{key}"), ROOT, "1").is_true());
    for key in ["a/1", "b/1", "a/hidden/1"] {
        set(key);
    }
    let rules =
        "key_prefix \"a/\" { policy = \"read\" } key_prefix \"a/hidden/\" { policy = \"deny\" }";
    let secret = bearer(server, "p", rules);
    let begun = Instant::now();
    let mut watch = Watch::open(server, &format!("/v1/kv/?watch&token={secret}"));
    assert_eq!(watch.key("row"), "a/1");
    assert_eq!(watch.next().0, "synced");
    for key in ["b/2", "a/hidden/2", "a/2"] {
        set(key);
    }
    assert_eq!(watch.key("change"), "a/2");
    // A hidden change must not cause a progress event, which would reveal its timing. There is one per
    // 10 s without a change, and no more however slow this machine is.
    let (reported, passed) = (watch.progress_events, begun.elapsed());
    assert!(
        reported <= passed.as_secs() / 10,
        "{reported} in {passed:?}"
    );
    // Recursive deletes are told if they concern anything that may be seen.
    for prefix in ["b/", "a/hidden/", "a/"] {
        assert!(delete(server, &format!("/v1/kv/{prefix}?recurse"), ROOT).is_true());
    }
    assert_eq!(watch.key("change"), "a/");
    let policy = get(server, "/v1/acl/policy/name/p", ROOT).json();
    let set_rules = |rules: &str| {
        let path = format!("/v1/acl/policy/{}", policy["ID"].as_str().unwrap());
        let body = json!({"Name": "p", "Rules": rules}).to_string();
        assert_eq!(put(server, &path, ROOT, body).status, 200);
    };
    // Rules that hide the same keys leave it alone.
    set_rules(&(rules.replace("read", "write") + r#" node_prefix "" { policy = "read" }"#));
    set("a/3");
    assert_eq!(watch.key("change"), "a/3");
    let target = format!("/v1/kv/?watch&token={secret}");
    let id = watch.last_id.clone();
    set("a/4");
    assert_eq!(watch.key("change"), "a/4");
    let resume = [("Last-Event-ID", id.as_str())];
    assert_eq!(
        Watch::open_with(server, &target, &resume).key("change"),
        "a/4"
    );
    // Other rules end it although no key changes, and it cannot be resumed.
    set("b/3");
    set_rules("key_prefix \"b/\" { policy = \"read\" }");
    for mut ended in [watch, Watch::open_with(server, &target, &resume)] {
        let (event, data) = ended.next();
        assert_eq!(event, "reset", "{data}");
        assert!(data["Reason"].as_str().unwrap().contains("permissions"));
    }
    let mut watch = Watch::open(server, &target);
    assert_eq!(watch.key("row"), "b/3");
    assert_eq!(watch.next().0, "synced");
    // So does the deletion of the token.
    let own = get(server, "/v1/acl/token/self?expanded=true", &secret).json();
    assert_eq!(own["ExpandedPolicies"][0]["Name"], "p");
    assert_eq!(own["AgentACLDefaultPolicy"], "deny");
    let path = format!("/v1/acl/token/{}", own["AccessorID"].as_str().unwrap());
    assert!(delete(server, &path, ROOT).is_true());
    set("b/4");
    assert_eq!(
        watch.next(),
        ("reset".to_owned(), json!({"Reason": "ACL not found"}))
    );
}

#[test]
fn a_watch_without_a_token_ends_when_the_default_token_reads_other_keys() {
    let group = guarded(1, json!({}));
    let server = &group.servers[0];
    let set_default = |name, prefix| {
        let rules = format!(r#"key_prefix "{prefix}" {{ policy = "read" }}"#);
        let body = json!({"Token": bearer(server, name, &rules)}).to_string();
        assert_eq!(
            put(server, "/v1/agent/token/default", ROOT, body).status,
            200
        );
    };
    set_default("wide", "app/");
    let mut watch = Watch::open(server, "/v1/kv/app/?watch");
    assert_eq!(watch.next().0, "synced");
    set_default("narrow", "app/a/");
    assert!(put(server, "/v1/kv/app/b", ROOT, "1").is_true());
    assert_eq!(watch.next().0, "reset");
}
