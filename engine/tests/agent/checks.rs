//! Tests script and gRPC checks on real servers.

use std::{
    fs,
    io::{self, Read, Write},
    net::{SocketAddr, TcpListener},
    sync::Arc,
    thread,
};

use rustls::{ServerConfig, ServerConnection, StreamOwned, pki_types::PrivatePkcs8KeyDer};
use serde_json::{Value, json};

use crate::cli_support::quoted;
use crate::{
    cluster::{acl::configured, check, group::Group, server::Server, wait_for},
    tls_support::certified,
};

pub(super) fn register(server: &Server, name: &str, mut definition: Value) -> (u16, String) {
    definition["Name"] = json!(name);
    definition["Interval"] = json!("1s");
    let answer = server.put_any("/v1/agent/check/register", definition.to_string());
    (answer.status, answer.text())
}

/// Waits until a check has this status and an output that starts with `start`. Returns the output.
pub(super) fn wait_for_result(server: &Server, name: &str, status: &str, start: &str) -> String {
    wait_for(name, || {
        let all = server.http().get("/v1/agent/checks");
        let found = &all.map_err(|why| format!("{why:?}"))?.json()[name];
        let output = found["Output"].as_str().unwrap_or_default();
        let is_expected = found["Status"] == status && output.starts_with(start);
        check(is_expected, || found.to_string()).map(|()| output.to_owned())
    })
}

#[test]
fn scripts_run_only_where_they_are_enabled() {
    let local = json!({"name": "local", "args": ["echo", "a; $HOME"], "interval": "1s"});
    let mut group = configured(1, &json!({"enable_script_checks": true, "check": local}));
    let server = &group[0];
    server.wait_for_log("can run programs on this machine");
    let pid_file = group.home().join("pid");
    let slow = format!("sleep 600 & echo $! >>{}; wait", quoted(&pid_file));
    let sh = |script: &str| json!({"Args": ["sh", "-c", script]});
    let cases = [
        (
            "passing",
            sh("echo out; echo err >/dev/stderr"),
            "passing",
            "out\nerr\n",
        ),
        ("warning", sh("echo low; exit 1"), "warning", "low"),
        ("critical", sh("echo down; exit 2"), "critical", "down"),
        (
            "signalled",
            sh("echo dying; kill -9 $$"),
            "critical",
            "dying",
        ),
        (
            "unblocked",
            json!({"Args": ["grep", "SigBlk", "/proc/self/status"]}),
            "passing",
            "SigBlk:\t0000000000000000\n",
        ),
        ("piped", sh("echo cut; kill -PIPE $$"), "critical", "cut"),
        ("detaching", sh("sleep 2 & echo left"), "passing", "left"),
        (
            "missing",
            json!({"Args": ["/nonexistent"]}),
            "critical",
            "cannot run \"/nonexistent\"",
        ),
        (
            "long",
            json!({"Args": ["seq", "100000"], "OutputMaxSize": 13}),
            "passing",
            "Captured 13 of 588895 bytes\n...\n99999\n100000\n",
        ),
        (
            "slow",
            json!({"Args": ["sh", "-c", slow], "Timeout": "300ms"}),
            "critical",
            "Timed out (300ms) running check",
        ),
    ];
    for (name, definition, ..) in &cases {
        assert_eq!(register(server, name, definition.clone()).0, 200);
    }
    for (name, _, status, output) in cases {
        wait_for_result(server, name, status, output);
    }
    wait_for_result(server, "local", "passing", "a; $HOME\n");
    wait_for("the end of the slow script's child", || {
        let pids = fs::read_to_string(&pid_file).unwrap_or_default();
        let pid = pids.lines().next().ok_or("it has not started")?;
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        check(stat.is_empty() || stat.contains(") Z "), || stat)
    });

    // A persisted check runs again after a restart, but only while its kind is enabled.
    let file = group.home().join("config.json");
    let configure = |config: Value| fs::write(&file, config.to_string()).unwrap();
    configure(json!({"enable_local_script_checks": true, "check": local}));
    assert_eq!(
        server.http().put("/v1/agent/reload", b"").unwrap().status,
        200
    );
    let disabled = "Scripts are disabled on this agent from remote calls";
    wait_for_result(server, "slow", "critical", disabled);
    group[0].stop();
    group[0].start();
    let server = &group[0];
    wait_for_result(server, "passing", "critical", disabled);
    wait_for_result(server, "local", "passing", "a;");
    let (status, text) = register(server, "new", sh("true"));
    assert!(status == 400 && text.starts_with(disabled), "{text}");
    let service = json!({"Name": "web", "Check": {"ScriptArgs": ["true"], "Interval": "1s"}});
    let path = "/v1/agent/service/register";
    let refused = server.http().put(path, service.to_string().as_bytes());
    assert!(refused.unwrap().text().starts_with(disabled));

    group[0].stop();
    configure(json!({ "check": local }));
    let (status, said) = group[0].run_to_its_end();
    assert!(
        !status.success() && said.contains("check \"local\": Scripts are disabled"),
        "{said}"
    );
}

