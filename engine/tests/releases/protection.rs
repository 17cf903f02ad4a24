//! Takes a running cluster from plain text to mutual TLS and back, by the steps of the manual.
//!
//! The agents in plain text run the last release, if `CURIA_FORMER` names its executable, as in the campaign. They have
//! the opt-out, and lack the files about the server port, like a data directory of release 0.9.

use std::{env, fs, process::Command};

use curia_fsm::level::SERVING_MIN;
use serde_json::{Value, json};

use crate::{
    cli_support::{curia, finish},
    cluster::{
        CURIA, check,
        group::{Group, STEADY},
        load::Load,
        pki::{client_key, keygen, merged, run},
        server::Server,
        wait_for,
    },
};

/// Three servers, a client agent that holds a lock, and a second datacenter.
struct Fleet {
    dc1: Group,
    dc2: Group,
    agent: Server,
    session: String,
    load: Load,
}

/// The configuration of an agent of the former release, or of this one.
enum Release {
    Former(Value),
    Current(Value),
}

/// Writes an agent's whole configuration, so that `curia validate` sees what the start will.
fn configure(agent: &mut Server, release: &Release) {
    let is_server = agent.flags.iter().any(|flag| flag == "-server");
    let (program, mut config) = match release {
        Release::Current(config) => (CURIA.into(), config.clone()),
        Release::Former(config) => (
            env::var_os("CURIA_FORMER").unwrap_or(CURIA.into()),
            merged(config, json!({"insecure": {"server_port": true}})),
        ),
    };
    agent.program[0] = program;
    config = merged(
        &config,
        json!({
            "server": is_server,
            "node_name": agent.name,
            "bind_addr": agent.ip,
            "data_dir": agent.data,
            "leave_on_terminate": false,
            "node_meta": {"curia-hold-feature-level": SERVING_MIN.to_string()},
        }),
    );
    agent.configure(&config);
}

fn start(agent: &mut Server, release: &Release) {
    let is_former = matches!(release, Release::Former(_));
    if is_former {
        // As the way back says.
        remove_files(agent, &["server-port", "cluster.key", "had-cluster-key"]);
    }
    configure(agent, release);
    agent.start();
    wait_for("a read through the agent", || {
        agent.document("/v1/catalog/nodes?consistent")
    });
    if is_former {
        // Release 0.9 writes neither.
        remove_files(agent, &["server-port", "cluster.key"]);
    }
}

fn remove_files(agent: &Server, names: &[&str]) {
    let files = names.iter().map(|name| agent.data.join(name));
    for file in files.filter(|file| file.exists()) {
        fs::remove_file(file).unwrap();
    }
}

/// What `curia validate` says against this build with `config`, while the agent runs on.
fn objection(agent: &mut Server, config: &Value) -> Option<String> {
    configure(agent, &Release::Current(config.clone()));
    let file = agent.data.with_extension("json");
    let (is_valid, said) = run(Command::new(CURIA).arg("validate").arg(file));
    (!is_valid).then_some(said)
}

#[track_caller]
fn assert_refused(agent: &mut Server, config: &Value, remedy: &str) {
    let said = objection(agent, config).expect("a failure");
    assert!(said.contains(remedy), "{said}");
}

fn restart(agent: &mut Server, release: &Release) {
    if let Release::Current(config) = release {
        assert_eq!(objection(agent, config), None);
    }
    agent.stop();
    start(agent, release);
}

impl Fleet {
    fn start(config: &Value) -> Self {
        let former = Release::Former(config.clone());
        let [mut dc1, mut dc2] = [Group::with_defaults(), Group::with_defaults()];
        for _ in 0..3 {
            let server = dc1.add(3, &[STEADY, "-set=client_failure_timeout=60s"]);
            configure(server, &former);
            server.start();
        }
        dc1.wait_for_leader();
        for server in &mut dc1.servers {
            server.stop();
            start(server, &former);
        }
        let seed = format!("-retry-join-wan={}", dc1[0].server_address());
        start(dc2.add(1, &["-datacenter=dc2", &seed]), &former);
        let mut agent = dc1.client(3, "web", "web", &[&format!("-retry-join={}", dc1.ip(0))]);
        start(&mut agent, &former);
        let created = agent.put_until_ok("/v1/session/create", "{}").json();
        let session = created["ID"].as_str().unwrap().to_owned();
        agent.put_until_true(&format!("/v1/kv/lock?acquire={session}"), "held");
        let addresses: Vec<_> = dc1.servers.iter().map(Server::http_address).collect();
        let load = Load::start(&addresses, 1, 16);
        Self {
            dc1,
            dc2,
            agent,
            session,
            load,
        }
    }

