//! Tests of `curia reload`: its warning, its failure, and its effect on the audit log and on the status.

use std::{fs, net::TcpListener};

use serde_json::json;

use crate::{
    cli_support::{curia, finish},
    cluster::{check, group::Group, wait_for},
};

#[test]
fn a_reload_switches_the_audit_log_and_names_what_needs_a_restart() {
    let mut group = Group::new(1, &["-executors=2"]);
    group.start_with(&json!({}));
    let first = group[0].data.join("audit/audit.json");
    let second = group.home().join("second.json");
    let server = &mut group[0];
    let address = format!("-http-addr={}", server.http_address());
    let reload = || finish(curia(&["reload", &address]), "");
    let moved = json!({"enabled": true, "sink": {"main": {"path": second}}});
    for (key, audit, file, events) in [
        ("before", json!({"enabled": false}), &first, 0),
        ("on", json!({"enabled": true}), &first, 4),
        ("off", json!({"enabled": false}), &first, 0),
        (
            "writes",
            json!({"enabled": true, "writes_only": true}),
            &first,
            2,
        ),
        ("moved", moved, &second, 4),
    ] {
        server.configure(&json!({"audit": audit}));
        reload().says("Configuration reload triggered\n");
        let path = format!("/v1/kv/{key}");
        server.get_any(&path);
        server.put_true(&path, "");
        wait_for(key, || {
            let text = fs::read_to_string(file).unwrap_or_default();
            check(text.matches(&path).count() == events, || text)
        });
    }
    server.wait_for_log("a reload has disabled the audit log");

    server.configure(&json!({"log_json": true, "retry_interval": "7s"}));
    let outcome = reload();
    assert_eq!(outcome.code, Some(0));
    assert_eq!(
        outcome.err,
        "Warning: these changed settings take effect only after a restart: retry_interval; log_json\n"
    );
    server.stop();
    let text = fs::read_to_string(first).unwrap();
    assert_eq!(text.matches("/v1/kv/").count(), 6, "{text}");
}

#[test]
fn the_status_names_the_settings_without_effect_until_they_are_corrected() {
    let mut group = Group::new(1, &[]);
    let _busy = [0, 1].map(|at| TcpListener::bind((group.ip(at), 8600)).unwrap());
    group.start_with(&json!({"limits": {"kv_max_value_size": 9_999_999}, "serf_lan_allowed_cidrs": ["10.0.0.0/8"]}));
    let join = format!("-retry-join={}", group.ip(0));
    let mut client = group.client(1, "c", "c", &[&join, "-dns-port=8600"]);
    client.start();
    let run = |command, address| finish(curia(&[command, &format!("-http-addr={address}")]), "");
    let expect = |address, expected: &[&str]| {
        let keys = [
            "kv_max_value_size",
            "serf_lan_allowed_cidrs",
            "ports.dns",
            "log_json",
            "raft_protocol",
            "retry_join",
        ];
        wait_for("the status", || {
            let status = run("status", address);
            let named = keys.iter().filter(|key| status.out.contains(**key));
            let is_right = named.eq(expected) && (expected.is_empty() || status.code != Some(0));
            check(is_right && status.out.contains("s1"), || {
                format!("{status:?}")
            })
        });
    };
    let server = group[0].http_address();
    expect(server, &["kv_max_value_size", "serf_lan_allowed_cidrs"]);
    for (config, expected) in [
        (json!({"log_json": true}), &["log_json"][..]),
        (
            json!({"raft_protocol": 3, "retry_join": [group.ip(2)]}),
            &[],
        ),
    ] {
        group[0].configure(&config);
        run("reload", server).has(0, "triggered");
        expect(server, expected);
    }
    expect(client.http_address(), &["ports.dns"]);
}

#[test]
fn a_reload_applies_the_rest_and_fails_while_a_protection_waits() {
    let mut group = Group::new(1, &[]);
    group.start_with(&json!({}));
    // As in the systemd unit, `-pid` finds the data directory in a folder of files.
    let folder = group.home().join("curia.d");
    // systemd may hide the agent's credentials from the command.
    let hidden = group.home().join("credentials");
    let unit = json!({
        "data_dir": group[0].data, "bind_addr": "127.0.0.1", "server": true, "bootstrap": true,
        "encrypt": {"file": hidden.join("key")}, "ca_file": hidden.join("ca.pem"),
    });
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("curia.json"), unit.to_string()).unwrap();
    let server = &mut group[0];
    let address = format!("-http-addr={}", server.http_address());
    let pid = format!("-pid={}", server.pid());
    let folder = format!("-config-dir={}", folder.display());
    for form in [&["reload", &address][..], &["reload", &pid, &folder]] {
        for (mut config, key) in [
            (json!({"acl": {"enabled": true}}), "acl"),
            (json!({"ports": {"dns": 8653}}), "ports.dns"),
        ] {
            let rack = format!("{key}-{}", form.len());
            config["node_meta"] = json!({"rack": rack});
            server.configure(&config);
            let outcome = finish(curia(form), "");
            outcome.has(1, "these changed settings are not in force");
            outcome.has(1, key);
            wait_for("the other change", || {
                let own = server.document("/v1/agent/self")?;
                check(own["Meta"]["rack"] == rack, || own["Meta"].to_string())
            });
        }
        server.configure(&json!({"retry_interval": "loud"}));
        finish(curia(form), "").has(1, "loud");
        server.configure(&json!({}));
        finish(curia(form), "").says("Configuration reload triggered\n");
    }
}
