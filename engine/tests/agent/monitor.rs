//! Tests of the streaming log and metrics endpoints of a real server.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
};

use serde_json::Value;

use crate::{
    cluster,
    cluster::{
        PATIENCE,
        acl::{ROOT, bearer, delete, get, guarded, status_and_text},
        check,
        group::Group,
        server::Server,
        wait_for,
    },
};

/// An answer that goes on.
struct Following {
    status: u16,
    head: String,
    body: BufReader<TcpStream>,
}

impl Following {
    fn of(server: &Server, target: &str) -> Self {
        let mut socket = TcpStream::connect(server.http_address()).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let request = format!("GET {target} HTTP/1.1\r\nHost: s\r\n\r\n");
        socket.write_all(request.as_bytes()).unwrap();
        let mut body = BufReader::new(socket);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(body.read_line(&mut head).unwrap(), 0, "{head}");
        }
        let status = head[9..12].parse().unwrap();
        Self { status, head, body }
    }

    /// The next chunk; `None` behind the last one.
    fn chunk(&mut self) -> Option<String> {
        let mut size = String::new();
        assert_ne!(self.body.read_line(&mut size).unwrap(), 0, "cut off");
        let size = usize::from_str_radix(size.trim(), 16).unwrap();
        let mut chunk = vec![0; size + 2];
        self.body.read_exact(&mut chunk).unwrap();
        chunk.truncate(size);
        (size > 0).then(|| String::from_utf8(chunk).unwrap())
    }

    /// Reads on until there is a line with this text.
    fn line_with(&mut self, text: &str) -> String {
        loop {
            let chunk = self
                .chunk()
                .unwrap_or_else(|| panic!("no line with {text}"));
            if let Some(line) = chunk.lines().find(|line| line.contains(text)) {
                return line.to_owned();
            }
        }
    }
}

fn fire(server: &Server, name: &str) {
    server.put_ok(&format!("/v1/event/fire/{name}"), "");
}

fn wait_until_nobody_follows(server: &Server) {
    wait_for("they are forgotten", || {
        let left = server.metric("curia.http.watches");
        check(left == 0.0, || left.to_string())
    });
}

#[test]
fn the_log_is_read_along_more_finely_than_the_server_keeps_it() {
    let group = Group::formed(1, &["-executors=2", "-log-level=info"]);
    let server = &group[0];
    let mut coarse = Following::of(server, "/v1/agent/monitor?loglevel=warn");
    let mut json = Following::of(server, "/v1/agent/monitor?loglevel=DEBUG&logjson");
    let mut fine = Following::of(server, "/v1/agent/monitor?loglevel=debug");
    assert_eq!(fine.status, 200, "{}", fine.head);
    fire(server, "first");
    let line = fine.line_with("event_name=first");
    assert!(line.contains(" [DEBUG] agent: new user event: "), "{line}");
    let line = json.line_with("event_name=first");
    let line: Value = serde_json::from_str(&line).expect("one object a line");
    assert_eq!(
        (&line["@level"], &line["@module"]),
        (&"debug".into(), &"agent".into())
    );
    assert!(
        !server.log_text().contains("event_name=first"),
        "it keeps info"
    );
    // Once they have gone, no such line is made any more; the one who stays is told nothing of it.
    drop((fine, json));
    fire(server, "second");
    server.signal(libc::SIGHUP);
    server.wait_for_log("configuration reloaded");
    assert!(!server.log_text().contains("event_name="));
    server.signal(libc::SIGTERM);
    let mut reported = String::new();
    while let Some(chunk) = coarse.chunk() {
        reported += &chunk;
    }
    assert!(
        !reported.contains("[DEBUG]") && !reported.contains("[INFO]"),
        "{reported}"
    );
}

