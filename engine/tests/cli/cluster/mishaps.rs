//! Tests of `curia cluster` when something is amiss: it says only what it has observed, and cuts no machine off.

use std::fs;

use serde_json::{Value, json};

use super::{digest, initialized, run};
use crate::{
    cli_support::{Outcome, Running, curia, read},
    cluster::{check, group::Group, wait_for},
};

/// The folder `prod` of a cluster that is set up, and its server s1.
struct Site {
    server: Running,
    group: Group,
}

/// Starts the agent whose bundle is installed in the directory `name`.
fn start_agent(group: &Group, name: &str, position: usize) -> Running {
    let mut command = curia(&[
        "agent",
        &format!("-config-dir={name}/curia.d"),
        &format!("-client={}", group.ip(position)),
        "-executors=1",
        "-set=log.segment_mb=4",
    ]);
    command.current_dir(group.home());
    Running::start(command, group.home().join(format!("{name}.log")))
}

impl Site {
    fn start() -> Self {
        let group = initialized();
        let install = "curia cluster bundle prod s1 | curia cluster install -dir=s1";
        run(&group, install).has(0, "Installed");
        let server = start_agent(&group, "s1", 0);
        let site = Self { server, group };
        site.finish();
        site
    }

    fn run(&self, script: &str) -> Outcome {
        run(&self.group, script)
    }

    /// Repeats a script until it prints `text`.
    fn until(&self, script: &str, text: &str) -> Outcome {
        wait_for(script, || {
            let outcome = self.run(script);
            let is_printed = outcome.out.contains(text) || outcome.err.contains(text);
            check(is_printed, || format!("{outcome:?}")).map(|()| outcome)
        })
    }

    /// Runs `finish` up to its wait for a backup, which no snapshot agent makes.
    fn finish(&self) -> Outcome {
        self.until("curia cluster finish -timeout=1ms prod", "for a backup")
    }

    /// Gives s1 its bundle, and reloads it.
    fn install(&self) -> Outcome {
        let outcome = self.run("curia cluster bundle prod s1 | curia cluster install -dir=s1");
        outcome.has(0, "Installed");
        self.server.signal(libc::SIGHUP);
        outcome
    }

    /// Takes a step of the rotation that needs a bundle.
    fn rotate(&self, flags: &str, step: &str) {
        self.run(&format!("curia cluster rotate {flags} prod"))
            .has(0, step);
        self.install();
    }

    fn json(&self, file: &str) -> Value {
        serde_json::from_str(&read(&self.group.home().join(file))).unwrap()
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.group.home().join(file), text).unwrap();
    }

    /// The accessor ID and the secret of a new management token.
    fn create_token(&self) -> [String; 2] {
        self.run(". prod/env; curia acl token create -policy-name=global-management -format=json >token.json").has(0, "");
        let token = self.json("token.json");
        ["AccessorID", "SecretID"].map(|field| token[field].as_str().unwrap().to_owned())
    }

    /// An address at which nothing listens.
    fn closed_tunnel(&self) -> String {
        format!("-http-addr={}:18501", self.group.ip(0))
    }

    /// Starts a secondary datacenter with the folder's present CA and cluster key.
    fn start_secondary(&self, replication_secret: &str) -> Running {
        self.run("curia tls cert create -server -dc=dc2 -ca=prod/consul-agent-ca.pem -key=prod/consul-agent-ca-key.pem").has(0, "");
        let settings = json!({
            "server": true, "bootstrap": true, "node_name": "e1", "data_dir": "e1/data", "bind_addr": self.group.ip(1),
            "datacenter": "dc2", "primary_datacenter": "dc1", "retry_join_wan": [self.group.ip(0)],
            "encrypt": self.json("prod/cluster.json")["cluster_key"],
            "tls": {
                "defaults": {
                    "ca_file": "prod/consul-agent-ca.pem", "cert_file": "dc2-server-consul-0.pem",
                    "key_file": "dc2-server-consul-0-key.pem", "verify_outgoing": true,
                },
                "internal_rpc": {"verify_incoming": true, "verify_server_hostname": true},
            },
            "acl": {"enabled": true, "default_policy": "deny", "tokens": {"replication": replication_secret}},
        });
        fs::create_dir_all(self.group.home().join("e1/curia.d")).unwrap();
        self.write("e1/curia.d/all.json", &settings.to_string());
        start_agent(&self.group, "e1", 1)
    }
}

