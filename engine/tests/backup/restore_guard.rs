//! Tests that a restore which would destroy something unasked changes nothing, and says what.

use std::fs;

use curia_archive::container::{Meta, pack, unpack};
use serde_json::json;

use crate::{
    cli_support::{curia, finish},
    cluster::{
        acl::{self, ROOT, with},
        check,
        group::Group,
        server::Server,
        wait_for,
    },
};

const PUBLIC_KEY: &str = "-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEq/xoNSBD7G6zj1wXH+xZmFUMGG/q
tI3caSVgCzhJKXKsevDYKwRH0v+2yH+Z6QcUxdb+O8bx/VYVCaYfWoze2w==
-----END PUBLIC KEY-----
";

/// The text of the refusal of a restore.
#[track_caller]
fn refusal(server: &Server, path: &str, archive: &[u8]) -> String {
    let answer = server.http().put(path, archive).unwrap();
    assert_eq!(answer.status, 409, "{}", answer.text());
    answer.text()
}

fn repacked(archive: &[u8], change: impl FnOnce(&mut Meta, &mut Vec<u8>)) -> Vec<u8> {
    let mut state = Vec::new();
    let mut meta = unpack(archive, &mut state).unwrap();
    change(&mut meta, &mut state);
    meta.size = state.len() as u64;
    pack(&meta, 0, &state[..], Vec::new()).unwrap()
}

