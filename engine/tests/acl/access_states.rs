//! Tests what each caller may do in each state of a datacenter and of a client agent.
//!
//! The expected results are the table in `access_states.md`.

use std::collections::BTreeSet;

use curia_fsm::{acl::Bootstrap, records::RecordOp};
use curia_state::records::AclToken;
use serde_json::json;
use wire::{FailureKind, FrameKind, Reply, ReplyBody, Role};

use crate::cluster::{
    acl::{ROOT, delete, get, put, status_and_text, with},
    check,
    dns::{ResponseCode, Transport, lookup},
    frames::{Raw, frame},
    group::Group,
    http::Answer,
    requests::until,
    server::Server,
    wait_for,
};

const PAGE: &str = include_str!("access_states.md");
/// The initial management token of a secondary datacenter that has one of its own.
const OWN_ROOT: &str = "a1b2c3d4-0000-4000-8000-000000000002";
const RULES: &str = r#"key_prefix "" { policy = "write" } node_prefix "" { policy = "write" }"#;
const COMMON: [&str; 5] = [
    "-set=primary_datacenter=dc1",
    "-set=acl.enabled=true",
    "-set=acl.default_policy=deny",
    "-set=enable_script_checks=true",
    "-executors=2",
];

/// The rows of the page's table of callers: the state, and then the cells.
fn table() -> Vec<Vec<&'static str>> {
    let (_, section) = PAGE.split_once("## Callers").expect("the page's heading");
    let lines = section.lines().skip_while(|line| !line.starts_with('|'));
    let rows = lines.take_while(|line| line.starts_with('|')).skip(2);
    rows.map(|row| row.trim_matches('|').split('|').map(str::trim).collect())
        .collect()
}