#[test]
fn a_rotation_is_not_complete_while_another_datacenter_accepts_an_old_token() {
    let mut site = Site::start();
    for step in ["Step 1", "Step 2", "Step 3"] {
        site.rotate("-without=dc2", step);
    }
    site.run("curia cluster rotate prod").has(0, "Step 4");
    site.server.signal(libc::SIGTERM);
    site.server.wait();
    site.server = start_agent(&site.group, "s1", 0);
    site.until(". prod/env; curia kv put a 1", "Success");
    let [copier, copier_secret] = site.create_token();
    let secondary = site.start_secondary(&copier_secret);
    let stolen = read(&site.group.home().join("prod/management.token"));
    let as_thief = format!(
        "-http-addr={}:8500 -token={}",
        site.group.ip(1),
        stolen.trim()
    );
    site.until(
        &format!("curia acl token list {as_thief}"),
        "snapshot agent s1",
    );

    site.run("curia cluster rotate prod").has(
        1,
        "[\"dc2\"] may use one of them as their replication token",
    );
    site.run(&format!(". prod/env; curia acl token delete -id={copier}"))
        .has(0, "deleted");
    site.rotate("", "Step 5");
    let accepts = "the datacenter \"dc2\" still accepts these revoked tokens";
    site.until("curia cluster rotate -timeout=1ms prod", accepts)
        .has(1, "\"management\"");
    assert!(site.group.home().join("prod/rotation.json").exists());
    site.finish().has(1, accepts);

    let [_, new_secret] = site.create_token();
    site.run(&format!(
        "curia acl set-agent-token {as_thief} replication {new_secret}"
    ))
    .has(0, "");
    site.run("curia cluster rotate prod")
        .has(0, "The rotation is complete");
    site.run(&format!("curia kv put {as_thief} a 2"))
        .has(1, "ACL not found");
    drop(secondary);
    site.finish()
        .has(1, "the datacenter \"dc2\" cannot be asked");
}

#[test]
fn a_removed_server_that_is_a_member_stops_the_rotation_until_it_is_none() {
    let site = Site::start();
    let address = site.group.ip(1);
    let removal = format!("curia operator raft remove-peer -address={address}:8300");
    site.run(&format!(
        "curia cluster bundle -role=server prod s2={address} | curia cluster install -dir=s2"
    ))
    .has(0, "Installed");
    let _removed = start_agent(&site.group, "s2", 1);
    // The leader learns the mark of a new member's bundle a moment after the member.
    let marks = "curia operator autopilot state -format=json | grep -c curia-cluster-tokens";
    site.until(&format!(". prod/env; {marks}"), "2");
    site.run("curia cluster remove prod s2").has(0, &removal);
    site.finish().has(1, &removal);
    site.rotate("", "Step 1");
    for flags in ["", "-without=s2"] {
        site.run(&format!("curia cluster rotate {flags} prod"))
            .has(1, &removal);
    }
    site.until(&format!(". prod/env; {removal}"), "Removed");
    site.run("curia cluster rotate prod").has(0, "Step 2");
}

#[test]
fn the_commands_verify_a_companys_https_certificate_and_no_agent_trusts_its_ca() {
    let site = Site::start();
    site.run("mkdir company; cd company; curia tls ca create; curia tls cert create -client -additional-dnsname=curia.example").has(0, "");
    let files = r#"cert_file = "company/dc1-client-consul-0.pem", key_file = "company/dc1-client-consul-0-key.pem""#;
    site.write(
        "s1/curia.d/local.hcl",
        &format!("tls {{ https {{ {files} }} }}"),
    );
    let warning = "cannot verify this HTTPS certificate";
    site.install().has(0, warning);
    let refused = site.until("curia cluster address prod", "cannot establish HTTPS");
    assert!(
        refused.err.contains("https-ca.pem") && !refused.err.contains("-ca-file"),
        "{refused:?}"
    );
    site.run(
        "tar -czC s1 curia.d/curia.hcl curia.d/secrets.hcl curia.d/ca.pem curia-snapshot.d/token.hcl | \
         curia cluster init -recover recovered",
    )
    .has(1, "Take your own tls.https out");
    site.run("cp company/consul-agent-ca.pem prod/https-ca.pem")
        .has(0, "");
    site.install().has(0, warning);
    site.write("prod/https-name", "*.example\n");
    site.run("curia cluster finish -timeout=1ms prod")
        .has(1, "such as curia.example");
    site.write("prod/https-name", "curia.example\n");
    let outcome = site.install();
    assert!(!outcome.err.contains("Warning"), "{outcome:?}");

    site.finish();
    for step in ["Step 1", "Step 2", "Step 3"] {
        site.rotate("", step);
    }
    site.run(". prod/env; curia kv put a 1").has(0, "Success");
    let trusted = read(&site.group.home().join("s1/curia.d/ca.pem"));
    assert_eq!(trusted.matches("BEGIN CERTIFICATE").count(), 1);

    // As a new server after a rebuild, it has the folder's certificate.
    site.write("s1/curia.d/local.hcl", "");
    site.install();
    site.until(
        ". prod/env; curia kv get -ca-file=prod/consul-agent-ca.pem -detailed a",
        "ModifyIndex",
    );
    site.finish();
}

