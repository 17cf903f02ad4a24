//! Tests of the agent on real servers: registrations persist and reach all catalogs, checks run.
//!
//! They also test that the catalog reflects which servers are alive.

use std::{
    io::{Read, Write},
    net::TcpListener,
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
};

use serde_json::{Value, json};

use crate::{
    cluster::{check, group::Group, wait_for},
    tls_support::certified,
};

/// Short elections, so that a killed leader costs little of a test's time.
const QUICK: [&str; 1] = ["-set=performance.raft_multiplier=1"];

/// Statuses of a node's checks by their ids, as server `at` sees them.
fn checks(group: &Group, at: usize, node: &str) -> Result<Value, String> {
    let rows = group[at].document(&format!("/v1/health/node/{node}"))?;
    let rows = rows.as_array().ok_or("not a list")?;
    let pair = |row: &Value| {
        let id = row["CheckID"].as_str().unwrap_or_default().to_owned();
        (id, row["Status"].clone())
    };
    Ok(Value::Object(rows.iter().map(pair).collect()))
}

fn wait_for_checks(group: &Group, at: usize, node: &str, wanted: &Value) {
    wait_for(&format!("checks of {node} are {wanted}"), || {
        let found = checks(group, at, node)?;
        check(found == *wanted, || found.to_string())
    });
}

fn services(group: &Group, at: usize, node: &str) -> Result<Vec<String>, String> {
    let rows = group[at].document(&format!("/v1/catalog/node/{node}"))?;
    let services = rows["Services"].as_object().ok_or("no services")?;
    Ok(services.keys().cloned().collect())
}

fn wait_for_services(group: &Group, at: usize, node: &str, wanted: &[&str]) {
    wait_for(&format!("services of {node} are {wanted:?}"), || {
        let found = services(group, at, node)?;
        check(found == wanted, || format!("{found:?}"))
    });
}

#[test]
fn every_server_is_in_the_catalog_and_a_dead_one_is_critical_and_loses_its_sessions() {
    let mut group = Group::formed(3, &QUICK);
    for node in ["s1", "s2", "s3"] {
        wait_for_checks(&group, 0, node, &json!({"serfHealth": "passing"}));
        wait_for_services(&group, 1, node, &["consul"]);
    }
    wait_for("its agent says what it is", || {
        let node = group[2].document("/v1/catalog/node/s2")?;
        assert_eq!(node["Services"]["consul"]["Port"], 8300);
        let address = &node["Node"]["TaggedAddresses"]["lan_ipv4"];
        check(*address == group.ip(1).to_string(), || node.to_string())
    });
    let leader = group.wait_for_leader();
    let other = (leader + 1) % 3;
    let dead = group[leader].name.clone();
    let session = json!({"Node": dead});
    let answer = group[other]
        .http()
        .put("/v1/session/create", session.to_string().as_bytes());
    let id = answer.unwrap().json()["ID"].as_str().unwrap().to_owned();
    group[leader].kill();
    group.wait_for_leader();
    wait_for_checks(&group, other, &dead, &json!({"serfHealth": "critical"}));
    let session = group[other]
        .document(&format!("/v1/session/info/{id}"))
        .unwrap();
    assert_eq!(session, json!([]));
    let members = group[other].document("/v1/agent/members").unwrap();
    let failed: Vec<&Value> = members
        .as_array()
        .unwrap()
        .iter()
        .filter(|member| member["Status"] == 4)
        .map(|member| &member["Name"])
        .collect();
    assert_eq!(failed, [&json!(dead)]);
    // A member's status stays correct when its node name has changed since bootstrap.
    for flag in &mut group[leader].flags {
        if flag.starts_with("-node=") {
            *flag = "-node=renamed".to_owned();
        }
    }
    group[leader].start();
    for at in 0..3 {
        let node = match at == leader {
            true => "renamed",
            false => &*group[at].name,
        };
        wait_for_checks(&group, other, node, &json!({"serfHealth": "passing"}));
    }
    wait_for("the member has its new name", || {
        let members = group[other].document("/v1/agent/members")?;
        let mut members = members.as_array().into_iter().flatten();
        let known = members.any(|member| member["Name"] == "renamed" && member["Status"] == 1);
        check(known, || "not yet".to_owned())
    });
}

