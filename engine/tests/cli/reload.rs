//! Tests of `curia reload`: its warning, and its effect on the audit log.

use std::fs;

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
