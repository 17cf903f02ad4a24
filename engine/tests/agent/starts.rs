//! Tests of starting servers the way the test suites of Consul's client libraries do.
//!
//! The command lines and configuration files come from the suites of python-consul, py-consul and
//! node-consul. Real processes are started from a directory of files or from flags, several side by side,
//! polled until there is a leader, and stopped with SIGINT or SIGTERM. Also tested is the configuration
//! that only a running server shows: sockets, rules, limits and reloads.

mod host;
mod http_settings;
mod reloads;

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    os::unix::{fs::PermissionsExt, net::UnixStream},
    path::{Path, PathBuf},
    process::{Command, Output},
    sync::{
        atomic::{AtomicU32, Ordering},
        mpsc,
    },
    thread,
};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::{
    CURIA, PATIENCE, check, group::Group, http::Http, must, server::Server, socket_dir,
    use_two_processors, wait_for,
};

/// Runs `curia` in `dir` with exactly these arguments.
fn start(dir: &Path, args: &[&str]) -> Server {
    start_with(dir, args, |_| {})
}

fn start_with(dir: &Path, args: &[&str], prepare: impl FnOnce(&mut Command)) -> Server {
    use_two_processors();
    // Each start has a log of its own, so that no line of an earlier one satisfies a test.
    static STARTS: AtomicU32 = AtomicU32::new(0);
    let name = format!("agent-{}", STARTS.fetch_add(1, Ordering::Relaxed));
    let args = args.iter().map(|arg| (*arg).to_owned()).collect();
    let mut agent = Server::new(dir, &name, Ipv4Addr::LOCALHOST.into(), args);
    agent.program = vec![CURIA.into()];
    must(agent.start_with(|command| {
        // Meant for clients of other servers: this one's watches ask it by HTTP.
        command.env("CONSUL_HTTP_SSL", "true");
        prepare(command.current_dir(dir));
    }));
    agent
}

fn dir() -> TempDir {
    TempDir::with_prefix_in("starts ", env!("CARGO_TARGET_TMPDIR")).unwrap()
}

fn write(dir: &Path, name: &str, text: impl ToString) -> PathBuf {
    let path = dir.join(name);
    fs::write(&path, text.to_string()).unwrap();
    path
}

fn reserved_ports<const N: usize>() -> [u16; N] {
    [(); N].map(|()| curia_harness::network::reserve_port().port())
}

fn http(port: u16) -> Http {
    Http::new(SocketAddr::from(([127, 0, 0, 1], port)), PATIENCE)
}

/// Polls `/v1/status/leader` as the suites do.
fn wait_for_leader(http: &Http) -> String {
    wait_for("a leader", || {
        let answer = http
            .get("/v1/status/leader")
            .map_err(|error| format!("{error:?}"))?;
        match answer.text().trim() {
            "\"\"" => Err("none yet".to_owned()),
            leader => Ok(leader.to_owned()),
        }
    })
}

fn writes_and_reads(http: &Http) {
    assert!(http.put("/v1/kv/a", b"1").unwrap().is_true());
    assert_eq!(http.get("/v1/kv/a?raw").unwrap().text(), "1");
}

fn curia(args: &[&str]) -> Output {
    Command::new(CURIA).args(args).output().unwrap()
}

/// Exit code, standard output and standard error.
fn code_and_output(output: &Output) -> (Option<i32>, String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (
        output.status.code(),
        text(&output.stdout),
        text(&output.stderr),
    )
}

#[test]
fn python_consuls_dev_server_in_a_directory_of_configuration_files() {
    let dir = dir();
    let [http_port, rpc, serf_lan, serf_wan, server] = reserved_ports();
    let config = json!({"ports": {
        "http": http_port, "rpc": rpc, "serf_lan": serf_lan, "serf_wan": serf_wan,
        "server": server, "dns": -1,
    }});
    write(dir.path(), "config.json", config);
    let args = ["agent", "-dev", "-bind=127.0.0.1", "-config-dir=."];
    let agent = start(dir.path(), &args);
    let http = http(http_port);
    let leader = wait_for_leader(&http);
    assert_eq!(leader, format!("\"127.0.0.1:{server}\""));
    writes_and_reads(&http);
    agent.end(libc::SIGINT);
    wait_for("the end of its port", || {
        let answer = http.get("/v1/status/leader");
        check(answer.is_err(), || format!("{answer:?}"))
    });
}

