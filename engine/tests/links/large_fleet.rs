//! Tests that a hung server holds up a new search of a large fleet's client agent no longer than in a small fleet.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::client_agents::{client, wait_for_serf_health, wait_until};
use crate::cluster::{group::Group, network::Network, server::Server};

/// From this size on, a client agent waits [`LONG_WAIT`] for an answer.
const FLEET: usize = 4000;
const LONG_WAIT: Duration = Duration::from_secs(6);

/// Servers whose catalog has a fleet that counts as alive, and a client agent of the first that also knows `seed`.
fn large_fleet(network: &Network, servers: usize, seed: SocketAddr) -> (Group, Server) {
    let flags = [
        "-set=client_failure_timeout=1h",
        "-set=limits.txn_max_ops=1000",
    ];
    let group = Group::formed(servers, &flags);
    let operations = Vec::from_iter((0..FLEET).flat_map(|number| {
        let name = format!("n{number}");
        let id = format!("00000000-0000-4000-8000-{number:012}");
        let node = json!({"ID": id, "Node": name, "Address": "127.0.0.1"});
        let check = json!({"Node": name, "CheckID": "serfHealth", "Name": "Serf Health Status",
            "Status": "passing", "Output": "Agent alive and reachable"});
        [
            json!({"Node": {"Verb": "set", "Node": node}}),
            json!({"Check": {"Verb": "set", "Check": check}}),
        ]
    }));
    for operations in operations.chunks(1000) {
        group[0].put_until_ok("/v1/txn", Value::from(operations).to_string());
    }
    wait_until(&group[0], "/v1/agent/members", |members| {
        members.as_array().is_some_and(|all| all.len() > FLEET)
    });
    (1..servers).for_each(|other| network.cut(group.ip(3), group.ip(other)));
    let agent = client(&group, 3, "a", 0, &[&format!("-retry-join={seed}")]);
    wait_for_serf_health(&group[0], "a", "passing");
    network.heal();
    (group, agent)
}

#[test]
fn a_server_that_hangs_after_its_hello_is_given_up_early() {
    let Some(network) = Network::enter() else {
        return;
    };
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy_address = proxy.local_addr().unwrap();
    let (group, agent) = large_fleet(&network, 1, proxy_address);
    let server_address = group[0].server_address();
    thread::spawn(move || {
        let relay_once = |mut from: &TcpStream, mut to: &TcpStream| {
            let mut hello = [0; 4096];
            let length = from.read(&mut hello)?;
            to.write_all(&hello[..length])
        };
        let mut hung = Vec::new();
        for caller in proxy.incoming().flatten() {
            if let Ok(server) = TcpStream::connect(server_address)
                && relay_once(&caller, &server).is_ok()
                && relay_once(&server, &caller).is_ok()
            {
                hung.push((caller, server));
            }
        }
    });
    network.cut(agent.ip, group.ip(0));
    agent.wait_for_log(&format!("{proxy_address}: no answer within 2s"));
    // A search that has lasted has the patience of the fleet.
    agent.wait_for_log(&format!("{proxy_address}: no answer within {LONG_WAIT:?}"));
}

#[test]
fn a_hung_server_does_not_delay_the_second_question_for_a_leader() {
    let Some(network) = Network::enter() else {
        return;
    };
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    let (mut group, _agent) = large_fleet(&network, 3, hung.local_addr().unwrap());
    // The first search may have dialled it too.
    hung.set_nonblocking(true).unwrap();
    while hung.accept().is_ok() {}
    hung.set_nonblocking(false).unwrap();

    group[2].kill();
    network.cut(group.ip(0), group.ip(1));
    let (mut dial, _) = hung.accept().unwrap();
    let begun = Instant::now();
    // The agent closes the connection, with or without an error.
    let _ = dial.read_to_end(&mut Vec::new());
    assert!(begun.elapsed() < LONG_WAIT * 5 / 6, "{:?}", begun.elapsed());
}
