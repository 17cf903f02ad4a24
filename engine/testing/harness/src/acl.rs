//! Enables ACLs, and creates policies and tokens with the initial management token.

use serde_json::{Value, json};

use crate::{Agent, PATIENCE, Result, poll};

/// The initial management token of [`config`].
pub const ROOT: &str = "a1b2c3d4-0000-4000-8000-000000000001";

/// The configuration of an agent that denies by default, and has these `acl.tokens`.
pub fn config(tokens: Value) -> Value {
    json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}})
}

/// `path` with a token as a parameter.
pub fn with(path: &str, token: &str) -> String {
    let separator = if path.contains('?') { '&' } else { '?' };
    format!("{path}{separator}token={token}")
}

/// Sends a request with [`ROOT`], and returns the response's document. Any status but 200 is an error.
pub fn as_root(agent: &Agent, method: &str, path: &str, body: &Value) -> Result<Value> {
    agent.http().document(method, &with(path, ROOT), body)
}

/// Waits until the agent accepts [`ROOT`].
pub fn wait_for_root(agent: &Agent) -> Result<()> {
    let own = || as_root(agent, "GET", "/v1/acl/token/self", &Value::Null);
    poll(PATIENCE, own).map(drop)
}

/// Creates a policy, and returns it.
pub fn policy(agent: &Agent, name: &str, rules: &str) -> Result<Value> {
    let policy = json!({"Name": name, "Rules": rules});
    as_root(agent, "PUT", "/v1/acl/policy", &policy)
}

/// Creates a token, and returns it.
pub fn token(agent: &Agent, token: &Value) -> Result<Value> {
    as_root(agent, "PUT", "/v1/acl/token", token)
}
