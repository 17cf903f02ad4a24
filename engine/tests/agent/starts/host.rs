//! Tests of how a server fits its host: io_uring, limits, systemd, IPv6, file systems and file modes.

use std::{
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::{self, net::UnixDatagram, process::CommandExt},
    },
};

use curia_harness::seccomp::{IO_URING_CALLS, forbid};
use curia_runtime::executor::BACKEND_VARIABLE;

use super::*;

/// Starts a server with its data in `data`; returns it and its HTTP port.
fn server(
    dir: &Path,
    data: &Path,
    flags: &[&str],
    prepare: impl FnOnce(&mut Command),
) -> (Server, u16) {
    let [http_port, server_port] = reserved_ports();
    let own = [
        format!("-data-dir={}", data.display()),
        format!("-http-port={http_port}"),
        format!("-server-port={server_port}"),
    ];
    let mut args = vec!["agent", "-server", "-bind=127.0.0.1", "-executors=1"];
    args.push("-set=log.segment_mb=4");
    args.extend(own.iter().map(String::as_str));
    args.extend(flags);
    (start_with(dir, &args, prepare), http_port)
}

/// A single server with its data below `dir`.
fn single(dir: &Path, prepare: impl FnOnce(&mut Command)) -> (Server, u16) {
    server(dir, &dir.join("data"), &["-bootstrap"], prepare)
}

/// Waits until a server has refused to start; returns its output.
fn refusal(mut agent: Server) -> String {
    let status = agent.wait_for_exit();
    assert_eq!(status.code(), Some(1), "{status}");
    agent.log_text()
}

/// Lowers the child's soft limit of locked memory to 64 KiB, and if `hard` its hard limit too.
fn limit_memlock(command: &mut Command, hard: bool) {
    // SAFETY: between fork and exec only getrlimit and setrlimit are called, on a local.
    unsafe {
        command.pre_exec(move || {
            let mut limit: libc::rlimit = std::mem::zeroed();
            succeeded(libc::getrlimit(libc::RLIMIT_MEMLOCK, &raw mut limit))?;
            limit.rlim_cur = 64 << 10;
            if hard {
                limit.rlim_max = limit.rlim_cur;
            }
            succeeded(libc::setrlimit(libc::RLIMIT_MEMLOCK, &raw const limit))
        });
    }
}

/// Gives the child a umask that restricts nothing.
fn clear_umask(command: &mut Command) {
    // SAFETY: between fork and exec only umask is called, which takes no pointers.
    unsafe {
        command.pre_exec(|| {
            libc::umask(0);
            Ok(())
        });
    }
}

