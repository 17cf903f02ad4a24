//! Tests with real agents that a request for a key has the same response as a command and as HTTP.

use serde_json::json;

use crate::{
    cluster::{
        acl::{self, ROOT},
        check,
        group::{Group, STEADY},
        http::Answer,
        server::Server,
        wait_for,
    },
    links::client_agents::client,
};

const COMMANDS: &str = "curia.http.kv_commands";
const HOLD: &str = "-set=performance.rpc_hold_timeout=1s";
/// A get that is not logged is answered without a task.
const UNLOGGED: &str = "-log-level=info";
const UNKNOWN: &str = "cccccccc-0000-4000-8000-000000000001";

/// A client agent, whose plain requests reach one of `servers` as commands.
struct Both<'a> {
    agent: &'a Server,
    servers: &'a [Server],
}

impl<'a> Both<'a> {
    fn new(agent: &'a Server, servers: &'a [Server]) -> Self {
        let both = Self { agent, servers };
        wait_for("a command", || {
            let before = both.commands();
            let answer = both.send("GET", "k?stale", b"");
            check(both.commands() > before, || answer.to_string())
        });
        both
    }

    fn commands(&self) -> f64 {
        let of = |server: &Server| {
            let metrics = acl::get(server, "/v1/agent/metrics", ROOT).json();
            let mut gauges = metrics["Gauges"].as_array().unwrap().iter();
            let gauge = gauges.find(|gauge| gauge["Name"] == COMMANDS);
            gauge.unwrap()["Value"].as_f64().unwrap()
        };
        self.servers.iter().map(of).sum()
    }

    fn send(&self, method: &str, target: &str, value: &[u8]) -> Answer {
        let (http, path) = (self.agent.http(), format!("/v1/kv/{target}"));
        let answer = match method {
            "GET" => http.get(&path),
            "PUT" => http.put(&path, value),
            _ => http.delete(&path),
        };
        let mut answer = answer.expect("an answer");
        // These differ from one request to the next, and so does the index of a write.
        let varies = |name: &str| {
            matches!(name, "date" | "x-consul-lastcontact")
                || name == "x-consul-index" && method != "GET"
        };
        let varying = answer.headers.iter_mut().filter(|it| varies(it.0));
        varying.for_each(|(_, value)| value.clear());
        answer
    }

    /// Sends a request both ways until both get `status` and the same response, which an election can delay.
    /// An unknown parameter makes the second cross the link as HTTP.
    #[track_caller]
    fn expect(&self, method: &str, target: &str, value: &[u8], status: u16) -> String {
        let separator = if target.contains('?') { '&' } else { '?' };
        wait_for(&format!("{method} {target}"), || {
            let before = self.commands();
            let plain = self.send(method, target, value);
            let other = self.send(method, &format!("{target}{separator}x"), value);
            let commands = self.commands() - before;
            let is_same = (plain.status, &plain.headers, &plain.body)
                == (other.status, &other.headers, &other.body);
            check(is_same && plain.status == status && commands == 1.0, || {
                let headers = (&plain.headers, &other.headers);
                format!("{commands} commands; {plain}; {other}; {headers:?}")
            })?;
            Ok(plain.text())
        })
    }

    /// The same for each method, with this part of the body.
    #[track_caller]
    fn refuses(&self, target: &str, status: u16, why: &str) {
        for method in ["GET", "PUT", "DELETE"] {
            let text = self.expect(method, target, b"", status);
            assert!(text.contains(why), "{method} {target}: {text}");
        }
    }
}