#[test]
fn py_consuls_dev_server_with_more_keys_ended_by_sigterm() {
    let dir = dir();
    let [http_port, serf_lan, serf_wan, server] = reserved_ports();
    let config = json!({
        "ports": {
            "http": http_port, "serf_lan": serf_lan, "serf_wan": serf_wan, "server": server, "dns": -1,
            "grpc": -1, "https": -1,
        },
        "performance": {"raft_multiplier": 1},
        "enable_script_checks": true,
        "enable_debug": true,
        "log_file": "curia.log",
    });
    write(dir.path(), "config.json", config);
    let args = ["agent", "-dev", "-bind=127.0.0.1", "-config-dir=."];
    let agent = start(dir.path(), &args);
    let http = http(http_port);
    wait_for_leader(&http);
    writes_and_reads(&http);
    // Its warnings come before that.
    agent.wait_for_log("Consul agent running!");
    // Nothing that is read stays without an effect, here.
    assert!(
        !agent.log_text().contains("in this build"),
        "{}",
        agent.log_text()
    );
    // One warning for each key that means nothing here, and none for what is not wanted.
    let warned = agent
        .log_text()
        .matches("has no effect on a curia agent")
        .count();
    assert_eq!(warned, 1, "{}", agent.log_text());
    // Also with a thread for the log's file, which must not be the one that dies of the signal.
    agent.end(libc::SIGTERM);
    let log = fs::read_to_string(dir.path().join("curia.log")).unwrap();
    let warned = log.matches("has no effect on a curia agent").count();
    assert_eq!(warned, 1, "{log}");
}

/// A stalled reader of standard output must not block the executors.
#[test]
fn a_reader_of_the_log_that_stalls_costs_lines_and_no_answers() {
    let dir = dir();
    let [http_port] = reserved_ports();
    let port = format!("-http-port={http_port}");
    let args = [
        "agent",
        "-dev",
        "-server-port=-1",
        "-log-level=debug",
        &port,
    ];
    let (reader, writer) = std::io::pipe().unwrap();
    let agent = start_with(dir.path(), &args, |command| {
        command.stdout(writer);
    });
    let output = BufReader::new(reader);
    let http = http(http_port);
    wait_for_leader(&http);
    // Each is logged with its URL: in total more than twice the log queue
    // (`engine/process/cli/src/logging/writer.rs`).
    let path = format!("/v1/status/leader?{}", "x".repeat(12_000));
    for _ in 0..800 {
        assert_eq!(http.get(&path).unwrap().status, 200);
    }

    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        for line in output.lines().map_while(Result::ok) {
            if line.contains("lines were dropped here") {
                let _ = sender.send(line);
            }
        }
    });
    let gap = receiver
        .recv_timeout(PATIENCE)
        .expect("it says what is missing");
    assert!(gap.contains(": dropped_count="), "{gap}");
    agent.end(libc::SIGINT);
}

#[test]
fn node_consuls_servers_four_side_by_side() {
    let dir = dir();
    let group = Group::empty();
    let agents: Vec<_> = (0..4)
        .map(|at| {
            let (name, ip) = (format!("node{at}"), group.ip(at).to_string());
            let own = dir.path().join(&name);
            fs::create_dir(&own).unwrap();
            let config = json!({
                "primary_datacenter": "dc1", "acl": {"enabled": false}, "enable_script_checks": true,
            });
            let config = write(&own, "config.json", config);
            let (data, pid) = (own.join(&name).join("data"), own.join(&name).join("pid"));
            let args = [
                "agent", "-node", &name, "-datacenter", "dc1", "-bind", &ip, "-client", &ip,
                "-bootstrap", "-server", "-config-file", config.to_str().unwrap(), "-data-dir",
                data.to_str().unwrap(), "-pid-file", pid.to_str().unwrap(),
            ];
            (start(&own, &args), ip, pid, name)
        })
        .collect();
    for (agent, ip, pid, name) in &agents {
        let http = Http::new(format!("{ip}:8500").parse().unwrap(), PATIENCE);
        assert_eq!(wait_for_leader(&http), format!("\"{ip}:8300\""));
        writes_and_reads(&http);
        let this = http.get("/v1/agent/self").unwrap().json();
        assert_eq!(this["Config"]["NodeName"], Value::from(name.as_str()));
        let written = fs::read_to_string(pid).unwrap();
        assert_eq!(written.trim(), agent.pid().to_string());
    }
    for (agent, ip, pid, _) in agents {
        agent.end(libc::SIGINT);
        assert!(!pid.exists(), "the pid file goes with the server");
        // The kernel takes a dead process's rings apart in the background, and its sockets with them.
        wait_for("the end of its port", || {
            let connected = TcpStream::connect(format!("{ip}:8500"));
            check(connected.is_err(), || "somebody listens".into())
        });
    }
}

