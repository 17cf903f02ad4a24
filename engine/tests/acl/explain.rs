//! Tests of `/v1/acl/token/ACCESSOR/explain`: it names the deciding rule, and agrees with real requests.

use serde_json::{Value, json};

use crate::cluster::acl::{ROOT, bearer, get, guarded, policy, put, token};

#[test]
fn an_explanation_has_the_deciding_rule_and_agrees_with_the_tokens_requests() {
    let group = guarded(1, json!({}));
    let server = &group.servers[0];
    let app = r#"key_prefix "app/" { policy = "write" } key "app/root" { policy = "write" }
        service "Billing" { policy = "deny" } operator = "read""#;
    let app = policy(server, "app", app);
    let guard = r#"key "app/root" { policy = "deny" } key_prefix "app/ro/" { policy = "read" }"#;
    let guard = policy(server, "guard", guard);
    let role = json!({"Name": "staff", "Policies": [{"Name": "guard"}]});
    assert_eq!(
        put(server, "/v1/acl/role", ROOT, role.to_string()).status,
        200
    );
    let far = json!({"Name": "far", "Datacenters": ["dc2"], "Rules": r#"key_prefix "app/" { policy = "write" }
        key "other" { policy = "write" }"#});
    assert_eq!(
        put(server, "/v1/acl/policy", ROOT, far.to_string()).status,
        200
    );
    let made = json!({
        "Policies": [{"Name": "app"}, {"Name": "far"}],
        "Roles": [{"Name": "staff"}],
        "ServiceIdentities": [{"ServiceName": "web"}],
        "TemplatedPolicies": [{"TemplateName": "builtin/node", "TemplateVariables": {"Name": "n1"}}],
    });
    let made = token(server, made);
    let [accessor, secret] = ["AccessorID", "SecretID"].map(|it| made[it].as_str().unwrap());
    let reader = bearer(server, "reader", r#"acl = "read""#);
    let explain = |resource: &str, name: &str| -> Value {
        let path = format!("/v1/acl/token/{accessor}/explain?resource={resource}&name={name}");
        let answer = get(server, &path, &reader);
        assert_eq!(answer.status, 200, "{}", answer.text());
        assert!(!answer.text().contains(secret));
        answer.json()
    };

    let of_app = json!([{"Kind": "policy", "Name": "app", "ID": app}]);
    let of_guard = json!([{"Kind": "policy", "Name": "guard", "ID": guard, "Roles": ["staff"]}]);
    let identity = json!([{"Kind": "service-identity", "Name": "web"}]);
    let templated = json!([{"Kind": "templated-policy", "Name": "builtin/node"}]);
    #[rustfmt::skip]
    let cases = [
        ("key", "app/a", Some(r#"key_prefix "app/" { policy = "write" }"#), &of_app),
        ("key", "app/ro/a", Some(r#"key_prefix "app/ro/" { policy = "read" }"#), &of_guard),
        ("key", "app/root", Some(r#"key "app/root" { policy = "deny" }"#), &of_guard),
        ("key", "other", None, &json!([])),
        ("service", "BILLING", Some(r#"service "billing" { policy = "deny" }"#), &of_app),
        ("service", "web", Some(r#"service "web" { policy = "write" }"#), &identity),
        ("node", "n1", Some(r#"node "n1" { policy = "write" }"#), &templated),
        ("mesh", "", Some(r#"operator = "read""#), &of_app),
    ];
    for (resource, name, rule, sources) in cases {
        let reported = explain(resource, name);
        assert_eq!(
            (reported["Rule"].as_str(), &reported["Sources"]),
            (rule, sources)
        );
        assert_eq!(reported["DefaultPolicy"], "deny");
        if resource == "key" {
            let path = format!("/v1/kv/{name}");
            let read = get(server, &path, secret).status != 403;
            let write = put(server, &path, secret, "").status != 403;
            assert_eq!(reported["Allowed"], json!({"read": read, "write": write}));
        }
    }
}
