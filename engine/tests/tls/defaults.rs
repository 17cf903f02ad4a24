//! Tests of what an agent needs to start by default, and of the sources of its cluster key.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

use serde_json::{Value, json};

use crate::cluster::{
    CURIA,
    group::Group,
    mounts::SmallDisk,
    pki::{Authority, client_key, keygen, merged, parse, run},
    server::Server,
    wait_for,
};

const UNPROTECTED: &str = "has neither a cluster key nor mutual TLS";

/// What `curia validate` says of a configuration with a new data directory, if it fails.
fn objection(home: &Path, config: &Value) -> Option<String> {
    let file = home.join("validated.json");
    let base = json!({"data_dir": home.join("unused"), "advertise_addr": "192.0.2.1"});
    fs::write(&file, merged(&base, config.clone()).to_string()).unwrap();
    let (is_valid, said) = run(Command::new(CURIA).arg("validate").arg(&file));
    (!is_valid).then_some(said)
}

#[test]
fn an_agent_beyond_loopback_or_with_acls_needs_a_key_or_mutual_tls() {
    let group = Group::empty();
    let ca = Authority::new(group.home(), "ca");
    let [own, of_client] = [ca.issue("-server"), ca.issue("-client")];
    let key = keygen();
    let three = json!({"server": true, "bootstrap_expect": 3});
    let server = |more| merged(&three, more);
    let client = |more| merged(&json!({"retry_join": ["192.0.2.2"]}), more);
    let files = |more| {
        let files = json!({"ca_file": ca.file, "cert_file": own.cert, "key_file": own.key});
        merged(&server(files), more)
    };
    let acl = json!({"enabled": true, "default_policy": "deny"});
    let allowing = json!({"enabled": true, "default_policy": "allow"});
    let rows = [
        (server(json!({})), Some("would listen at 0.0.0.0:8300")),
        (
            server(json!({"encrypt": ""})),
            Some("curia keygen        # once"),
        ),
        (server(json!({"bind_addr": "127.0.0.1"})), None),
        (
            server(json!({"bind_addr": "127.0.0.1", "acl": acl})),
            Some("has ACLs"),
        ),
        (
            server(json!({"bind_addr": "127.0.0.1", "retry_join_wan": ["192.0.2.2"]})),
            Some("would connect"),
        ),
        (server(json!({"encrypt": key})), None),
        (
            server(json!({"encrypt": client_key(&key)})),
            Some("this is a client key"),
        ),
        (server(json!({"insecure": {"server_port": true}})), None),
        (
            server(json!({"server_port_tls": "accept"})),
            Some(UNPROTECTED),
        ),
        (
            server(json!({"encrypt": key, "server_port_tls": "on"})),
            Some("is not a step"),
        ),
        (json!({"server": true, "bootstrap": true}), None),
        (
            json!({"server": true, "bootstrap": true, "retry_join": ["192.0.2.2"]}),
            Some(UNPROTECTED),
        ),
        (
            json!({"server": true, "bootstrap": true, "cert_file": own.cert, "key_file": own.key}),
            None,
        ),
        (
            json!({
                "server": true, "bootstrap": true, "cert_file": own.cert, "key_file": own.key,
                "encrypt": key, "encrypt_verify_incoming": false,
            }),
            Some("would listen at"),
        ),
        (files(json!({})), None),
        (files(json!({"verify_incoming": false})), Some(UNPROTECTED)),
        (
            files(json!({"verify_incoming": false, "encrypt": key})),
            None,
        ),
        (
            files(json!({"verify_outgoing": false, "encrypt": key})),
            Some("would send plain text"),
        ),
        (
            files(json!({"auto_encrypt": {"allow_tls": true}})),
            Some("gives anyone a certificate"),
        ),
        (
            files(json!({"auto_encrypt": {"allow_tls": true}, "acl": allowing})),
            Some("gives anyone a certificate"),
        ),
        (
            files(json!({"auto_encrypt": {"allow_tls": true}, "acl": acl})),
            None,
        ),
        (
            files(json!({"cert_file": of_client.cert, "key_file": of_client.key})),
            Some("verify by default"),
        ),
        (
            files(json!({"cert_file": of_client.cert, "key_file": of_client.key, "encrypt": key})),
            Some(
                "key_file to tls.https, so that a cluster key protects the server port. Otherwise create a certificate with that name\n",
            ),
        ),
        (
            server(
                json!({"verify_incoming": true, "encrypt": key, "tls": {"https": {"cert_file": own.cert}}}),
            ),
            Some("move this key to tls.https"),
        ),
        (
            server(json!({"cert_file": own.cert, "key_file": own.key, "encrypt": key})),
            Some("move them to tls.https"),
        ),
        (client(json!({})), Some("curia keygen -client")),
        (
            client(json!({"retry_join": ["servers.example"]})),
            Some(UNPROTECTED),
        ),
        (
            client(json!({"retry_join": ["localhost", "127.0.0.2"]})),
            None,
        ),
        (client(json!({"encrypt": key})), None),
        (client(json!({"encrypt": client_key(&key)})), None),
        (
            client(json!({"encrypt": client_key(&key), "ca_file": ca.file})),
            Some("excludes TLS files"),
        ),
        (
            client(json!({"ca_file": ca.file, "auto_encrypt": {"tls": true}})),
            None,
        ),
    ];
    for (config, wanted) in rows {
        match (objection(group.home(), &config), wanted) {
            (None, None) => {}
            (Some(said), Some(wanted)) if said.contains(wanted) => {}
            (said, _) => panic!("{config}: {said:?} instead of {wanted:?}"),
        }
    }

    let implied = parse(&files(json!({"bootstrap_expect": 0}))).unwrap();
    let implied = implied.security.settings;
    assert!(
        implied.rpc.verify_incoming && implied.verify_outgoing && implied.verify_server_hostname
    );
}

