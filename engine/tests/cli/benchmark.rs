//! Tests of `curia benchmark`: the ways to a cluster, its figures, and what it leaves behind.

use std::{collections::BTreeSet, process::Command, thread, time::Duration};

use serde_json::{Value, json};

use crate::{
    cli_support::{Outcome, Running, curia, finish},
    cluster::{
        acl::{self, ROOT},
        group::Group,
        pki::Authority,
        server::Server,
        socket_dir,
    },
};

const PROTOCOLS: [&str; 2] = ["-protocol=http", "-protocol=native"];

/// A short run. Later flags override earlier ones.
fn benchmark(agent: &Server, flags: &[&str]) -> Command {
    let mut command = curia(&[
        "benchmark",
        "-format=json",
        "-warm-up=0",
        "-duration=200ms",
        "-keys=20",
        "-concurrency=5",
        "-threads=2",
    ]);
    command
        .args(flags)
        .env("CONSUL_HTTP_ADDR", agent.http_address().to_string());
    command
}

fn run(agent: &Server, flags: &[&str]) -> Outcome {
    finish(benchmark(agent, flags), "")
}

/// The report of a run that must succeed.
#[track_caller]
fn report(agent: &Server, flags: &[&str]) -> Value {
    let outcome = run(agent, flags);
    assert_eq!(outcome.code, Some(0), "{flags:?}: {outcome:?}");
    assert!(outcome.err.contains("displace the watch history"));
    assert!(outcome.err.contains("`curia kv history`"));
    serde_json::from_str(&outcome.out).unwrap()
}

#[track_caller]
fn assert_refused(agent: &Server, flags: &[&str], why: &str) {
    let outcome = run(agent, flags);
    assert!(
        outcome.code == Some(1) && outcome.err.contains(why),
        "{outcome:?}"
    );
}

/// A run that has begun to measure, and goes on until it is stopped.
fn measuring(group: &Group, flags: &[&str]) -> Running {
    let command = benchmark(&group[0], &[&["-duration=1h", "-rate=100"], flags].concat());
    let running = Running::start(command, group.home().join("benchmark.out"));
    running.wait_for_output("measuring");
    running
}

/// Stops a run, and returns its report.
fn stop(mut running: Running, signal: i32) -> Value {
    running.signal(signal);
    let (status, output) = running.wait();
    assert_eq!(status.code(), Some(1), "{output}");
    report_in(&output)
}

fn report_in(output: &str) -> Value {
    serde_json::from_str(&output[output.find('{').unwrap()..=output.rfind('}').unwrap()]).unwrap()
}

fn keys(server: &Server) -> Vec<String> {
    let answer = acl::get(server, "/v1/kv/?keys", ROOT);
    match answer.status {
        404 => Vec::new(),
        _ => serde_json::from_value(answer.json()).unwrap(),
    }
}

#[test]
fn both_protocols_reach_all_shards_through_each_address_of_a_client_agent() {
    let group = Group::formed(1, &["-shards=4", "-executors=2"]);
    let ca = Authority::new(group.home(), "ca");
    let own = ca.issue("-client");
    let cli = ca.issue("-cli");
    let ip = group.ip(4);
    let folder = socket_dir();
    let socket = format!("unix://{}/http.sock", folder.path().display());
    let mut agent = group.client(4, "a", "a", &[&format!("-retry-join={}", group.ip(0))]);
    agent.configure(&json!({
        "addresses": {"http": format!("{ip} {socket}")},
        "ports": {"https": 8501},
        "tls": {"https": {"ca_file": ca.file, "cert_file": own.cert, "key_file": own.key, "verify_incoming": true}},
    }));
    agent.start();
    agent.put_until_true("/v1/kv/curia-benchmark-mine", "");
    let https = [
        "-http-addr",
        &format!("https://{ip}:8501"),
        "-ca-file",
        ca.file.to_str().unwrap(),
        "-client-cert",
        cli.cert.to_str().unwrap(),
        "-client-key",
        cli.key.to_str().unwrap(),
        "-tls-server-name=client.dc1.consul",
    ];
    for way in [
        &["-op=get", "-stale"][..],
        &["-http-addr", &socket, "-op=get"],
        &https,
    ] {
        for protocol in PROTOCOLS {
            let report = report(&agent, &[way, &[protocol, "-rate=100"]].concat());
            assert_eq!(report["Succeeded"], 20, "{report}");
            assert!(report["Rate"].as_f64().unwrap() <= 100.0);
            assert_eq!(report["Prefixes"].as_array().unwrap().len(), 4);
        }
    }
    assert_refused(&agent, &https[..8], "-tls-server-name");
    assert_refused(
        &agent,
        &["-protocol=native", "-datacenter=dc2"],
        "only the agent's datacenter",
    );

    for signal in [libc::SIGINT, libc::SIGTERM] {
        let running = measuring(&group, &[]);
        let written = keys(&agent);
        assert_eq!(written.len(), 21);
        assert!(written[..20].iter().all(|key| key.len() == 64));
        let shards = written[..20]
            .iter()
            .map(|key| wire::Placement::new(4).shard_of(key.as_bytes()).0);
        assert_eq!(BTreeSet::from_iter(shards).len(), 4);
        assert_eq!(stop(running, signal)["Interrupted"], true);
        assert_eq!(keys(&agent), ["curia-benchmark-mine"]);
    }
}

