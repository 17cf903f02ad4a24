//! Tests of reloads, and of the watches that the configuration defines.

use super::*;

#[test]
fn a_reload_changes_what_can_change_and_names_the_rest() {
    let dir = dir();
    let [http_port, server] = reserved_ports();
    let config = |level: &str, value: u32, datacenter: &str, header: &str| {
        let text = json!({
            "ports": {"http": http_port, "server": server},
            "log_level": level,
            "datacenter": datacenter,
            "limits": {"kv_max_value_size": value, "txn_max_req_len": 300},
            "http_config": {"response_headers": {"X-Site": header}},
        });
        write(dir.path(), "config.json", text);
    };
    config("info", 10, "dc1", "a");
    let agent = start(
        dir.path(),
        &[
            "agent",
            "-dev",
            "-executors=2",
            "-config-file",
            "config.json",
        ],
    );
    let http = http(http_port);
    wait_for_leader(&http);
    let too_large = |bytes: usize| http.put("/v1/kv/a", &vec![b'x'; bytes]).unwrap().status == 413;
    assert!(too_large(11) && !too_large(10));
    let txn = |bytes: usize| http.put("/v1/txn", &vec![b' '; bytes]).unwrap().status;
    assert_eq!((txn(301), txn(300) == 413), (413, false));

    config("debug", 20, "dc1", "b");
    agent.signal(libc::SIGHUP);
    agent.wait_for_log("configuration reloaded: changed=log_level, limits, http_config");
    // Connections are handed round: every executor has heard of it.
    for _ in 0..4 {
        wait_for("the new limit and header", || {
            let answer = http
                .get("/v1/status/leader")
                .map_err(|e| format!("{e:?}"))?;
            check(answer.header("x-site") == "b", || "the old header".into())
        });
    }
    wait_for("the new limit", || {
        check(!too_large(20) && !too_large(20), || "the old limit".into())
    });
    assert!(too_large(21));

    let address = format!("-http-addr=127.0.0.1:{http_port}");
    let (code, out, _) = code_and_output(&curia(&["reload", &address]));
    assert_eq!((code, &*out), (Some(0), "Configuration reload triggered\n"));
    agent.wait_for_log("configuration reloaded: nothing has changed");

    config("info", 20, "dc2", "b");
    assert_eq!(curia(&["reload", &address]).status.code(), Some(0));
    agent.wait_for_log("these have changed and wait for a restart: datacenter");
    let this = http.get("/v1/agent/self").unwrap().json();
    assert_eq!(
        this["Config"]["Datacenter"], "dc1",
        "it takes effect with a restart"
    );

    write(dir.path(), "config.json", "{\"log_levl\": \"info\"}");
    let (code, _, error) = code_and_output(&curia(&["reload", &address]));
    assert_eq!(code, Some(1));
    assert!(
        error.contains("Unexpected response code: 500")
            && error.contains("config.json: log_levl: unknown key (did you mean log_level?)"),
        "{error}"
    );
    agent.wait_for_log("configuration not reloaded, nothing has changed");
    assert!(too_large(21) && !too_large(20));
    agent.end(libc::SIGINT);
}

/// Whether a process has ended. Whoever inherits one whose parent was killed may not reap it.
fn is_gone(pid: &str) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.is_empty() || stat.contains(") Z ")
}

#[test]
fn watches_run_until_a_reload_has_them_no_more_or_the_server_is_killed() {
    let dir = dir();
    let [http_port, server] = reserved_ports();
    let config = |watches: Value| {
        let ports = json!({"http": http_port, "server": server});
        write(
            dir.path(),
            "config.json",
            json!({"ports": ports, "watches": watches}),
        );
    };
    // The handler's parent is the process that watches.
    let script = "echo $PPID > watcher; cat > seen";
    let watch = json!([{"type": "key", "key": "colour", "args": ["sh", "-c", script]}]);
    let seen = |text: &str| {
        wait_for("a run of the handler", || {
            let seen = fs::read_to_string(dir.path().join("seen")).unwrap_or_default();
            check(seen.contains(text), || seen)
        });
        let watcher = fs::read_to_string(dir.path().join("watcher")).unwrap();
        watcher.trim().to_owned()
    };
    let gone = |pid: &str| {
        wait_for("the end of a watch", || {
            check(is_gone(pid), || format!("{pid} is there"))
        });
    };
    config(watch.clone());
    let args = ["agent", "-dev", "-config-file", "config.json"];
    let agent = start(dir.path(), &args);
    let first = seen("null\n");
    let http = http(http_port);
    assert!(http.put("/v1/kv/colour", b"blue").unwrap().is_true());
    assert_eq!(seen("\"Value\":\"Ymx1ZQ==\""), first);

    config(json!([]));
    agent.signal(libc::SIGHUP);
    agent.wait_for_log("configuration reloaded: changed=watches");
    gone(&first);
    assert!(http.put("/v1/kv/colour", b"red").unwrap().is_true());
    config(watch);
    agent.signal(libc::SIGHUP);
    let second = seen("\"Value\":\"cmVk\"");
    assert_ne!(first, second);
    // Killed: it has no time to end anything.
    drop(agent);
    gone(&second);
}

