//! Starts test servers with ACLs enabled and sends them requests with a token.

use curia_harness::acl;
pub use curia_harness::acl::{ROOT, with};
use serde_json::{Value, json};

use super::{group::Group, http::Answer, must, server::Server};

/// A group with ACLs on, nothing allowed by default, and [`ROOT`] for everything.
pub fn guarded(size: usize, more: Value) -> Group {
    guarded_with(size, more, &[])
}

/// The same with these flags for each server.
pub fn guarded_with(size: usize, more: Value, flags: &[&str]) -> Group {
    let mut config = acl::config(json!({"initial_management": ROOT}));
    for (name, value) in more.as_object().into_iter().flatten() {
        config["acl"][name] = value.clone();
    }
    let group = configured_with(size, &config, flags);
    for server in &group.servers {
        must(acl::wait_for_root(server));
    }
    group
}

pub fn configured(size: usize, config: &Value) -> Group {
    configured_with(size, config, &[])
}

fn configured_with(size: usize, config: &Value, flags: &[&str]) -> Group {
    let mut group = Group::empty();
    let file = group.home().join("config.json");
    std::fs::write(&file, config.to_string()).expect("the test's directory is writable");
    let file = format!("-config-file={}", file.display());
    for _ in 0..size {
        group.add(size, &[&[file.as_str()], flags].concat());
    }
    group.form();
    group
}

/// [`Server::get_any`] with a token.
#[track_caller]
pub fn get(server: &Server, path: &str, token: &str) -> Answer {
    server.get_any(&with(path, token))
}

/// [`Server::put_any`] with a token.
#[track_caller]
pub fn put(server: &Server, path: &str, token: &str, body: impl AsRef<[u8]>) -> Answer {
    server.put_any(&with(path, token), body)
}

/// [`Server::post_any`] with a token.
#[track_caller]
pub fn post(server: &Server, path: &str, token: &str, body: impl AsRef<[u8]>) -> Answer {
    server.post_any(&with(path, token), body)
}

/// [`Server::delete_any`] with a token.
#[track_caller]
pub fn delete(server: &Server, path: &str, token: &str) -> Answer {
    server.delete_any(&with(path, token))
}

/// Writes to the catalog with [`ROOT`], once. The answer must be `true`.
#[track_caller]
pub fn register_as_root(server: &Server, registration: &Value) {
    server.put_true(
        &with("/v1/catalog/register", ROOT),
        registration.to_string(),
    );
}

pub fn status_and_text(answer: &Answer) -> (u16, String) {
    (answer.status, answer.text())
}

/// A policy with these rules; its id.
pub fn policy(server: &Server, name: &str, rules: &str) -> String {
    let made = must(acl::policy(server, name, rules));
    made["ID"].as_str().expect("an id").to_owned()
}

/// A token as it is answered.
pub fn token(server: &Server, body: Value) -> Value {
    must(acl::token(server, &body))
}

/// The secret of a new token with these rules.
pub fn bearer(server: &Server, name: &str, rules: &str) -> String {
    policy(server, name, rules);
    let made = token(server, json!({"Policies": [{"Name": name}]}));
    made["SecretID"].as_str().expect("a secret").to_owned()
}

pub fn accessor(server: &Server, secret: &str) -> String {
    let own = get(server, "/v1/acl/token/self", secret).json();
    own["AccessorID"].as_str().expect("an id").to_owned()
}

pub fn lacks(server: &Server, secret: &str, what: &str) -> (u16, String) {
    let id = accessor(server, secret);
    let why = format!("Permission denied: token with AccessorID '{id}' lacks permission {what}");
    (403, why)
}

pub fn anonymous_lacks(what: &str) -> (u16, String) {
    let why = format!(
        "Permission denied: anonymous token lacks permission {what}. The anonymous token is used \
         implicitly when a request does not specify a token."
    );
    (403, why)
}
