//! Tests of the client at an agent's HTTP address: the kinds of address, refusals, and registrations.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    thread,
    time::Duration,
};

use curia_client::{Client, Config, Error, Event, Service};
use serde_json::json;

use super::{connect, connect_with, next, run, soon, through};
use crate::{
    cluster::{
        PATIENCE,
        acl::{self, ROOT},
        group::Group,
        pki::Authority,
    },
    links::client_agents::{client, wait_until},
};

pub(super) fn environment(variables: &[(&str, &str)]) -> Config {
    let find = |name: &str| {
        variables
            .iter()
            .find(|it| it.0 == name)
            .map(|it| it.1.to_owned())
    };
    let mut config = Config::from_variables(find).unwrap();
    config.timeout = PATIENCE;
    config
}

#[test]
fn consuls_variables_lead_to_a_client_agent_by_tcp_tls_and_a_unix_socket() {
    let group = Group::formed(1, &["-shards=4", "-executors=2"]);
    let ca = Authority::new(group.home(), "ca");
    let (own, cli, ip) = (ca.issue("-client"), ca.issue("-cli"), group.ip(4));
    let folder = tempfile::tempdir().unwrap();
    let socket = format!("unix://{}/http.sock", folder.path().display());
    let mut agent = group.client(4, "a", "a", &[&format!("-retry-join={}", group.ip(0))]);
    agent.configure(&json!({
        "addresses": {"http": format!("{ip} {socket}")},
        "ports": {"https": 8501},
        "tls": {"https": {"ca_file": ca.file, "cert_file": own.cert, "key_file": own.key, "verify_incoming": true}},
    }));
    agent.start();
    let (http, https) = (format!("{ip}:8500"), format!("https://{ip}:8501"));
    let tls = [
        ("CONSUL_HTTP_ADDR", &*https),
        ("CONSUL_CLIENT_CERT", cli.cert.to_str().unwrap()),
        ("CONSUL_CLIENT_KEY", cli.key.to_str().unwrap()),
        ("CONSUL_CACERT", ca.file.to_str().unwrap()),
        ("CONSUL_TLS_SERVER_NAME", "client.dc1.consul:8501"),
    ];
    let unverified = [&tls[..3], &[("CONSUL_HTTP_SSL_VERIFY", "false")]].concat();
    run(async {
        let ways = [
            &[("CONSUL_HTTP_ADDR", &*http)][..],
            &[("CONSUL_HTTP_ADDR", &socket)],
            &tls,
            &unverified,
        ];
        for (variables, way) in ways.into_iter().zip(0..) {
            let (client, prefix) = (
                connect_with(environment(variables)).await,
                format!("{way}/"),
            );
            let mut events = client.watch_prefix(&prefix);
            assert_eq!(next(&mut events).await, Event::State(Vec::new()));
            // The listing has several pieces, and exceeds the window of the link's stream.
            for key in 0..6 {
                let written = client
                    .put(format!("{prefix}{key}"), vec![key; 400_000])
                    .await;
                assert!(written.unwrap().ok);
                assert!(matches!(next(&mut events).await, Event::Put(row) if row.value[0] == key));
            }
            assert_eq!(client.list(&prefix).await.unwrap().len(), 6);
            let lock = soon(client.lock("a/.lock")).await.unwrap();
            let session = agent
                .document(&format!("/v1/session/info/{}", lock.session_id()))
                .unwrap();
            assert_eq!(
                (&session[0]["Node"], &session[0]["NodeChecks"]),
                (&json!("a"), &json!([]))
            );
            lock.unlock().await.unwrap();
        }
        let mut wrong_name = environment(&tls[..4]);
        wrong_name.timeout = Duration::from_secs(1);
        assert!(matches!(
            Client::connect(wrong_name).await,
            Err(Error::Unavailable(_))
        ));
    });
}

