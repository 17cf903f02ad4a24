//! Tests of `curia-bench hosts` with real servers behind real `sshd`s.

mod network;

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::{Child, Stdio},
    thread,
    time::Duration,
};

use bench::{
    harness::http::{self, Connection},
    measure::load::{Event, Frames, Op, Session, Sessions},
};
use curia_harness::{PATIENCE, poll};
use curia_tls::Connector;
use network::{Kind, Network, ROOT};

use crate::{json, succeeds, text};

fn report_dir() -> PathBuf {
    let mut reports = fs::read_dir(format!("{ROOT}/reports/hosts")).unwrap();
    reports.next().unwrap().unwrap().path()
}

/// Starts a run that does not end by itself, and waits until it has measured its first level.
fn start_long_run(network: &Network, arguments: &str) -> Child {
    let levels = ["2"; 1000].join(",");
    let mut command = network.command(&format!("--seconds=0.5 --in-flight={levels} {arguments}"));
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
    if !lines.any(|line| line.unwrap().contains("2 in flight")) {
        panic!("{}", text(&child.wait_with_output().unwrap()));
    }
    child
}

fn send_signal(child: &Child, signal: i32) {
    // SAFETY: a plain system call on our own child, which is not reaped yet.
    unsafe { libc::kill(child.id() as i32, signal) };
}

/// Asserts that the run fails, leaves nothing behind, and has for each host a line with all these texts.
fn assert_refuses(network: &Network, arguments: &str, refusals: &[&[&str]]) {
    let output = network.command(arguments).output().unwrap();
    let all = text(&output);
    assert_eq!(output.status.code(), Some(1), "{all}");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(errors.lines().count(), refusals.len(), "{all}");
    for (line, refusal) in errors.lines().zip(refusals) {
        assert!(
            refusal.iter().all(|part| line.contains(part)),
            "{refusal:?} in {all}"
        );
    }
    assert!(!all.contains("cluster 1 of"), "{all}");
    network.assert_clean();
}

#[test]
fn three_hosts_are_measured_and_described() {
    let Some(network) = Network::start(&[Kind::Usual, Kind::Busybox, Kind::Usual]) else {
        return;
    };
    let arguments = "--servers=1,3 --shards=2 --protocol=native,http --in-flight=1,16 --seconds=0.3 s1 s2 s3=10.77.0.3";
    succeeds(&network.command(arguments).output().unwrap());
    assert!((1..=3).all(|host| network.folders(host).is_empty()));
    network.assert_clean();

    let raw = json(&report_dir().join("raw.json"));
    let with = |key: &'static str| {
        raw["rows"]
            .as_array()
            .unwrap()
            .iter()
            .filter(move |row| !row[key].is_null())
    };
    assert_eq!(with("subject").count(), 8);
    for row in with("subject") {
        for figure in [
            &row["rate"],
            &row["generator_busy"],
            &row["cost"]["cpu_ns"],
            &row["cost"]["log_bytes"],
        ] {
            assert!(figure.as_f64() > Some(0.0), "{row}");
        }
        assert_eq!(
            row["floor_p50_ns"].as_u64() > Some(0),
            row["in_flight"] == 1,
            "{row}"
        );
    }
    assert_eq!(with("machine").count(), 3);
    assert_eq!(with("round_trips_ns").count(), 4);
    assert_eq!(with("pauses_of").count(), 4);
    let report = fs::read_to_string(report_dir().join("report.md")).unwrap();
    for needed in [
        "host-1 host-2 host-3",
        "curia http 2 shards",
        "Linux ",
        "was read back",
    ] {
        assert!(report.contains(needed), "{needed} in {report}");
    }
    for private in ["10.77.", " s1", ROOT] {
        assert!(!report.contains(private), "{private} in {report}");
    }
    for plot in ["latency.svg", "rate.svg", "throughput.svg"] {
        let svg = fs::read_to_string(report_dir().join(plot)).unwrap();
        assert!(
            report.contains(plot) && svg.contains("curia, HTTP, 2 shards"),
            "{plot}"
        );
    }
}

/// Whether the server port answers the greeting of a native client that has no certificate.
fn greets_a_stranger(address: SocketAddr) -> bool {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut session = Frames.session(address);
    let mut greeting = bytes::BytesMut::new();
    session.greet(&mut greeting);
    stream.write_all(&greeting).unwrap();
    let count = stream.read(session.space()).unwrap_or(0);
    session.received(count);
    session.next(Op::Put, &mut greeting) == Ok(Some(Event::Ready))
}

