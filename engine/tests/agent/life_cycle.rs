//! Tests of the server life cycle: start, bootstrap, serving, shutdown and restart.

use std::{fs, net::SocketAddr, thread::sleep, time::Duration};

use crate::{
    cluster,
    cluster::{check, group::Group, server::Server, wait_for},
};

fn dev(group: &Group) -> Server {
    let ip = group.ip(0);
    let flags = [
        "-dev".to_owned(),
        format!("-bind={ip}"),
        format!("-client={ip}"),
        "-executors=1".to_owned(),
    ];
    Server::new(group.home(), "dev", ip, flags.to_vec())
}

#[test]
fn dev_serves_stops_on_either_signal_and_leaves_nothing_behind() {
    let group = Group::empty();
    for signal in [libc::SIGINT, libc::SIGTERM] {
        let mut server = dev(&group);
        server.start();
        server.put_until_true("/v1/kv/first", "1");
        assert_eq!(server.http().get("/v1/kv/first?raw").unwrap().body, b"1");
        assert_eq!(
            fs::read_dir(server.temporary()).unwrap().count(),
            1,
            "its data lie in a temporary directory"
        );
        server.signal(signal);
        let status = server.wait_for_exit();
        assert!(status.success(), "signal {signal}: {status}");
        assert_eq!(
            fs::read_dir(server.temporary()).unwrap().count(),
            0,
            "the temporary directory is removed"
        );
    }
}

#[test]
fn dev_joins_another_as_a_client_agent() {
    let group = Group::empty();
    let mut first = dev(&group);
    first.start();
    first.put_until_true("/v1/kv/shared", "1");
    let ip = group.ip(1);
    let flags = format!(
        "-dev -server -node=second -bind={ip} -client={ip} -join={}",
        first.ip
    );
    let mut second = Server::new(
        group.home(),
        "second",
        ip,
        flags.split(' ').map(Into::into).collect(),
    );
    second.start();
    assert_eq!(second.get_until_ok("/v1/kv/shared?raw").body, b"1");
    second.wait_for_log("joins as a client agent");
    wait_for("the second node", || {
        let nodes = first.document("/v1/catalog/nodes")?.to_string();
        check(nodes.contains("second"), || nodes.clone())
    });
    let peers = second.get_ok("/v1/status/peers").json();
    assert_eq!(peers.as_array().unwrap().len(), 1);
}

#[test]
fn a_sole_server_comes_back_from_its_data_directory_alone() {
    let mut group = Group::empty();
    let server = group.add_plain(&["-bootstrap".to_owned()]);
    server.start();
    server.put_until_true("/v1/kv/first", "1");
    for round in 0..3 {
        server
            .http()
            .put(&format!("/v1/kv/round/{round}"), b"kept")
            .unwrap();
        if round % 2 == 0 {
            server.kill()
        } else {
            server.stop()
        }
        // Without -bootstrap: what it needs to know is in its data.
        server.flags.retain(|flag| flag != "-bootstrap");
        server.start();
        server.put_until_true("/v1/kv/first", "1");
        let rows = server
            .http()
            .get("/v1/kv/round/?recurse&consistent")
            .unwrap()
            .rows();
        assert_eq!(rows.len(), round + 1);
    }
}

/// The peer set follows the new address of a single server. Otherwise the leader and the agent
/// would alternately write the old and the new address to the catalog, and wake the node's blocking
/// queries each time.
#[test]
fn a_sole_server_that_moved_is_shown_where_it_is() {
    let mut group = Group::empty();
    let [old, new] = [0, 1].map(|at| group.ip(at));
    let server = group.add_plain(&["-bootstrap".to_owned()]);
    server.start();
    server.put_until_true("/v1/kv/first", "1");
    server.stop();
    for flag in &mut server.flags {
        *flag = flag.replace(&old.to_string(), &new.to_string());
    }
    server.ip = new;
    server.start();
    server.put_until_true("/v1/kv/first", "1");
    let leader = server.http().get("/v1/status/leader").unwrap().text();
    assert_eq!(leader.trim(), format!("\"{new}:8300\""));
    let node = || {
        let answer = server.http().get("/v1/catalog/node/s1").unwrap();
        answer.json()["Node"].clone()
    };
    wait_for("the catalog shows the new address", || {
        let node = node();
        check(node["Address"] == new.to_string(), || node.to_string())
    });
    // The leader looks at it each second.
    sleep(Duration::from_secs(2));
    let settled = node();
    assert_eq!(settled["Address"], new.to_string());
    sleep(Duration::from_secs(2));
    assert_eq!(node(), settled);
}

