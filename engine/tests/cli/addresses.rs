//! Tests of how commands choose an agent, keep reaching it, and give up a request.

use std::{
    io::{BufRead, BufReader, ErrorKind, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use curia_harness::network::reserve_port;

use crate::{
    cli_support::{Dev, Running, curia, finish, quoted},
    cluster::{
        PATIENCE,
        group::{Group, STEADY},
        wait_for,
    },
    links::client_agents::wait_until,
    tls_support::{certified, proxy},
};

fn command(addresses: &[SocketAddr], args: &[&str]) -> Command {
    let list = Vec::from_iter(addresses.iter().map(SocketAddr::to_string));
    let mut command = curia(args);
    // As in the file `env` of `curia cluster`.
    command.env("CONSUL_HTTP_ADDR", &list[0]);
    command.env("CURIA_ADDRESSES", list.join(","));
    command
}

/// An agent that names `leader`, and gives every other request `response` and then closes.
fn fake_agent(leader: &'static str, response: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = String::from_iter(lines.take_while(|line| !line.is_empty()));
            let _ = if head.contains("/v1/status/leader") {
                write!(stream, "HTTP/1.0 200 OK\r\n\r\n{leader:?}")
            } else {
                write!(stream, "{response}")
            };
            // A close with a body unread would reset the connection.
            let _ = stream.shutdown(Shutdown::Write);
            let _ = stream.read_to_end(&mut Vec::new());
        }
    });
    address
}

#[test]
fn a_command_passes_agents_that_do_not_serve_and_repeats_no_write_in_doubt() {
    let group = Group::formed(1, &[]);
    let good = group[0].http_address();
    group[0].put_until_true("/v1/kv/first", "");
    let run = |first, line: &str| {
        let args = Vec::from_iter(line.split(' '));
        finish(command(&[first, good], &args), "")
    };
    let never_accepts = TcpListener::bind("127.0.0.1:0").unwrap();
    let dead = reserve_port();
    let frozen = never_accepts.local_addr().unwrap();
    let cut_off = fake_agent("", "HTTP/1.0 404 Not Found\r\nX-Consul-Index: 1\r\n\r\n");
    let just_cut_off = fake_agent("a:1", "HTTP/1.0 500 Error\r\n\r\nNo cluster leader");
    for (at, first) in [dead, frozen, cut_off, just_cut_off]
        .into_iter()
        .enumerate()
    {
        run(first, &format!("kv put key/{at} v")).has(0, "Success");
        run(first, &format!("kv get -stale -keys key/{at}")).says(&format!("key/{at}\n"));
    }

    let breaks_off = fake_agent("a:1", "");
    run(breaks_off, "kv put once v").has(1, "may still be");
    run(breaks_off, "kv get once").has(1, "No key exists");
    run(dead, "leave").has(1, &format!("no server answers at http://{dead}"));
    run(dead, "kv get -keys key/0").says("key/0\n");
    let none = finish(command(&[dead, dead], &["kv", "get", "a"]), "");
    none.has(1, "no server answers at any address of CURIA_ADDRESSES");
    let foreign = fake_agent("a:1", "HTTP/1.0 404 Not Found\r\n\r\n");
    finish(command(&[foreign], &["kv", "get", "a"]), "").has(1, "is not the API");
}

#[test]
fn a_lock_and_a_watch_leave_an_agent_that_freezes() {
    let mut group = Group::formed(3, &[STEADY]);
    let leader = group.wait_for_leader();
    let first = group.followers()[0];
    let addresses = [first, leader].map(|at| group[at].http_address());
    wait_until(&group[leader], "/v1/catalog/nodes", |nodes| {
        nodes[2].is_object()
    });
    let start = |name: &str, args: &[&str]| {
        Running::start(command(&addresses, args), group.home().join(name))
    };
    let done = group.home().join("done");
    let job = format!(
        "echo held; until [ -e {} ]; do sleep 0.1; done",
        quoted(&done)
    );
    let mut lock = start("lock", &["lock", "job", &job]);
    let watch = start("watch", &["watch", "-type=key", "-key=news", "cat"]);
    let stream = start("stream", &["kv", "watch", "news"]);
    stream.wait_for_output("synced");
    lock.wait_for_output("held");
    watch.wait_for_output("null");
    let sessions = group[leader].get_ok("/v1/session/list").json();
    assert_eq!(sessions[0]["NodeChecks"][0], wire::texts::OUTLIVES_NODE);

    group[first].pause();
    group[leader].put_until_true("/v1/kv/news", "");
    let written = Instant::now();
    stream.wait_for_output("\"change\"");
    // With a single agent, the command would wait for 25 s of silence.
    assert!(written.elapsed() < Duration::from_secs(20));
    watch.wait_for_output("news");
    std::fs::write(done, "").unwrap();
    let (status, said) = lock.wait();
    assert!(status.success(), "{said}");
}

/// An agent that freezes within the body of its first answer to `route`.
fn freezing_agent(route: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = String::from_iter(lines.take_while(|line| !line.is_empty()));
            if head.contains(route) {
                let _ = write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n[");
                loop {
                    thread::park();
                }
            }
            let _ = write!(stream, "HTTP/1.0 200 OK\r\n\r\n\"a:1\"");
        }
    });
    address
}

#[test]
fn a_watch_and_the_snapshot_agent_leave_an_agent_that_freezes_within_an_answer() {
    let group = Group::formed(1, &[]);
    group[0].put_until_true("/v1/kv/news", "");
    let start = |route, args: &[&str]| {
        let mut command = command(&[freezing_agent(route), group[0].http_address()], args);
        command.current_dir(group.home());
        Running::start(command, group.home().join(args[0]))
    };
    let watch = start("/v1/kv/", &["watch", "-type=key", "-key=news", "cat"]);
    let backup = start("/v1/snapshot", &["snapshot", "agent", "-interval=0"]);
    watch.wait_for_output("\"Key\"");
    backup.wait_for_output("Saved snapshot");
}

#[test]
fn a_command_that_is_killed_resets_its_request() {
    let home = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let put = command(&[listener.local_addr().unwrap()], &["kv", "put", "a", "v"]);
    let put = Running::start(put, home.path().join("put"));
    listener.set_nonblocking(true).unwrap();
    let (mut stream, _) = wait_for("a connection", || {
        listener.accept().map_err(|error| error.to_string())
    });
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.read_exact(&mut [0]).unwrap();
    drop(put);
    let end = stream.read_to_end(&mut Vec::new());
    assert_eq!(end.unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[test]
fn a_running_command_reads_its_tls_files_again_after_a_failure() {
    let dev = Dev::start();
    let (authority, key, certificate) = certified("127.0.0.1");
    let proxy = proxy(&key, &certificate, None, dev.address().parse().unwrap());
    let file = dev.dir().join("authority.pem");
    std::fs::write(&file, certified("127.0.0.1").0).unwrap();
    let mut agent = dev.command(&["snapshot", "agent"]);
    agent.current_dir(dev.dir()).env("CONSUL_CACERT", &file);
    agent.env("CONSUL_HTTP_ADDR", format!("https://{proxy}"));
    let agent = Running::start(agent, dev.dir().join("agent.out"));
    agent.wait_for_output("cannot establish HTTPS");
    std::fs::write(&file, authority).unwrap();
    agent.wait_for_output("Obtained leadership");
}