/// Servers on one address may name each other by their gossip ports, as Consul servers on one
/// machine do, both at bootstrap and in a later join.
#[test]
fn servers_on_one_address_join_by_their_gossip_ports() {
    let (dir, group) = (dir(), Group::empty());
    let ip = group.ip(0);
    // The first has Consul's usual ports, and listens at none for gossip.
    let port = |at: u16, usual: u16| 10_000 * at + usual;
    let seeds = [
        vec![port(1, 8301)],
        // Nobody is at 9.
        vec![port(0, 8301), 9],
        // It knows of the first from the second only.
        vec![port(1, 8301)],
    ];
    // The port of the last belongs to somebody else, which stops no start.
    let _taken = TcpListener::bind((ip, port(2, 8301))).unwrap();
    let agents: Vec<_> = (0..3)
        .zip(seeds)
        .map(|(at, seeds)| {
            let own = dir.path().join(format!("node{at}"));
            fs::create_dir(&own).unwrap();
            let ports = match at {
                0 => json!({}),
                _ => json!({
                    "http": port(at, 8500), "server": port(at, 8300), "serf_lan": port(at, 8301),
                }),
            };
            let seeds: Vec<String> = seeds.iter().map(|port| format!("{ip}:{port}")).collect();
            let config = json!({
                "server": true, "bootstrap_expect": 3, "node_name": format!("node{at}"),
                "bind_addr": ip.to_string(), "client_addr": ip.to_string(), "data_dir": "data",
                "ports": ports, "retry_join": seeds, "executors": 1, "log": {"segment_mb": 4},
            });
            write(&own, "config.json", config);
            let agent = start(&own, &["agent", "-config-file", "config.json"]);
            let http = Http::new(SocketAddr::new(ip, port(at, 8500)), PATIENCE);
            (agent, http)
        })
        .collect();
    for (_, http) in &agents {
        wait_for_leader(http);
        let peers = http.get("/v1/status/peers").unwrap().json();
        assert_eq!(peers.as_array().map(Vec::len), Some(3), "{peers}");
    }
    let unanswered = format!("-retry-join={ip}:9: no server answers there yet");
    let taken = "already in use by another process";
    for ((agent, _), said) in agents[1..].iter().zip([&*unanswered, taken]) {
        agent.wait_for_log(said);
    }
    for (_, http) in &agents {
        for (port, status) in [(port(0, 8301), 200), (port(1, 8301), 200), (9, 500)] {
            let joined = http.put(&format!("/v1/agent/join/{ip}:{port}"), b"");
            assert_eq!(joined.unwrap().status, status, "{port}");
        }
    }
}

/// The entries of `config_entries.bootstrap` are created if they do not exist.
#[test]
fn config_entries_of_the_configuration_are_made_where_they_are_missing() {
    let dir = dir();
    let [http_port, server] = reserved_ports();
    let config = |protocol: &str, other: &str| {
        let text = json!({
            "ports": {"http": http_port, "server": server},
            "config_entries": {"bootstrap": [
                {"kind": "service-defaults", "name": "web", "protocol": protocol},
                {"kind": "service-defaults", "name": other},
            ]},
        });
        write(dir.path(), "config.json", text);
    };
    config("http", "db");
    let args = ["agent", "-dev", "-config-file", "config.json"];
    let agent = start(dir.path(), &args);
    let http = http(http_port);
    wait_for_leader(&http);
    let entry = |name: &str| {
        wait_for(name, || {
            let path = format!("/v1/config/service-defaults/{name}");
            let answer = http.get(&path).map_err(|error| format!("{error:?}"))?;
            check(answer.status == 200, || format!("{answer:?}"))?;
            Ok(answer.json())
        })
    };
    entry("db");
    assert_eq!(entry("web")["Protocol"], "http");

    config("tcp", "api");
    agent.signal(libc::SIGHUP);
    entry("api");
    assert_eq!(entry("web")["Protocol"], "http", "it was there");
    agent.end(libc::SIGINT);
}

#[test]
fn access_control_by_its_old_names_is_enforced() {
    let dir = dir();
    let [http_port, server] = reserved_ports();
    let master = "e95b599e-166e-4d80-88ad-aee76e7ddf19";
    let config = json!({
        "ports": {"http": http_port, "server": server},
        "acl_datacenter": "dc1",
        "acl_default_policy": "deny",
        "acl_master_token": master,
    });
    let config = write(dir.path(), "config.json", config);
    let agent = start(
        dir.path(),
        &["agent", "-dev", "-config-file", config.to_str().unwrap()],
    );
    let http = http(http_port);
    wait_for_leader(&http);
    wait_for("the initial management token", || {
        let own = http.get(&format!("/v1/acl/token/self?token={master}"));
        let own = own.map_err(|why| format!("{why:?}"))?;
        check(own.status == 200, || own.text())
    });
    assert_eq!(http.get("/v1/kv/a").expect("an answer").status, 403);
    let allowed = http.get(&format!("/v1/kv/a?token={master}"));
    assert_eq!(allowed.expect("an answer").status, 404);
    agent.end(libc::SIGINT);
}

