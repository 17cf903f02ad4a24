//! Tests of standbys and `curia migrate`. A second cluster of curia stands in for Consul; `scripts/test-migrate` has the real one.

mod interrupts;
mod ports;
mod registrations;

use std::{
    fs,
    io::{Read, Write},
    net::{IpAddr, Shutdown, TcpStream},
    thread,
    time::Duration,
};

use serde_json::{Value, json};

use crate::{
    cli_support::{curia, finish, quoted},
    cluster::{
        acl::{self, ROOT},
        check,
        group::Group,
        server::Server,
        wait_for,
    },
    links::client_agents::{client, holder, lock, wait_for_serf_health, wait_until},
};

const ATTEMPT: &str = "/v1/operator/migration/attempt";

/// The report by which a standby without services and checks confirms `attempt`. In a rehearsal it has their list.
fn confirmation(attempt: &Value, client: &Server, address: IpAddr) -> String {
    let is_rehearsal = attempt["IsRehearsal"] == true;
    let list = if is_rehearsal {
        "registrations=0/1:;"
    } else {
        ""
    };
    json!({"Attempt": attempt["Number"], "NodeID": client.node_id(), "Address": address, "Problem": list}).to_string()
}

/// Both clusters, and one machine with the old client and its standby.
struct Fleet {
    standby: Server,
    old_client: Server,
    old: Group,
    new: Group,
}

impl Fleet {
    fn new(new_flags: &[&str]) -> Self {
        let (old, new) = (Group::formed(1, &[]), Group::formed(1, new_flags));
        let old_client = client(&old, 4, "app", 0, &[]);
        wait_for_serf_health(&old[0], "app", "passing");
        let dir = old.home().join("consul");
        fs::create_dir_all(dir.join("services")).unwrap();
        fs::write(dir.join("node-id"), old_client.node_id()).unwrap();
        let service = json!({"Service": {"ID": "web", "Service": "web", "Port": 80}});
        fs::write(dir.join("services/web"), service.to_string()).unwrap();
        let flags = [
            format!("-retry-join={}", new.ip(0)),
            format!("-advertise={}", old.ip(4)),
            "-set=http_config.allow_write_http_from=127.0.0.1/32".to_owned(),
            format!("-set=standby.consul_http_addr={}", old_client.at(8500)),
            format!("-set=standby.consul_dns_addr={}", old_client.at(8600)),
            format!("-set=standby.consul_data_dir={}", dir.display()),
        ];
        let mut standby = new.client(4, "app", "standby", &flags.each_ref().map(|it| &**it));
        standby.start();
        standby.wait_for_log("listed as a standby");
        Self {
            standby,
            old_client,
            old,
            new,
        }
    }

    /// Whether the command has succeeded, and all that it has printed.
    fn migrate(&self, words: &[&str]) -> (bool, String) {
        let new = format!("-http-addr={}", self.new[0].http_address());
        let old = format!("-consul-addr={}", self.old[0].http_address());
        let addresses = [&*new, &*old];
        let addresses = &addresses[..if words[0] == "remove" { 1 } else { 2 }];
        let done = finish(
            curia(&[&["migrate", words[0]], addresses, &words[1..]].concat()),
            "",
        );
        (
            done.code == Some(0),
            format!("{done:?}").replace("\\\"", "\""),
        )
    }

    fn fails(&self, words: &[&str], why: &str) {
        let (is_done, text) = self.migrate(words);
        assert!(!is_done && text.contains(why), "{why}: {text}");
    }

    /// How many of the standby's threads have `CAP_DAC_READ_SEARCH` in any set but the bounding one. Root starts with it.
    fn threads_that_read_all_files(&self) -> usize {
        const CAP_DAC_READ_SEARCH: u64 = 1 << 2;
        let has_it = |line: &str| {
            line.starts_with("Cap")
                && !line.starts_with("CapBnd")
                && u64::from_str_radix(&line["CapEff:\t".len()..], 16).unwrap()
                    & CAP_DAC_READ_SEARCH
                    != 0
        };
        let threads = fs::read_dir(format!("/proc/{}/task", self.standby.pid()));
        let statuses = threads.unwrap().map(|it| it.unwrap().path().join("status"));
        let statuses = statuses.filter_map(|path| fs::read_to_string(path).ok());
        statuses.filter(|it| it.lines().any(has_it)).count()
    }