#[test]
fn an_agent_without_protection_dials_only_loopback() {
    let group = Group::with_defaults();
    let own = Authority::new(group.home(), "ca").issue("-client");
    let of_https = json!({"cert_file": own.cert, "key_file": own.key});
    for (at, name, config) in [(0, "a", json!({})), (1, "b", of_https)] {
        let mut agent = group.client(at, name, name, &[]);
        agent.configure(&config);
        agent.start();
        // The agent binds a loopback address, so no packet could leave even without the refusal.
        wait_for("the agent", || agent.document("/v1/agent/self"));
        assert_ne!(agent.put_any("/v1/agent/join/192.0.2.1", "").status, 200);
        agent.wait_for_tls_line(&["connects only to loopback"]);
    }
}

fn stored_key(agent: &Server) -> Option<String> {
    let file = agent.data.join("cluster.key");
    let text = fs::read_to_string(&file).ok()?;
    assert_eq!(
        fs::metadata(file).unwrap().permissions().mode() & 0o777,
        0o600
    );
    Some(text.trim().to_owned())
}

fn former_keys(agent: &Server) -> Vec<String> {
    let read = |number| fs::read_to_string(agent.data.join(format!("cluster.key.former-{number}")));
    let texts = (1..).map_while(|number| read(number).ok());
    texts.map(|text| text.trim().to_owned()).collect()
}

/// A lone server that has generated its key, and its configuration.
fn lone_server() -> (Group, Value) {
    let mut group = Group::with_defaults();
    let acl = json!({"acl": {"enabled": true, "default_policy": "allow"}});
    group.add_plain(&["-bootstrap".to_owned()]);
    group.start_with(&acl);
    (group, acl)
}

#[test]
fn a_key_that_another_one_displaces_stays_in_the_data_directory() {
    let (mut group, acl) = lone_server();
    let file = group.home().join("key");
    let server = &mut group[0];
    let [own, second, third] = [stored_key(server).unwrap(), keygen(), keygen()];
    server.kill();
    server.configure(&merged(&acl, json!({"encrypt": second})));
    server.start();
    server.wait_for_log("which is now in");
    assert_eq!(former_keys(server), [&*own]);

    fs::write(&file, &third).unwrap();
    for key in [json!(own), json!(second), json!({"file": file})] {
        server.configure(&merged(&acl, json!({"encrypt": key})));
        server.put_until_ok("/v1/agent/reload", "");
    }
    assert_eq!(former_keys(server), [own, second]);

    // A generated key must not take the place of the one in force.
    server.configure(&acl);
    let said = server.put_any("/v1/agent/reload", "").text();
    assert!(said.contains("set encrypt again"), "{said}");
}

#[test]
fn a_key_or_step_that_cannot_be_stored_does_not_take_effect() {
    let (mut group, acl) = lone_server();
    let server = &mut group[0];
    let own = stored_key(server);
    // Each write begins by removing this name.
    for name in ["cluster.key.tmp", "server-port.tmp"] {
        fs::create_dir_all(server.data.join(name).join("in the way")).unwrap();
    }
    server.configure(&merged(&acl, json!({"encrypt": keygen()})));
    let said = server.put_any("/v1/agent/reload", "").text();
    assert!(
        said.contains("cannot update") && said.contains("cluster.key"),
        "{said}"
    );
    server.kill();
    for (more, file) in [
        (json!({"encrypt": keygen()}), "cluster.key: "),
        (json!({"server_port_tls": "dial"}), "server-port: "),
    ] {
        server.configure(&merged(&acl, more));
        let (status, log) = server.run_to_its_end();
        assert!(!status.success() && log.contains(file), "{log}");
    }
    assert_eq!(stored_key(server), own);

    // The same settings need no write.
    server.configure(&acl);
    server.start();
    server.put_until_true("/v1/kv/a", "1");
}

