//! Tests that `curia status` and `curia validate` name the cause for which running servers refuse each other.

use std::{
    fs,
    process::Command,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use crate::{
    cli_support::{curia, finish},
    cluster::{
        CURIA, check,
        group::Group,
        pki::{Authority, keygen, merged, run},
        server::Server,
        wait_for,
    },
};

const LONGER_THAN_A_DIAL: Duration = Duration::from_secs(4);

/// Waits until the status at `asked` has the cause. It must give no advice for servers that are down.
fn wait_for_cause(asked: &Server, kind: &str, cause: &str) {
    let address = format!("-http-addr={}", asked.http_address());
    wait_for(cause, || {
        let out = finish(curia(&["status", &address]), "").out;
        let has_cause = out
            .lines()
            .any(|line| line.contains(kind) && line.contains(cause));
        let misleads = ["unreachable", "Start it", "Start the", "recover"];
        check(
            has_cause && !misleads.iter().any(|text| out.contains(text)),
            || out.clone(),
        )
    });
}

#[test]
fn the_status_of_both_sides_names_why_a_running_server_is_refused() {
    let mut group = Group::new(2, &[]);
    let [ca, other] = ["ca", "other"].map(|name| Authority::new(group.home(), name));
    let key = json!({"encrypt": keygen()});
    let with = |config: Value| merged(&config, key.clone());
    let good = with(ca.config(&ca.issue("-server")));
    group.start_with(&good);
    let other_key = merged(&good, json!({"encrypt": keygen()}));
    for (config, cause, own_cause) in [
        (
            other_key.clone(),
            "key does not match",
            "key does not match",
        ),
        (
            with(other.config(&other.issue("-server"))),
            "unknown authority",
            "unknown authority",
        ),
        (
            with(ca.config(&ca.expired())),
            "expired at 2001",
            "has expired",
        ),
        (
            with(ca.config(&ca.issue("-client"))),
            "name server.dc1.consul",
            "name server.dc1.consul",
        ),
        (key.clone(), "does not speak TLS", "requires TLS"),
    ] {
        group[1].kill();
        group[1].configure(&config);
        group[1].start();
        wait_for_cause(&group[0], "server-refused s2", cause);
        wait_for_cause(&group[1], "server-refused s1", own_cause);
    }

    group[1].kill();
    group[1].wipe();
    group[1].configure(&other_key);
    group[1].start();
    wait_for_cause(&group[1], "server-waiting s2", "key does not match");

    // A dial that gets no answer in time does not erase the cause.
    wait_for_cause(&group[0], "server-refused s2", "key does not match");
    group[1].pause();
    let paused = Instant::now();
    while paused.elapsed() < LONGER_THAN_A_DIAL {
        let status = group[0].get_ok("/v1/operator/status").json();
        assert_eq!(status["Servers"][1]["State"], "refused", "{status}");
    }

    group[1].kill();
    let address = format!("-http-addr={}", group[0].http_address());
    wait_for("a server that is down", || {
        let out = finish(curia(&["status", &address]), "").out;
        check(out.contains("server-unreachable s2"), || out.clone())
    });
}

#[test]
fn a_running_cluster_changes_the_issuer_of_its_certificates_only_in_steps() {
    let mut group = Group::with_defaults();
    for _ in 0..2 {
        group.add(2, &[]);
    }
    let key = json!({"encrypt": keygen()});
    group.start_with(&key);
    let own = Authority::new(group.home(), "own");
    let of_key = Authority::empty(group.home(), "of key");
    fs::copy(group[0].data.join("cluster.key"), of_key.dir.join("key")).unwrap();
    of_key.tool(
        CURIA,
        "tls ca create -from-cluster-key -cluster-key-file=key",
    );
    let files = |ca: &Authority| {
        let issued = ca.issue("-server");
        json!({"ca_file": ca.file, "cert_file": issued.cert, "key_file": issued.key})
    };
    let with = |tls: Value| merged(&key, json!({"tls": tls}));
    let file = group.home().join("validated.json");
    let place = json!({"server": true, "data_dir": group[1].data, "bind_addr": group[1].ip});
    let validate = |config: &Value| {
        fs::write(&file, merged(&place, config.clone()).to_string()).unwrap();
        run(Command::new(CURIA).arg("validate").arg(&file))
    };

    let cutting = with(json!({"defaults": files(&own)}));
    let (is_valid, said) = validate(&cutting);
    assert!(!is_valid && said.contains("to tls.https"), "{said}");
    group[1].configure(&cutting);
    let said = group[1].put_any("/v1/agent/reload", "").text();
    assert!(said.contains("to tls.https"), "{said}");
    let stated = merged(&cutting, json!({"server_port_tls": "require"}));
    for config in [
        &with(json!({"https": files(&own)})),
        &with(json!({"defaults": files(&of_key)})),
        &stated,
    ] {
        let (is_valid, said) = validate(config);
        assert!(is_valid, "{config}: {said}");
    }

    group[1].kill();
    group[1].configure(&stated);
    group[1].start();
    wait_for_cause(&group[1], "server-refused s1", "to tls.https");
    assert!(validate(&cutting).0);
    let (is_valid, said) = validate(&key);
    assert!(
        !is_valid && said.contains("has run with TLS files"),
        "{said}"
    );
}