/// Answers one call of the health service over HTTP/2, by the name of the service in it.
fn serve_health(mut stream: impl Read + Write) -> io::Result<()> {
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        let length = (payload.len() as u32).to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
    };
    let field = |name: &str, value: &str| {
        let (name, value) = (name.as_bytes(), value.as_bytes());
        [&[0, name.len() as u8], name, &[value.len() as u8], value].concat()
    };
    stream.read_exact(&mut [0; 24])?;
    stream.write_all(&frame(4, 0, 0, b""))?;
    let request = loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head)?;
        let mut payload = vec![0; usize::from(head[1]) << 8 | usize::from(head[2])];
        stream.read_exact(&mut payload)?;
        if head[3] == 0 {
            break payload;
        }
    };
    let headers = [vec![0x88], field("content-type", "application/grpc")].concat();
    let with_body = |body: &[u8]| {
        let trailers = frame(1, 5, 1, &field("grpc-status", "0"));
        [frame(1, 4, 1, &headers), frame(0, 0, 1, body), trailers].concat()
    };
    stream.write_all(&match &request[7..] {
        b"" => with_body(&[0, 0, 0, 0, 2, 8, 1]),
        b"down" => with_body(&[0, 0, 0, 0, 2, 8, 2]),
        b"long" => with_body(&[0; 4097]),
        b"silent" => Vec::new(),
        _ => {
            let error = [
                field("grpc-status", "5"),
                field("grpc-message", "no%20such"),
            ];
            frame(1, 5, 1, &[headers.clone(), error.concat()].concat())
        }
    })?;
    io::copy(&mut stream, &mut io::sink()).map(drop)
}

/// Starts a health service. With TLS it accepts only the protocol `h2`.
fn health_service(tls: Option<Arc<ServerConfig>>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let tls = tls.clone().map(|it| ServerConnection::new(it).unwrap());
            thread::spawn(move || match tls {
                Some(tls) => serve_health(StreamOwned::new(tls, socket)),
                None => serve_health(socket),
            });
        }
    });
    address
}

#[test]
fn grpc_checks_report_the_serving_status() {
    let (authority, key, certificate) = certified("api.test");
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    let provider = crate::tls_support::provider();
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key.into())
        .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let (plain, secure) = (health_service(None), health_service(Some(Arc::new(config))));
    let mut group = Group::new(1, &[]);
    let roots = group.home().join("roots.pem");
    fs::write(&roots, authority).unwrap();
    (group[0].env).push(("SSL_CERT_FILE".into(), roots.display().to_string()));
    group.start_all();
    group.wait_for_leader();

    let of = |service: &str| json!({"GRPC": format!("{plain}/{service}")});
    let tls = |key: &str, value: Value| json!({"GRPC": secure, "GRPCUseTLS": true, key: value});
    let error = |text: &str| format!("rpc error: code = {text}");
    let verified = format!("gRPC check {secure}: success");
    let cases = [
        (
            json!({ "GRPC": plain }),
            "passing",
            format!("gRPC check {plain}: success"),
        ),
        (
            of("down"),
            "critical",
            format!("gRPC {plain}/down serving status: NOT_SERVING"),
        ),
        (of("other"), "critical", error("NotFound desc = no such")),
        (of("long"), "critical", error("ResourceExhausted")),
        (
            json!({"GRPC": format!("{plain}/silent"), "Timeout": "200ms"}),
            "critical",
            error("DeadlineExceeded"),
        ),
        (
            json!({"GRPC": format!("{}:1", group.ip(1))}),
            "critical",
            error("Unavailable desc = dial"),
        ),
        (
            tls("TLSServerName", json!("api.test")),
            "passing",
            verified.clone(),
        ),
        (tls("TLSSkipVerify", json!(true)), "passing", verified),
        (
            tls("TLSServerName", json!("other.test")),
            "critical",
            error("Unavailable desc = tls: failed to verify certificate"),
        ),
    ];
    for (number, (definition, ..)) in cases.iter().enumerate() {
        assert_eq!(
            register(&group[0], &number.to_string(), definition.clone()).0,
            200
        );
    }
    // The results after a restart without the saved ones come from the persisted definitions.
    group[0].stop();
    fs::remove_dir_all(group[0].data.join("checks/state")).unwrap();
    group[0].start();
    for (number, (_, status, output)) in cases.iter().enumerate() {
        wait_for_result(&group[0], &number.to_string(), status, output);
    }
}

#[test]
fn checks_that_hang_delay_no_other() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", silent.local_addr().unwrap());
    let hanging = |number| json!({"name": format!("c{number}"), "http": url, "interval": "1s", "timeout": "1h"});
    let group = configured(
        1,
        &json!({"checks": (0..200).map(hanging).collect::<Vec<_>>()}),
    );
    silent.set_nonblocking(true).unwrap();
    let mut held = Vec::new();
    wait_for("all checks to hang", || {
        held.extend(silent.incoming().map_while(Result::ok));
        check(held.len() == 200, || held.len().to_string())
    });
    register(
        &group[0],
        "healthy",
        json!({"TCP": group[0].http_address()}),
    );
    wait_for_result(&group[0], "healthy", "passing", "TCP connect");
}