#[test]
fn another_clusters_archive_replaces_keys_only_if_that_is_accepted() {
    let other = Group::formed(1, &[]);
    other[0].put_until_true("/v1/kv/test", "1");
    let archive = other[0].get_until_ok("/v1/snapshot").body;
    let without_id = |archive: &[u8]| repacked(archive, |meta, _| meta.cluster_id = None);
    let file = other.home().join("other.snap");
    fs::write(&file, &archive).unwrap();
    let same_server = format!("-node-id={}", other[0].node_id());

    for (flag, has_same_server) in [("-shards=3", false), (&*same_server, true)] {
        let group = Group::formed(1, &[flag]);
        let server = &group[0];
        server.put_until_true("/v1/kv/consul-snapshot/lock", "");
        server.put_until_true("/v1/kv/vault/root", "1");
        let own = server.get_until_ok("/v1/snapshot").body;
        let address = format!("-http-addr={}", server.http_address());
        let restore = |flags: &[&str]| {
            let args = [
                &["snapshot", "restore", &address],
                flags,
                &[file.to_str().unwrap()],
            ];
            finish(curia(&args.concat()), "")
        };
        for flags in [&[][..], &["-accept-loss=rows,tokens"]] {
            restore(flags).has(1, "add -accept-loss=keys to the command");
        }
        restore(&["-accept-loss="]).has(1, "give keys, rows, tokens or management");
        if !has_same_server {
            let why = refusal(server, "/v1/snapshot", &without_id(&archive));
            assert!(why.contains("it names none of these servers"), "{why}");
        }
        server.get_ok("/v1/kv/vault/root");

        server.put_ok("/v1/snapshot", without_id(&own));
        restore(&["-accept-loss=keys"]).has(0, "Restored snapshot");
        assert_eq!(server.get_any("/v1/kv/vault/root").status, 404);

        // The lock of a snapshot agent leaves a cluster empty.
        server.delete_true("/v1/kv/test");
        server.put_true("/v1/kv/consul-snapshot/lock", "");
        server.put_until_ok("/v1/session/create", r#"{"Name": "Snapshot agent"}"#);
        restore(&[]).has(0, "Restored snapshot");
    }
}

#[test]
fn a_failing_check_is_left_out_only_if_that_is_accepted() {
    const PASSING: &str = "/v1/health/service/web?passing";
    let group = Group::formed(1, &[]);
    let server = &group[0];
    let check = json!({"CheckID": "down", "ServiceID": "web", "Status": "critical"});
    let node =
        json!({"Node": "n", "Address": "192.0.2.1", "Service": {"Service": "web"}, "Check": check});
    server.put_until_ok("/v1/catalog/register", node.to_string());
    // Consul allows such an ID. It is a `str 16` of MessagePack.
    let too_long = [&[0xda][..], &3000_u16.to_be_bytes(), &[b'x'; 3000]].concat();
    let archive = repacked(&server.get_until_ok("/v1/snapshot").body, |_, state| {
        let at = state
            .windows(5)
            .position(|text| text == b"\xa4down")
            .unwrap();
        state.splice(at..at + 5, too_long);
    });

    let why = refusal(server, "/v1/snapshot", &archive);
    assert!(why.contains("size limits: checks (1)"), "{why}");
    assert_eq!(server.get_ok(PASSING).json(), json!([]));
    let restored = server.put_ok("/v1/snapshot?accept-loss=rows", &archive);
    assert!(restored.header("x-curia-warning").contains("checks (1)"));
    assert_eq!(server.get_ok(PASSING).json()[0]["Node"]["Node"], "n");
}

#[test]
fn a_deleted_token_is_valid_again_only_if_that_is_accepted() {
    let config = curia_harness::acl::config(json!({"initial_management": ROOT}));
    let group = acl::configured(3, &config);
    let server = &group[group.followers()[0]];
    let route = with("/v1/snapshot", ROOT);
    let create = |body: serde_json::Value| {
        let created = server.put_until_ok(&with("/v1/acl/token", ROOT), body.to_string());
        created.json()
    };
    let token = create(json!({}));
    let [accessor, secret] = ["AccessorID", "SecretID"].map(|name| token[name].as_str().unwrap());
    let status = || acl::get(server, "/v1/acl/token/self", secret).status;
    let archive = server.get_until_ok(&route).body;
    create(json!({}));
    server.put_ok(&route, &archive);

    assert!(acl::delete(server, &format!("/v1/acl/token/{accessor}"), ROOT).is_true());
    let why = refusal(server, &route, &archive);
    assert!(why.contains(&format!("(1), such as {accessor}")), "{why}");
    assert!(!why.contains(secret));
    // A new secret under the same accessor ID.
    create(json!({"AccessorID": accessor}));
    refusal(server, &route, &archive);
    assert_eq!(status(), 403);

    server.put_ok(&with("/v1/snapshot?accept-loss=tokens", ROOT), &archive);
    assert_eq!(status(), 200);
}

fn as_another_clusters(archive: &[u8]) -> Vec<u8> {
    repacked(archive, |meta, _| meta.cluster_id = Some("other".into()))
}

/// Waits until the server has written what a new one writes by itself.
fn wait_for_catalog(server: &Server, services: usize) {
    wait_for("the server's services", || {
        let found = server.get_until_ok(&with("/v1/catalog/services", ROOT));
        let count = found.json().as_object().map_or(0, serde_json::Map::len);
        check(count == services, || found.text())
    });
}

#[test]
fn another_clusters_archive_replaces_only_what_a_new_cluster_has() {
    let mut config = curia_harness::acl::config(
        json!({"initial_management": ROOT, "agent": ROOT, "default": ROOT}),
    );
    config["services"] = json!([{"name": "configured"}]);
    config["config_entries"] =
        json!({"bootstrap": [{"kind": "service-defaults", "name": "configured"}]});
    let group = acl::configured(1, &config);
    let server = &group[0];
    let route = with("/v1/snapshot", ROOT);
    wait_for_catalog(server, 2);
    server.get_until_ok(&with("/v1/config/service-defaults/configured", ROOT));
    let own = server.get_until_ok(&route).body;
    let foreign = as_another_clusters(&own);

    let management = json!({"Policies": [{"Name": "global-management"}]});
    let identity = |node| json!({"NodeIdentities": [{"NodeName": node, "Datacenter": "dc1"}]});
    let entry =
        |name, protocol| json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol});
    let login = json!({"JWTValidationPubKeys": [PUBLIC_KEY], "JWTSupportedAlgs": ["ES256"]});
    for (path, object, kind) in [
        (
            "catalog/register",
            json!({"Node": "db", "Address": "192.0.2.1"}),
            "nodes other than its servers",
        ),
        ("session/create", json!({"NodeChecks": []}), "sessions"),
        (
            "query",
            json!({"Name": "q", "Service": {"Service": "db"}}),
            "prepared queries",
        ),
        ("config", entry("db", "tcp"), "config entries"),
        ("acl/token", json!({}), "ACL tokens"),
        ("acl/token", management, "ACL tokens"),
        ("acl/token", identity("db"), "ACL tokens"),
        ("acl/policy", json!({"Name": "p"}), "ACL policies"),
        ("acl/role", json!({"Name": "r"}), "ACL roles"),
        (
            "acl/auth-method",
            json!({"Name": "m", "Type": "jwt", "Config": login}),
            "auth methods",
        ),
    ] {
        let method = if path == "query" { "POST" } else { "PUT" };
        let path = with(&format!("/v1/{path}"), ROOT);
        server.http().document(method, &path, &object).unwrap();
        let why = refusal(server, &route, &foreign);
        assert!(why.contains(&format!("which has {kind}.")), "{why}");
        server.put_ok(&route, &own);
    }

    acl::token(server, identity(&server.name));
    acl::token(
        server,
        json!({"TemplatedPolicies": [{"TemplateName": "builtin/dns"}]}),
    );
    server.put_ok(&route, &foreign);

    server.put_ok(
        &with("/v1/config", ROOT),
        entry("configured", "http").to_string(),
    );
    assert!(refusal(server, &route, &foreign).contains("which has config entries."));
    server.put_ok(
        &with("/v1/agent/service/register", ROOT),
        r#"{"Name": "web"}"#,
    );
    wait_for_catalog(server, 3);
    assert!(refusal(server, &route, &foreign).contains("which has services."));
}

