//! Table rows for auth methods, binding rules, login and logout.

use super::super::row::{Ask, Row, put, row};

const RULE: &str = "acl = \"$A\"";
const READ: &str = "'acl:read'";
const WRITE: &str = "'acl:write'";
const NO_RULE: &str = "/v1/acl/binding-rule/a0000000-0000-4000-8000-000000000000";

macro_rules! method {
    ($name:literal) => {
        concat!(
            r#"{"Name": ""#,
            $name,
            r#"", "Type": "jwt", "Description": "d$N", "Config": {"JWTValidationPubKeys": ["#,
            r#""-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEAiojj3XQJ8ZX9UtstPLpdcspnCb8dlBIb83SIAbQPb1w=\n-----END PUBLIC KEY-----\n"]}}"#,
        )
    };
}

/// The method that the rules belong to.
pub const BEFORE: Ask = put("/v1/acl/auth-method", method!("base"));
const KEY: Ask = put("/v1/kv/elsewhere", "$N");
const METHOD: Ask = put("/v1/acl/auth-method", method!("made-$N"));
const BINDING: Ask = put(
    "/v1/acl/binding-rule",
    r#"{"AuthMethod": "base", "BindType": "service", "BindName": "s$N"}"#,
);

pub fn rows() -> Vec<Row> {
    let method = |verb| {
        row(
            verb,
            "/v1/acl/auth-method/{name}",
            "/v1/acl/auth-method/made-$N",
        )
        .after(METHOD)
    };
    let binding = |verb| {
        row(
            verb,
            "/v1/acl/binding-rule/{id}",
            "/v1/acl/binding-rule/$ID",
        )
        .after(BINDING)
    };
    vec![
        row("GET", "/v1/acl/auth-methods", "/v1/acl/auth-methods")
            .gives(200, "\"Name\":\"base\"")
            .blocks(METHOD, KEY)
            .reads(RULE, READ),
        row("PUT", "/v1/acl/auth-method", "/v1/acl/auth-method")
            .json(METHOD.body)
            .gives(200, "\"Name\":\"made-$N\"")
            .writes(RULE, WRITE)
            .refuses_body("{}", 500, "Invalid Auth Method: Name must be…"),
        // Ansible's `consul_auth_method: state=absent` reads the method first, and needs the 404.
        method("GET")
            .gives(200, "\"Config\":{")
            .reads(RULE, READ)
            .modes()
            .refuses("/v1/acl/auth-method/none", 404, "…ACL not found"),
        method("PUT")
            .json(METHOD.body)
            .gives(200, "\"Name\":\"made-$N\"")
            .writes(RULE, WRITE)
            .refuses_body(BEFORE.body, 400, "…do not match"),
        method("DELETE")
            .gives(200, "true")
            .writes(RULE, WRITE)
            .refuses("/v1/acl/auth-method/none", 404, "Cannot find auth method…"),
        row(
            "GET",
            "/v1/acl/binding-rules",
            "/v1/acl/binding-rules?authmethod=base",
        )
        .after(BINDING)
        .gives(200, "\"ID\":\"$ID\"")
        .blocks(BINDING, KEY)
        .reads(RULE, READ),
        row("PUT", "/v1/acl/binding-rule", "/v1/acl/binding-rule")
            .json(BINDING.body)
            .gives(200, "\"BindName\":\"s$N\"")
            .writes(RULE, WRITE)
            .refuses_body("{}", 500, "…cannot find auth method…"),
        binding("GET")
            .gives(200, "\"ID\":\"$ID\"")
            .blocks(put("/v1/acl/binding-rule/$ID", BINDING.body), KEY)
            .reads(RULE, READ)
            .refuses(NO_RULE, 404, "…ACL not found"),
        binding("PUT")
            .json(r#"{"BindType": "role", "BindName": "r$N"}"#)
            .gives(200, "\"BindName\":\"r$N\"")
            .writes(RULE, WRITE),
        binding("DELETE")
            .gives(200, "true")
            .writes(RULE, WRITE)
            .refuses(NO_RULE, 404, "Cannot find binding rule…"),
        // `acl/login.rs` has the logins and logouts that succeed.
        row("POST", "/v1/acl/login", "/v1/acl/login")
            .json(r#"{"AuthMethod": "base", "BearerToken": "x"}"#)
            .gives(403, "not a JWT"),
        row("POST", "/v1/acl/logout", "/v1/acl/logout")
            .gives(403, "not created by a login")
            .own(
                (401, "Supplied token does not exist"),
                (403, "ACL not found"),
            ),
    ]
}