#[test]
fn each_request_has_a_line_without_its_token() {
    let group = Group::formed(1, &["-log-level=info"]);
    let server = &group[0];
    let mut log = Following::of(server, "/v1/agent/monitor?loglevel=debug");
    server.http().get("/v1/kv/none?raw&token=s3cret").unwrap();
    let line = log.line_with("url=/v1/kv/none");
    let before = " [DEBUG] agent.http: Request finished: method=GET url=/v1/kv/none?raw&token=<hidden> from=127.";
    assert!(line.contains(before), "{line}");
    let (_, latency) = line.split_once(" latency=").expect("a latency");
    assert!(latency.ends_with("s status=404"), "{line}");
    assert!(
        !server.log_text().contains("Request finished"),
        "it keeps info"
    );
}

/// What dashboards made for Consul draw, where it means something here.
#[test]
fn prometheus_gets_consuls_names() {
    let telemetry =
        "telemetry {\n prometheus_retention_time = \"60s\"\n disable_hostname = true\n}";
    let group = Group::formed(1, &[&format!("-hcl={telemetry}")]);
    let server = &group[0];
    assert!(server.http().put("/v1/kv/a", b"1").unwrap().is_true());
    let metrics = || {
        server
            .http()
            .get("/v1/agent/metrics?format=prometheus")
            .unwrap()
            .text()
    };
    wait_for("an interval has ended", || {
        let text = metrics();
        let nothing_yet = text.contains("consul_kvs_apply{quantile=\"0.99\"} NaN");
        check(!nothing_yet, || text.clone())
    });
    let text = metrics();
    let series: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
    for name in [
        "consul_server_isLeader 1",
        "consul_raft_apply ",
        "consul_raft_commitTime{quantile=\"0.5\"} ",
        "consul_raft_commitTime_count ",
        "consul_raft_leader_dispatchLog{quantile=\"0.9\"} ",
        "consul_raft_leader_lastContact_count 0",
        "consul_raft_state_leader 1",
        "consul_raft_state_candidate 1",
        "consul_members_servers 1",
        "consul_members_clients 0",
        "consul_kvs_apply_count 1",
        "consul_api_http_count{method=\"PUT\",path=\"v1_kv_\"} 1",
        "consul_rpc_request ",
        "consul_runtime_alloc_bytes ",
        "process_cpu_seconds_total ",
        "process_start_time_seconds 1",
    ] {
        assert!(
            series.iter().any(|line| line.starts_with(name)),
            "{name}:\n{text}"
        );
    }
    // Prometheus takes nothing of an answer that says one thing twice.
    let names = series.iter().filter_map(|line| line.rsplit_once(' '));
    let mut names: Vec<&str> = names.map(|(name, _)| name).collect();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), series.len(), "{text}");
    let types = text.lines().filter(|line| line.starts_with("# TYPE "));
    let mut types: Vec<&str> = types.collect();
    let all = types.len();
    types.sort_unstable();
    types.dedup();
    assert_eq!(types.len(), all, "{text}");
}

#[test]
fn requests_for_the_log_that_make_no_sense_are_refused() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    let answer = server
        .http()
        .get("/v1/agent/monitor?loglevel=loud")
        .unwrap();
    assert_eq!(
        status_and_text(&answer),
        (400, "Unknown log level: loud".into())
    );
    let answer = server.http().put("/v1/agent/monitor", b"").unwrap();
    assert_eq!(
        status_and_text(&answer),
        (405, "method PUT not allowed".into())
    );
    wait_until_nobody_follows(server);
}

#[test]
fn the_log_stream_ends_when_its_token_is_revoked() {
    let group = guarded(1, serde_json::json!({}));
    let server = &group.servers[0];
    let reader = bearer(server, "reader", "agent \"s1\" { policy = \"read\" }");
    let path = format!("/v1/agent/monitor?loglevel=debug&token={reader}");
    let mut log = Following::of(server, &path);
    fire_as(server, "first");
    log.line_with("event_name=first");
    let id = cluster::acl::accessor(server, &reader);
    assert!(delete(server, &format!("/v1/acl/token/{id}"), ROOT).is_true());
    fire_as(server, "second");
    while let Some(chunk) = log.chunk() {
        assert!(!chunk.contains("event_name=second"), "{chunk}");
    }
    wait_for("they are forgotten", || {
        let metrics = get(server, "/v1/agent/metrics", ROOT).text();
        let none = "\"Name\":\"curia.http.watches\",\"Value\":0.0";
        check(metrics.contains(none), || metrics)
    });
}

