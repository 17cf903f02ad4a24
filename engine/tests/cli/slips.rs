//! Tests that a likely mistake in a command changes nothing, and that what a script can have meant still works.

use serde_json::{Value, json};

use crate::cli_support::{Dev, Outcome, finish, shell};

/// Runs a script of Bash against `dev`.
fn run_script(dev: &Dev, script: &str) -> Outcome {
    let mut command = shell(dev.dir(), script);
    command.env("CONSUL_HTTP_ADDR", dev.address());
    finish(command, "")
}

#[test]
fn a_misplaced_flag_or_misspelt_field_leaves_the_value() {
    let dev = Dev::start();
    dev.run(&["kv", "put", "k", "old"]).has(0, "Success");
    for (line, error) in [
        ("kv put k -token=s3cret", "-token must come before"),
        ("kv put k -cas", "-cas must come before"),
        ("kv put k -Token=s3cret", "-token must come before"),
        (r#"kv import -prefix= [{"key":"k"}]"#, "-prefix is empty"),
        ("kv delete -datacenter= k", "-datacenter is empty"),
        ("kv delete -all ", "both -all and KEY"),
        ("kv delete -all /", "both -all and KEY"),
        ("kv restore -all a.snap ", "both -all and PREFIX"),
        ("kv put -session=a k new", "without -acquire"),
        ("acl mode -datacenter= off", "-datacenter is empty"),
        ("kv restore -overwrite a.snap ", "use -all"),
        ("acl set-agent-token agent ", "-clear"),
        ("lock k ", "command must be specified"),
        ("acl bootstrap -", "the secret is empty"),
        (
            "acl token create -service-identity=web:",
            "names no datacenter",
        ),
        ("migrate switch -consul-addr=127.0.0.1:1", "give -no-fence"),
        (
            "kv delete -recurse -token -dry-run k",
            "-token needs a value",
        ),
        ("lock k -timeout=1s true", "-timeout must come before"),
        (r#"kv import [{"key":"k","vaule":"eA=="}]"#, "did you mean"),
    ] {
        dev.run(&Vec::from_iter(line.split(' '))).has(1, error);
        assert_eq!(dev.value("k").unwrap(), "old", "{line}");
    }
    dev.run(&["kv", "put", "k", "--", "-cas"]).has(0, "Success");
    assert_eq!(dev.value("k").unwrap(), "-cas");
}

/// The server keeps unknown fields of this kind, because Consul still adds some.
#[test]
fn a_misspelt_field_leaves_a_config_entry() {
    let dev = Dev::start();
    let write = |fields: &str| {
        let text = format!("kind = \"terminating-gateway\"\nname = \"a\"\n{fields}");
        dev.run_with(&text, &["config", "write", "-"])
    };
    write(r#"services = [{ name = "web", ca_file = "/ca", names = 1 }]"#).has(0, "written");
    write(r#"servcies = [{ name = "web" }]"#).has(1, r#"(did you mean "Services"?)"#);
    write(r#"services = [{ name = "web", ca_fiel = "/ca" }]"#)
        .has(1, r#""Services[0].ca_fiel" (did you mean "CAFile"?)"#);
    dev.run(&["config", "read", "-kind=terminating-gateway", "-name=a"])
        .has(0, r#""CAFile": "/ca""#);
    write("newer_field = 1").has(0, "written");
}

#[test]
fn a_put_without_data_erases_no_value() {
    let dev = Dev::start();
    let session = dev.run(&["session", "create"]).out;
    let session = format!("-session={}", session.trim());
    run_script(&dev, &format!("curia kv put -acquire {session} k old")).has(0, "acquired");
    for flags in ["", "-cas -modify-index=1", &format!("-acquire {session}")] {
        run_script(&dev, &format!("echo new | curia kv put {flags} k")).has(1, "give - as DATA");
    }
    dev.run(&["kv", "put", "-release", &session, "k"])
        .has(0, "released");
    assert_eq!(dev.value("k").unwrap(), "old");
    for script in ["curia kv put k ''", "curia kv put k"] {
        run_script(&dev, script).says("Success! Data written to: k\n");
    }
    assert_eq!(dev.value("k").unwrap(), "");
    let each_line = r"printf 'a\nb\n' | while read -r key; do curia kv put $key; done";
    assert_eq!(
        run_script(&dev, each_line).out,
        "Success! Data written to: a\nSuccess! Data written to: b\n"
    );
}

#[test]
fn the_output_of_a_failed_program_erases_no_value() {
    let dev = Dev::start();
    let session = dev.run(&["session", "create"]).out;
    let session = format!("-session={}", session.trim());
    dev.run(&["kv", "put", "-acquire", "-flags=7", &session, "k", "old"])
        .has(0, "acquired");
    for flags in ["", "-ttl=1h", "-base64", &format!("-release {session}")] {
        run_script(&dev, &format!("false | curia kv put {flags} k -"))
            .has(1, "Standard input is empty");
    }
    run_script(&dev, ": >empty; curia kv put k @empty").has(1, "File empty is empty");
    run_script(&dev, "echo | curia kv put -base64 k -").has(1, "was kept");
    dev.run(&["kv", "put", "-release", &session, "k"])
        .has(0, "released");
    dev.run(&["kv", "export", "k"]).has(0, r#""flags": 7"#);
    assert_eq!(dev.value("k").unwrap(), "old");
    run_script(&dev, "curia kv put new @empty && true | curia kv put new -").has(0, "Success");
}

#[test]
fn a_restore_writes_siblings_only_when_told() {
    let dev = Dev::start();
    let keys = [
        "app-billing/a",
        "app/db",
        "app/db_password",
        "web/a",
        "website",
    ];
    let put_all = |keys: &[&str], value: &str| {
        for key in keys {
            dev.run(&["kv", "put", key, value]).has(0, "Success");
        }
    };
    put_all(&keys, "old");
    put_all(&["zoos"], "old");
    dev.run(&["kv", "import", r#"[{"key": "/web/a"}]"#])
        .has(0, "Imported");
    run_script(&dev, "curia snapshot save a.snap").has(0, "Saved");
    put_all(&keys[..4], "new");
    put_all(&["zoo/a"], "new");
    dev.run(&["kv", "delete", "zoos"]).has(0, "Success");
    let restore = |words: &str| run_script(&dev, &format!("curia kv restore {words}"));
    for (words, why) in [
        ("-overwrite a.snap app", r#"also matches "app-billing/a""#),
        (
            "-overwrite a.snap app/db",
            r#"also matches "app/db_password""#,
        ),
        ("a.snap zoo", r#"also matches "zoos""#),
        ("-overwrite a.snap /web/", r#"write "//web/""#),
    ] {
        restore(words).has(1, why);
    }
    assert!(keys[..4].iter().all(|key| dev.value(key).unwrap() == "new"));
    restore("-overwrite a.snap web").has(0, "1 overwritten");
    restore("-overwrite a.snap app-").has(0, "1 overwritten");
    restore("-overwrite -prefix a.snap app/db").has(0, "2 overwritten");
}

#[test]
fn a_flag_beside_the_file_of_a_service_is_not_ignored() {
    let dev = Dev::start();
    for flag in ["-id=second", "-port=81", "-tag=a"] {
        dev.run_with(
            r#"service { name = "web" }"#,
            &["services", "register", flag, "-"],
        )
        .has(1, "put it into the file");
    }
}

#[test]
fn a_first_slash_is_dropped_only_if_no_key_has_it() {
    let mut dev = Dev::start();
    let set = |key| json!({"KV": {"Verb": "set", "Key": key, "Value": "eA=="}});
    let keys = json!([
        set("/app/port"),
        set("app/port"),
        set("app/host"),
        set("/only")
    ]);
    dev.server().put_ok("/v1/txn", keys.to_string());
    for (line, remedy) in [
        ("kv delete /app/port", r#"write "//app/port""#),
        ("kv delete -recurse /app/", r#"write "//app/""#),
        ("kv delete -recurse /", "kv delete -all"),
        ("kv get /only", r#"write "//only""#),
    ] {
        dev.run(&Vec::from_iter(line.split(' '))).has(1, remedy);
    }
    dev.run(&["kv", "delete", "/app/host"])
        .says("Success! Deleted key: app/host\n");
    dev.run(&["kv", "delete", "//app/port"])
        .says("Success! Deleted key: /app/port\n");
    dev.run(&["kv", "get", "-keys", "-recurse"])
        .says("/only\napp/port\n");
}

#[test]
fn a_folder_without_recurse_is_not_taken_for_a_key() {
    let dev = Dev::start();
    dev.run(&["kv", "put", "app/port", "80"]).has(0, "Success");
    for folder in ["app/", "app"] {
        dev.run(&["kv", "get", folder]).has(1, "with -recurse");
    }
    let remedy = "curia kv delete -recurse app/";
    dev.run(&["kv", "delete", "app/"]).has(1, remedy);
    dev.run(&["kv", "delete", "app"]).has(0, remedy);
    // The folder's own key is read and deleted like any other.
    dev.run(&["kv", "put", "app/", ""]).has(0, "Success");
    dev.run(&["kv", "get", "app/"]).has(0, "with -recurse");
    dev.run(&["kv", "delete", "app/"]).has(0, remedy);
    dev.run(&["kv", "get", "-keys", "app/"]).says("app/port\n");
    dev.run(&["kv", "delete", "none/"])
        .says("Success! Deleted key: none/\n");
}

#[test]
fn an_empty_file_or_a_wrong_id_leaves_a_policy_and_a_role() {
    let dev = Dev::start_with_acls();
    let root = dev.run(&["acl", "bootstrap", "-format=json"]);
    let root: Value = serde_json::from_str(&root.out).unwrap();
    let token = format!("-token={}", root["SecretID"].as_str().unwrap());
    dev.run(&["acl", "bootstrap"]).has(1, "acl-bootstrap-reset");
    let policy = |verb: &str, flag: &str, input: &str| {
        dev.run_with(input, &["acl", "policy", verb, &token, "-name=p", flag])
    };
    let rules = r#"key "a" { policy = "deny" }"#;
    policy("create", "-rules=-", rules).has(0, rules);
    for input in ["", &json!({"Name": "p", "Rules": rules}).to_string()] {
        policy("update", "-rules=-", input).has(1, "write -rules='{}'");
    }
    policy("update", "-rules=", "").has(1, "-rules='{}'");
    policy("read", "-meta", "").has(0, rules);
    policy("update", "-rules={}", "").has(0, "Rules:");
    policy("update", "-rules=-", "").has(0, "Rules:");

    let role = |verb: &str, flag: &str, input: &str| {
        dev.run_with(input, &["acl", "role", verb, &token, "-name=r", flag])
    };
    role("create", "-templated-policy=builtin/dns", "").has(0, "builtin/dns");
    let replace = "-replace-templated-policy-file=-";
    role("update", replace, "").has(1, "has no templated policy");
    assert!(!role("update", replace, "{}").out.contains("builtin/dns"));

    let other = dev.run(&[
        "acl",
        "policy",
        "create",
        &token,
        "-name=other",
        "-format=json",
    ]);
    let other: Value = serde_json::from_str(&other.out).unwrap();
    let other = format!("-id={}", other["ID"].as_str().unwrap());
    policy("delete", &other, "").has(1, r#"its name is "other", not "p""#);
    dev.run(&["acl", "policy", "delete", &token, &other, "-name=other"])
        .has(0, "deleted");
}

#[test]
fn a_recursive_delete_takes_all_keys_or_sibling_folders_only_when_told() {
    let dev = Dev::start();
    let all = "app\napp-billing/a\napp/a\nweb\nweb/a\nzoo/a\nzoos\n";
    for key in all.lines() {
        dev.run(&["kv", "put", key, "1"]).has(0, "Success");
    }
    let delete = |words: &str| run_script(&dev, &format!("curia kv delete {words}"));
    for (words, why) in [
        (r#"-recurse "$UNSET""#, "kv delete -all"),
        (r#"-prefix "$UNSET/""#, "kv delete -all"),
        ("-all app/", "both -all and KEY"),
        ("-recurse app", r#"also matches "app-billing/""#),
        ("-recurse zoo", r#"also matches "zoos""#),
    ] {
        run_script(&dev, &format!("UNSET=; curia kv delete {words}")).has(1, why);
    }
    dev.run(&["kv", "get", "-keys", "-recurse"]).says(all);
    delete("-recurse web").has(0, "Success");
    delete("-recurse -prefix app").has(0, "Success");
    delete("-all -dry-run").has(0, "would delete 2 keys");
    delete("-all").has(0, "Success");
    dev.run(&["kv", "export"]).says("[]\n");
}

#[test]
fn a_misspelt_json_field_changes_nothing() {
    let mut dev = Dev::start();
    let node = r#""Node": "n", "Address": "192.0.2.1""#;
    for (path, body, slip) in [
        ("session/create", r#"{"TLL": "15s"}"#.to_owned(), "TLL"),
        (
            "agent/service/register",
            r#"{"Name": "web", "Chek": {"TTL": "9s"}}"#.into(),
            "Chek",
        ),
        (
            "agent/check/register",
            r#"{"Name": "c", "TTL": "9s", "ServceID": "web"}"#.into(),
            "ServceID",
        ),
        (
            "agent/check/update/c",
            r#"{"Status": "passing", "Ouptut": "a"}"#.into(),
            "Ouptut",
        ),
        (
            "catalog/register",
            format!(r#"{{{node}, "Service": {{"Service": "web", "Tag": ["a"]}}}}"#),
            "Tag",
        ),
        (
            "catalog/register",
            format!(r#"{{{node}, "Check": {{"Name": "c", "Definition": {{"HTPP": "a"}}}}}}"#),
            "HTPP",
        ),
        (
            "operator/autopilot/configuration",
            r#"{"MinQorum": 3}"#.into(),
            "MinQorum",
        ),
    ] {
        let answer = dev.server().put_any(&format!("/v1/{path}"), body);
        let why = format!("unknown field {slip:?} (did you mean");
        assert!(
            answer.status == 400 && answer.text().contains(&why),
            "{path}: {}",
            answer.text()
        );
    }
    for path in ["/v1/session/list", "/v1/health/service/web"] {
        assert_eq!(dev.server().get_ok(path).json(), json!([]), "{path}");
    }
    let other_fields = r#"{"Name": "web", "Namespace": "default", "ProxyDestination": ""}"#;
    dev.server()
        .put_ok("/v1/agent/service/register", other_fields);
}

#[test]
fn a_file_that_gets_secrets_becomes_private() {
    let dev = Dev::start_with_acls();
    let script = "umask 022; curia keygen >key; curia acl bootstrap -format=json >root
        export CONSUL_HTTP_TOKEN=$(grep SecretID root | cut -d'\"' -f4)
        curia acl token read -self >token; curia snapshot save - >a.snap; curia snapshot decode a.snap >rows
        curia cluster init prod s1=127.0.0.1 >log; curia cluster bundle prod s1 >bundle 2>>log
        curia snapshot save b.snap >>log; stat -c %a key root token a.snap rows bundle log";
    assert_eq!(run_script(&dev, script).out, "600\n".repeat(6) + "644\n");
}
