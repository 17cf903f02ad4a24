//! Tests of the ACL answers that Consul has changed since 1.10.

use serde_json::{Value, json};

use crate::{
    cluster::{
        acl::{self, ROOT, status_and_text},
        check,
        server::Server,
        wait_for,
    },
    links::client_agents::client,
};

const DENY: [&str; 2] = ["-set=acl.enabled=true", "-set=acl.default_policy=deny"];
const OWN_TOKEN: &str = "/v1/acl/token/self";

/// Waits until a request with this token has this status and text.
fn wait_for_answer(agent: &Server, path: &str, token: &str, expected: (u16, &str)) {
    wait_for(path, || {
        let (status, text) = status_and_text(&acl::get(agent, path, token));
        check((status, text.as_str()) == expected, || text.clone())
    });
}

#[test]
fn a_name_with_a_slash_is_read_however_it_is_escaped() {
    let group = acl::guarded(1, json!({}));
    let server = &group[0];
    let id = acl::policy(server, "team/app", "");
    let changed = json!({"Name": "team/app", "Description": "new"}).to_string();
    let changed = acl::put(server, &format!("/v1/acl/policy/{id}"), ROOT, changed);
    assert_eq!(changed.json()["Description"], "new");
    for (route, field, name) in [
        ("policy", "Name", "team/app"),
        ("policy", "Name", "builtin/global-read-only"),
        ("templated-policy", "TemplateName", "builtin/dns"),
    ] {
        for slash in ["/", "%2F", "%252F"] {
            let path = format!("/v1/acl/{route}/name/{}", name.replace('/', slash));
            assert_eq!(acl::get(server, &path, ROOT).json()[field], name, "{path}");
        }
    }

    // A service's name may have a `%`, so it is decoded once, as in Consul.
    let service = json!({"Node": "n", "Address": "127.0.0.2", "Service": {"Service": "a%2Fb"}});
    acl::register_as_root(server, &service);
    let found = acl::get(server, "/v1/catalog/service/a%252Fb", ROOT).json();
    assert_eq!(found[0]["ServiceName"], "a%2Fb");
}

#[test]
fn an_unknown_token_is_told_of_the_missing_bootstrap() {
    let config = json!({"acl": {"enabled": true, "default_policy": "deny"}});
    let group = acl::configured(1, &config);
    let agent = client(&group, 1, "c", 0, &DENY);
    let hint = "ACL system must be bootstrapped before making any requests that require authorization: \
                ACL not found";
    let expect = |text: &str| {
        for agent in [&group[0], &agent] {
            for path in ["/v1/acl/tokens", "/v1/kv/k", "/v1/catalog/nodes"] {
                wait_for_answer(agent, path, ROOT, (403, text));
            }
        }
    };
    expect(hint);
    assert_eq!(acl::put(&group[0], "/v1/acl/bootstrap", "", "").status, 200);
    expect("ACL not found");
}

#[test]
fn a_request_without_a_token_has_no_own_token_on_any_agent() {
    let group = acl::guarded(1, json!({}));
    let recovery = "bbbbbbbb-0000-4000-8000-000000000001";
    let flag = format!("-set=acl.tokens.agent_recovery={recovery}");
    let agent = client(&group, 1, "c", 0, &[DENY[0], DENY[1], &flag]);
    for agent in [&group[0], &agent] {
        for token in ["", recovery] {
            wait_for_answer(agent, OWN_TOKEN, token, (403, "ACL not found"));
            let escaped = acl::get(agent, "/v1/acl/token/sel%66", token);
            assert_eq!(status_and_text(&escaped), (403, "ACL not found".into()));
        }
        for token in [ROOT, "anonymous"] {
            assert_eq!(acl::get(agent, OWN_TOKEN, token).json()["SecretID"], token);
        }
        wait_for_answer(agent, "/v1/catalog/services", "", (200, "{}"));
    }
}

#[test]
fn an_expanded_token_has_the_policies_of_its_identities() {
    let group = acl::guarded(1, json!({}));
    let server = &group[0];
    let web = json!({"ServiceName": "web"});
    let db = json!({"ServiceName": "db", "Datacenters": ["dc2"]});
    let role = json!({"Name": "r", "ServiceIdentities": [db, web]});
    let created = acl::put(server, "/v1/acl/role", ROOT, role.to_string());
    assert_eq!(created.status, 200);
    let token = json!({
        "ServiceIdentities": [web],
        "NodeIdentities": [{"NodeName": "n1", "Datacenter": "dc1"}],
        "Roles": [{"Name": "r"}],
    });
    let token = acl::token(server, token);
    let accessor = token["AccessorID"].as_str().unwrap();
    let path = format!("/v1/acl/token/{accessor}?expanded=true");
    let expanded = acl::get(server, &path, ROOT).json();
    let policies = expanded["ExpandedPolicies"].as_array().unwrap();
    let expected = [
        ("service", "web", Value::Null),
        ("node", "n1", json!(["dc1"])),
        ("service", "db", json!(["dc2"])),
    ];
    assert_eq!(policies.len(), expected.len(), "{expanded}");
    for (policy, (kind, name, datacenters)) in policies.iter().zip(expected) {
        let description = format!("synthetic policy for {kind} identity {name:?}");
        assert_eq!(policy["Description"], description);
        assert_eq!(policy["Datacenters"], datacenters);
        let rule = format!("{kind} {name:?} {{\n\tpolicy = \"write\"");
        assert!(
            policy["Rules"].as_str().unwrap().contains(&rule),
            "{policy}"
        );
    }
}
