//! Tests of the endpoints that describe a server and its cluster.

use curia_testing::{
    Server,
    fake::{NODE_ID, failure},
};
use serde_json::json;
use wire::{FailureKind, Index, PeerStatus, ServerId};

#[test]
fn status_names_leader_and_peers() {
    let server = Server::start();
    let leader = server.get("/v1/status/leader");
    assert_eq!(leader.outcome(), (200, "\"127.0.0.2:8300\""));
    assert_eq!(leader.header("Content-Type"), Some("application/json"));
    assert_eq!(leader.header("X-Consul-Index"), None);
    assert_eq!(
        server.get("/v1/status/peers").text(),
        r#"["127.0.0.2:8300","127.0.0.3:8300","127.0.0.4:8300"]"#
    );
}

#[test]
fn without_a_leader_status_is_an_empty_text_and_200() {
    let server = Server::start();
    {
        let mut state = server.state();
        state.failure = Some(failure(FailureKind::NoLeader, ""));
        state.status.leader.clear();
    }
    assert_eq!(server.get("/v1/status/leader").outcome(), (200, "\"\""));
    assert_eq!(server.get("/v1/status/peers").status, 200);
    assert_eq!(
        server.get("/v1/operator/raft/configuration").outcome(),
        (500, "No cluster leader")
    );
    assert_eq!(
        server.get("/v1/operator/raft/configuration?stale").status,
        200
    );
}

#[test]
fn the_raft_configuration_lists_the_servers() {
    let server = Server::start();
    // Consul's command line computes the lag of each server from `LastIndex`.
    let peer = |id, last_index| PeerStatus {
        raft_id: ServerId(id),
        silent_ms: 0,
        last_index: Index(last_index),
    };
    server.state().status.peers = vec![peer(2, 43), peer(3, 40)];
    let configuration = server.get("/v1/operator/raft/configuration");
    assert_eq!(configuration.header("X-Consul-Index"), None);
    let text = configuration.text();
    let first = format!(
        r#"{{"Servers":[{{"ID":"{NODE_ID}","Node":"s1","Address":"127.0.0.2:8300","Leader":true,"ProtocolVersion":"3","Voter":true,"LastIndex":43}},"#
    );
    assert!(text.starts_with(&first), "{text}");
    let last = r#""Voter":false,"LastIndex":40}],"Index":0}"#;
    assert!(text.ends_with(last), "{text}");
    // Another server than the leader does not know.
    server.state().status.peers.clear();
    let configuration = server.get("/v1/operator/raft/configuration?stale");
    assert_eq!(configuration.text().matches("\"LastIndex\":0").count(), 3);
}

#[test]
fn agent_self_has_the_fields_that_client_libraries_read() {
    let server = Server::start();
    let this = server.get("/v1/agent/self").json();
    assert_eq!(
        this["Config"],
        json!({
            "Datacenter": "dc1",
            "PrimaryDatacenter": "dc1",
            "NodeName": "s1",
            "NodeID": NODE_ID,
            "Revision": "abc123",
            "Server": true,
            "Version": "1.21.0",
            "BuildDate": "1970-01-01T00:00:01Z",
        })
    );
    let origin = json!({"Vec": ([0; 8]), "Error": 1.5, "Adjustment": 0, "Height": 1e-5});
    assert_eq!(this["Coord"], origin);
    let meta = json!({"consul-network-segment": "", "consul-version": "1.21.0"});
    assert_eq!(this["Meta"], meta);
    assert_eq!(this["Member"]["Addr"], "127.0.0.2");
    assert_eq!(this["Member"]["Port"], 8300);
    assert_eq!(this["Member"]["Tags"]["build"], "1.21.0:abc123");
    assert_eq!(this["Stats"]["raft"]["state"], "Leader");
    assert_eq!(this["Stats"]["raft"]["applied_index"], "41");
    assert_eq!(this["Stats"]["raft"]["num_peers"], "1");
    assert_eq!(this["Stats"]["raft"]["last_log_index"], "43");
    assert_eq!(this["Stats"]["raft"]["last_snapshot_index"], "7");
    assert_eq!(this["Stats"]["build"]["curia"], "0.10.0");
    assert_eq!(
        server.get("/v1/agent/version").text(),
        r#"{"SHA":"abc123","BuildDate":"1970-01-01T00:00:01Z","HumanVersion":"1.21.0","FIPS":"","Curia":"0.10.0"}"#
    );
}

/// Nomad takes a build without a colon for a very old Consul.
#[test]
fn the_build_has_a_colon_without_a_revision() {
    let server = Server::with(Default::default(), |state| state.info.revision.clear());
    let this = server.get("/v1/agent/self").json();
    assert_eq!(this["Member"]["Tags"]["build"], "1.21.0:");
}

/// `DebugConfig` has the field names of Consul 1.8.7. `consul debug` needs them, and so does a client that
/// joins a server to itself, as Consul's own test does.
#[test]
fn the_configuration_has_the_names_that_clients_read() {
    let server = Server::start();
    let this = server.get("/v1/agent/self").json();
    let config = &this["DebugConfig"];
    for (name, value) in [
        ("AdvertiseAddrLAN", json!("127.0.0.2")),
        ("BuildDate", json!("1970-01-01 00:00:01 +0000 UTC")),
        ("ClientAddrs", json!(["127.0.0.2"])),
        ("EnableDebug", json!(false)),
        ("GRPCPort", json!(-1)),
        ("HTTPAddrs", json!(["tcp://127.0.0.2:8500"])),
        ("HTTPPort", json!(8500)),
        ("SerfAdvertiseAddrLAN", json!("tcp://127.0.0.2:8300")),
        ("ServerPort", json!(8300)),
    ] {
        assert_eq!(config[name], value, "{name}");
    }
    let address = config["SerfAdvertiseAddrLAN"].as_str().expect("a text");
    let join = address.replace("tcp://", "/v1/agent/join/");
    assert_eq!(server.put(&join, "").outcome(), (200, ""));
}

#[test]
fn metrics_are_gauges_in_consuls_shape() {
    let server = Server::start();
    let metrics = server.get("/v1/agent/metrics").json();
    assert!(
        metrics["Timestamp"]
            .as_str()
            .unwrap()
            .ends_with(" +0000 UTC")
    );
    for list in ["Points", "Counters", "Samples"] {
        assert_eq!(metrics[list], json!([]));
    }
    let gauges = metrics["Gauges"].as_array().unwrap();
    assert!(gauges.contains(&json!({"Name": "curia.log.batches", "Value": 7.5, "Labels": {}})));
    assert_eq!(server.metric("curia.http.requests"), 2.0);
}

#[test]
fn the_root_says_what_this_is() {
    assert_eq!(Server::start().get("/").outcome(), (200, "curia agent\n"));
}