/// The growth of a metric for each put of a run.
fn for_each_put(server: &Server, metric: &str, flags: &[&str]) -> f64 {
    const KEYS: u32 = 5000;
    let value = || {
        let all = acl::get(server, "/v1/agent/metrics", ROOT).json();
        let mut gauges = all["Gauges"].as_array().unwrap().iter();
        gauges.find(|gauge| gauge["Name"] == metric).unwrap()["Value"]
            .as_f64()
            .unwrap()
    };
    let before = value();
    let keys = format!("-keys={KEYS}");
    let report = report(server, &[&[&keys, "-threads=1"], flags].concat());
    let puts = f64::from(KEYS) + report["Succeeded"].as_f64().unwrap();
    (value() - before) / puts
}

/// Starts the server of `group`. Returns the calls between its executors for each native put: over TCP, over a Unix
/// socket, and with TLS.
fn crossings_through_each_address(mut group: Group) -> [f64; 3] {
    let ca = Authority::new(group.home(), "ca");
    let own = ca.issue("-server");
    let ip = group.ip(0);
    let folder = socket_dir();
    let socket = format!("unix://{}/http.sock", folder.path().display());
    let mut config = curia_harness::acl::config(json!({"initial_management": ROOT}));
    config["addresses"] = json!({"http": format!("{ip} {socket}")});
    config["ports"] = json!({"https": 8501});
    config["tls"] = json!({"https": {"cert_file": own.cert, "key_file": own.key}});
    group.start_with(&config);
    let server = &group[0];
    curia_harness::acl::wait_for_root(server).unwrap();
    let https = [
        "-http-addr",
        &format!("https://{ip}:8501"),
        "-ca-file",
        ca.file.to_str().unwrap(),
        "-tls-server-name=server.dc1.consul",
    ];
    let native = ["-protocol=native", "-concurrency=256", "-token", ROOT];
    [&[][..], &["-http-addr", &socket], &https]
        .map(|way| for_each_put(server, "curia.crossing.calls", &[way, &native].concat()))
}

#[test]
fn native_puts_reach_the_executor_of_their_shard_through_each_address_of_a_server() {
    let crossed = crossings_through_each_address(Group::new(1, &["-shards=8", "-executors=4"]));
    // One lane on a wrong executor would be a quarter.
    assert!(crossed.iter().all(|calls| *calls < 0.1), "{crossed:?}");
}

#[test]
fn fronts_take_the_native_puts_of_each_address_on_a_large_machine() {
    for shards in ["-shards=1", "-shards=2"] {
        let mut group = Group::new(1, &[shards]);
        group.use_large_machine();
        let crossed = crossings_through_each_address(group);
        // One lane on the executor of its shard would leave a half.
        assert!(
            crossed.iter().all(|calls| *calls > 0.6),
            "{shards}: {crossed:?}"
        );
    }
}

#[test]
fn a_put_seldom_writes_to_counters_that_all_executors_share() {
    let group = Group::formed(1, &["-shards=4", "-executors=4"]);
    for flags in [
        ["-protocol=native", "-concurrency=4096"],
        ["-protocol=http", "-concurrency=64"],
    ] {
        let writes = for_each_put(&group[0], "curia.crossing.shared_writes", &flags);
        assert!(writes > 0.0 && writes <= 0.1, "{flags:?}: {writes}");
    }
}