fn succeeded(code: i32) -> io::Result<()> {
    match code {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Filters that leave no usable io_uring.
const REFUSALS: [(libc::c_long, i32); 4] = [
    (libc::SYS_io_uring_setup, libc::EPERM),
    (libc::SYS_io_uring_setup, libc::ENOSYS),
    (libc::SYS_io_uring_register, libc::EPERM),
    (libc::SYS_io_uring_enter, libc::EPERM),
];

/// As [`single`], with this `io_backend`.
fn single_on(dir: &Path, backend: &str, prepare: impl FnOnce(&mut Command)) -> (Server, u16) {
    let flags = ["-bootstrap", &format!("-set=io_backend={backend}")];
    server(dir, &dir.join("data"), &flags, prepare)
}

/// Checks that the server works, and that its log, `/v1/agent/self` and its metric name `backend`.
fn assert_runs_on(agent: &Server, port: u16, backend: &str) {
    let http = http(port);
    wait_for_leader(&http);
    writes_and_reads(&http);
    agent.wait_for_log(&format!("I/O backend: {backend}"));
    let own = http.get("/v1/agent/self").unwrap().json();
    assert_eq!(own["Stats"]["runtime"]["io_backend"], backend);
    let metrics = http.get("/v1/agent/metrics").unwrap().json();
    let mut gauges = metrics["Gauges"].as_array().unwrap().iter();
    let gauge = gauges.find(|gauge| gauge["Name"] == "curia.executor.io_uring");
    let expected = f64::from(backend == "io_uring");
    assert_eq!(gauge.unwrap()["Value"].as_f64(), Some(expected));
}

#[test]
fn a_server_falls_back_to_epoll_and_says_why() {
    for (call, errno) in REFUSALS {
        let dir = dir();
        let (agent, port) = single_on(dir.path(), "auto", |it| forbid(it, call, None, errno));
        assert_runs_on(&agent, port, "epoll");
        agent.wait_for_log("seccomp");
        agent.end(libc::SIGTERM);
    }
    let dir = dir();
    let (agent, port) = single_on(dir.path(), "auto", |it| limit_memlock(it, true));
    assert_runs_on(&agent, port, "epoll");
    agent.wait_for_log("RLIMIT_MEMLOCK");
}

#[test]
fn the_setting_overrides_the_environment_and_a_data_directory_changes_backends() {
    if curia_testing::lacks_io_uring() {
        return;
    }
    let dir = dir();
    let runs = [("epoll", "epoll"), ("auto", "io_uring"), ("epoll", "epoll")];
    for (number, (setting, backend)) in runs.into_iter().enumerate() {
        let (agent, port) = single_on(dir.path(), setting, |command| {
            let other = if backend == "epoll" {
                "io_uring"
            } else {
                "epoll"
            };
            command.env(BACKEND_VARIABLE, other);
        });
        assert_runs_on(&agent, port, backend);
        let http = http(port);
        let written = http.put(&format!("/v1/kv/run/{number}"), b"").unwrap();
        assert_eq!(written.status, 200);
        let keys = http.get("/v1/kv/run/?keys").unwrap().json();
        assert_eq!(keys.as_array().unwrap().len(), number + 1);
        // Dropping it kills it.
        drop(agent);
    }
}

#[test]
fn the_environment_forces_a_backend_and_an_unknown_one_is_refused() {
    let dir = dir();
    let (agent, _) = single(dir.path(), |command| {
        command.env(BACKEND_VARIABLE, "kqueue");
    });
    let why = "CURIA_IO_BACKEND: \"kqueue\" is not known: use auto, io_uring or epoll";
    assert!(refusal(agent).contains(why));
    let (agent, _) = single_on(dir.path(), "uring", |_| {});
    assert!(refusal(agent).contains("io_backend: \"uring\" is not known"));
    let (agent, port) = single(dir.path(), |command| {
        command.env(BACKEND_VARIABLE, "epoll");
        for call in IO_URING_CALLS {
            forbid(command, call, None, libc::EPERM);
        }
    });
    assert_runs_on(&agent, port, "epoll");
    agent.wait_for_log("I/O backend: epoll, as configured");
}

#[test]
fn forbidden_io_uring_is_an_error_with_cause_and_remedy_where_it_is_required() {
    for (call, errno) in REFUSALS {
        let dir = dir();
        let (agent, _) = single_on(dir.path(), "io_uring", |it| forbid(it, call, None, errno));
        let output = refusal(agent);
        for part in [
            "cannot set up io_uring",
            "seccomp",
            "io_uring_disabled",
            "io_backend",
        ] {
            assert!(output.contains(part), "{output}");
        }
        assert!(!dir.path().join("data").exists());
    }
}

#[test]
fn a_soft_limit_of_locked_memory_is_raised_and_a_hard_one_is_named() {
    let dir = dir();
    let (agent, _) = single_on(dir.path(), "io_uring", |it| limit_memlock(it, true));
    let output = refusal(agent);
    for part in ["is 64 KiB", "512 KiB", "ulimit -l", "LimitMEMLOCK"] {
        assert!(output.contains(part), "{output}");
    }
    if curia_testing::lacks_io_uring() {
        return;
    }
    let (agent, port) = single_on(dir.path(), "io_uring", |it| limit_memlock(it, false));
    wait_for_leader(&http(port));
    agent.end(libc::SIGTERM);
}

fn notification(socket: &UnixDatagram) -> String {
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut bytes = [0; 64];
    let length = socket.recv(&mut bytes).expect("a notification");
    String::from_utf8_lossy(&bytes[..length]).trim().to_owned()
}

#[test]
fn a_single_server_tells_systemd_when_it_serves_and_when_it_stops() {
    let dir = socket_dir();
    let socket = UnixDatagram::bind(dir.path().join("notify")).unwrap();
    let (agent, port) = single(dir.path(), |command| {
        command.env("NOTIFY_SOCKET", dir.path().join("notify"));
    });
    assert_eq!(notification(&socket), "READY=1");
    writes_and_reads(&http(port));
    agent.end(libc::SIGTERM);
    assert_eq!(notification(&socket), "STOPPING=1");
}

/// Reaches `LEADER_WAIT_MAX`.
#[test]
fn a_server_without_a_quorum_is_ready_after_a_limited_wait() {
    let dir = dir();
    let name = format!("curia-test-{}", std::process::id());
    let address = unix::net::SocketAddr::from_abstract_name(&name).unwrap();
    let socket = UnixDatagram::bind_addr(&address).unwrap();
    let data = dir.path().join("data");
    let (agent, _) = server(dir.path(), &data, &["-bootstrap-expect=3"], |command| {
        command.env("NOTIFY_SOCKET", format!("@{name}"));
    });
    assert_eq!(notification(&socket), "READY=1");
    agent.wait_for_log("no leader after 10s");
    agent.end(libc::SIGTERM);
}

#[test]
fn the_wildcard_address_takes_ipv6_too_and_rules_see_ipv4_clients_as_such() {
    if curia_testing::lacks_ipv6() {
        return;
    }
    let dir = dir();
    let flags = [
        "-bootstrap",
        "-client=::1 0.0.0.0",
        "-allow-write-http-from=127.0.0.0/8",
        "-log-level=debug",
    ];
    let (agent, port) = server(dir.path(), &dir.path().join("data"), &flags, |_| {});
    wait_for_leader(&http(port));
    writes_and_reads(&http(port));
    let ipv6 = Http::new(format!("[::1]:{port}").parse().unwrap(), PATIENCE);
    assert_eq!(ipv6.get("/v1/kv/a?raw").unwrap().text(), "1");
    assert_eq!(ipv6.put("/v1/kv/a", b"2").unwrap().status, 403);
    agent.wait_for_log(&format!("0.0.0.0:{port}"));
    agent.wait_for_log("from=127.0.0.1:");
    agent.end(libc::SIGTERM);
}

#[test]
fn the_wildcard_address_works_on_a_host_without_ipv6() {
    let dir = dir();
    let flags = ["-bootstrap", "-client=0.0.0.0"];
    let (agent, port) = server(dir.path(), &dir.path().join("data"), &flags, |command| {
        forbid(
            command,
            libc::SYS_socket,
            Some(libc::AF_INET6),
            libc::EAFNOSUPPORT,
        );
    });
    wait_for_leader(&http(port));
    agent.end(libc::SIGTERM);
}

#[test]
fn a_server_with_any_port_beyond_loopback_refuses_tmpfs() {
    let (dir, data) = (dir(), TempDir::new_in("/dev/shm").unwrap());
    for port in ["http", "dns"] {
        let config = json!({
            "server": true, "bootstrap": true, "data_dir": data.path(), "bind_addr": "127.0.0.1",
            "addresses": {port: "0.0.0.0"},
        });
        let file = write(dir.path(), "server.json", config);
        let (code, out, err) = code_and_output(&curia(&["validate", file.to_str().unwrap()]));
        assert!(
            code == Some(1) && err.contains("is on tmpfs"),
            "{port}: {out}{err}"
        );
    }
}

#[test]
fn a_data_directory_on_tmpfs_gets_one_warning() {
    let (dir, data) = (dir(), TempDir::new_in("/dev/shm").unwrap());
    let (agent, _) = server(dir.path(), data.path(), &["-bootstrap"], |_| {});
    agent.wait_for_log("serving: ");
    let output = agent.log_text();
    assert_eq!(output.matches("is on tmpfs: nothing is durable").count(), 1);
    agent.end(libc::SIGTERM);
}

#[test]
fn mimalloc_allow_thp_keeps_a_server_off_huge_pages() {
    let dir = dir();
    let flags = ["-bootstrap", "-set=limits.memory_mb=4096"];
    let (agent, _) = server(dir.path(), &dir.path().join("data"), &flags, |command| {
        command.env("MIMALLOC_ALLOW_THP", "0");
    });
    agent.wait_for_log("serving: ");
    let status = fs::read_to_string(format!("/proc/{}/status", agent.pid())).unwrap();
    assert!(status.contains("THP_enabled:\t0"), "{status}");
    agent.end(libc::SIGTERM);
}

/// `path` and everything below it, with their modes.
fn modes(path: &Path) -> Vec<(PathBuf, u32)> {
    // A running server renames its temporary files.
    let Ok(found) = fs::metadata(path) else {
        return Vec::new();
    };
    let below = fs::read_dir(path).into_iter().flatten().flatten();
    let mut all = vec![(path.to_owned(), found.permissions().mode() & 0o777)];
    all.extend(below.flat_map(|entry| modes(&entry.path())));
    all
}

fn assert_private(data: &Path) {
    let mut found = modes(data);
    assert!(found.len() > 5, "{found:?}");
    found.retain(|(_, mode)| mode & 0o077 != 0);
    assert!(found.is_empty(), "open to others: {found:?}");
}

#[test]
fn stored_data_is_private_whatever_the_umask_and_the_modes_found() {
    let dir = dir();
    let data = dir.path().join("data");
    let flags = ["-bootstrap", "-pid-file=pid"];
    let (agent, port) = server(dir.path(), &data, &flags, clear_umask);
    wait_for_leader(&http(port));
    let registered = http(port).put("/v1/agent/service/register", br#"{"Name": "web"}"#);
    assert_eq!(registered.unwrap().status, 200);
    assert_eq!(
        modes(&dir.path().join("pid"))[0].1,
        0o666,
        "the umask stays"
    );
    agent.end(libc::SIGTERM);
    assert_private(&data);

    for (path, mode) in modes(&data) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode | 0o055)).unwrap();
    }
    let (agent, port) = single(dir.path(), clear_umask);
    wait_for_leader(&http(port));
    agent.end(libc::SIGTERM);
    assert_private(&data);
}

#[test]
fn the_data_of_a_dev_server_is_private() {
    let dir = dir();
    let [port] = reserved_ports();
    let flag = format!("-http-port={port}");
    let args = ["agent", "-dev", &flag, "-server-port=-1"];
    let agent = start_with(dir.path(), &args, clear_umask);
    wait_for_leader(&http(port));
    let mut paths = fs::read_dir(agent.temporary())
        .unwrap()
        .map(|entry| entry.unwrap().path());
    assert_private(&paths.find(|path| path.is_dir()).expect("its data"));
    agent.end(libc::SIGTERM);
}