#[test]
fn dev_runs_where_only_its_data_directory_is_writable() {
    let dir = dir();
    let [http_port] = reserved_ports();
    let (data, port) = (dir.path().join("data"), format!("-http-port={http_port}"));
    let flag = format!("-data-dir={}", data.display());
    let agent = start_with(
        dir.path(),
        &["agent", "-dev", &flag, &port, "-server-port=-1"],
        |command| {
            command.env("TMPDIR", "/proc");
        },
    );
    wait_for_leader(&http(http_port));
    agent.wait_for_log("agent: Consul agent running!\n");
    agent.wait_for_log("all data is temporary");
    agent.wait_for_log(&format!(
        "dashboard is at http://127.0.0.1:{http_port}/ui/\n"
    ));
    let mut stream = TcpStream::connect(("127.0.0.1", http_port)).unwrap();
    let request = "HEAD /ui/ HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).unwrap();
    let head = std::io::read_to_string(stream).unwrap();
    assert!(
        head.starts_with("HTTP/1.1 200") && head.ends_with("\r\n\r\n"),
        "{head}"
    );
    assert_eq!(fs::read_dir(&data).unwrap().count(), 1);
    agent.end(libc::SIGINT);
    assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
}

#[test]
fn dev_leaves_data_alone_that_a_server_needs() {
    let dir = dir();
    let [http_port] = reserved_ports();
    let data = dir.path().join("data");
    let port = format!("-http-port={http_port}");
    let flag = format!("-data-dir={}", data.display());
    // As Consul's container image starts it: with a data directory that -dev does not need.
    let agent = start(
        dir.path(),
        &["agent", "-dev", &flag, &port, "-server-port=-1"],
    );
    wait_for_leader(&http(http_port));
    agent.wait_for_log("nothing is kept in");
    agent.end(libc::SIGINT);
    assert!(!data.exists());

    fs::create_dir(&data).unwrap();
    fs::write(data.join("identity.json"), "{}").unwrap();
    let (code, _, error) = code_and_output(&curia(&["agent", "-dev", &flag]));
    assert_eq!(code, Some(1));
    assert!(
        error.contains("-dev and -data-dir exclude each other"),
        "{error}"
    );
}

#[test]
fn validate_says_valid_or_all_that_is_wrong() {
    let dir = dir();
    let good = write(
        dir.path(),
        "good.hcl",
        "data_dir = \"/nonexistent\"\nserver = true\nbind_addr = \"127.0.0.1\"\nlicense_path = \"x\"\nservice {\n  name = \"web\"\n}\n",
    );
    let good = good.to_str().unwrap();
    let (code, out, error) = code_and_output(&curia(&["validate", good]));
    assert_eq!((code, &*out), (Some(0), "Configuration is valid!\n"));
    assert_eq!(
        error,
        format!("{good}: license_path: has no effect on a curia agent\n")
    );
    let (code, out, error) = code_and_output(&curia(&["validate", "-quiet", good]));
    assert_eq!((code, &*out, &*error), (Some(0), "", ""));

    write(
        dir.path(),
        "worse.json",
        "{\"ports\": {\"htp\": 1}, \"service\": {\"port\": -1}}",
    );
    write(dir.path(), "worst.json", "{");
    let (code, out, error) = code_and_output(&curia(&["validate", dir.path().to_str().unwrap()]));
    assert_eq!((code, &*out), (Some(1), ""));
    let at = |name: &str| dir.path().join(name).display().to_string();
    assert_eq!(
        error,
        format!(
            "Config validation failed: 4 errors:\n  \
             * {}: ports.htp: unknown key (did you mean ports.http?)\n  \
             * {}: not JSON: EOF while parsing an object at line 1 column 1\n  \
             * {}: service.port: must be a whole number from 0 to 65535\n  \
             * {}: service: a service needs a name\n",
            at("worse.json"),
            at("worst.json"),
            at("worse.json"),
            at("worse.json"),
        )
    );
    let bare = write(
        dir.path(),
        "bare.conf",
        "server = true bind_addr = \"127.0.0.1\"",
    );
    let args = ["validate", "-config-format=hcl", bare.to_str().unwrap()];
    let (code, _, error) = code_and_output(&curia(&args));
    assert_eq!(
        (code, &*error),
        (
            Some(1),
            "Config validation failed: data_dir cannot be empty\n"
        )
    );
    let (code, _, error) = code_and_output(&curia(&["validate"]));
    assert_eq!(
        (code, &*error),
        (
            Some(1),
            "Must specify at least one config file or directory\n"
        )
    );
}
