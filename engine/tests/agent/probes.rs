//! Tests UDP, H2PING and HTTP/2 checks on real servers.

use std::{
    fs,
    io::{self, Read, Write},
    net::{SocketAddr, TcpListener, UdpSocket},
    sync::Arc,
    thread,
};

use rustls::{ServerConfig, ServerConnection, StreamOwned, pki_types::PrivatePkcs8KeyDer};
use serde_json::json;

use super::checks::{register, wait_for_result};
use crate::{
    cluster::{acl::configured, group::Group, network::Network},
    tls_support::{certified, provider},
};

#[test]
fn a_udp_check_fails_only_if_its_datagram_is_refused() {
    let [answering, silent, closed] = [(); 3].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    let [answers, waits, refuses] =
        [&answering, &silent, &closed].map(|socket| socket.local_addr().unwrap());
    // A connected socket keeps its port, and refuses the datagrams of all others.
    closed.connect(waits).unwrap();
    thread::spawn(move || {
        while let Ok((_, peer)) = answering.recv_from(&mut [0]) {
            answering.send_to(b"hello", peer).unwrap();
        }
    });
    let in_file = json!({"name": "answers", "udp": answers, "interval": "1s", "timeout": "1h"});
    let mut group = configured(1, &json!({ "check": in_file }));
    let server = &group[0];
    assert_eq!(
        register(server, "waits", json!({"UDP": waits, "Timeout": "100ms"})).0,
        200
    );
    assert_eq!(
        register(
            server,
            "refuses",
            json!({"UDP": refuses, "Status": "passing"})
        )
        .0,
        200
    );
    wait_for_result(
        server,
        "answers",
        "passing",
        &format!("UDP connect {answers}: Success"),
    );
    wait_for_result(server, "waits", "passing", "UDP connect");
    let output = wait_for_result(server, "refuses", "critical", "read udp 127.0.0.1:");
    assert!(
        output.ends_with(&format!("->{refuses}: read: connection refused")),
        "{output}"
    );

    group[0].stop();
    silent.connect(refuses).unwrap();
    group[0].start();
    wait_for_result(&group[0], "waits", "critical", "read udp");
    assert_eq!(
        group[0].document("/v1/agent/checks").unwrap()["waits"]["Type"],
        "udp"
    );
}

#[test]
fn an_agent_starts_with_checks_whose_first_result_comes_at_once() {
    let closed = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = closed.local_addr().unwrap();
    closed.connect(address).unwrap();
    let check = |at| json!({"name": format!("c{at}"), "udp": address, "interval": "1s"});
    let checks = Vec::from_iter((0..200).map(check));
    let mut group = configured(1, &json!({ "checks": checks }));
    // Some first runs are due at once in about every second start.
    for _ in 0..8 {
        wait_for_result(&group[0], "c0", "critical", "read udp");
        group[0].stop();
        group[0].start();
    }
}

#[test]
fn a_udp_check_sends_again_until_its_timeout() {
    let service = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = service.local_addr().unwrap();
    let group = configured(1, &json!({}));
    let check = json!({"UDP": address, "Timeout": "1h", "Status": "passing"});
    assert_eq!(register(&group[0], "dies", check).0, 200);
    service
        .set_read_timeout(Some(curia_harness::PATIENCE))
        .unwrap();
    service.recv(&mut [0]).unwrap();
    // It keeps its port, and refuses the next datagram.
    service.connect(address).unwrap();
    wait_for_result(&group[0], "dies", "critical", "read udp");
}

#[test]
fn a_udp_check_fails_if_no_machine_has_its_address() {
    let Some(_network) = Network::enter() else {
        return;
    };
    let ip = |line: &str| curia_harness::tool("ip", &Vec::from_iter(line.split(' ')));
    if let Err(error) = ip("link add name near up type veth peer name far") {
        return curia_testing::skip(format!("needs veth devices: {error}"));
    }
    ip("link set far up").unwrap();
    ip("address add 192.0.2.1/24 dev near").unwrap();
    let mut absent = vec![("v4", "192.0.2.2:7000")];
    if ip("address add 2001:db8::1/64 dev near nodad").is_ok() {
        absent.push(("v6", "[2001:db8::2]:7000"));
    }
    let group = configured(1, &json!({}));
    for (name, address) in &absent {
        let check = json!({"UDP": address, "Timeout": "1h", "Status": "passing"});
        assert_eq!(register(&group[0], name, check).0, 200);
    }
    for (name, _) in absent {
        let output = wait_for_result(&group[0], name, "critical", "read udp");
        assert!(output.ends_with("no route to host"), "{output}");
    }
}

