//! Tests that a client cannot tell whether its request was served with or without hyper.

use curia_testing::{Server, differential::Pair, get, put, request};
use proptest::{prelude::*, sample::select, test_runner::TestRunner};

const METHODS: &[&str] = &[
    "GET", "GET", "GET", "PUT", "PUT", "PUT", "DELETE", "POST", "HEAD", "OPTIONS", "get",
];
const TARGETS: &[&str] = &[
    "/v1/kv/a",
    "/v1/kv/a",
    "/v1/kv/a?raw",
    "/v1/kv/a/b?cas=0",
    "/v1/kv/?recurse",
    "/v1/kv/?keys&pretty",
    "/v1/kv/a?index=99&wait=1ms",
    "/v1/kv/a?dc=other",
    "/v1/kv/a?flags=x",
    "/v1/kv/a#b",
    "/v1/kv/\"a\"",
    "/v1/kv/ü",
    "/v1//kv/a",
    "/v1/txn",
    "/v1/status/leader",
    "/",
    "*",
    "http://h/v1/kv/a",
];
const HEADERS: &[&str] = &[
    "Accept-Encoding: gzip",
    "Connection: keep-alive",
    "Connection: Close",
    "Connection: keep-alive, close",
    "Content-Length: 3",
    "content-length: 003",
    "Content-Length: +3",
    "Content-Length: 9999999",
    "Transfer-Encoding: chunked",
    "Expect: 100-continue",
    "Upgrade: h2c",
    "TE: trailers",
    "Host: again",
    "X-Consul-Token: t",
    "X-Consul-Namespace: other",
    "Empty:",
    "Padded: \t a \t",
    " folded",
];
const BYTES: &[u8] = b"\r\n \t:0\0\x7f\xff";

fn a_request() -> impl Strategy<Value = Vec<u8>> {
    let version = prop_oneof![9 => Just("1.1"), 1 => Just("1.0")];
    let headers = prop::collection::vec(select(HEADERS), 0..3);
    let body = select(&["", "", "abc", "[]", "3\r\nabc\r\n0\r\n\r\n"][..]);
    let line = (select(METHODS), select(TARGETS), version);
    (line, headers, body).prop_map(|((method, target, version), headers, body)| {
        let mut head = format!("{method} {target} HTTP/{version}\r\nHost: h\r\n");
        for header in &headers {
            head += &format!("{header}\r\n");
        }
        if !body.is_empty() && !head.contains("chunked") {
            head += &format!("Content-Length: {}\r\n", body.len());
        }
        format!("{head}\r\n{body}").into_bytes()
    })
}

#[test]
fn generated_connections_get_the_responses_of_hyper() {
    let pair = Pair::start();
    let requests = prop::collection::vec(a_request(), 1..5);
    let edits = prop::collection::vec((any::<prop::sample::Index>(), select(BYTES), 0..4), 0..3);
    let compared = TestRunner::default().run(&(requests, edits), |(requests, edits)| {
        let mut input = requests.concat();
        for (at, byte, how) in edits {
            let at = at.index(input.len());
            match how {
                0 => input[at] = byte,
                1 => input.insert(at, byte),
                2 if input.len() > 1 => drop(input.remove(at)),
                _ => input.truncate(at + 1),
            }
        }
        prop_assert!(pair.compare(&input).is_some(), "the responses vary");
        Ok(())
    });
    compared.unwrap();
}

#[test]
fn bodies_of_every_length_get_the_responses_of_hyper() {
    let pair = Pair::start();
    for bytes in [0, 900, 1024, 4096, 4097, 8192, 65_536, 65_537, 200_000] {
        let input = [
            put("/v1/kv/a", vec![b'x'; bytes]),
            get("/v1/kv/a?raw"),
            request("GET", "/v1/kv/a", &[("Accept-Encoding", "gzip")], b""),
            request("GET", "/v1/kv/b", &[], &vec![b'x'; bytes]),
            get("/v1/kv/?keys"),
        ];
        let responses = pair.compare(&input.concat()).unwrap();
        assert_eq!(responses.matches("HTTP/1.1 200 OK").count(), 4, "{bytes}");
    }
}

#[test]
fn a_connection_passes_between_hyper_and_the_plain_loop_at_any_byte() {
    let server = Server::start();
    let chunked = b"PUT /v1/kv/b HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n2\r\n0\r\n\r\n";
    let requests = [
        put("/v1/kv/a", "1"),
        chunked.to_vec(),
        put("/v1/kv/c", "345"),
        get("/v1/kv/b?raw"),
        get("/v1/kv/c?raw"),
    ];
    let ends = requests.iter().scan(0, |end, request| {
        *end += request.len();
        Some(*end)
    });
    let ends: Vec<_> = ends.collect();
    let input = requests.concat();
    let mut client = server.client();
    for cut in 1..input.len() {
        let mut expected = ["true", "true", "true", "2", "345"].into_iter();
        client.send(&input[..cut]);
        // Waiting for these responses makes the server see the rest as a piece of its own.
        for _ in ends.iter().filter(|end| **end <= cut) {
            assert_eq!(client.read().text(), expected.next().unwrap(), "{cut}");
        }
        client.send(&input[cut..]);
        for text in expected {
            assert_eq!(client.read().text(), text, "{cut}");
        }
    }
}