#[test]
fn three_servers_form_one_cluster_in_whatever_order_and_each_serves_all() {
    for order in [[0, 1, 2], [2, 0, 1]] {
        let mut group = Group::new(3, &[]);
        for (nth, at) in order.into_iter().enumerate() {
            group[at].start();
            if nth < 2 {
                group[at].wait_for_log("no cluster yet");
            }
        }
        let leader = group.wait_for_leader();
        each_serves_all(&group, leader);
        one_peer_set(&group);
    }
}

fn each_serves_all(group: &Group, leader: usize) {
    for writer in 0..3 {
        let key = format!("/v1/kv/by/{writer}");
        let written = group[writer]
            .http()
            .put(&format!("{key}?flags=7"), b"value")
            .unwrap();
        assert!(written.is_true(), "{} {}", written.status, written.text());
        for reader in 0..3 {
            for mode in ["", "&consistent"] {
                let read = group[reader]
                    .http()
                    .get(&format!("{key}?dc=dc1{mode}"))
                    .unwrap();
                let row = read.rows().pop().expect("an acknowledged write is read");
                assert_eq!((row.value.as_slice(), row.flags), (b"value".as_slice(), 7));
                assert_eq!(read.header("x-consul-index"), row.modify_index.to_string());
                assert_eq!(read.header("x-consul-knownleader"), "true");
                assert_eq!(read.header("x-consul-lastcontact"), "0");
            }
            let stale = wait_for("a stale read catches up", || {
                let read = group[reader]
                    .http()
                    .get(&format!("{key}?stale"))
                    .map_err(|why| format!("{why:?}"))?;
                check(read.status == 200, || format!("{}", read.status)).map(|()| read)
            });
            assert_eq!(stale.header("x-consul-knownleader"), "true");
            let contact: u64 = stale
                .header("x-consul-lastcontact")
                .parse()
                .expect("LastContact is a number");
            assert!(
                reader != leader || contact == 0,
                "the leader is in contact with itself"
            );
        }
    }
    let keys = group[leader].http().get("/v1/kv/by/?keys").unwrap().json();
    assert_eq!(keys, serde_json::json!(["by/0", "by/1", "by/2"]));
}

fn one_peer_set(group: &Group) {
    let mut wanted: Vec<String> = (0..3)
        .map(|at| group[at].server_address().to_string())
        .collect();
    wanted.sort();
    for server in &group.servers {
        let mut peers: Vec<String> =
            serde_json::from_value(server.http().get("/v1/status/peers").unwrap().json()).unwrap();
        peers.sort();
        assert_eq!(peers, wanted, "{}", server.name);
    }
}

#[test]
fn a_follower_answers_through_the_leader_after_the_old_one_is_gone() {
    let mut group = Group::formed(3, &[]);
    let old = group.wait_for_leader();
    group[old].kill();
    let asked = &group[(old + 1) % 3];
    wait_for("the old leader is missed", || {
        let leader = asked
            .http()
            .get("/v1/status/leader")
            .map_err(|why| format!("{why:?}"))?
            .text();
        check(
            !leader.contains(&group[old].server_address().to_string()),
            || leader,
        )
    });
    let written = asked.http().put("/v1/kv/after", b"the old leader").unwrap();
    assert!(
        written.is_true(),
        "a request waits for the next leader: {} {}",
        written.status,
        written.text()
    );
    group[old].start();
    let leader = group.wait_for_leader();
    assert_eq!(
        group[leader].http().get("/v1/kv/after?raw").unwrap().body,
        b"the old leader"
    );
    group.wait_for_equal_states();
}

// ---------------------------------------------------------------- shards