#[test]
fn registrations_survive_a_kill_and_are_in_the_catalog_of_all() {
    let mut group = Group::formed(3, &QUICK);
    let at = group.followers()[0];
    let (node, other) = (group[at].name.clone(), (at + 1) % 3);
    let web =
        json!({"ID": "web/1", "Name": "web", "Port": 80, "Tags": ["a"], "Check": {"TTL": "1h"}});
    group[at].put_ok("/v1/agent/service/register", web.to_string());
    group[at].put_ok("/v1/agent/check/pass/service:web/1?note=well", "");
    group[at].put_ok("/v1/agent/maintenance?enable=true&reason=upgrade", "");
    let wanted = json!({
        "serfHealth": "passing", "service:web/1": "passing", "_node_maintenance": "critical",
    });
    wait_for_checks(&group, other, &node, &wanted);
    wait_for_services(&group, other, &node, &["consul", "web/1"]);
    // When a check changes for a service that was removed from the catalog, the service is restored
    // without waiting a minute for the next full sync.
    let gone = json!({"Node": node, "ServiceID": "web/1"});
    group[other].put_ok("/v1/catalog/deregister", gone.to_string());
    for how in ["fail", "pass"] {
        let path = format!("/v1/agent/check/{how}/service:web/1?note=well");
        group[at].put_ok(&path, "");
    }
    wait_for_checks(&group, other, &node, &wanted);
    wait_for_services(&group, other, &node, &["consul", "web/1"]);
    group[at].kill();
    group[at].start();
    wait_for("it serves", || group[at].document("/v1/agent/services"));
    let found = group[at].document("/v1/agent/checks").unwrap();
    assert_eq!(found["service:web/1"]["Status"], "passing");
    assert_eq!(found["service:web/1"]["Output"], "well");
    assert_eq!(found["_node_maintenance"]["Notes"], "upgrade");
    // Gone from the catalog behind its back, it is put in again: the agent is right about its own.
    group[other].put_ok("/v1/catalog/deregister", gone.to_string());
    group[at].put_ok("/v1/agent/maintenance?enable=false", "");
    group[at].put_ok("/v1/agent/service/deregister/web/1", "");
    wait_for_checks(&group, other, &node, &json!({"serfHealth": "passing"}));
    wait_for_services(&group, other, &node, &["consul"]);
    group[at].kill();
    group[at].start();
    wait_for("it serves", || group[at].document("/v1/agent/services"));
    assert_eq!(group[at].document("/v1/agent/services").unwrap(), json!({}));
    assert_eq!(group[at].document("/v1/agent/checks").unwrap(), json!({}));
}

/// A server that answers every request with this status and body.
fn answering(status: &'static AtomicU16, body: String) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let _ = stream.read(&mut [0; 4096]);
            let status = status.load(Ordering::Relaxed);
            let answer = format!(
                "HTTP/1.1 {status} Word\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
                body.len()
            );
            let _ = stream.write_all(answer.as_bytes());
        }
    });
    port
}