#[test]
fn a_lone_server_generates_a_key_until_another_agent_is_on_record() {
    let (mut group, acl) = lone_server();
    let file = group[0].data.join("cluster.key");
    group[0].wait_for_log(&format!("generated a cluster key in {}", file.display()));
    let key = stored_key(&group[0]).unwrap();
    assert!(!group[0].log_text().contains(&key));
    group[0].put_ok("/v1/agent/reload", "");

    let mut agent = group.client(1, "a", "a", &[&format!("-retry-join={}", group.ip(0))]);
    agent.configure(&merged(&acl, json!({"encrypt": client_key(&key)})));
    agent.start();
    agent.put_until_true("/v1/kv/a", "1");
    group[0].wait_for_members(&[("a", 1), ("s1", 1)]);
    group[0].stop();
    group[0].start();
    agent.put_until_true("/v1/kv/b", "1");
    assert_eq!(stored_key(&group[0]), Some(key));

    group[0].stop();
    fs::remove_file(file).unwrap();
    let (status, log) = group[0].run_to_its_end();
    assert!(
        !status.success() && log.contains("It had a cluster key"),
        "{log}"
    );
}

#[test]
fn the_key_is_stored_and_survives_an_empty_value() {
    let mut group = Group::with_defaults();
    let [first, second] = [keygen(), keygen()];
    let shown = group.home().join("environment");
    let print = [
        "sh",
        "-c",
        "env >\"$0.new\" && mv \"$0.new\" \"$0\"",
        shown.to_str().unwrap(),
    ];
    let script = json!({
        "enable_local_script_checks": true,
        "check": {"name": "env", "args": print, "interval": "1s"},
    });
    for _ in 0..2 {
        let server = group.add(2, &[]);
        server
            .env
            .push(("CURIA_CLUSTER_KEY".into(), format!("{first}\r\n")));
    }
    group[0].configure(&script);
    group.start_all();
    group.wait_for_leader();
    let inherited = wait_for("the check", || {
        fs::read_to_string(&shown).map_err(|why| why.to_string())
    });
    assert!(inherited.contains("TMPDIR") && !inherited.contains("CURIA_CLUSTER_KEY"));

    group[1].stop();
    group[1].env.last_mut().unwrap().1.clear();
    group[1].set_flag("encrypt", "");
    group[1].start();
    group[1].put_until_true("/v1/kv/a", "1");
    assert_eq!(stored_key(&group[1]).as_ref(), Some(&first));

    for (primary, accepted) in [
        (&first, vec![&second]),
        (&second, vec![&first]),
        (&second, vec![]),
    ] {
        for server in &mut group.servers {
            server.configure(&json!({"encrypt": primary, "encrypt_accept": accepted}));
        }
        for server in &mut group.servers {
            // The flag for the new file needs a start, and each start makes new connections.
            server.stop();
            server.start();
            server.put_until_true("/v1/kv/b", "1");
            assert_eq!(stored_key(server).as_ref(), Some(primary));
            assert_eq!(former_keys(server), [""; 0]);
        }
    }

    // The stored key stays while the configuration names its file.
    let (third, file) = (keygen(), group.home().join("key"));
    let stored = json!({"file": group[1].data.join("cluster.key")});
    group[1].configure(&json!({"encrypt": third, "encrypt_accept": [stored]}));
    group[1].put_ok("/v1/agent/reload", "");
    assert_eq!(stored_key(&group[1]), Some(second));

    // A key that the operator keeps in a file is not copied, and a former key does not return.
    fs::write(&file, &third).unwrap();
    group[1].configure(&json!({"encrypt": {"file": file}}));
    group[1].put_ok("/v1/agent/reload", "");
    assert_eq!(stored_key(&group[1]), None);
    group[1].configure(&json!({}));
    let reload = group[1].put_any("/v1/agent/reload", "");
    assert!(
        reload.text().contains("set encrypt again"),
        "{}",
        reload.text()
    );
    group[1].kill();
    let (status, log) = group[1].run_to_its_end();
    assert!(
        !status.success() && log.contains("had a cluster key"),
        "{log}"
    );
}

#[test]
fn a_server_beyond_loopback_refuses_to_keep_its_data_in_memory() {
    let group = Group::empty();
    let Some(disk) = SmallDisk::tmpfs(group.home().join("memory"), 1) else {
        return;
    };
    let lone = json!({"server": true, "bootstrap": true, "data_dir": disk.data().join("a/b")});
    let said = objection(group.home(), &lone).unwrap();
    assert!(said.contains("is on tmpfs, where a reboot loses"), "{said}");
    for more in [
        json!({"bind_addr": "127.0.0.1"}),
        json!({"insecure": {"volatile_data_dir": true}}),
    ] {
        assert_eq!(objection(group.home(), &merged(&lone, more)), None);
    }
}
