//! Tests that a reload closes the connections of a removed CA or cluster key, and no others.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
};

use curia_runtime::{executor::block_on, security::Security, timer};
use futures_lite::AsyncReadExt;
use serde_json::{Value, json};
use wire::{FrameKind, Hello, Role, limits};

use crate::cluster::{
    PATIENCE, check,
    frames::frame,
    group::Group,
    pki::{Authority, client_key, keygen, merged, parse},
    server::Server,
    wait_for,
};

const CLOSED: &str = "closed the connections of a removed CA or cluster key";

fn reload(agent: &mut Server, config: &Value) {
    agent.configure(config);
    agent.put_ok("/v1/agent/reload", "");
}

fn wait_until_refused(agent: &Server, path: &str) {
    wait_for(&format!("{} is shut out", agent.name), || {
        let answer = agent.get_any(path);
        check(answer.status == 500, || answer.text())
    });
}

#[test]
fn a_rotation_shuts_out_the_agents_and_datacenters_with_the_retired_key() {
    let [old, new] = [keygen(), keygen()];
    let hold = "-set=performance.rpc_hold_timeout=500ms";
    let mut dc1 = Group::with_defaults();
    dc1.add(1, &[hold, "-executors=2"]);
    dc1.start_with(&json!({"encrypt": old}));
    let mut dc2 = Group::with_defaults();
    let seed = format!("-retry-join-wan={}", dc1[0].server_address());
    dc2.add(1, &[hold, "-datacenter=dc2", &seed]);
    dc2.start_with(&json!({"encrypt": old}));
    let join = format!("-retry-join={}", dc1.ip(0));
    let [stale, mut current] = [(1, "stale"), (2, "current")].map(|(slot, name)| {
        let mut agent = dc1.client(slot, name, name, &[&join, hold]);
        agent.configure(&json!({"encrypt": client_key(&old)}));
        agent.start();
        agent.put_until_true("/v1/kv/a", "1");
        agent
    });
    dc1[0].put_until_true("/v1/kv/a?dc=dc2", "1");
    dc2[0].get_until_ok("/v1/kv/a?dc=dc1");

    for (primary, accepted) in [(&old, vec![&new]), (&new, vec![&old]), (&new, vec![])] {
        assert!(!dc1[0].log_text().contains(CLOSED));
        stale.get_until_ok("/v1/kv/a");
        let keys = json!({"encrypt": primary, "encrypt_accept": accepted});
        reload(&mut dc1[0], &keys);
        let accepted = Vec::from_iter(accepted.iter().map(|key| client_key(key)));
        let keys = json!({"encrypt": client_key(primary), "encrypt_accept": accepted});
        reload(&mut current, &keys);
    }
    wait_until_refused(&stale, "/v1/kv/a");
    wait_until_refused(&dc2[0], "/v1/kv/a?dc=dc1");
    wait_until_refused(&dc1[0], "/v1/kv/a?dc=dc2");
    current.put_until_true("/v1/kv/a", "2");
}

/// Whether a connection of HTTP gets the answer to one more request.
fn is_served(connection: &mut BufReader<impl Read + Write>) -> bool {
    let request = b"GET /v1/status/peers HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let mut response = Vec::new();
    connection.get_mut().write_all(request).is_ok()
        && connection.read_until(b']', &mut response).is_ok()
        && response.ends_with(b"]")
}

#[test]
fn a_removed_ca_ends_its_connections_to_both_ports() {
    let mut group = Group::new(1, &["-executors=2"]);
    let [ca, retired] = ["ca", "retired"].map(|name| Authority::new(group.home(), name));
    let trusted = group.home().join("trusted.pem");
    let [own_pem, retired_pem] = [&ca, &retired].map(|ca| fs::read_to_string(&ca.file).unwrap());
    fs::write(&trusted, own_pem.clone() + &retired_pem).unwrap();
    let mut config = merged(
        &ca.config(&ca.issue("-server")),
        json!({"ports": {"https": 8501}}),
    );
    config["tls"]["defaults"]["ca_file"] = json!(trusted);
    group.start_with(&config);
    let server = &group[0];
    let certificates = [&ca, &retired].map(|ca| ca.issue("-cli"));
    let [mut kept, mut ended] = certificates.each_ref().map(|own| {
        BufReader::new(
            ca.https_connect(server, "server.dc1.consul", Some(own))
                .unwrap(),
        )
    });
    assert!(is_served(&mut kept) && is_served(&mut ended));

    block_on(async {
        let settings = parse(&ca.config(&certificates[1]))
            .unwrap()
            .security
            .settings;
        let hello = Hello {
            protocol: limits::PROTOCOL_VERSION,
            role: Role::Client,
            ..Hello::default()
        };
        let hello = frame(FrameKind::Hello, 0, hello.encode());
        let security = Security::new(&settings);
        let address = server.server_address();
        let dialled = security.dial(address, None, Some("dc1"), &hello, PATIENCE);
        let mut native = dialled.await.unwrap().stream;

        fs::write(&trusted, own_pem).unwrap();
        server.put_ok("/v1/agent/reload", "");
        let end = timer::timeout(PATIENCE, native.read(&mut [0])).await;
        assert!(matches!(end, Some(Ok(0) | Err(_))), "{end:?}");
    });
    wait_for("the end of the connection", || {
        check(!is_served(&mut ended), String::new)
    });
    assert!(is_served(&mut kept));
}

#[test]
fn a_server_with_the_retired_key_gets_no_more_entries_without_tls_either() {
    let mut group = Group::new(3, &[]);
    group.start_with(&json!({"encrypt": keygen()}));
    let new = json!({"encrypt": keygen()});
    for at in 0..2 {
        reload(&mut group[at], &new);
    }
    group[0].put_until_true("/v1/kv/after", "1");
    wait_for("a refusal", || {
        let status = group[0].document("/v1/operator/status")?;
        check(status["Servers"][2]["State"] == "refused", || {
            status.to_string()
        })
    });
    assert_ne!(group[2].get_any("/v1/kv/after?stale").status, 200);
}