#[test]
fn checks_are_run_and_the_catalog_shows_what_they_find() {
    static STATUS: AtomicU16 = AtomicU16::new(200);
    let body = "x".repeat(9997) + "END";
    let port = answering(&STATUS, body.clone());
    let flags = [
        "-executors=2",
        "-set=check_output_max_size=16384",
        "-set=check_update_interval=1s",
    ];
    let group = Group::formed(1, &flags);
    let free = curia_harness::network::reserve_port().port();
    let web = json!({"Name": "web", "Checks": [
        {"CheckID": "http", "HTTP": format!("http://localhost:{port}/x"), "Interval": "1s"},
        {"CheckID": "tcp", "TCP": format!("127.0.0.1:{port}"), "Interval": "1s"},
        {"CheckID": "refused", "TCP": format!("127.0.0.1:{free}"), "Interval": "1s", "Status": "passing"},
        {"CheckID": "ttl", "TTL": "1s", "Status": "passing"},
    ]});
    group[0].put_ok("/v1/agent/service/register", web.to_string());
    for (status, found) in [
        (200, "passing"),
        (429, "warning"),
        (500, "critical"),
        (204, "passing"),
    ] {
        STATUS.store(status, Ordering::Relaxed);
        let wanted = json!({"serfHealth": "passing", "http": found, "tcp": "passing",
            "refused": "critical", "ttl": "critical"});
        wait_for_checks(&group, 0, "s1", &wanted);
    }
    let outputs = group[0].document("/v1/agent/checks").unwrap();
    assert_eq!(
        outputs["http"]["Output"],
        format!("HTTP GET http://localhost:{port}/x: 204 No Content Output: ")
    );
    assert_eq!(
        outputs["tcp"]["Output"],
        format!("TCP connect 127.0.0.1:{port}: Success")
    );
    assert_eq!(
        outputs["refused"]["Output"],
        format!("dial tcp 127.0.0.1:{free}: connect: connection refused")
    );
    assert_eq!(outputs["ttl"]["Output"], "TTL expired");
    let passing = group[0].document("/v1/health/service/web?passing").unwrap();
    assert_eq!(passing, json!([]));
    // The output limit (`check_output_max_size`) may exceed 4096 bytes, and the URL does not use up a
    // small limit.
    STATUS.store(200, Ordering::Relaxed);
    let url = format!("http://127.0.0.1:{port}/");
    let kept = [("whole", 0, &*body), ("end", 60, &body[body.len() - 60..])];
    for (id, most, _) in kept {
        let check = json!({"Name": id, "HTTP": url, "Interval": "1s", "OutputMaxSize": most});
        group[0].put_ok("/v1/agent/check/register", check.to_string());
    }
    wait_for("the ends of bodies are kept", || {
        let checks = group[0].document("/v1/agent/checks")?;
        for (id, _, body) in kept {
            let output = format!("HTTP GET {url}: 200 OK Output: {body}");
            check(checks[id]["Output"] == output, || checks[id].to_string())?;
        }
        Ok(())
    });
    // Local changes do not postpone the full sync: a service removed from the catalog is restored even
    // while something keeps changing.
    for (kind, body) in [
        ("service", json!({"Name": "quiet"})),
        ("check", json!({"Name": "busy", "TTL": "1h"})),
    ] {
        group[0].put_ok(&format!("/v1/agent/{kind}/register"), body.to_string());
    }
    let gone = json!({"Node": "s1", "ServiceID": "quiet"});
    group[0].put_ok("/v1/catalog/deregister", gone.to_string());
    let mut news = ["pass", "warn"].into_iter().cycle();
    wait_for("the service is back", || {
        let path = format!("/v1/agent/check/{}/busy", news.next().unwrap_or_default());
        group[0].put_ok(&path, "");
        let found = services(&group, 0, "s1")?;
        check(found.iter().any(|id| id == "quiet"), || {
            format!("{found:?}")
        })
    });
}

#[test]
fn a_query_by_hash_ends_when_its_own_service_changes_or_goes() {
    let group = Group::formed(1, &QUICK);
    let server = &group[0];
    let register = |name: &str, port: u16| {
        let service = json!({"Name": name, "Port": port});
        server.put_ok("/v1/agent/service/register", service.to_string());
    };
    let next_version = |name: &str| {
        let path = format!("/v1/agent/service/{name}");
        let service = server.get_ok(&path).json();
        let hash = service["ContentHash"].as_str().unwrap();
        server.get_any(&format!("{path}?hash={hash}&wait=10m"))
    };
    register("web", 80);
    register("db", 80);
    std::thread::scope(|scope| {
        let web = scope.spawn(|| next_version("web"));
        let db = scope.spawn(|| next_version("db"));
        wait_for("both wait", || {
            let waits = server.metric("curia.http.requests_waiting");
            check(waits == 2.0, || waits.to_string())
        });
        register("web", 81);
        assert_eq!(web.join().unwrap().json()["Port"], 81);
        server.put_ok("/v1/agent/service/deregister/db", b"");
        assert_eq!(db.join().unwrap().status, 404);
    });
}