/// When a reload removes a watch or the server stops, a running handler is left to finish: killing
/// its shell would orphan its children and skip the rest of the script. The server does not wait 5
/// s for a handler that ignores the signal.
#[test]
fn handlers_of_watches_run_to_their_end() {
    let dir = dir();
    let [http_port, server] = reserved_ports();
    let config = |watched: &[&str]| {
        let watch = |key: &&str| {
            // It ends with the directory, too.
            let held = format!("while test -e {key}.held; do sleep 0.1; done");
            let script = format!("echo > {key}.began; {held}; cat > {key}.seen");
            json!({"type": "key", "key": key, "args": ["sh", "-c", script]})
        };
        let watches: Vec<Value> = watched.iter().map(watch).collect();
        let ports = json!({"http": http_port, "server": server});
        let config = json!({"ports": ports, "watches": watches});
        write(dir.path(), "config.json", config);
    };
    let wait_for_file = |name: &str, end: &str| {
        wait_for(name, || {
            let text = fs::read_to_string(dir.path().join(name)).map_err(|why| why.to_string())?;
            check(text.ends_with(end), || format!("{} bytes", text.len()))
        });
    };
    let held = ["a.held", "b.held"].map(|name| write(dir.path(), name, ""));
    config(&[]);
    let args = ["agent", "-dev", "-config-file", "config.json"];
    let agent = start(dir.path(), &args);
    let http = http(http_port);
    wait_for_leader(&http);
    // More than a pipe holds: somebody has to stay to hand it over.
    assert!(http.put("/v1/kv/a", &[b'x'; 100_000]).unwrap().is_true());
    for key in ["a", "b"] {
        config(&[key]);
        agent.signal(libc::SIGHUP);
        wait_for_file(&format!("{key}.began"), "\n");
    }
    fs::remove_file(&held[0]).unwrap();
    wait_for_file("a.seen", "}\n");

    agent.end(libc::SIGINT);
    fs::remove_file(&held[1]).unwrap();
    wait_for_file("b.seen", "");
}

#[test]
fn a_reload_brings_other_bounds_for_compaction() {
    let dir = dir();
    let [http_port, server] = reserved_ports();
    let ports = json!({"http": http_port, "server": server});
    write(dir.path(), "config.json", json!({"ports": ports}));
    let args = ["agent", "-dev", "-executors=2", "-config-dir", "."];
    let agent = start(dir.path(), &args);
    let http = http(http_port);
    wait_for_leader(&http);
    for at in 0..20 {
        let path = format!("/v1/kv/{at}");
        assert!(http.put(&path, &[b'x'; 1000]).unwrap().is_true());
    }
    let snapshots = || -> usize {
        let homes = fs::read_dir(agent.temporary()).unwrap().flatten();
        let snapshots = homes.filter_map(|home| fs::read_dir(home.path().join("images")).ok());
        snapshots.flatten().count()
    };
    assert_eq!(snapshots(), 0, "20 entries are no reason for a snapshot");
    let keys = json!({
        "ports": ports, "raft_snapshot_threshold": 5, "raft_snapshot_interval": "10ms",
        "raft_trailing_logs": 3,
    });
    write(dir.path(), "config.json", keys);
    agent.signal(libc::SIGHUP);
    agent.wait_for_log(
        "changed=raft_snapshot_threshold, raft_snapshot_interval, raft_trailing_logs",
    );
    wait_for("a snapshot", || check(snapshots() > 0, || "none".into()));
    agent.end(libc::SIGINT);
}
