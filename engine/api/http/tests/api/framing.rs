//! Tests of chunked requests: where they end, their codings, and what they are charged.

use curia_config::http_limits::HttpLimits;
use curia_testing::{Server, eventually};

fn put(key: &str, coding: &str, chunks: &str) -> String {
    format!("PUT /v1/kv/{key} HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: {coding}\r\n\r\n{chunks}")
}

fn chunked(value: &str) -> String {
    put(
        "k",
        "chunked",
        &format!("{:x}\r\n{value}\r\n0\r\n\r\n", value.len()),
    )
}

#[test]
fn a_bare_line_feed_after_the_last_chunk_does_not_make_a_body_a_request() {
    let server = Server::start();
    let inner = "PUT /v1/kv/inner HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nZ";
    let length = inner.len();
    let second =
        format!("PUT /v1/kv/b HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n{inner}");
    for end in ["\n", "A: b\n\n", "A: b\r\n\n", "A: b\n\r\n"] {
        let mut client = server.client();
        client.send(put("a", "chunked", &format!("2\r\nhi\r\n0\r\n{end}{second}")).as_bytes());
        let answer = client.read();
        assert_eq!(
            (answer.status, answer.header("Connection")),
            (400, Some("close")),
            "{end:?}"
        );
        assert_eq!(server.get("/v1/kv/inner").status, 404, "{end:?}");
    }
    let mut client = server.client();
    client.send(chunked("a\n\nb").as_bytes());
    assert_eq!(client.read().status, 200);
    assert_eq!(client.get("/v1/kv/k?raw").text(), "a\n\nb");
}

#[test]
fn a_coding_other_than_chunked_is_501() {
    let server = Server::start();
    for (coding, status) in [
        ("gzip, chunked", 501),
        ("chunked, chunked", 501),
        ("gzip\r\nTransfer-Encoding: chunked", 501),
        ("Chunked", 200),
    ] {
        assert_eq!(server.state().writes, 0);
        let mut client = server.client();
        client.send(put("k", coding, "1\r\nx\r\n0\r\n\r\n").as_bytes());
        assert_eq!(client.read().status, status, "{coding}");
    }
}

#[test]
fn a_chunked_body_is_charged_its_length() {
    if curia_testing::lacks_descriptors() {
        return;
    }
    let limits = HttpLimits {
        body_bytes_in_flight_max: 1000,
        ..HttpLimits::default()
    };
    let server = Server::with(limits, |state| state.hold = true);
    let send = |value: &str| {
        let mut client = server.client();
        client.send(chunked(value).as_bytes());
        client
    };
    let clients = Vec::from_iter((0..200).map(|_| send("x")));
    eventually("all writes wait", || server.state().held == 200);
    assert_eq!(send(&"x".repeat(801)).read().status, 429);
    server.state().hold = false;
    for mut client in clients {
        assert_eq!(client.read().status, 200);
    }
    assert_eq!(send(&"x".repeat(1000)).read().status, 200);
}
