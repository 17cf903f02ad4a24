//! Tests of the HTTP listener's settings.

use super::*;

/// One request over a socket of the file system: status line, headers and body.
fn over(socket: &Path, request: &str) -> Result<String, String> {
    let mut stream = UnixStream::connect(socket).map_err(|error| error.to_string())?;
    stream
        .write_all(format!("{request}\r\nHost: x\r\nConnection: close\r\n\r\n").as_bytes())
        .map_err(|error| error.to_string())?;
    let mut answer = String::new();
    stream
        .read_to_string(&mut answer)
        .map_err(|error| error.to_string())?;
    Ok(answer)
}

#[test]
fn http_on_a_socket_of_the_file_system_and_on_no_port() {
    let dir = socket_dir();
    let [http_port] = reserved_ports();
    let config = format!(
        "# Neither port for HTTP nor for servers.\n\
         ports {{\n  http = -1\n  server = -1\n}}\n\
         addresses {{\n  http = \"unix://http.sock 127.0.0.1\"\n}}\n\
         unix_sockets {{\n  mode = \"0600\"\n}}\n\
         node_meta {{\n  \"rack\" = \"r{http_port}\"\n}}\n"
    );
    write(dir.path(), "curia.hcl", config);
    let agent = start(dir.path(), &["agent", "-dev", "-config-file", "curia.hcl"]);
    let socket = dir.path().join("http.sock");
    wait_for("a leader", || {
        let answer = over(&socket, "GET /v1/status/leader HTTP/1.1")?;
        check(answer.contains("127.0.0.1"), || answer)
    });
    let this = over(&socket, "GET /v1/agent/self HTTP/1.1").unwrap();
    assert!(
        this.contains(&format!("\"rack\": \"r{http_port}\"")),
        "{this}"
    );
    let mode = fs::metadata(&socket).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    agent.wait_for_log("http=unix://http.sock");
    agent.end(libc::SIGINT);
    assert!(!socket.exists(), "the socket goes with the server");
}

#[test]
fn a_killed_servers_socket_is_replaced() {
    let dir = socket_dir();
    write(
        dir.path(),
        "c.json",
        json!({"addresses": {"http": "unix://http.sock"}, "ports": {"server": -1}}),
    );
    let socket = dir.path().join("http.sock");
    let serves = || {
        wait_for("an answer", || {
            let answer = over(&socket, "GET /v1/status/leader HTTP/1.1")?;
            check(answer.starts_with("HTTP/1.1 200"), || answer)
        });
    };
    let args = ["agent", "-dev", "-config-dir", "."];
    let agent = start(dir.path(), &args);
    serves();
    drop(agent);
    assert!(socket.exists(), "nobody was left to remove it");
    let agent = start(dir.path(), &args);
    serves();
    agent.end(libc::SIGINT);
}

#[test]
fn http_config_holds_for_every_request() {
    let dir = dir();
    let [http_port, server] = reserved_ports();
    let config = json!({
        "ports": {"http": http_port, "server": server},
        "http_config": {
            "response_headers": {"Access-Control-Allow-Origin": "*"},
            "block_endpoints": ["/v1/operator/"],
            "allow_write_http_from": ["10.0.0.0/8"],
        },
    });
    write(dir.path(), "config.json", config);
    let agent = start(dir.path(), &["agent", "-dev", "-config-dir=."]);
    let http = http(http_port);
    wait_for_leader(&http);
    let blocked = http.get("/v1/operator/raft/configuration").unwrap();
    assert_eq!(
        (blocked.status, &*blocked.text()),
        (403, "Endpoint is blocked by agent configuration")
    );
    let refused = http.put("/v1/kv/a", b"1").unwrap();
    assert_eq!(
        (refused.status, &*refused.text()),
        (403, "Access is restricted")
    );
    let missing = http.get("/v1/kv/a").unwrap();
    assert_eq!(missing.status, 404);
    for answer in [blocked, refused, missing] {
        assert_eq!(answer.header("access-control-allow-origin"), "*");
    }
    agent.end(libc::SIGINT);
}

#[test]
fn http_max_conns_per_client_is_reached_and_given_back() {
    let dir = dir();
    let [http_port, server] = reserved_ports();
    let config = json!({
        "ports": {"http": http_port, "server": server},
        "limits": {"http_max_conns_per_client": 3},
    });
    write(dir.path(), "config.json", config);
    let agent = start(
        dir.path(),
        &["agent", "-dev", "-executors=2", "-config-dir=."],
    );
    wait_for_leader(&http(http_port));
    let ask = |stream: &mut TcpStream| -> String {
        let request = "GET /v1/status/leader HTTP/1.1\r\nHost: x\r\n\r\n";
        if stream.write_all(request.as_bytes()).is_err() {
            return String::new();
        }
        let mut answer = [0; 1024];
        let read = stream.read(&mut answer).unwrap_or_default();
        String::from_utf8_lossy(&answer[..read]).into_owned()
    };
    let connect = || {
        let mut stream = TcpStream::connect(("127.0.0.1", http_port)).unwrap();
        let answer = ask(&mut stream);
        (stream, answer)
    };
    // Those of the question for a leader may be on their way out still.
    let mut held: Vec<TcpStream> = Vec::new();
    while held.len() < 3 {
        let (stream, answer) = connect();
        if answer.starts_with("HTTP/1.1 200") {
            held.push(stream);
        }
    }
    let (_, answer) = connect();
    assert!(
        answer.starts_with("HTTP/1.1 429 Too Many Requests")
            && answer.contains("Your IP is issuing too many concurrent connections"),
        "{answer}"
    );
    for stream in &mut held {
        assert!(ask(stream).starts_with("HTTP/1.1 200"));
    }
    held.pop();
    wait_for("room for one more", || {
        let (_, answer) = connect();
        check(answer.starts_with("HTTP/1.1 200"), || answer)
    });
    agent.end(libc::SIGINT);
}