#[test]
fn a_token_for_one_folder_suffices_and_a_large_set_needs_visible_room() {
    let group = acl::guarded_with(1, json!({}), &["-set=limits.memory_mb=200"]);
    let server = &group[0];
    let token = acl::bearer(
        server,
        "team",
        r#"key_prefix "team a?/" { policy = "write" }"#,
    );
    server.put_true(&acl::with("/v1/kv/team%20a%3F/mine", ROOT), "");
    let team = ["-token", &token, "-prefix=team a?"];
    assert_refused(server, &team[..2], "-prefix");
    for protocol in PROTOCOLS {
        let index = || server.get_ok(&acl::with("/v1/kv/?keys", ROOT)).index();
        let before = index();
        let report = report(server, &[&team[..], &[protocol]].concat());
        assert!(index() - before > 20 + report["Succeeded"].as_u64().unwrap());
    }

    // Each key takes 256 KiB, and the server has room for about 60 MiB.
    let large =
        |more: &[&'static str]| [&team[..], &["-value-bytes=262080", "-rate=50"], more].concat();
    report(server, &large(&["-keys=16"]));
    assert_refused(server, &large(&["-keys=17"]), "operator:read");
    report(server, &large(&["-keys=17", "-token", ROOT]));
    assert_refused(
        server,
        &large(&["-keys=40", "-token", ROOT]),
        "of free memory",
    );
    assert_eq!(keys(server), ["team a?/mine"]);

    let running = measuring(&group, &team);
    let path = format!("/v1/acl/token/{}", acl::accessor(server, &token));
    server.delete_true(&acl::with(&path, ROOT));
    running.signal(libc::SIGINT);
    running.wait_for_output("curia kv delete -recurse 'team a?/curia-benchmark-");
}

#[test]
fn a_stall_counts_for_every_request_that_was_due_and_a_restart_leaves_no_key() {
    let mut group = Group::formed(1, &[]);
    let mut running = measuring(&group, &["-op=get", "-concurrency=1", "-duration=3s"]);
    group[0].pause();
    thread::sleep(Duration::from_secs(2));
    group[0].resume();
    running.wait_for_output("fell behind");
    // Counted from its sending, only one request would be slow.
    let output = running.wait().1;
    assert!(
        report_in(&output)["LatencyMs"]["P99"].as_f64().unwrap() > 1000.0,
        "{output}"
    );

    let running = measuring(&group, &["-protocol=native"]);
    group[0].kill();
    running.signal(libc::SIGINT);
    running.wait_for_output("removing keys");
    group[0].start();
    running.wait_for_output("The keys are removed");
    assert_eq!(keys(&group[0]), [""; 0]);
}

#[test]
fn the_limits_of_an_agent_are_reported() {
    let config = json!({
        "http_config": {"block_endpoints": ["/v1/native"]},
        "limits": {"kv_max_value_size": 1000, "request_limits": {"mode": "enforcing", "read_rate": 5}},
    });
    let group = acl::configured(1, &config);
    assert_refused(&group[0], &["-protocol=native"], "Use -protocol=http");
    assert_refused(
        &group[0],
        &["-value-bytes=1001"],
        "cannot write the keys: 413",
    );
    let outcome = run(&group[0], &["-op=get", "-rate=1000", "-format=pretty"]);
    assert_eq!(outcome.code, Some(1));
    assert!(
        outcome
            .out
            .starts_with("Succeeded  Failed  Per second  p50 ms"),
        "{outcome:?}"
    );
    assert!(
        outcome.out.contains("failed: refused at a limit"),
        "{outcome:?}"
    );
    assert!(
        outcome.err.contains("of 200 requests failed"),
        "{outcome:?}"
    );
}

#[test]
fn an_audit_log_at_any_agent_on_the_way_needs_a_flag() {
    let audit = r#"-hcl=audit { enabled = true writes_only = true }"#;
    for (of_server, of_client) in [(&[audit][..], &[][..]), (&[], &[audit])] {
        let group = Group::formed(1, of_server);
        let join = format!("-retry-join={}", group.ip(0));
        let mut agent = group.client(4, "a", "a", &[of_client, &[&join]].concat());
        agent.start();
        agent.put_until_true("/v1/kv/a", "");
        assert_refused(&agent, &[], "give -allow-audit");
        assert_eq!(agent.get_ok("/v1/kv/?keys").json(), json!(["a"]));
        report(&agent, &["-allow-audit", "-rate=100"]);
    }
}