#[test]
fn without_a_server_no_machine_gets_invalid_tokens_and_no_rebuild_begins() {
    let site = Site::start();
    let tunnel = site.closed_tunnel();
    let before = digest(&site.group, "prod");
    let refused = site.run(&format!("curia cluster bundle {tunnel} -replace prod s1"));
    refused.has(1, "would cut it off");
    assert_eq!((&*refused.out, digest(&site.group, "prod")), ("", before));

    let bundle =
        |words: &str| site.run(&format!("curia cluster bundle {tunnel} {words} >/dev/null"));
    bundle("prod s1").has(0, "tokens are not verified");
    bundle("-role=client prod web=192.0.2.1").has(0, "tokens are invalid until");
    bundle("-replace -offline prod s1").has(0, "tokens are invalid until");
    bundle("prod s1").has(1, "would cut it off");

    let group = initialized();
    let before = digest(&group, "prod");
    run(
        &group,
        &format!("curia cluster init -rebuild {tunnel} prod"),
    )
    .has(1, "Open the tunnel");
    assert_eq!(digest(&group, "prod"), before);
}

#[test]
fn finish_asks_for_a_restore_only_if_there_was_none() {
    let site = Site::start();
    let [_, secret] = site.create_token();
    site.run(&format!(
        "cp -r prod early; . prod/env; own=$(curia acl token read -self | awk '$1 == \"AccessorID:\" {{ print $2 }}'); \
         curia acl token delete -token={secret} -id=$own; curia snapshot save -token={secret} later.snap; \
         curia cluster init -drill=early drill d1={}; curia cluster bundle drill d1 | curia cluster install -dir=d1",
        site.group.ip(1)
    ))
    .has(0, "Installed");
    let _drill = start_agent(&site.group, "d1", 1);
    let finish = "curia cluster finish drill";
    site.run(finish).has(1, "Restore an archive");
    site.until(
        ". drill/env; curia snapshot restore -token-file=drill/restore.token later.snap",
        "Restored",
    );
    let outcome = site.run(finish);
    outcome.has(1, "older than the archive");
    let advice = outcome.err.lines().last().unwrap();
    site.run(&format!(
        ". drill/env; {advice} | awk '$1 == \"SecretID:\" {{ print $2 }}' >drill/management.token"
    ))
    .has(0, "");
    site.until(
        "curia cluster finish -timeout=1ms drill",
        "Deleted the bootstrap token",
    );
}

#[test]
fn a_blocked_route_is_not_taken_for_a_missing_token() {
    let mut site = Site::start();
    site.write(
        "s1/curia.d/local.hcl",
        r#"http_config { block_endpoints = ["/v1/acl/token/self"] }"#,
    );
    site.server.signal(libc::SIGTERM);
    site.server.wait();
    site.server = start_agent(&site.group, "s1", 0);
    site.until(
        "curia cluster finish -timeout=1ms prod",
        "blocked by agent configuration",
    );
}

#[test]
fn a_recovered_folder_keeps_the_tokens_that_a_machine_still_runs_with() {
    let site = Site::start();
    let in_use =
        site.json("prod/cluster.json")["machines"]["s1"]["tokens"]["agent"]["secret"].clone();
    site.run(
        "curia cluster bundle -replace prod s1 >/dev/null; rm -r prod; \
         tar -czC s1 curia.d/curia.hcl curia.d/secrets.hcl curia.d/ca.pem curia-snapshot.d/token.hcl | \
         curia cluster init -recover prod",
    )
    .has(0, "Found the server s1");
    site.run("curia cluster finish -timeout=1ms prod")
        .has(1, "its old ones stay valid");
    site.run(&format!(
        ". prod/env; curia acl token read -self -token={in_use}"
    ))
    .has(0, "agent s1");
}

#[test]
fn an_interrupted_install_leaves_a_certificate_for_either_key() {
    let group = initialized();
    let install = "curia cluster bundle prod s1 | tee bundle | curia cluster install -dir=s1";
    let key = "s1/curia.d/server-key.pem";
    run(&group, install).has(0, "Installed");
    // The directory makes `install` stop between the certificate and the key.
    run(&group, &format!("mv {key} old-key; mkdir {key}; {install}")).has(1, "server-key.pem");
    for source in ["cat old-key", "tar -xzOf bundle curia.d/server-key.pem"] {
        run(
            &group,
            &format!("rm -r {key}; {source} >{key}; curia validate s1/curia.d"),
        )
        .has(0, "valid");
    }
    run(&group, install).has(0, "Installed");
    let certificates = read(&group.home().join("s1/curia.d/server.pem"));
    assert_eq!(certificates.matches("BEGIN CERTIFICATE").count(), 1);
}
