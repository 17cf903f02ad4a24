//! Tests of names that no ordinary path can hold, and of files that an editor has saved.

use std::fs;

use serde_json::{Value, json};

use crate::{
    cli_support::{curia, finish},
    cluster::{acl, check, group::Group, server::Server, wait_for},
    links::client_agents::client,
};

#[test]
fn whatever_is_stored_under_an_unprintable_name_can_be_removed() {
    let group = Group::formed(1, &[]);
    let client = client(&group, 4, "c", 0, &[]);
    client.put_through_elections("/v1/kv/ready", b"");
    for agent in [&group[0], &client] {
        for (name, escaped) in [("odd\u{a0}1", "odd%C2%A01"), ("odd\r\n", "odd%0D%0A")] {
            store_and_remove(agent, name, escaped);
        }
    }
}

fn store_and_remove(agent: &Server, name: &str, escaped: &str) {
    let http = agent.http();
    let put = |path: &str, body: Value| {
        let answer = http.put(path, body.to_string().as_bytes()).unwrap();
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    };
    let delete = |path: &str| {
        let answer = http.delete(&format!("{path}/{escaped}")).unwrap();
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    };
    let are_listed = |expected: bool| {
        for path in [
            "/v1/agent/services",
            "/v1/agent/checks",
            "/v1/catalog/service/web",
            "/v1/catalog/nodes",
            "/v1/kv/?keys",
            "/v1/config/service-defaults",
            "/v1/query",
        ] {
            wait_for(path, || {
                let text = agent.document(path)?.to_string();
                check(text.contains("odd") == expected, || text)
            });
        }
    };
    put(
        "/v1/agent/service/register",
        json!({"ID": name, "Name": "web"}),
    );
    put(
        "/v1/agent/check/register",
        json!({"Name": name, "TTL": "1h"}),
    );
    put(
        "/v1/catalog/register",
        json!({"Node": name, "Address": "10.0.0.9"}),
    );
    put("/v1/txn", json!([{"KV": {"Verb": "set", "Key": name}}]));
    put(
        "/v1/config",
        json!({"Kind": "service-defaults", "Name": name}),
    );
    let query = json!({"Name": name, "Service": {"Service": "web"}}).to_string();
    let query = http.post("/v1/query", query.as_bytes()).unwrap().json();
    are_listed(true);

    put(
        &format!("/v1/agent/service/deregister/{escaped}"),
        Value::Null,
    );
    put(
        &format!("/v1/agent/check/deregister/{escaped}"),
        Value::Null,
    );
    put("/v1/catalog/deregister", json!({"Node": name}));
    delete("/v1/kv");
    delete("/v1/config/service-defaults");
    let query = format!("/v1/query/{}", query["ID"].as_str().unwrap());
    assert_eq!(http.delete(&query).unwrap().status, 200);
    are_listed(false);
}

/// As Notepad and PowerShell save a line: in UTF-8 and in UTF-16, each with a byte-order mark.
fn saved_on_windows(line: &str) -> [Vec<u8>; 2] {
    let text = format!("\u{feff}{line}\r\n");
    let wide = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    [text.into_bytes(), wide]
}

#[test]
fn the_bootstrap_reset_file_may_be_saved_on_windows() {
    let group = acl::guarded(1, json!({}));
    let bootstrap = || group[0].http().put("/v1/acl/bootstrap", b"").unwrap();
    for encoding in 0..2 {
        let refusal = bootstrap().text();
        let (_, index) = refusal.split_once("reset index: ").expect(&refusal);
        let index: String = index.chars().take_while(char::is_ascii_digit).collect();
        let file = group[0].data.join("acl-bootstrap-reset");
        fs::write(file, &saved_on_windows(&index)[encoding]).unwrap();
        assert_eq!(bootstrap().status, 200);
    }
}

#[test]
fn the_node_id_file_may_be_saved_on_windows() {
    const ID: &str = "0d0d0d0d-0000-4000-8000-000000000001";
    for bytes in saved_on_windows(ID) {
        let mut group = Group::new(1, &[]);
        fs::create_dir_all(&group[0].data).unwrap();
        fs::write(group[0].data.join("node-id"), bytes).unwrap();
        group.start_all();
        let own = wait_for("the agent", || group[0].document("/v1/agent/self"));
        assert_eq!(own["Config"]["NodeID"], ID);
    }
}

#[test]
fn certificates_and_keys_may_be_saved_on_windows() {
    let folder = tempfile::tempdir().unwrap();
    let run = |args: &[&str]| {
        let mut command = curia(args);
        command.current_dir(&folder);
        let outcome = finish(command, "");
        assert_eq!(outcome.code, Some(0), "{args:?}: {}", outcome.err);
    };
    run(&["tls", "ca", "create"]);
    run(&["tls", "cert", "create", "-server"]);
    let path = |name: &str| folder.path().join(name);
    let config = json!({
        "data_dir": "data", "bind_addr": "127.0.0.1", "ca_file": "ca", "cert_file": "cert", "key_file": "key",
    });
    fs::write(path("agent.json"), config.to_string()).unwrap();
    for encoding in 0..2 {
        for (from, to) in [
            ("consul-agent-ca.pem", "ca"),
            ("dc1-server-consul-0.pem", "cert"),
            ("dc1-server-consul-0-key.pem", "key"),
        ] {
            let text = fs::read_to_string(path(from)).unwrap();
            let saved = saved_on_windows(&text.replace('\n', "\r\n"));
            fs::write(path(to), &saved[encoding]).unwrap();
        }
        run(&["validate", "agent.json"]);
    }
}