/// A server that does not know its cluster yet must not assume a single shard: a read would miss
/// the key in shard 0, and a write would go where no read finds it.
///
/// A killed process's io_uring holds the listening socket for a few more milliseconds. An immediate
/// restart must not fail with "in use by another process".
#[test]
fn a_killed_server_restarts_at_once_and_does_not_guess_where_a_key_belongs() {
    let mut group = Group::formed(1, &["-shards=8", "-executors=2"]);
    let keys: Vec<String> = (0..8).map(|at| format!("/v1/kv/app{at}/key")).collect();
    for key in &keys {
        assert!(group[0].http().put(key, b"there").unwrap().is_true());
    }
    for round in 0..10 {
        group[0].kill();
        group[0].start();
        let key = &keys[round % keys.len()];
        let http = group[0].http();
        let read = wait_for("an answer", || {
            http.get(&format!("{key}?raw"))
                .map_err(|why| format!("{why:?}"))
        });
        assert_eq!(
            (read.status, read.text().as_str()),
            (200, "there"),
            "round {round}"
        );
        let written = http.put(&format!("{key}?cas=0"), b"again").unwrap();
        assert_eq!(
            written.text().trim(),
            "false",
            "it exists, wherever the server thinks it is"
        );
    }
}

// ---------------------------------------------------------------- who may not take part

#[test]
fn an_empty_server_that_finds_a_cluster_joins_it_and_does_not_bootstrap() {
    let mut group = Group::formed(3, &[]);
    group[0].put_until_true("/v1/kv/first", "1");
    group.add(3, &[]).start();
    joins(&group[3]);
    // Nor one that expects to be alone.
    let seeds = format!("-retry-join={}", group[0].server_address());
    group.add_plain(&["-bootstrap".to_owned(), seeds]).start();
    joins(&group[4]);
    // Nor one that joins only such a server: it must query the servers named by that one before it
    // bootstraps its own cluster.
    let seeds = format!("-retry-join={}", group[4].server_address());
    group.add_plain(&["-bootstrap".to_owned(), seeds]).start();
    joins(&group[5]);
    wait_for("six peers", || {
        let peers = group[0].http().get("/v1/status/peers").unwrap().json();
        check(peers.as_array().unwrap().len() == 6, || peers.to_string())
    });
}

/// Waits until a server without data has joined the cluster, and checks that it formed none before.
fn joins(server: &Server) {
    server.wait_for_log("cluster joined");
    let log = server.log_text();
    let this_start = &log[log.rfind("Consul agent running").unwrap()..];
    assert!(!this_start.contains("cluster formed"), "{this_start}");
}

#[test]
fn a_wiped_server_that_starts_first_waits_for_its_cluster() {
    let mut group = Group::formed(3, &[]);
    group[0].put_until_true("/v1/kv/first", "1");
    let level = f64::from(curia_fsm::FEATURE_LEVEL);
    wait_for("the feature level on the survivors", || {
        let is_raised = |server: &Server| {
            let metrics = server.http().get("/v1/agent/metrics").unwrap().json();
            let mut gauges = metrics["Gauges"].as_array().unwrap().iter();
            gauges.any(|it| {
                it["Name"].as_str().unwrap().ends_with("feature_level") && it["Value"] == level
            })
        };
        check(group.servers.iter().all(is_raised), || "not yet".to_owned())
    });
    for server in &mut group.servers {
        server.kill();
    }
    group[0].wipe();
    group[0].start();
    group[0].wait_for_log("found 1 of 3 servers expected");
    group[1].start();
    group[2].start();
    joins(&group[0]);
}

/// One server with a wrong `-bootstrap-expect` must not stop the others.
#[test]
fn servers_that_expect_different_numbers_say_so_and_wait_until_one_is_corrected() {
    let mut group = Group::empty();
    group.add(2, &[]);
    group.add(3, &[]);
    group.start_all();
    for (server, other) in [(0, 3), (1, 2)] {
        group[server].wait_for_log(&format!("was started with -bootstrap-expect={other}"));
    }
    group[1].stop();
    for flag in &mut group[1].flags {
        *flag = flag.replace("-bootstrap-expect=3", "-bootstrap-expect=2");
    }
    group[1].start();
    group.wait_for_leader();
}