    /// Opens an attempt that no command drives, and waits until the standby has confirmed it.
    fn hold(&self, timeout_ms: u64) -> u64 {
        let number = self.new[0].document(ATTEMPT).unwrap()["Number"]
            .as_u64()
            .unwrap()
            + 1;
        let attempt = json!({"Number": number, "TimeoutMs": timeout_ms});
        self.new[0]
            .http()
            .document("PUT", ATTEMPT, &attempt)
            .unwrap();
        wait_until(&self.new[0], "/v1/operator/migration/status", |status| {
            status["Standbys"][0]["Attempt"] == number
        });
        number
    }
}

/// Sends a request as it is typed. The response is read to the end of the connection.
fn send(agent: &Server, line: &str, connection: &str) -> impl FnOnce() -> String + use<> {
    let mut socket = TcpStream::connect(agent.at(8500)).unwrap();
    let head = format!(
        "{line} HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\nConnection: {connection}\r\n\r\n"
    );
    socket.write_all(head.as_bytes()).unwrap();
    if connection == "close" {
        socket.shutdown(Shutdown::Write).unwrap();
    }
    move || {
        let mut response = String::new();
        socket.read_to_string(&mut response).unwrap();
        response
    }
}

#[test]
fn a_fleet_switches_with_its_locks_and_open_requests() {
    let mut fleet = Fleet::new(&[]);
    let session = lock(&fleet.standby, "lock");
    assert_eq!(holder(&fleet.old[0], "lock"), session);
    let quoted = send(
        &fleet.standby,
        r#"GET /v1/catalog/nodes?filter=Node=="app""#,
        "close",
    )();
    assert!(
        quoted.contains("X-Consul-Index: ") && quoted.contains(r#""Node":"app""#),
        "{quoted}"
    );
    let row = fleet.standby.document("/v1/kv/lock").unwrap();
    assert!(
        fleet
            .standby
            .http()
            .put("/v1/kv/watched", b"")
            .unwrap()
            .is_true()
    );
    let index = fleet.standby.document("/v1/kv/watched").unwrap()[0]["ModifyIndex"].clone();
    let watch = send(
        &fleet.standby,
        &format!("GET /v1/kv/watched?raw&index={index}&wait=90s"),
        "keep-alive",
    );

    // Its client has closed its sending side.
    let ended = send(
        &fleet.standby,
        &format!("GET /v1/kv/watched?index={index}&wait=10m"),
        "close",
    )();
    assert!(ended.starts_with("HTTP/1.1 200"), "{ended}");

    fs::write(fleet.standby.data.join("watches.sock"), "").unwrap();
    if !curia_testing::lacks_root("the files of other users") {
        assert!(fleet.threads_that_read_all_files() <= 1);
    }
    let (is_ready, text) = fleet.migrate(&["check"]);
    assert!(is_ready && text.contains("Expect a pause"), "{text}");
    assert_eq!(fleet.new[0].http().get("/v1/kv/lock").unwrap().status, 404);
    let http = fleet.standby.http();
    let (written, text) = thread::scope(|scope| {
        let switching = scope.spawn(|| fleet.migrate(&["switch", "-fence=exit 3"]));
        let put = |key: &usize| {
            http.put(&format!("/v1/kv/k/{key}?cas=0"), b"")
                .unwrap()
                .is_true()
        };
        let written = (0..)
            .take_while(|_| !switching.is_finished())
            .inspect(|key| assert!(put(key)));
        (written.count(), switching.join().unwrap().1)
    });
    assert!(
        text.contains("on curia, but:\\n  the fence command failed"),
        "{text}"
    );
    fleet.old_client.kill();
    fleet.old[0].kill();

    let keys = fleet.standby.document("/v1/kv/k/?keys").unwrap();
    assert_eq!(keys.as_array().unwrap().len(), written);
    assert_eq!(fleet.standby.document("/v1/kv/lock").unwrap(), row);
    assert!(
        fleet
            .standby
            .http()
            .put("/v1/kv/watched", b"changed")
            .unwrap()
            .is_true()
    );
    let woken = watch();
    assert!(
        woken.starts_with("HTTP/1.1 200") && woken.contains("Connection: close"),
        "{woken}"
    );
    wait_until(&fleet.new[0], "/v1/catalog/service/web", |all| {
        all[0]["Node"] == "app"
    });
    fleet.fails(&["switch", "-no-fence"], "has already taken over");
    assert_eq!(fleet.threads_that_read_all_files(), 0);

    fleet.standby.kill();
    fleet.standby.start();
    wait_for("the agent", || {
        check(
            fleet.standby.document("/v1/agent/service/web").is_ok(),
            String::new,
        )
    });
    assert_eq!(holder(&fleet.standby, "lock"), session);
    assert_eq!(fleet.threads_that_read_all_files(), 0);
}

#[test]
fn a_standby_starts_first_and_keeps_requests_until_consuls_client_answers() {
    let mut fleet = Fleet::new(&[]);
    fleet.standby.kill();
    fleet.old_client.kill();
    let taken = fleet.standby.take_port(8500);
    let start_waiting = |standby: &mut Server| {
        let before = standby.log_text().len();
        standby.start();
        wait_for("the standby", || {
            check(
                standby.log_text()[before..].contains("waiting for"),
                String::new,
            )
        });
    };
    start_waiting(&mut fleet.standby);
    fleet.standby.stop();
    // It asks curia first, but does not depend on an answer.
    fleet.new[0].pause();
    start_waiting(&mut fleet.standby);
    drop(taken);
    wait_for("its port", || {
        TcpStream::connect(fleet.standby.at(8500)).map_err(|error| error.to_string())
    });
    let kept = send(&fleet.standby, "PUT /v1/kv/kept", "close");
    fleet.old_client.start();
    assert!(kept().ends_with("true"));
    fleet.old[0].document("/v1/kv/kept").unwrap();
}

#[test]
fn renewals_pass_during_a_hold_that_the_leader_confirms_and_reach_curia() {
    let mut fleet = Fleet::new(&[]);
    let (http, checks) = (fleet.standby.http(), fleet.old.home().join("consul/checks"));
    fs::create_dir_all(checks.join("state")).unwrap();
    // The stand-in for Consul's client does not write Consul's files.
    let store_status = |id: &str, status: &str| {
        let stored = json!({"CheckID": id, "Status": status, "Expires": u32::MAX});
        fs::write(checks.join("state").join(id), stored.to_string()).unwrap();
    };
    for id in ["carried", "repeated"] {
        let given = json!({"Name": id, "TTL": "1h"});
        (http.send(
            "PUT",
            "/v1/agent/check/register",
            given.to_string().as_bytes(),
        ))
        .unwrap();
        let stored = json!({"Check": {"CheckID": id, "Name": id}, "ChkType": given});
        fs::write(checks.join(id), stored.to_string()).unwrap();
        store_status(id, "passing");
    }
    let renewal = format!("/v1/session/renew/{}", lock(&fleet.standby, "lock"));

    let number = fleet.hold(300_000);
    assert_eq!(http.put(&renewal, b"").unwrap().status, 200);
    fleet.new[0].pause();
    wait_for("a renewal that is held", || {
        let mut socket = TcpStream::connect(fleet.standby.at(8500)).unwrap();
        write!(socket, "PUT {renewal} HTTP/1.1\r\nHost: h\r\n\r\n").unwrap();
        (socket.set_read_timeout(Some(Duration::from_secs(1)))).unwrap();
        check(socket.read(&mut [0]).is_err(), String::new)
    });
    fleet.new[0].resume();
    wait_for("the abort", || {
        let answer = fleet.new[0].http().delete(&format!("{ATTEMPT}/{number}"));
        check(answer.is_ok_and(|it| it.status == 200), String::new)
    });

    let number = fleet.hold(300_000);
    let archive = fleet.old[0].http().get("/v1/snapshot").unwrap().body;
    let warned = http.put("/v1/agent/check/warn/carried", b"").unwrap();
    assert_eq!(warned.status, 200);
    store_status("carried", "warning");
    fleet.old_client.pause();
    let interrupted = send(&fleet.standby, "PUT /v1/agent/check/fail/repeated", "close");
    let route = format!("/v1/operator/migration/snapshot/{number}?grace=1h");
    fleet.new[0].http().send("PUT", &route, &archive).unwrap();
    assert!(interrupted().starts_with("HTTP/1.1 200"));
    let checks = wait_until(&fleet.standby, "/v1/agent/checks", |_| true);
    let statuses = ["carried", "repeated"].map(|id| checks[id]["Status"].clone());
    assert_eq!(statuses, ["warning", "critical"]);
}

#[test]
fn the_verdict_names_late_writes_and_a_machine_that_has_died() {
    let fleet = Fleet::new(&[]);
    let dead = client(&fleet.old, 5, "dead", 0, &[]);
    wait_for_serf_health(&fleet.old[0], "dead", "passing");
    let (new, address) = (fleet.new[0].http(), fleet.old[0].http_address());
    // Its standby confirms every attempt, and never becomes an agent.
    let confirm = || {
        let attempt = fleet.new[0].document(ATTEMPT).unwrap();
        let report = confirmation(&attempt, &dead, fleet.old.ip(5));
        let route = "/v1/operator/migration/standby/dead";
        new.put(route, report.as_bytes()).unwrap();
    };
    confirm();
    let program = quoted(curia(&[]).get_program());
    // It stops nothing.
    let fence = |key| format!("-fence={program} kv put -http-addr={address} {key} 1");
    let (is_done, text) = thread::scope(|scope| {
        let switching = scope.spawn(|| fleet.migrate(&["switch", "-timeout=60s", &fence("late")]));
        while !switching.is_finished() {
            confirm();
            thread::sleep(Duration::from_millis(50));
        }
        switching.join().unwrap()
    });
    assert!(!is_done, "{text}");
    for why in [
        "still has the leader",
        r#"repeat the changes in curia: ["late"]"#,
        r#"registers again; read their logs: ["dead"]"#,
    ] {
        assert!(text.contains(why), "{why}: {text}");
    }
    wait_until(&fleet.new[0], "/v1/health/node/dead", |it| *it == json!([]));

    fleet.fails(
        &["switch", &(fence("again") + "; false")],
        "was not compared",
    );
    fleet.old[0].document("/v1/kv/again").unwrap();
}

#[test]
fn a_switch_that_would_lose_consuls_tokens_is_refused() {
    let old = acl::guarded(1, json!({}));
    let new = acl::guarded_with(1, json!({}), &["-set=primary_datacenter=dc0"]);
    let flags = [
        format!("-http-addr={}", new[0].http_address()),
        format!("-consul-addr={}", old[0].http_address()),
        format!("-token={ROOT}"),
    ];
    for (step, fence) in [("check", "-fence=true"), ("switch", "-no-fence")] {
        let words = [
            "migrate",
            step,
            fence,
            "-allow-drops",
            &flags[0],
            &flags[1],
            &flags[2],
        ];
        let done = finish(curia(&words), "");
        assert!(done.err.contains("whose tokens would replace"), "{done:?}");
    }
}

#[test]
fn a_standby_holds_across_its_restart_until_the_servers_abort() {
    let mut fleet = Fleet::new(&[]);
    let number = fleet.hold(300_000);
    fleet.fails(&["check"], "is under way");
    fleet.new[0].pause();
    fleet.standby.kill();
    fleet.standby.start();
    let stale = || {
        fleet
            .standby
            .http()
            .get("/v1/kv/held?stale")
            .map(|it| it.status)
    };
    wait_for("the standby", || {
        check(matches!(stale(), Ok(404)), String::new)
    });
    let held = send(&fleet.standby, "PUT /v1/kv/held", "close");
    assert!((0..20).all(|_| matches!(stale(), Ok(404))));
    fleet.new[0].resume();
    wait_for("the abort", || {
        let answer = fleet.new[0].http().delete(&format!("{ATTEMPT}/{number}"));
        check(answer.is_ok_and(|it| it.status == 200), String::new)
    });
    assert!(held().ends_with("true"));

    fleet.hold(5000);
    assert!(send(&fleet.standby, "PUT /v1/kv/released", "close")().ends_with("true"));
    assert_eq!(fleet.new[0].document(ATTEMPT).unwrap()["Phase"], "aborted");
    assert_eq!(
        fleet.old[0].document("/v1/kv/?keys").unwrap(),
        json!(["held", "released"])
    );

    // Without the servers' decision, a request fails at its time limit and is never sent.
    fleet.hold(8000);
    fleet.new[0].kill();
    let late = send(&fleet.standby, "PUT /v1/kv/late", "close")();
    assert!(late.contains("the request was not applied"), "{late}");
    assert_eq!(fleet.old[0].http().get("/v1/kv/late").unwrap().status, 404);

    fleet.new[0].start();
    fleet
        .standby
        .put_through_elections("/v1/kv/after-restart", b"");

    // A new leader does not wait for the timeout.
    fleet.hold(300_000);
    fleet.new[0].kill();
    fleet.new[0].start();
    fleet.standby.put_through_elections("/v1/kv/inherited", b"");

    fleet.standby.kill();
    fleet
        .standby
        .flags
        .retain(|flag| !flag.contains("standby."));
    fleet.standby.start();
    fleet.standby.wait_for_log("keep the standby block");
}

#[test]
fn the_check_names_what_stands_in_the_way() {
    Fleet::new(&["-shards=2"]).fails(&["check"], "has several shards");
    let mut fleet = Fleet::new(&[]);
    let through_standby = format!("-consul-addr={}", fleet.standby.at(8500));
    fleet.fails(&["check", &through_standby], "this is a standby");
    let itself = format!("-consul-addr={}", fleet.new[0].http_address());
    fleet.fails(
        &["switch", "-no-fence", &itself],
        "is no live client of the cluster",
    );
    let unknown = br#"{"Name": "only-in-consul"}"#;
    (fleet
        .standby
        .http()
        .send("PUT", "/v1/agent/service/register", unknown))
    .unwrap();
    fleet.fails(&["check"], r#"with SIGHUP: ["only-in-consul"]"#);
    fleet.new[0].put_through_elections("/v1/kv/used", b"");
    fleet.fails(&["switch", "-no-fence"], "curia's cluster has keys");
    fleet.new[0].http().delete("/v1/kv/used").unwrap();
    fleet.new[0].put_ok(
        "/v1/config",
        r#"{"Kind": "service-defaults", "Name": "db"}"#,
    );
    fleet.fails(
        &["check"],
        "has config entries, which a switch would discard; to accept that",
    );

    let proxy = json!({"Node": "n", "Address": "192.0.2.1", "Service": {
        "Service": "p", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "web"},
    }});
    let old = fleet.old[0].http();
    old.document("PUT", "/v1/catalog/register", &proxy).unwrap();
    lock(&fleet.old[0], "at-server");
    let disk = br#"{"Name": "disk", "TTL": "1h"}"#;
    old.put("/v1/agent/check/register", disk).unwrap();
    wait_until(&fleet.old[0], "/v1/health/state/critical", |all| {
        all[0]["CheckID"] == "disk"
    });
    fleet.fails(&["check"], r#"end with it: ["disk"]; to accept that"#);
    let checks = fleet.old.home().join("consul/checks");
    let os_service = json!({"Check": {"CheckID": "u", "Name": "u"}, "ChkType": {"OSService": "s", "Interval": 1_000_000_000}});
    fs::create_dir(&checks).unwrap();
    fs::write(checks.join("u"), os_service.to_string()).unwrap();
    let (_, text) = fleet.migrate(&["switch", "-no-fence", "-timeout=61s", "-allow-drops"]);
    for why in [
        r#""app" is not ready: curia cannot take 1"#,
        "service mesh is in use",
        "would get a second holder",
        r#"end with it: ["disk"]"#,
        "these sessions end with it",
        "-timeout must be from",
    ] {
        assert!(text.contains(why), "{why}: {text}");
    }

    fleet.standby.kill();
    assert!(fleet.migrate(&["remove", "app"]).0);
    fleet.fails(&["remove", "app"], "no standby");
    fleet.fails(&["check"], r#"client "app" has no standby"#);

    fs::rename(
        fleet.standby.data.join("standby.json"),
        fleet.standby.data.join("other"),
    )
    .unwrap();
    fleet.standby.start();
    fleet.standby.wait_for_log("is not empty");
}

#[test]
fn a_mistake_in_the_standby_block_is_named() {
    let (http, dir) = (
        "-set=standby.consul_http_addr=",
        "-set=standby.consul_data_dir=/opt/consul",
    );
    for (flags, why) in [
        (
            format!("{http}127.0.0.1:18500"),
            "needs consul_http_addr and consul_data_dir",
        ),
        (
            format!("{dir} {http}127.0.0.1:18500"),
            "needs consul_dns_addr",
        ),
        (
            format!("{dir} {http}127.0.0.1:8500"),
            "listens at 127.0.0.1:8500 itself",
        ),
        (
            format!("{dir} {http}192.0.2.1:8500"),
            "is not a loopback address",
        ),
        (
            format!("{dir} {http}unix://c -server"),
            "only a client agent",
        ),
    ] {
        let words = format!("agent -data-dir=/nonexistent/curia -bind=127.0.0.1 {flags}");
        let done = finish(curia(&Vec::from_iter(words.split(' '))), "");
        assert!(format!("{done:?}").contains(why), "{why}: {done:?}");
    }
}