#[test]
fn user_events_reach_all_servers_and_their_blocking_queries() {
    let group = Group::formed(3, &["-set=performance.raft_multiplier=1", "-executors=2"]);
    let received = |at: usize, path: &str| group[at].document(path);
    let list = received(2, "/v1/event/list").unwrap();
    assert_eq!(list, json!([]));
    let fired = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| received(2, "/v1/event/list?index=1&wait=1m"));
        wait_for("it waits", || {
            let waits = group[2].metric("curia.http.requests_waiting");
            check(waits == 1.0, || waits.to_string())
        });
        let fired = group[0]
            .http()
            .put("/v1/event/fire/deploy", b"v2")
            .unwrap()
            .json();
        let received = waiting.join().unwrap().unwrap();
        assert_eq!(received[0]["ID"], fired["ID"]);
        fired
    });
    for at in 0..3 {
        wait_for("every server hears it once", || {
            let list = received(at, "/v1/event/list?name=deploy")?;
            check(list.as_array().is_some_and(|list| list.len() == 1), || {
                list.to_string()
            })
        });
        let list = received(at, "/v1/event/list").unwrap();
        assert_eq!(
            (&list[0]["ID"], &list[0]["Payload"]),
            (&fired["ID"], &json!("djI="))
        );
    }
}

#[test]
fn coordinates_are_kept_and_shown() {
    let group = Group::formed(1, &[]);
    wait_for_checks(&group, 0, "s1", &json!({"serfHealth": "passing"}));
    let coord =
        json!({"Vec": [0, 0, 0, 0, 0, 0, 0, 0.5], "Error": 1.5, "Adjustment": 0, "Height": 0.25});
    let update = json!({"Node": "s1", "Segment": "", "Coord": coord});
    group[0].put_ok("/v1/coordinate/update", update.to_string());
    for path in ["/v1/coordinate/nodes", "/v1/coordinate/node/S1"] {
        let rows = group[0].document(path).unwrap();
        assert_eq!(
            (&rows[0]["Node"], &rows[0]["Coord"]["Height"]),
            (&json!("s1"), &json!(0.25))
        );
    }
    let flat = json!({"Node": "s1", "Coord": {"Vec": [0]}}).to_string();
    let refused = group[0]
        .http()
        .put("/v1/coordinate/update", flat.as_bytes())
        .unwrap();
    assert_eq!(
        (refused.status, refused.text().as_str()),
        (500, "incompatible coordinate")
    );
}

#[test]
fn services_of_configuration_files_are_registered_and_change_with_a_reload() {
    let mut group = Group::empty();
    let file = group.home().join("services.json");
    let write = |value: &Value| std::fs::write(&file, value.to_string()).unwrap();
    write(&json!({
        "node_meta": {"rack": "7"},
        "services": [
            {"name": "web", "port": 80, "check": {"ttl": "1h", "status": "passing"}},
        ],
    }));
    let flags = [
        "-bootstrap".to_owned(),
        format!("-config-file={}", file.display()),
    ];
    group.add_plain(&flags);
    group.start_all();
    group.wait_for_leader();
    let wanted = json!({"serfHealth": "passing", "service:web": "passing"});
    wait_for_checks(&group, 0, "s1", &wanted);
    wait_for_services(&group, 0, "s1", &["consul", "web"]);
    let node = group[0].document("/v1/catalog/node/s1").unwrap();
    assert_eq!(node["Node"]["Meta"]["rack"], "7");
    group[0].put_ok(
        "/v1/agent/service/register",
        json!({"Name": "client"}).to_string(),
    );
    write(&json!({"node_meta": {"rack": "8"}, "service": {"name": "web", "port": 81}}));
    group[0].put_ok("/v1/agent/reload", "");
    wait_for_checks(&group, 0, "s1", &json!({"serfHealth": "passing"}));
    wait_for_services(&group, 0, "s1", &["client", "consul", "web"]);
    wait_for("the node's meta data change too", || {
        let node = group[0].document("/v1/catalog/node/s1")?;
        check(node["Node"]["Meta"]["rack"] == "8", || node.to_string())
    });
    // Kept in no file of ours: after a restart without it, it is gone.
    write(&json!({}));
    group[0].kill();
    group[0].start();
    wait_for_services(&group, 0, "s1", &["client", "consul"]);
}