#[test]
fn a_second_process_on_the_same_directory_or_port_is_refused_by_name() {
    let mut group = Group::empty();
    let first = group.add_plain(&["-bootstrap".to_owned()]);
    first.start();
    first.put_until_true("/v1/kv/first", "1");
    let directory = format!("-data-dir={}", first.data.display());
    let (server_port, http_port) = (first.server_address(), first.http_address());

    let second = group.add_plain(&["-bootstrap".to_owned(), directory]);
    let (status, said) = second.run_to_its_end();
    assert!(
        !status.success() && said.contains("in use by another curia process"),
        "{status}: {said}"
    );

    let bind = format!("-bind={}", server_port.ip());
    let third = group.add_plain(&["-bootstrap".to_owned(), bind]);
    let (status, said) = third.run_to_its_end();
    assert!(
        !status.success() && said.contains(&server_port.to_string()),
        "{status}: {said}"
    );
    assert!(
        said.contains("-server-port"),
        "the error names the flag: {said}"
    );

    let client = format!("-client={}", http_port.ip());
    let fourth = group.add_plain(&["-bootstrap".to_owned(), client]);
    let (status, said) = fourth.run_to_its_end();
    assert!(
        !status.success() && said.contains(&http_port.to_string()),
        "{status}: {said}"
    );
    assert!(
        said.contains("-http-port"),
        "the error names the flag: {said}"
    );

    group[0].put_until_true("/v1/kv/first", "1");
}

#[test]
fn a_server_that_waits_for_others_stops_on_a_signal() {
    let mut group = Group::new(3, &[]);
    group[0].start();
    group[0].wait_for_log("no cluster yet");
    group[0].stop();
    let mut group = Group::formed(3, &[]);
    let taken = format!("-node={}", group[0].name);
    let refused = group.add(3, &[]);
    refused.flags.retain(|flag| !flag.starts_with("-node="));
    refused.flags.push(taken);
    refused.start();
    group[3].wait_for_log("not in the peer set");
    for path in ["/v1/kv/a", "/v1/kv/a?consistent", "/v1/kv/a?stale"] {
        let read = group[3].http().get(path).unwrap();
        assert_eq!(read.status, 500, "{path}");
        assert!(read.text().contains("same name"), "{}", read.text());
    }
    group[3].stop();
}

#[test]
fn a_directory_of_another_datacenter_or_a_newer_format_is_refused_and_left_alone() {
    let mut group = Group::empty();
    let server = group.add_plain(&["-bootstrap".to_owned()]);
    server.start();
    server.put_until_true("/v1/kv/first", "1");
    server.stop();
    let identity = server.data.join("identity.json");
    let before = fs::read(&identity).unwrap();

    server.flags.push("-datacenter=elsewhere".to_owned());
    let (status, said) = server.run_to_its_end();
    assert!(
        !status.success() && said.contains("datacenter") && said.contains("elsewhere"),
        "{status}: {said}"
    );
    server.flags.pop();

    let newer = String::from_utf8(before.clone())
        .unwrap()
        .replace("\"format\": 1", "\"format\": 99");
    fs::write(&identity, newer).unwrap();
    let (status, said) = server.run_to_its_end();
    assert!(
        !status.success() && said.contains("newer"),
        "{status}: {said}"
    );

    fs::write(&identity, before).unwrap();
    server.start();
    server.put_until_true("/v1/kv/first", "1");
    assert_eq!(server.http().get("/v1/kv/first?raw").unwrap().body, b"1");
}

#[test]
fn a_stopping_server_under_load_ends_cleanly() {
    let mut group = Group::formed(3, &[]);
    let addresses: Vec<SocketAddr> = group.servers.iter().map(Server::http_address).collect();
    let load = cluster::load::Load::start(&addresses, 4, 100);
    for round in 0..4 {
        load.wait_for_more(50);
        let at = if round % 2 == 0 {
            group.wait_for_leader()
        } else {
            group.followers()[0]
        };
        group[at].stop();
        group[at].start();
    }
    load.wait_for_more(50);
    let history = load.finish();
    history.check(&group.wait_for_equal_states());
}

/// The lock is held until the last executor has stopped writing. Otherwise a successor or
/// `curia log repair` could open a log that is still in use.
#[test]
fn the_data_directory_is_locked_until_the_process_is_gone() {
    let mut group = Group::formed(1, &["-executors=2", "-shards=2"]);
    group[0].put_until_true("/v1/kv/first", "1");
    let lock = fs::File::open(group[0].data.join("lock")).unwrap();
    let command_line = format!("/proc/{}/cmdline", group[0].pid());
    group[0].signal(libc::SIGTERM);
    lock.lock().unwrap();
    // The kernel takes a process's memory before its files.
    assert_eq!(fs::read_to_string(command_line).unwrap(), "");
    assert!(group[0].wait_for_exit().success());
}