/// The rows that one test has checked.
#[derive(Default)]
struct Rows(BTreeSet<&'static str>);

impl Rows {
    /// Asserts the row of `state`, at once: a wrong answer must not go unnoticed for being brief.
    fn check(&mut self, state: &'static str, agent: &Server, revoked: &Token, valid: &Token) {
        let callers = ["", &revoked.secret, &valid.secret];
        let bootstraps = callers.map(|token| put(agent, "/v1/acl/bootstrap", token, "").status);
        assert_eq!(bootstraps, [bootstraps[0]; 3], "{state}");
        let mut found = vec![state.to_owned(), bootstraps[0].to_string()];
        found.extend(callers.map(|token| {
            let script = json!({"Name": "script", "Args": ["true"], "Interval": "1h"});
            let write = put(agent, "/v1/kv/k", token, "v").status;
            let read = get(agent, "/v1/kv/k", token).status;
            assert_eq!(upgraded_read(agent, token), read, "{state}");
            let run = put(agent, "/v1/agent/check/register", token, script.to_string());
            format!("{read}, {write}, {}", run.status)
        }));
        let row = table().into_iter().find(|row| row[0] == state);
        assert_eq!(found, row.expect("the state has a row"));
        if !state.starts_with("client") {
            let kind = match state.starts_with("secondary") {
                true => FailureKind::Forbidden,
                false => FailureKind::Refused,
            };
            assert_eq!(native_bootstrap(agent), Some(kind), "{state}");
        }
        self.0.insert(state);
    }

    /// Asserts that these are all the rows for which `is_ours` holds.
    fn are_all(self, is_ours: impl Fn(&str) -> bool) {
        let states = table().into_iter().map(|row| row[0]);
        assert_eq!(self.0, states.filter(|state| is_ours(state)).collect());
    }
}

fn is_of_client(state: &str) -> bool {
    state.starts_with("client")
}

fn is_unconfirmed(state: &str) -> bool {
    state.contains("waiting") || state.contains("before joining")
}

/// How a bootstrap without a token fails over the native protocol.
fn native_bootstrap(server: &Server) -> Option<FailureKind> {
    let token = AclToken {
        accessor_id: "a1b2c3d4-0000-4000-8000-0000000000ff".into(),
        secret_id: "native".into(),
        local: true,
        ..AclToken::default()
    };
    let reset_index = 0;
    let command = RecordOp::AclBootstrap(Bootstrap { token, reset_index }).encode();
    let mut raw = Raw::introduced(server.server_address(), Role::Client);
    raw.send(&frame(FrameKind::Propose, 1, command));
    let reply = raw.next().unwrap().expect("a reply");
    match Reply::decode(&reply.payload).unwrap().body {
        ReplyBody::Failed(failure) => Some(failure.kind),
        _ => None,
    }
}

/// The HTTP status that stands for the outcome of a native read at the agent's HTTP address.
fn upgraded_read(agent: &Server, token: &str) -> u16 {
    let mut raw = match Raw::upgraded(agent.http_address()) {
        Ok(raw) => raw,
        // Without a server, the upgrade fails as a forwarded request does.
        Err(503) => return 500,
        Err(status) => return status,
    };
    raw.greet(Role::Client, token);
    let query = wire::Query {
        mode: wire::ReadMode::Default,
        min_index: wire::Index(0),
        wait: wire::Wait::default(),
        body: wire::QueryBody::KvGet { key: "k".into() },
    };
    raw.send(&frame(FrameKind::Query, 1, query.encode()));
    let reply = raw.next().unwrap().expect("a reply");
    match Reply::decode(&reply.payload).unwrap().body {
        ReplyBody::Failed(failure) => curia_http::status_of(&failure),
        _ => 200,
    }
}

struct Token {
    /// Its path in the API.
    path: String,
    secret: String,
}

/// Creates the policy `app`, and tokens with it.
fn tokens<const N: usize>(server: &Server, root: &str) -> [Token; N] {
    let policy = json!({"Name": "app", "Rules": RULES}).to_string();
    assert_eq!(put(server, "/v1/acl/policy", root, policy).status, 200);
    [(); N].map(|()| token(server, root))
}

fn token(server: &Server, root: &str) -> Token {
    let body = json!({"Policies": [{"Name": "app"}]}).to_string();
    let made = put(server, "/v1/acl/token", root, body).json();
    Token {
        path: format!("/v1/acl/token/{}", made["AccessorID"].as_str().unwrap()),
        secret: made["SecretID"].as_str().unwrap().to_owned(),
    }
}

/// Waits until a server's own state has the token and its policy, or no longer has the token.
fn wait_for_copy(server: &Server, token: &Token, exists: bool) {
    let (status, text) = if exists { (200, "app") } else { (403, "") };
    until(status, text, || get(server, &token.path, ROOT));
}

fn save(server: &Server, root: &str) -> Vec<u8> {
    until(200, "", || get(server, "/v1/snapshot", root)).body
}

/// A datacenter of one server, not started.
fn datacenter(name: &str, more: &[String]) -> Group {
    let name = format!("-datacenter={name}");
    let more = more.iter().map(String::as_str);
    let flags: Vec<&str> = COMMON.into_iter().chain([&*name]).chain(more).collect();
    Group::new(1, &flags)
}

fn own_token(kind: &str, secret: &str) -> String {
    format!("-set=acl.tokens.{kind}={secret}")
}

fn start(group: &mut Group) {
    group.start_all();
    group.wait_for_leader();
}

fn primary() -> Group {
    let mut dc1 = datacenter("dc1", &[own_token("initial_management", ROOT)]);
    start(&mut dc1);
    let listed = get(&dc1[0], "/v1/acl/tokens", ROOT).text();
    assert!(listed.contains("Anonymous Token"), "{listed}");
    dc1
}

/// Bootstraps once with the reset file, and returns the secret.
fn reset_bootstrap(server: &Server) -> String {
    let bootstrap = || put(server, "/v1/acl/bootstrap", "", "");
    let refusal = bootstrap().text();
    let (_, index) = refusal.split_once("reset index: ").expect("an index");
    let file = server.data.join("acl-bootstrap-reset");
    std::fs::write(file, index.trim_end_matches(')')).unwrap();
    let made = bootstrap();
    assert_eq!(made.status, 200, "{}", made.text());
    assert_eq!(bootstrap().status, 403);
    made.json()["SecretID"].as_str().unwrap().to_owned()
}

#[test]
fn a_secondary_follows_through_restores_and_a_cut_and_is_promoted() {
    let (mut rows, mut dc1) = (Rows::default(), primary());
    let [valid, revoked, second, third] = tokens(&dc1[0], ROOT);
    assert!(delete(&dc1[0], &revoked.path, ROOT).is_true());
    rows.check("primary", &dc1[0], &revoked, &valid);

    dc1[0].kill();
    let seed = format!("-retry-join-wan={}", dc1[0].ip);
    let mut dc2 = datacenter("dc2", &[seed, own_token("replication", ROOT)]);
    start(&mut dc2);
    rows.check("secondary, starting", &dc2[0], &revoked, &valid);
    start(&mut dc1);
    let (one, two) = (&dc1[0], &dc2[0]);
    wait_for_copy(two, &second, true);
    let of_secondary = save(two, ROOT);
    assert!(put(two, "/v1/kv/k", &second.secret, "v").is_true());
    assert!(delete(two, &second.path, ROOT).is_true());
    wait_for_copy(two, &second, false);
    rows.check("secondary, following", two, &second, &valid);

    two.put_ok(&with("/v1/snapshot", ROOT), &of_secondary);
    rows.check("secondary, following, restored", two, &second, &valid);

    let of_primary = save(one, ROOT);
    let later = token(one, ROOT);
    wait_for_copy(two, &later, true);
    one.put_ok(&with("/v1/snapshot", ROOT), &of_primary);
    assert!(delete(two, &third.path, ROOT).is_true());
    wait_for_copy(two, &third, false);
    wait_for_copy(two, &later, false);
    rows.check(
        "secondary, following a restored primary",
        two,
        &third,
        &valid,
    );

    dc1[0].kill();
    until(500, "no server currently reachable", || {
        get(two, "/v1/kv/k?dc=dc1", ROOT)
    });
    rows.check("secondary, cut off", two, &third, &valid);
    two.put_ok(&with("/v1/snapshot", ROOT), &of_secondary);
    rows.check("secondary, cut off, restored", two, &third, &valid);

    dc2[0].kill();
    dc2[0].flags.retain(|flag| flag != COMMON[0]);
    start(&mut dc2);
    rows.check("promoted", &dc2[0], &third, &valid);
    dc2[0].wait_for_log("stopped replication");
    token(&dc2[0], &reset_bootstrap(&dc2[0]));
    rows.are_all(|state| !is_of_client(state) && !is_unconfirmed(state));
}

#[test]
fn a_secondary_that_waits_refuses_revocations_that_would_not_hold() {
    let (mut rows, mut dc1) = (Rows::default(), primary());
    let own = [("initial_management", OWN_ROOT), ("replication", ROOT)];
    let mut dc2 = datacenter("dc2", &own.map(|(kind, secret)| own_token(kind, secret)));
    start(&mut dc2);
    let (one, two) = (&dc1[0], &dc2[0]);
    let [global, revoked_global] = tokens(one, ROOT);
    assert!(delete(one, &revoked_global.path, ROOT).is_true());
    let [valid, revoked, second] = tokens(two, OWN_ROOT);
    assert!(delete(two, &revoked.path, OWN_ROOT).is_true());
    rows.check("secondary, before joining", two, &revoked, &valid);

    let join = format!("/v1/agent/join/{}?wan=1", one.ip);
    until(200, "", || put(two, &join, OWN_ROOT, ""));
    let awaiting = |root| {
        until(200, "awaiting", || {
            get(two, "/v1/operator/replication", root)
        })
        .json()
    };
    let refuses = |answer: Answer, status| {
        let text = answer.text();
        assert_eq!(answer.status, status, "{text}");
        assert!(text.contains("waits for a confirmation"), "{text}");
    };
    awaiting(OWN_ROOT);
    refuses(delete(two, &global.path, OWN_ROOT), 409);
    refuses(delete(two, &global.path, ROOT), 403);
    assert!(delete(two, &second.path, OWN_ROOT).is_true());
    rows.check("secondary, waiting", two, &second, &valid);

    two.put_ok(&with("/v1/snapshot", OWN_ROOT), save(two, OWN_ROOT));
    refuses(delete(two, &global.path, OWN_ROOT), 409);
    rows.check("secondary, waiting, restored", two, &second, &valid);

    let id = awaiting(OWN_ROOT)["ConfirmationID"].take();
    let confirm = format!(
        "/v1/operator/replication/confirm?id={}",
        id.as_str().unwrap()
    );
    assert_eq!(put(two, &confirm, OWN_ROOT, "").status, 200);
    wait_for_copy(two, &global, true);
    // Replication leaves the token of a reset in place.
    let local_root = reset_bootstrap(two);
    wait_for_copy(two, &token(one, ROOT), true);
    assert_eq!(get(two, "/v1/acl/tokens", &local_root).status, 200);

    dc1[0].kill();
    dc1[0].wipe();
    start(&mut dc1);
    awaiting(&local_root);
    refuses(delete(two, &global.path, ROOT), 409);
    refuses(put(two, &global.path, ROOT, "{}"), 409);
    rows.check(
        "secondary, waiting, primary replaced",
        two,
        &revoked_global,
        &global,
    );
    rows.are_all(is_unconfirmed);
}

#[test]
fn a_client_without_servers_revives_no_token() {
    let (mut rows, mut dc1) = (Rows::default(), primary());
    let [valid, revoked, of_dns, forwarded, deleted_here] = tokens(&dc1[0], ROOT);
    let own = [
        "-server=false".to_owned(),
        "-node=client".to_owned(),
        "-set=dns_config.use_cache=true".to_owned(),
        "-set=performance.rpc_hold_timeout=1s".to_owned(),
        format!("-retry-join={}", dc1[0].ip),
        own_token("agent", ROOT),
        own_token("dns", &of_dns.secret),
    ];
    let mut clients = Group::empty();
    let client = clients.add_plain(&[&COMMON.map(String::from)[..], &own].concat());
    client.start();
    client.wait_for_log("attached to server");
    // A local endpoint, which the client authorizes itself.
    let local = |client: &Server, token: &Token| get(client, "/v1/agent/checks", &token.secret);
    for token in [&revoked, &forwarded, &deleted_here] {
        until(200, "", || local(client, token));
    }
    let resolved = (ResponseCode::NoError, vec![dc1[0].ip.to_string()]);
    let resolve = |client: &Server| lookup(client, "s1.node.consul.", Transport::Udp);
    wait_for("the server's address", || {
        let found = resolve(client).map_err(|error| error.to_string())?;
        check(found == resolved, || format!("{found:?}"))
    });

    // This token is not used between its deletion and the outage.
    assert!(delete(&dc1[0], &of_dns.path, ROOT).is_true());
    client.wait_for_log("a cached token no longer exists");
    assert!(delete(&dc1[0], &revoked.path, ROOT).is_true());
    until(403, "ACL not found", || local(client, &revoked));
    rows.check("client agent, attached", client, &revoked, &valid);

    // The outage begins before the server announces these two.
    assert!(delete(&dc1[0], &forwarded.path, ROOT).is_true());
    assert_eq!(get(client, "/v1/kv/k", &forwarded.secret).status, 403);
    assert!(delete(client, &deleted_here.path, ROOT).is_true());
    dc1[0].kill();
    until(500, "No known Consul servers", || {
        get(client, "/v1/kv/k", ROOT)
    });
    rows.check("client agent, cut off", client, &revoked, &valid);
    for token in [&of_dns, &forwarded, &deleted_here] {
        assert_eq!(
            status_and_text(&local(client, token)),
            (403, "ACL not found".into())
        );
    }
    assert_eq!(resolve(client).unwrap().0, ResponseCode::ServFail);

    client.kill();
    client.start();
    wait_for("the client's port", || {
        let answer = client.http().get("/v1/kv/k");
        check(answer.is_ok(), || format!("{answer:?}"))
    });
    until(500, "No known Consul servers", || local(client, &valid));
    rows.check("client agent, restarted", client, &revoked, &valid);
    rows.are_all(is_of_client);
}