#[test]
fn a_running_cluster_refuses_clients_without_a_certificate_and_ends_with_curia_bench() {
    let Some(network) = Network::start(&[Kind::Usual]) else {
        return;
    };
    let at = |port| SocketAddr::from(([10, 77, 0, 1], port));
    for signal in [libc::SIGINT, libc::SIGKILL] {
        // Only the closed connection can end the helper before the test gives up.
        let mut bench = start_long_run(&network, "--silence-seconds=3600 s1");
        assert!(network.processes(1).contains(&"curia".into()));
        let folder = fs::metadata(&network.folders(1)[0]).unwrap();
        assert_eq!(folder.permissions().mode() & 0o777, 0o700);
        assert!(!greets_a_stranger(at(18300)));
        let session = Connector::unverified(None).connect("localhost").unwrap();
        let mut https = Connection::open(at(18301), PATIENCE)
            .unwrap()
            .with_tls(session);
        assert!(
            https
                .exchange(&http::get("/v1/status/leader", at(18301)))
                .is_err()
        );
        assert!(
            [8300, 8500, 8600]
                .iter()
                .all(|port| TcpStream::connect(at(*port)).is_err())
        );

        send_signal(&bench, signal);
        assert!(!bench.wait().unwrap().success());
        network.assert_clean();
    }
}

#[test]
fn the_pauses_of_a_machine_are_measured() {
    const PAUSE: Duration = Duration::from_millis(50);
    let Some(network) = Network::start(&[Kind::Usual]) else {
        return;
    };
    let mut command = network.command("--seconds=2 --in-flight=2 s1");
    let mut bench = command.stdout(Stdio::null()).spawn().unwrap();
    // A stopped process neither runs nor waits for a processor, like one on a paused machine.
    while bench.try_wait().unwrap().is_none() {
        for signal in [libc::SIGSTOP, libc::SIGCONT] {
            send_signal(&bench, signal);
            thread::sleep(PAUSE);
        }
    }
    assert!(bench.wait().unwrap().success());
    let raw = json(&report_dir().join("raw.json"));
    let mut rows = raw["rows"].as_array().unwrap().iter();
    let pauses = rows.find(|row| row["pauses_of"] == "generator").unwrap();
    let longest = Duration::from_nanos(pauses["longest_ns"].as_u64().unwrap());
    assert!(longest > PAUSE / 2, "{pauses}");
}

#[test]
fn a_host_whose_connection_falls_silent_cleans_up_and_is_named() {
    let Some(network) = Network::start(&[Kind::Usual, Kind::Usual]) else {
        return;
    };
    let bench = start_long_run(&network, "--silence-seconds=8 --servers=2 s1 s2");
    network.cut(2);
    let output = bench.wait_with_output().unwrap();
    let all = text(&output);
    assert!(
        !output.status.success() && all.contains("s2: the connection was lost"),
        "{all}"
    );
    network.assert_clean();
    let report = fs::read_to_string(report_dir().join("report.md")).unwrap();
    assert!(
        report.contains("INCOMPLETE") && report.contains("curia native 1 shard"),
        "{report}"
    );
}

#[test]
fn a_host_whose_connection_falls_silent_during_the_copy_cleans_up() {
    let Some(network) = Network::start(&[Kind::Usual]) else {
        return;
    };
    network.slow_down(1);
    let mut command = network.command("--silence-seconds=8 s1");
    let bench = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    poll(PATIENCE, || network.folders(1).pop().ok_or("no folder")).unwrap();
    network.cut(1);
    let all = text(&bench.wait_with_output().unwrap());
    assert!(all.contains("s1: the programs were not copied"), "{all}");
    network.assert_clean();
}

#[test]
fn unusable_hosts_are_named_with_a_remedy_before_any_server_starts() {
    let kinds = [
        Kind::Usual,
        Kind::Tmpfs("size=100m"),
        Kind::OtherArchitecture,
        Kind::Tmpfs("size=8g,noexec"),
        Kind::PortInUse,
    ];
    let Some(network) = Network::start(&kinds) else {
        return;
    };
    assert_refuses(
        &network,
        "-- s1 s2 s3 s6 -V",
        &[
            &["s2: ", "has 100 MiB free", "pass another --data-dir"],
            &["s3: it is Linux on ", "leave this host out"],
            &["s6: ", "10.77.0.6", "Make `ssh s6 sh` work"],
            &["-V: ssh gets no shell", "hostname"],
        ],
    );
    assert_refuses(&network, "s1 s1", &[&["s1: ", "name each host once"]]);
    assert_refuses(
        &network,
        "s4",
        &[&["s4: it cannot run the programs", "noexec"]],
    );
    assert_refuses(
        &network,
        "s5",
        &[&["s5: cannot listen at 10.77.0.5:18301", "--port"]],
    );
    assert_refuses(
        &network,
        "s1=10.78.0.1",
        &[&["s1: this machine cannot reach 10.78.0.1:18300", "firewalls"]],
    );
}