#[test]
fn a_follower_of_several_shards_authorizes_commands_as_it_does_http() {
    let tokens = json!({"tokens": {"initial_management": ROOT, "default": ROOT}});
    let mut group = acl::guarded_with(3, tokens, &[STEADY, HOLD, UNLOGGED, "-shards=4"]);
    let (leader, follower) = (group.wait_for_leader(), group.followers()[0]);
    let rules = r#"key_prefix "" { policy = "write" } key "secret" { policy = "deny" }"#;
    let token = acl::bearer(&group[leader], "app", rules);
    let of_agent = format!("-set=acl.tokens.agent={ROOT}");
    // Without ACLs of its own, it shows the server's default policy.
    let agent = client(&group, 4, "a", follower, &[&of_agent]);
    let both = Both::new(&agent, &group.servers);
    for key in ["a", "b/1", "c/2", "d/%3C%C3%BC", "e", "f"] {
        let with = |query: &str| format!("{key}?token={token}&{query}");
        both.expect("GET", &with(""), b"", 404);
        assert_eq!(both.expect("PUT", &with("flags=7"), b"v", 200), "true");
        assert_eq!(both.expect("PUT", &with("cas=1"), b"w", 200), "false");
        assert!(
            both.expect("GET", &with(""), b"", 200)
                .contains(r#""Flags":7"#)
        );
        both.expect("GET", &with("stale"), b"", 200);
        assert_eq!(both.expect("GET", &with("consistent&raw"), b"", 200), "v");
        assert_eq!(both.expect("DELETE", &with("cas=1"), b"", 200), "false");
        assert_eq!(both.expect("DELETE", &with(""), b"", 200), "true");
    }
    let (long, value) = (format!("long?token={token}"), "v".repeat(400_000));
    assert!(both.send("PUT", &long, value.as_bytes()).is_true());
    assert!(both.expect("GET", &format!("{long}&raw"), b"", 200) == value);
    both.refuses(&format!("secret?token={token}"), 403, "lacks permission");
    both.refuses(&format!("a?token={UNKNOWN}"), 403, "ACL not found");
    // The servers' default token does not apply, and that of the agent does.
    both.refuses("a", 403, "anonymous token");
    let default = json!({"Token": token}).to_string();
    let of_default = format!("-set=acl.tokens.default={token}");
    let flags = ["-set=acl.enabled=true", &of_agent, &of_default];
    let guarded = client(&group, 5, "b", follower, &flags);
    let with_default = Both::new(&guarded, &group.servers);
    with_default.expect("PUT", "a", default.as_bytes(), 200);
    assert_eq!(with_default.expect("GET", "a?raw", b"", 200), default);

    let path = format!("/v1/acl/token/{}", acl::accessor(&group[leader], &token));
    assert!(acl::delete(&group[leader], &path, ROOT).is_true());
    both.refuses(&format!("a?token={token}"), 403, "ACL not found");
    with_default.refuses("a", 403, "ACL not found");

    group[leader].kill();
    group[3 - leader - follower].kill();
    let both = Both::new(&agent, &group.servers[follower..=follower]);
    both.refuses(&format!("a?token={ROOT}"), 500, "No cluster leader");
    both.expect("GET", &format!("a?token={ROOT}&stale"), b"", 200);
}

#[test]
fn the_rules_and_limits_of_a_server_apply_to_commands() {
    let rules = json!({"allow_write_http_from": ["127.0.0.1/32"], "block_endpoints": ["/v1/kv/x"]});
    let group = acl::configured(1, &json!({"http_config": rules}));
    let agent = client(&group, 4, "a", 0, &[]);
    let both = Both::new(&agent, &group.servers);
    both.refuses("%78y", 403, "block_endpoints covers /v1/kv/%78y");
    let text = both.expect("PUT", "a", b"v", 403);
    assert!(text.contains("allow_write_http_from"), "{text}");
    both.expect("GET", "a", b"", 404);

    let rates =
        r#"-hcl=limits { request_limits { mode = "enforcing", read_rate = 0, write_rate = 0 } }"#;
    let group = Group::formed(1, &[UNLOGGED, rates]);
    let agent = client(&group, 4, "a", 0, &[]);
    let both = Both::new(&agent, &group.servers);
    assert!(both.expect("GET", "a", b"", 429).contains("rate limit"));
    assert!(both.expect("PUT", "a", b"v", 503).contains("rate limit"));
}

#[test]
fn a_full_server_refuses_commands_and_logs_them_without_their_token() {
    let flags = [
        "-set=limits.memory_mb=16",
        "-set=limits.kv_max_value_size=50000",
        "-log-level=debug",
    ];
    let group = Group::formed(1, &flags);
    let agent = client(&group, 4, "a", 0, &[]);
    let both = Both::new(&agent, &group.servers);
    let value = [b'v'; 50_001];
    assert!(both.expect("PUT", "a", &value, 413).contains("50000"));
    let is_refused = |at: usize| both.send("PUT", &format!("data/{at}"), &value[1..]).status == 507;
    assert!((0..100).any(is_refused));
    assert!(
        both.expect("PUT", "a", &value[1..], 507)
            .contains("no memory")
    );
    both.expect("GET", "data/0", b"", 200);

    both.send("DELETE", &format!("data/0?token={UNKNOWN}&cas=1"), b"");
    group[0].wait_for_log("method=DELETE url=/v1/kv/data/0?cas=1 from=");
    assert!(!group[0].log_text().contains(UNKNOWN));
}