#[test]
fn an_agent_that_refuses_the_upgrade_fails_the_connect() {
    for (status, cause) in [
        (404, "curia 0.10 or later"),
        (501, "curia 0.10 or later"),
        (403, "status 403: no"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        thread::spawn(move || {
            for mut socket in listener.incoming().flatten() {
                let mut lines = BufReader::new(&socket).lines().map_while(Result::ok);
                lines.find(String::is_empty);
                let _ = write!(socket, "HTTP/1.1 {status} X\r\nContent-Length: 2\r\n\r\nno");
            }
        });
        run(async {
            let config = environment(&[("CONSUL_HTTP_ADDR", &address)]);
            let error = Client::connect(config).await.unwrap_err();
            assert!(
                matches!(&error, Error::Invalid(why) if why.contains(cause)),
                "{error}"
            );
        });
    }
}

#[test]
fn a_service_stays_registered_until_its_guard_is_dropped() {
    let group = acl::guarded(1, json!({}));
    let flags = [
        "-set=acl.enabled=true",
        "-set=acl.default_policy=deny",
        &format!("-set=acl.tokens.agent={ROOT}"),
    ];
    let agent = client(&group, 4, "a", 0, &flags);
    let web = acl::bearer(&group[0], "web", r#"service "web" { policy = "write" }"#);
    let checks = acl::with("/v1/agent/checks", ROOT);
    run(async {
        let client = connect_with(through(&agent)).await;
        let (root, client) = (client.with_token(ROOT), client.with_token(&*web));
        let denied = client.register(Service::new("db", 1)).await;
        assert!(matches!(denied, Err(Error::Refused(_))));
        let direct = connect(&group).await.register(Service::new("web", 1)).await;
        assert!(matches!(direct, Err(Error::Invalid(_))));

        let mut service = Service::new("web", 80);
        (service.id, service.tags, service.ttl) =
            ("web 1?".into(), vec!["blue".into()], Duration::from_secs(1));
        let mut instances = root.watch_instances("web");
        let registration = client.register(service.clone()).await.unwrap();
        let own = loop {
            if let Some(own) = next(&mut instances).await.pop() {
                break own;
            }
        };
        assert_eq!(
            (own.node, own.id, own.port, own.tags),
            ("a".into(), service.id.clone(), 80, service.tags)
        );
        // The check is passed again, and the instance registered again.
        for undo in [
            "check/fail/service:web%201%3F",
            "service/deregister/web%201%3F",
        ] {
            agent.put_ok(&acl::with(&format!("/v1/agent/{undo}"), ROOT), "");
            wait_until(&agent, &checks, |it| {
                it["service:web 1?"]["Status"] == "passing"
            });
        }
        drop(registration);
        wait_until(&agent, &checks, |it| *it == json!({}));
        while !next(&mut instances).await.is_empty() {}

        let mut brief = Service::new("web", 81);
        brief.ttl = Duration::from_secs(1);
        let registration = client.register(brief).await.unwrap();
        let path = format!("/v1/acl/token/{}", acl::accessor(&group[0], &web));
        assert_eq!(acl::delete(&agent, &path, ROOT).status, 200);
        while !matches!(soon(registration.lapsed()).await, Error::Refused(_)) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert!(registration.deregister().await.is_err());
    });
}

#[test]
fn a_server_offers_lanes_unless_it_limits_the_connections_of_a_client() {
    const PUTS: u32 = 200;
    for limit in [0, 3] {
        let limit_flag = format!("-set=limits.http_max_conns_per_client={limit}");
        let group = Group::formed(1, &["-shards=4", "-executors=4", &limit_flag]);
        let crossed = || group[0].metric("curia.crossing.calls");
        run(async {
            let client = connect_with(through(&group[0])).await;
            let before = crossed();
            for number in 0..PUTS {
                client.put(format!("{number}/key"), "").await.unwrap();
            }
            if limit == 0 {
                assert!(crossed() - before < f64::from(PUTS / 8));
            }
        });
    }
}