fn fire_as(server: &Server, name: &str) {
    let fired = cluster::acl::put(server, &format!("/v1/event/fire/{name}"), ROOT, "");
    assert_eq!(fired.status, 200);
}

#[test]
fn the_metrics_stream_has_one_line_for_each_interval() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    let mut metrics = Following::of(server, "/v1/agent/metrics/stream");
    let first: Value = serde_json::from_str(&metrics.chunk().unwrap()).unwrap();
    assert!(
        first["Gauges"]
            .as_array()
            .is_some_and(|gauges| gauges.len() > 20)
    );
    for at in 0..3 {
        let put = server.http().put(&format!("/v1/kv/{at}"), b"1");
        assert!(put.unwrap().is_true());
    }
    // The interval may have ended between two of them.
    let mut counted = 0;
    while counted < 3 {
        let line = metrics.chunk().expect("it goes on");
        assert!(line.ends_with('\n'));
        let line: Value = serde_json::from_str(&line).unwrap();
        let samples = line["Samples"].as_array().unwrap();
        let applied = samples.iter().find(|row| row["Name"] == "consul.kvs.apply");
        counted += applied.map_or(0, |row| row["Count"].as_u64().unwrap());
    }
    assert_eq!(counted, 3);
    drop(metrics);
    wait_until_nobody_follows(server);
}

/// A stop waits for those who have not had their last answer, and for the log; it says so in the
/// log when it does not wait any longer. With blocked clients, streams and a check that hangs, it
/// never comes to that.
#[test]
fn a_stop_uses_up_no_grace_however_many_wait() {
    let mut group = Group::formed(1, &["-executors=2"]);
    let server = &group[0];
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = silent.local_addr().unwrap().port();
    let body = format!(
        "{{\"Name\":\"hangs\",\"HTTP\":\"http://127.0.0.1:{port}/\",\"Interval\":\"1s\",\"Timeout\":\"60s\"}}"
    );
    let put = server
        .http()
        .put("/v1/agent/check/register", body.as_bytes());
    assert_eq!(put.unwrap().status, 200);
    let _in_flight = silent.accept().unwrap();
    let waiters: Vec<TcpStream> = (0..100)
        .map(|_| {
            let mut socket = TcpStream::connect(server.http_address()).unwrap();
            let request = "GET /v1/kv/none?index=1000000&wait=60s HTTP/1.1\r\nHost: s\r\n\r\n";
            socket.write_all(request.as_bytes()).unwrap();
            socket
        })
        .collect();
    let mut log = Following::of(server, "/v1/agent/monitor");
    let _metrics = Following::of(server, "/v1/agent/metrics/stream");
    wait_for("all wait", || {
        let waiting = server.metric("curia.waiters");
        check(waiting == 100.0, || waiting.to_string())
    });
    server.signal(libc::SIGINT);
    log.line_with("Gracefully shutting down agent...");
    while log.chunk().is_some() {}
    assert!(group[0].wait_for_exit().success());
    let text = group[0].log_text();
    assert!(text.contains("shutdown complete"), "{text}");
    for given_up in [
        "without waiting for the log",
        "had not taken their last answers",
    ] {
        assert!(!text.contains(given_up), "{text}");
    }
    for mut waiter in waiters {
        let mut answer = String::new();
        waiter.read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with("HTTP/1.1 "), "{answer:?}");
    }
}

#[test]
fn every_stream_tells_a_proxy_not_to_buffer_it() {
    let group = Group::formed(1, &[]);
    let client = crate::links::client_agents::client(&group, 4, "a", 0, &[]);
    for agent in [&group[0], &client] {
        for target in [
            "/v1/kv/a?watch",
            "/v1/agent/monitor",
            "/v1/agent/metrics/stream",
        ] {
            let head = Following::of(agent, target).head.to_lowercase();
            assert!(
                head.contains("\r\nx-accel-buffering: no\r\n"),
                "{target}: {head}"
            );
        }
    }
}