/// Answers HTTPS with `body`, as whoever holds this certificate.
fn serve_tls(key: rcgen::KeyPair, certificate: rcgen::Certificate, body: &'static str) -> u16 {
    let provider = crate::tls_support::provider();
    let chain = vec![certificate.der().clone()];
    let key = rustls::pki_types::PrivatePkcs8KeyDer::from(key.serialize_der());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key.into())
        .unwrap();
    let config = Arc::new(config);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let tls = rustls::ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut stream = rustls::StreamOwned::new(tls, socket);
            let mut asked = [0; 4096];
            // A client that does not believe us goes away.
            let Ok(1..) = stream.read(&mut asked) else {
                continue;
            };
            let answer = format!(
                "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            let _ = stream.write_all(answer.as_bytes());
        }
    });
    port
}

#[test]
fn https_checks_trust_the_system_roots_or_what_is_configured() {
    let (pem, key, certificate) = certified("web.example");
    let trusted = serve_tls(key, certificate, "well");
    let (_, key, certificate) = certified("web.example");
    let stranger = serve_tls(key, certificate, "strange");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let plain = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let _ = socket.write_all(b"220 welcome to plain text\r\n");
        }
    });
    let mut group = Group::new(1, &[]);
    let file = group.home().join("authorities.pem");
    std::fs::write(&file, pem).unwrap();
    let file = file.display().to_string();
    group[0].env.push(("SSL_CERT_FILE".into(), file));
    group.start_all();
    group.wait_for_leader();
    let http = |port: u16, more: Value| {
        let mut check = json!({"HTTP": format!("https://127.0.0.1:{port}/"), "Interval": "1s"});
        for (name, value) in more.as_object().unwrap() {
            check[name] = value.clone();
        }
        check
    };
    let tcp = |port: u16, name: &str| {
        json!({"TCP": format!("127.0.0.1:{port}"), "Interval": "1s", "TCPUseTLS": true,
            "TLSServerName": name})
    };
    let named = json!({"TLSServerName": "web.example"});
    for (id, mut body) in [
        ("named", http(trusted, named.clone())),
        ("other-name", http(trusted, json!({}))),
        ("stranger", http(stranger, named)),
        ("skips", http(stranger, json!({"TLSSkipVerify": true}))),
        ("plain", http(plain, json!({"TLSSkipVerify": true}))),
        ("tcp", tcp(trusted, "web.example")),
        ("tcp-other", tcp(trusted, "db.example")),
    ] {
        body["ID"] = json!(id);
        body["Name"] = json!(id);
        group[0].put_ok("/v1/agent/check/register", body.to_string());
    }
    let wanted = [
        ("named", "passing", "Output: well"),
        (
            "other-name",
            "critical",
            "tls: failed to verify certificate",
        ),
        ("stranger", "critical", "tls: failed to verify certificate"),
        ("skips", "passing", "Output: strange"),
        ("plain", "critical", "does not look like a TLS handshake"),
        ("tcp", "passing", "Success"),
        ("tcp-other", "critical", "tls: failed to verify certificate"),
    ];
    wait_for("checks have run", || {
        let checks = group[0].document("/v1/agent/checks")?;
        for (id, status, output) in wanted {
            let said = checks[id]["Output"].as_str().unwrap_or_default();
            check(
                checks[id]["Status"] == status && said.contains(output),
                || format!("{id}: {}", checks[id]),
            )?;
        }
        Ok(())
    });
}