/// Sends its settings, acknowledges each PING, resets a request with a body, and answers any other with 200.
fn serve_http2(mut stream: impl Read + Write) -> io::Result<()> {
    let mut preface = [0; 24];
    stream.read_exact(&mut preface)?;
    if !preface.starts_with(b"PRI * HTTP/2.0") {
        return Ok(());
    }
    stream.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0])?;
    loop {
        let mut header = [0; 9];
        stream.read_exact(&mut header)?;
        let mut payload = vec![0; header[2].into()];
        stream.read_exact(&mut payload)?;
        if header[3] == 6 {
            header[4] = 1;
            stream.write_all(&[&header[..], &payload].concat())?;
        } else if header[3] == 1 && header[4] & 1 == 0 {
            // RST_STREAM with HTTP_1_1_REQUIRED.
            stream.write_all(b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x0d")?;
        } else if header[3] == 1 {
            // HEADERS and DATA on the first stream.
            stream.write_all(b"\0\0\x01\x01\x04\0\0\0\x01\x88\0\0\x02\0\x01\0\0\0\x01up")?;
        }
    }
}

fn http2_service(tls: Option<Arc<ServerConfig>>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let session = tls
                .clone()
                .map(|config| ServerConnection::new(config).unwrap());
            thread::spawn(move || match session {
                Some(session) => serve_http2(StreamOwned::new(session, socket)),
                None => serve_http2(socket),
            });
        }
    });
    address
}

/// A TLS service for `api.test` that accepts only the protocol `h2`, and the certificate of its CA.
fn secure_http2_service() -> (SocketAddr, String) {
    let (authority, key, certificate) = certified("api.test");
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key.into())
        .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    (http2_service(Some(Arc::new(config))), authority)
}

#[test]
fn https_and_tcp_checks_pass_for_a_service_that_speaks_only_http2() {
    let (address, _) = secure_http2_service();
    let group = configured(1, &json!({}));
    let server = &group[0];
    let url = format!("https://{address}/health?full");
    let https = json!({"HTTP": url, "TLSSkipVerify": true});
    assert_eq!(register(server, "https", https).0, 200);
    let tcp = json!({"TCP": address, "TCPUseTLS": true, "TLSSkipVerify": true});
    assert_eq!(register(server, "tcp", tcp).0, 200);
    wait_for_result(
        server,
        "https",
        "passing",
        &format!("HTTP GET {url}: 200 OK Output: up"),
    );
    wait_for_result(server, "tcp", "passing", "TCP connect");
}

#[test]
fn an_https_check_names_the_cause_of_an_http2_error() {
    let (address, _) = secure_http2_service();
    let group = configured(1, &json!({}));
    let url = format!("https://{address}/");
    let check = json!({"HTTP": url, "Method": "POST", "Body": "x", "TLSSkipVerify": true});
    assert_eq!(register(&group[0], "reset", check).0, 200);
    let output = wait_for_result(&group[0], "reset", "critical", "Post ");
    assert!(output.ends_with("requires HTTP/1.1"), "{output}");
}

#[test]
fn an_h2ping_check_passes_if_its_ping_is_acknowledged() {
    let (secure, authority) = secure_http2_service();
    let plain = http2_service(None);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut group = Group::new(1, &[]);
    let roots = group.home().join("roots.pem");
    fs::write(&roots, authority).unwrap();
    let trust = ("SSL_CERT_FILE".into(), roots.display().to_string());
    group[0].env.push(trust);
    group.start_all();
    group.wait_for_leader();
    let server = &group[0];

    let success = ("passing", "HTTP2 ping was successful");
    let not_dialled = ("critical", "Failed to dial to 127.0.0.1:");
    let cases = [
        (json!({"H2PING": plain, "H2PingUseTLS": false}), success),
        (
            json!({"H2PING": secure, "TLSServerName": "api.test"}),
            success,
        ),
        (json!({"H2PING": secure, "TLSSkipVerify": true}), success),
        (
            json!({"H2PING": secure, "TLSServerName": "other.test"}),
            not_dialled,
        ),
        (json!({ "H2PING": plain }), not_dialled),
        (
            json!({"H2PING": server.http_address(), "H2PingUseTLS": false}),
            ("critical", "HTTP2 ping failed: "),
        ),
        (
            json!({"H2PING": silent.local_addr().unwrap(), "H2PingUseTLS": false, "Timeout": "100ms"}),
            ("critical", "HTTP2 ping failed: context deadline exceeded"),
        ),
    ];
    for (number, (definition, _)) in cases.iter().enumerate() {
        assert_eq!(
            register(server, &number.to_string(), definition.clone()).0,
            200
        );
    }
    for (number, (_, (status, output))) in cases.iter().enumerate() {
        wait_for_result(server, &number.to_string(), status, output);
    }
}