#[test]
fn the_last_management_token_is_lost_only_if_that_is_accepted() {
    let without_acls = Group::formed(1, &[]);
    let without_tokens = without_acls[0].get_until_ok("/v1/snapshot").body;
    let group = acl::guarded(1, json!({}));
    let server = &group[0];
    // The leader creates the configured token again.
    server.put_ok(&with("/v1/snapshot", ROOT), &without_tokens);
    server.get_until_ok(&with("/v1/acl/tokens", ROOT));

    acl::policy(server, "admin", r#"acl = "write""#);
    let role = json!({"Name": "admin", "Policies": [{"Name": "admin"}]});
    server.put_ok(&with("/v1/acl/role", ROOT), role.to_string());
    let admin = acl::token(server, json!({"Roles": [{"Name": "admin"}]}));
    let admin = admin["SecretID"].as_str().unwrap();
    let initial = format!("/v1/acl/token/{}", acl::accessor(server, ROOT));
    assert!(acl::delete(server, &initial, admin).is_true());
    let route = with("/v1/snapshot", admin);
    let own = server.get_until_ok(&route).body;
    server.put_ok(&route, &own);

    let accepting = |losses| with(&format!("/v1/snapshot?accept-loss={losses}"), admin);
    let demoted = repacked(&own, |_, state| {
        let rule = br#"acl = "write""#;
        let mut places = (0..state.len()).filter(|at| state[*at..].starts_with(rule));
        let at = places.rfind(|at| state[at - 1] != b'\n').unwrap();
        state[at..at + rule.len()].copy_from_slice(br#"acl = "read" "#);
    });
    for archive in [&without_tokens, &demoted] {
        let why = refusal(server, &accepting("keys,rows,tokens"), archive);
        assert!(why.contains("nobody could manage this cluster"), "{why}");
    }
    server.put_ok(&accepting("keys,management"), &without_tokens);
    assert_eq!(acl::get(server, "/v1/acl/tokens", admin).status, 403);
}