    fn restart_servers(&mut self, release: &Release) {
        for at in 0..3 {
            restart(&mut self.dc1[at], release);
            self.load.wait_for_more(3);
        }
        restart(&mut self.dc2[0], release);
        self.check();
    }

    fn restart_agent(&mut self, release: &Release) {
        restart(&mut self.agent, release);
        self.check();
    }

    /// Both datacenters reach each other, and the lock is still held.
    fn check(&self) {
        self.agent.put_until_true("/v1/kv/remote?dc=dc2", "1");
        let lock = self.dc2[0].get_until_ok("/v1/kv/lock?dc=dc1").json();
        assert_eq!(lock[0]["Session"], *self.session);
    }

    fn wait_for_status(&self, holds: impl Fn(&str) -> bool) {
        let address = format!("-http-addr={}", self.dc1[0].http_address());
        wait_for("the status", || {
            let out = finish(curia(&["status", &address]), "").out;
            check(out.contains("Quorum: 3 of 3") && holds(&out), || {
                out.clone()
            })
        });
    }

    /// Takes the second and third step, and then goes back to `former`. `steps` are the servers' settings.
    fn finish_and_go_back(mut self, key: &str, steps: [Value; 3], former: &Value) {
        let [accept, dial, require] = steps;
        self.wait_for_status(|out| out.contains("still come from s1, s1.dc2, s2, s3, web\n"));
        assert_refused(
            &mut self.dc1[0],
            &require,
            "2. Set server_port_tls = \"dial\"",
        );
        self.restart_servers(&Release::Current(dial.clone()));
        self.wait_for_status(|out| out.contains("still come from web\n"));

        let of_client = json!({"encrypt": client_key(key)});
        assert_refused(
            &mut self.agent,
            &of_client,
            "set server_port_tls = \"dial\"",
        );
        self.restart_agent(&Release::Current(merged(
            &of_client,
            json!({"server_port_tls": "dial"}),
        )));
        self.wait_for_status(|out| out.contains("still accepted by s1, s2, s3\n"));

        self.restart_servers(&Release::Current(require));
        self.restart_agent(&Release::Current(of_client));
        self.wait_for_status(|out| !out.contains("plain-text"));

        assert_refused(&mut self.dc1[0], &accept, "one step at a time");
        self.restart_servers(&Release::Current(dial));
        self.restart_agent(&Release::Former(former.clone()));
        self.restart_servers(&Release::Current(accept));
        self.restart_servers(&Release::Former(former.clone()));

        let history = self.load.finish();
        history.check(&self.dc1.wait_for_equal_rows(&history.prefixes()));
    }
}

#[test]
fn a_cluster_with_a_key_gets_tls_and_goes_back() {
    let key = keygen();
    let former = json!({"encrypt": key});
    let mut fleet = Fleet::start(&former);
    let at = |step| merged(&former, json!({"server_port_tls": step}));
    for skipping in [&former, &at("dial")] {
        assert_refused(
            &mut fleet.dc1[0],
            skipping,
            "1. Set server_port_tls = \"accept\"",
        );
    }
    fleet.restart_servers(&Release::Current(at("accept")));
    fleet.finish_and_go_back(&key, [at("accept"), at("dial"), former.clone()], &former);
}

#[test]
fn a_cluster_without_a_key_gets_one_and_goes_back() {
    let mut fleet = Fleet::start(&json!({}));
    let server = &mut fleet.dc1[0];
    assert_eq!(objection(server, &json!({})), None);
    let with_acls = json!({"acl": {"enabled": true, "default_policy": "allow"}});
    assert_refused(server, &with_acls, "Give them the output of `curia keygen`");

    let key = keygen();
    let require = json!({"encrypt": key});
    let dial = merged(
        &require,
        json!({"server_port_tls": "dial", "encrypt_verify_incoming": false}),
    );
    let accept = merged(
        &dial,
        json!({"server_port_tls": "accept", "encrypt_verify_outgoing": false}),
    );
    let hasty = merged(&require, json!({"server_port_tls": "accept"}));
    assert_refused(server, &hasty, "encrypt_verify_outgoing to false");
    fleet.restart_servers(&Release::Current(accept.clone()));
    fleet.finish_and_go_back(&key, [accept, dial, require], &json!({}));
}
